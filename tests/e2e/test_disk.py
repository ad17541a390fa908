"""A disk that fills: calls are refused, the log keeps its room, and all is as before once there is some (ADR 0002).

The disk is a small file system in memory, which takes the right to mount one.
"""

import concurrent.futures
import os
import shutil
import stat
import subprocess

import pytest
from botocore.exceptions import ClientError
from harness import audit
from harness.clients import NONE, kms
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from speed import wrk

REGION = "us-east-1"
SIZE_MIB = 96
RESERVE_MIB = SIZE_MIB // 8


@pytest.fixture
def small(binary, tmp_path):
    """One node whose files are all on a disk of 96 MiB."""
    disk = tmp_path / "disk"
    disk.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m", "tmpfs", disk], capture_output=True, text=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip(f"mounting a file system needs root: {mounted.stderr.strip()}")
    try:
        yield from serve(Cluster(disk / "data", (REGION,), nodes=1))
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def fill(cluster: Cluster, leave_kib: int):
    """Takes all but so much of the disk."""
    ballast = cluster.data_dir.parent / "ballast"
    disk = os.statvfs(ballast.parent)
    with ballast.open("ab") as file:
        os.posix_fallocate(file.fileno(), 0, disk.f_bavail * disk.f_frsize - leave_kib * 1024)
    return ballast


def node(cluster: Cluster) -> dict:
    return cluster.nodes(REGION)[0]


def log(cluster: Cluster) -> str:
    return (cluster.data_dir / REGION / "node-1" / "log" / "node.log").read_text()


def test_a_full_disk_refuses_calls_and_comes_back_by_itself(small):
    client = kms(f"http://{node(small)['api']}", REGION, retries=NONE)
    key = client.create_key()["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    process = node(small)["pid"]
    ballast = fill(small, leave_kib=RESERVE_MIB * 1024 * 3 // 4)
    wait_until(lambda: not node(small)["ready"], "the node sends calls elsewhere")
    with pytest.raises(ClientError) as refused:
        client.encrypt(KeyId=key, Plaintext=b"no room")
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    assert "nearly full" in refused.value.response["Error"]["Message"]
    ballast.unlink()
    small.wait_ready()
    assert client.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"
    assert node(small)["pid"] == process, "it did not have to start again"


def test_a_node_that_starts_on_a_full_disk_waits_for_room(small):
    client = kms(f"http://{node(small)['api']}", REGION, retries=NONE)
    key = client.create_key()["KeyMetadata"]["KeyId"]
    small.local("stop", f"{REGION}/1")
    ballast = fill(small, leave_kib=512)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        # The command returns once the node responds.
        start = pool.submit(small.local, "start", f"{REGION}/1")
        wait_until(lambda: "will start when space is freed" in log(small), "it says what it lacks")
        process = node(small)["pid"]
        ballast.unlink()
        start.result()
    small.wait_ready()
    assert node(small)["pid"] == process, "it waited, and did not end"
    assert client.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"


def test_nobody_else_reads_what_a_cluster_keeps(small):
    def is_open(path):
        found = path.lstat()
        return not stat.S_ISLNK(found.st_mode) and found.st_mode & 0o077

    assert not [path for path in [small.data_dir, *small.data_dir.rglob("*")] if is_open(path)]


@pytest.fixture
def alone(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=1))


def snapshots(cluster: Cluster) -> list[int]:
    """The log indexes at which the node's snapshots end."""
    files = (cluster.data_dir / REGION / "node-1" / "data" / "snapshots").glob("snapshot-*.snap")
    return sorted(int(path.stem.removeprefix("snapshot-")) for path in files)


def snapshot_a_new_key(cluster: Cluster):
    before = node(cluster)["raft"]["applied"]
    kms(f"http://{node(cluster)['api']}", REGION).create_key()
    meridian("node", "snapshot", "--in", REGION, "--data-dir", cluster.data_dir)
    wait_until(lambda: max(snapshots(cluster), default=0) > before, "there is a new snapshot")


def test_node_snapshot_takes_one_although_none_is_due(alone):
    wrk.each(node(alone)["api"], [("CreateKey", {})] * 300)
    for _ in range(3):
        snapshot_a_new_key(alone)
    wait_until(lambda: len(snapshots(alone)) == 2, "only the last two are kept")
    assert "wrote a snapshot" in log(alone)
    assert [record["eventName"] for record in audit.records(alone)].count("TriggerSnapshot") == 3


@pytest.mark.slow
def test_a_snapshot_that_falls_due_under_load_is_taken_without_further_requests(alone):
    created = wrk.each(node(alone)["api"], [("CreateKey", {})] * 200)
    # These add one record each, so a snapshot is due after every 4,096 of them.
    changes = [("UpdateKeyDescription", {"KeyId": it["KeyMetadata"]["KeyId"], "Description": "d"}) for it in created]
    wrk.each(node(alone)["api"], changes * 42, 32)
    wait_until(lambda: max(snapshots(alone), default=0) > 8_000, "the second snapshot is taken")


def stop(cluster: Cluster):
    process = node(cluster)["pid"]
    cluster.local("stop", f"{REGION}/1")
    wait_until(lambda: process not in cluster.processes(), "the node has ended")


def start(cluster: Cluster):
    cluster.start(f"{REGION}/1")
    cluster.wait_ready()


def test_a_stored_state_that_sled_panics_on_is_rebuilt_by_the_same_start(alone, tmp_path):
    client = kms(f"http://{node(alone)['api']}", REGION)
    keys = set()
    # So that sled takes the earlier segments of its file for durable.
    for _ in range(3):
        keys |= {client.create_key(Description="d" * 8_000)["KeyMetadata"]["KeyId"] for _ in range(60)}
        stop(alone)
        start(alone)
    stop(alone)
    stored = alone.data_dir / REGION / "node-1" / "data" / "state"
    whole = shutil.copytree(stored, tmp_path / "whole", ignore=shutil.ignore_patterns("snap.*"))
    # Some of them it does not miss.
    for segment in range(0, (whole / "db").stat().st_size, 512 << 10):
        shutil.rmtree(stored)
        shutil.copytree(whole, stored)
        with (stored / "db").open("r+b") as file:
            file.seek(segment)
            file.write(bytes(4096))
        start(alone)
        assert {entry["KeyId"] for entry in client.list_keys(Limit=1_000)["Keys"]} == keys
        if "starting again to rebuild it" in log(alone):
            return
        stop(alone)
    pytest.fail("sled has never panicked")


@pytest.mark.full
def test_a_start_under_a_service_manager_fails_if_the_state_cannot_be_rebuilt(alone, tmp_path):
    folder = alone.data_dir / REGION / "node-1"
    # The first files of the log are deleted once two snapshots cover them.
    wrk.each(node(alone)["api"], [("CreateKey", {"Description": "d" * 3_000})] * 14_000, 32)
    for _ in range(2):
        snapshot_a_new_key(alone)
    first_file = folder / "data" / "log" / "log-00000001.seg"
    wait_until(lambda: not first_file.exists(), "the log is purged")
    stop(alone)
    for name in ("state", "snapshots"):
        shutil.rmtree(folder / "data" / name)
    (config,) = folder.glob("*.toml")
    result = meridian("server", "--config", config, env={"NOTIFY_SOCKET": str(tmp_path / "notify")}, check=False)
    assert result.returncode == 1 and "cannot rebuild its state" in result.stderr, result.stderr
