"""A cluster of 843016f whose Regions were killed one after the other, so that they know different control records.

`write_fixtures.py 843016f --kind interrupted` writes it.
"""

import contextlib
import pathlib
import shutil
import tempfile

from botocore.exceptions import ClientError

from compat.stored import archive
from compat.stored.calls import Call, to_json
from compat.stored.clock import Clock
from compat.stored.content import Content
from compat.stored.deployment import HOME, REPLICA, WITNESS, LocalCluster
from compat.stored.fixture import DEPLOYMENT, MANIFEST
from harness import releases
from harness.cluster import wait_until

NAME = "interrupted"
RELEASE = "843016f"
FIRST_PORT = 9280
ROTATION_DAYS = 123
# The same cluster a moment later, with an eviction that its primary alone has accepted.
EVICTING = "evicting"


def write() -> None:
    with tempfile.TemporaryDirectory() as scratch:
        root = pathlib.Path(scratch)
        cluster = LocalCluster(root / EVICTING, releases.binary(RELEASE), Clock())
        try:
            cluster.start("--regions", f"{HOME},{REPLICA}", "--witness", WITNESS, "--nodes", 1, "--port", FIRST_PORT)
            content = _interrupt(cluster)
            of_processes = shutil.ignore_patterns("*.sock", "*.pid")
            shutil.copytree(cluster.directory, root / DEPLOYMENT, ignore=of_processes)
            cluster.operator("local", "start", HOME)
            wait_until(lambda: "Keys" in Call("", "list_keys", {}).send(cluster), f"{HOME} serves")
            cluster.run("region", "evict", REPLICA, "--in", HOME, *cluster.operator_flags(), check=False)
        finally:
            cluster.stop()
        manifest = {"kind": "local", "written_at": Clock().now(), "keys": content.keys, "calls": content.uses}
        (root / MANIFEST).write_text(to_json(manifest | {"credentials": {}}))
        archive.pack(root, archive.path_of(RELEASE, NAME))


def _interrupt(cluster: LocalCluster) -> Content:
    content = Content(cluster)
    kms, keys = content.kms, content.keys
    for name in ("rotating", "outstanding"):
        content.create_key(name, MultiRegion=True)
        content.replicate(name)

    # Committed with the witness. The rotation waits for the replica, which knows nothing of it.
    cluster.operator("local", "kill", REPLICA)
    kms.rotate_key_on_demand(KeyId=keys["rotating"])

    # No other Region hears of this key, and its id does not name its creator.
    cluster.operator("local", "kill", WITNESS)
    content.use(content.create_key("unannounced", MultiRegion=True))
    # Accepted by the primary alone: the call fails for lack of a majority.
    with contextlib.suppress(ClientError):
        kms.enable_key_rotation(KeyId=keys["outstanding"], RotationPeriodInDays=ROTATION_DAYS)
    assert not kms.get_key_rotation_status(KeyId=keys["outstanding"])["KeyRotationEnabled"]
    cluster.operator("local", "kill", HOME)
    return content
