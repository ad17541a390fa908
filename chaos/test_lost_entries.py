"""A one-node Region never serves after it has lost entries that a reachable peer has seen (invariant A5).

A starting node writes a few entries at once, which must not hide the loss of as many.
"""

import re
import shutil

import pytest

from harness import raft_log
from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, outcome, until

pytestmark = pytest.mark.slow


def test_a_sole_member_serves_only_with_every_entry_that_its_peer_has_seen(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False, settle=False) as site:
        [peer], [node] = site.of(EAST), site.of(WEST)
        request = {"CiphertextBlob": site.encrypt(WEST, site.create_key(WEST))}
        site.create_key(WEST, EAST)
        site.run("backup", "create", "--in", WEST, "--output", backup := site.path("west.backup"))
        leadership = bytes.fromhex(re.search(rb"leadership\.([0-9a-f]{32})", backup.read_bytes())[1].decode())
        site.kill(EAST, WEST)
        seen = raft_log.last_index_seen(peer.directory / "data", leadership)
        disks = {it: shutil.copytree(it.directory / "data", site.path("disk")) for it in site.nodes}

        def start_without(lost):
            print(f"{lost} of {seen} entries are lost")
            site.kill(EAST, WEST)
            for it, disk in disks.items():
                shutil.rmtree(it.directory / "data")
                shutil.copytree(disk, it.directory / "data")
            raft_log.truncate_after(node.directory / "data", seen - lost)
            site.start(peer)
            site.start(node, wait=False)

        def is_excluded():
            assert "ok" not in [outcome(site.kms(node).decrypt, **request) for _ in range(20)]
            assert not node.is_ready()
            return "rolled back" in site.alarms()

        for lost in (1, 2, 3):
            start_without(lost)
            wait_until(is_excluded, "the rollback is reported", every_s=0)
        # This shows that the cuts above were exact.
        start_without(0)
        site.wait_ready(node)
        until("ok", site.kms(node).decrypt, **request)
