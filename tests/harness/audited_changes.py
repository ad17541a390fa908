"""Invariant G4: every change that took effect has exactly one audit record, acknowledged or not.

The changes are chosen so that each leaves a trace in the state. The check compares those traces with the audit files,
and does not depend on what the clients were told.
"""

import collections
import itertools
import json
import pathlib
import random
import time
from collections.abc import Callable, Iterable
from typing import Any

from botocore.config import Config

from harness import audit, clients, settings
from harness.cluster import Cluster, meridian

# An event name, and the key id or user name that it is about.
Change = tuple[str, str]
# Makes a boto3 client of a service.
Connect = Callable[[str, Config], Any]

# Whatever the speed of the machine, some of these expire between the commit and the response.
IMPATIENT_S = (0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128)
PATIENT_S = 30.0


def connect_to(cluster: Cluster, region: str, node: int) -> Connect:
    """Connects to one node, so that no gateway repeats a request."""
    endpoint = cluster.api(region, node)
    return lambda service, config: clients.client(service, endpoint, region, clients.CREDENTIALS, config)


def _client(connect: Connect, service: str, timeout_s: float) -> Any:
    return connect(service, Config(retries=clients.NONE, connect_timeout=5, read_timeout=timeout_s))


class Changes:
    """A workload for `Load`: CreateKey, ScheduleKeyDeletion and CreateUser through the given nodes."""

    def __init__(self, nodes: Iterable[Connect], timeouts_s: Iterable[float] = (PATIENT_S,)):
        nodes = list(nodes)
        self._clients = [
            (_client(connect, "kms", timeout_s), _client(connect, "iam", timeout_s))
            for connect, timeout_s in itertools.product(nodes, timeouts_s)
        ]
        self._patient = [_client(connect, "kms", PATIENT_S) for connect in nodes]
        self._dice = random.Random(settings.SEED)

    def __call__(self, worker: int, number: int) -> None:
        kms, iam = self._dice.choice(self._clients)
        if number % 3 == 0:
            iam.create_user(UserName=f"user-{worker}-{time.monotonic_ns()}")
        elif number % 3 == 1:
            kms.create_key()
        else:
            key = self._dice.choice(self._patient).create_key()["KeyMetadata"]["KeyId"]
            kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)


def effects(connect: Connect) -> set[Change]:
    """The changes that the state shows."""
    config = Config(retries=clients.STANDARD, read_timeout=PATIENT_S)
    kms, iam = connect("kms", config), connect("iam", config)
    found = set()
    for page in kms.get_paginator("list_keys").paginate(PaginationConfig={"PageSize": 1000}):
        for key in (entry["KeyId"] for entry in page["Keys"]):
            found.add(("CreateKey", key))
            if clients.key_state(kms, key) == "PendingDeletion":
                found.add(("ScheduleKeyDeletion", key))
    for page in iam.get_paginator("list_users").paginate():
        found.update(("CreateUser", user["UserName"]) for user in page["Users"])
    return found


def _records(folder: pathlib.Path) -> Iterable[tuple[Change, dict]]:
    for path in audit.files_in(folder, "**/audit/audit-*"):
        for record in map(json.loads, audit.whole_lines(path)):
            name = record["eventName"]
            if name == "CreateUser" and record["requestParameters"]:
                yield (name, record["requestParameters"]["userName"]), record
            elif name in ("CreateKey", "ScheduleKeyDeletion") and record.get("resources"):
                yield (name, record["resources"][0]["ARN"].rsplit("/", 1)[1]), record


def violations(folder: pathlib.Path, changes: set[Change]) -> list[str]:
    """Compares the audit files below `folder` with the `changes` that took effect."""
    records = collections.defaultdict(list)
    for change, record in _records(folder):
        records[change].append(record)
    found = []
    for change in sorted(changes):
        if len(records[change]) != 1:
            found.append(f"{change} has {len(records[change])} records")
            continue
        [record] = records[change]
        if "errorCode" in record and not record.get("additionalEventData", {}).get("outcomeUnknown"):
            found.append(f"{change} is on record as a failure")
    for change in sorted(records.keys() - changes):
        if any("errorCode" not in record for record in records[change]):
            found.append(f"{change} is on record and did not take effect")
    return found


def check(folder: pathlib.Path, connect: Connect, timeout_s: float = 30) -> set[Change]:
    """Fails unless the invariant holds once the nodes have recovered their records. Returns the changes."""
    deadline = time.monotonic() + timeout_s
    # The state is read again each time: a request whose client is gone may still be running.
    while found := violations(folder, changes := effects(connect)):
        assert time.monotonic() < deadline, f"{len(found)} violations among {len(changes)} changes: {found[:10]}"
        time.sleep(1)
    return changes


def recovered(folder: pathlib.Path) -> list[dict]:
    """The records that were written from the replicated state, because their request did not get that far."""
    return [record for _, record in _records(folder) if "recoveredForNode" in record.get("additionalEventData", {})]


def recorded_by_command(cluster: Cluster, event: str) -> list[dict]:
    """The successful events of this name that `meridian audit tail` finds, in logs and in copies."""
    words = ("audit", "tail", "--event", event, "--limit", 100_000, "--json", "--data-dir", cluster.data_dir)
    # The caller compares the records, also after the loss of a log.
    return [
        record for record in json.loads(meridian(*words, check=False).stdout)["events"] if "errorCode" not in record
    ]
