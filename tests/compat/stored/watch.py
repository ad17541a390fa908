"""The `watch` fixture: a checkpoint of `meridian audit watch`, with audit records before and after its cursors."""

import contextlib
import json
import pathlib
import subprocess
from collections.abc import Iterator

from compat.stored.content import MESSAGE, Content
from compat.stored.deployment import HOME, REPLICA, Deployment
from harness.cluster import wait_until

CHECKPOINT, RULES = "checkpoint.json", "rules.json"
# The name of the multi-Region key whose uses the rules match.
KEY = "watched"
THRESHOLD = 3
CONTEXT_FIELD = "detail.requestParameters.encryptionContext"
RULE_LIST = [
    {"Name": "each", "EventPattern": {f"{CONTEXT_FIELD}.group": ["each"]}},
    {
        "Name": "repeated",
        "EventPattern": {f"{CONTEXT_FIELD}.group": ["counting", "alerted"]},
        "Threshold": {"Count": THRESHOLD, "Within": "1h", "GroupBy": [f"{CONTEXT_FIELD}.group"]},
    },
]


def add(content: Content, root: pathlib.Path) -> None:
    """Leaves one counter a match short of its threshold, one that has alerted, and unread records in each Region."""
    cluster = content.deployment
    content.replicate(content.create_key(KEY, MultiRegion=True))
    key = content.keys[KEY]
    (root / RULES).write_text(json.dumps({"Rules": RULE_LIST}, indent=1))
    with running(cluster, root) as output:
        for group in ["counting"] * (THRESHOLD - 1) + ["alerted"] * THRESHOLD:
            encrypt(cluster, key, HOME, group, group)
        assert alerts_until(cluster, key, output, "delivered") == {HOME: ["alerted"], REPLICA: []}
    for region in cluster.regions:
        for label in ("unread 1", "unread 2"):
            encrypt(cluster, key, region, label)


@contextlib.contextmanager
def running(cluster: Deployment, root: pathlib.Path) -> Iterator[pathlib.Path]:
    """Runs the watcher with the fixture's checkpoint. Yields the file that receives its alerts."""
    output = root / "alerts.log"
    files: list[str | pathlib.Path] = ["--rules", root / RULES, "--checkpoint", root / CHECKPOINT]
    command = [cluster.binary, "audit", "watch", *files, "--unreadable-after", "5m", *cluster.operator_flags()]
    with output.open("wb") as file, subprocess.Popen(command, env=cluster.environment, stdout=file) as process:
        try:
            wait_until((root / CHECKPOINT).exists, "the watcher has a checkpoint")
            yield output
        finally:
            process.terminate()
    assert process.returncode == 0


def encrypt(cluster: Deployment, key: str, region: str, label: str, group: str = "each") -> None:
    context = {"group": group, "label": label}
    cluster.client(region=region).encrypt(KeyId=key, Plaintext=MESSAGE, EncryptionContext=context)


def alerts_until(cluster: Deployment, key: str, output: pathlib.Path, marker: str) -> dict[str, list[str]]:
    """Sends `marker` to each Region, and returns the labels of the alerts before it.

    Each Region has one node, whose alerts are in order, so no earlier record can raise an alert after the marker.
    """

    def labels() -> dict[str, list[str]] | None:
        found: dict[str, list[str]] = {region: [] for region in cluster.regions}
        for alert in map(json.loads, output.read_bytes().split(b"\n")[:-1]):
            assert alert["source"] == "aws.kms", alert
            found[alert["region"]].append(alert["detail"]["requestParameters"]["encryptionContext"]["label"])
        is_complete = all(labels[-1:] == [marker] for labels in found.values())
        return {region: labels[:-1] for region, labels in found.items()} if is_complete else None

    for region in cluster.regions:
        encrypt(cluster, key, region, marker)
    return wait_until(labels, f"the watcher reports `{marker}` from every Region")
