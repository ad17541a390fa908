"""A whole Region loses its power under load: every acknowledged change and audit record is there (A1, G1).

Its files are on ext4 in a file, which takes the right to mount one. The kernel is told to write nothing more to it, so that
all is lost that no barrier has covered. What a drive's own cache does is not tried.
"""

import contextlib
import fcntl
import os
import pathlib
import signal
import struct
import subprocess
import time

import pytest
from harness import audit, audited_changes, settings
from harness.clients import gateway, node
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.load import Load

REGION = settings.REGIONS[0]
# linux/ext4.h
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Disk:
    def __init__(self, folder: pathlib.Path):
        self.image, self.path = folder / "image", folder / "disk"
        self.path.mkdir()
        # Sparse. Thirty rounds need more than a gigabyte.
        subprocess.run(["mkfs.ext4", "-q", self.image, "16G"], capture_output=True, check=True)

    def mount(self):
        subprocess.run(["mount", "-o", "loop", self.image, self.path], capture_output=True, check=True)

    def lose_power(self):
        assert self.path.is_mount(), "it would be the file system of this machine"
        opened = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(opened, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(opened)

    def unmount(self):
        """A killed process holds its files until its last thread is gone."""
        unmount = lambda: subprocess.run(["umount", self.path], capture_output=True, check=False)  # noqa: E731
        wait_until(lambda: unmount().returncode == 0 or not self.path.is_mount(), "the disk is free")
        # A mount namespace that another test has created keeps a copy of the mount, and the next mount would get
        # the stopped file system again. Removing the directory detaches such copies.
        self.path.rmdir()
        self.path.mkdir()
        wait_until(lambda: not subprocess.check_output(["losetup", "--associated", self.image]), "the image is free")


@pytest.fixture
def disk(tmp_path):
    try:
        disk = Disk(tmp_path)
        disk.mount()
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"mounting a file system needs root: {error}")
    yield disk
    disk.unmount()
    disk.image.unlink()


@pytest.fixture
def region(binary, disk, monkeypatch):
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "2")
    yield from serve(Cluster(disk.path / "data", (REGION,), nodes=3), settle=False)


def cut(region: Cluster, disk: Disk):
    """The nodes end first: none sees its disk fail, as none would without power."""
    region.kill(REGION)
    wait_until(lambda: not any(member["pid"] for member in region.nodes(REGION)), "no node runs", timeout_s=10)
    disk.lose_power()
    for pid in region.processes():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    disk.unmount()
    disk.mount()


def unrecorded(region: Cluster, requests: list[str]) -> list[str]:
    text = b"".join(map(audit.content, audit.files(region))).decode(errors="replace")
    found = {part[:36] for part in text.split('"requestID":"')}
    return [request for request in requests if request not in found]


def test_the_disk_returns_although_another_namespace_has_it_mounted(disk):
    with subprocess.Popen(["unshare", "--mount", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        os.write(other.stdin.fileno(), b"x")
        assert other.stdout.read(1) == b"x"
        disk.lose_power()
        disk.unmount()
        disk.mount()
        (disk.path / "file").write_text("written")


def test_nothing_acknowledged_is_lost_with_the_power(region, disk, dice):
    clients = [gateway(region, REGION, retries={"total_max_attempts": 1}) for _ in range(8)]
    keys, requests, taken = set(), [], 0

    def call(worker, _):
        if worker % 2:
            return clients[worker].generate_random(NumberOfBytes=8)["ResponseMetadata"]["RequestId"]
        # Long records, so that journals fill and files are rotated.
        made = clients[worker].create_key(Description="d" * 8_000)
        keys.add(made["KeyMetadata"]["KeyId"])
        return made["ResponseMetadata"]["RequestId"]

    for _ in range(settings.rounds("power_cuts", short=3, full=30)):
        with Load(call, len(clients), tolerate=True) as load:
            wait_until(lambda: load.calls > 400, "calls are answered")
            time.sleep(dice.uniform(0, 1))
            cut(region, disk)
        requests += load.noted
        taken += len(unrecorded(region, requests))
        region.up()
        assert not unrecorded(region, requests)
    print(f"{len(keys)} keys, {len(requests)} calls; {taken} records came back from journals")
    print(f"{len(list(region.data_dir.rglob('state.broken-*')))} stored states were set aside")
    assert taken, "no cut has taken anything"
    assert len(audit.files(region)) > 3, "no file was rotated"
    for number in (1, 2, 3):
        pages = node(region, REGION, number).get_paginator("list_keys").paginate(PaginationConfig={"PageSize": 1000})
        assert keys <= {entry["KeyId"] for page in pages for entry in page["Keys"]}
    recorded = audit.by_request(region)
    assert all(len(recorded[request]) == 1 for request in requests)


def test_every_change_has_one_record_after_power_cuts(region, disk, dice):
    """G4. Unlike above, also the changes that no client was told of."""
    nodes = [audited_changes.connect_to(region, REGION, number) for number in (1, 2, 3)]
    changes = audited_changes.Changes(nodes)
    for _ in range(settings.rounds("audit_power_cuts", short=2, full=20)):
        with Load(changes, workers=12, tolerate=True) as load:
            wait_until(lambda: load.calls > 30, "changes are acknowledged")
            time.sleep(dice.uniform(0, 0.3))
            cut(region, disk)
        region.up()
    made = audited_changes.check(region.data_dir, nodes[0])
    print(f"{len(made)} changes, {len(audited_changes.recovered(region.data_dir))} records recovered")
