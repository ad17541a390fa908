"""A node that is restarted while it joins still joins, and its Region is not taken for rolled back (invariant A5)."""

import concurrent.futures
import shutil
import signal

import pytest

from harness import settings, settled
from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, until

pytestmark = pytest.mark.slow

# Each join has two restarts.
JOINS = settings.rounds("joins", short=1, full=15)
# A leader sends 64 entries at a time.
KEYS = settings.rounds("join_keys", short=500, full=1500)


def gauge(node, name):
    """Returns None while the node does not respond."""
    metrics = settled.scrape(settled.WatchedNode(node.region, f"{node.host}:8102", node.directory / "data"))
    return int(metrics[f"meridian_{name}"]) if metrics else None


def fill_log(site, keys=KEYS):
    """Returns a ciphertext under the last key, whose replication shows the end of the log to the peer."""
    kms = site.kms(WEST)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: kms.create_key(), range(keys)))
    return site.encrypt(WEST, site.create_key(WEST, EAST))


def join_with_restarts(site, dice, node, command, first_index=1):
    end = max(gauge(member, "raft_applied_index") or 0 for member in site.of(WEST))
    # The node runs on for some batches before the signal arrives, so one point is always early.
    points = sorted([dice.randint(first_index, (2 * first_index + end) // 3), dice.randint(first_index, end + 1)])
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        joining = pool.submit(site.run, *command)
        for point in points:
            wait_until(lambda at=point: (gauge(node, "raft_applied_index") or 0) >= at, f"entry {point}", every_s=0.005)
            sent = dice.choice([signal.SIGKILL, signal.SIGKILL, signal.SIGTERM])
            node.process.send_signal(sent)
            print(f"{sent.name} to node {node.number} at entry {point} of {end}")
            node.process.wait(60)
            site.start(node, wait=False)
        wait_until(lambda: assert_none_excluded(site) or joining.done(), "the command ends", 240, every_s=0.3)
        joining.result()


def assert_none_excluded(site):
    assert not [node.directory.name for node in site.nodes if gauge(node, "region_excluded")]


def assert_joined(site, ciphertext):
    for node in site.nodes:
        wait_until(lambda node=node: assert_none_excluded(site) or node.is_ready(), f"{node.directory} is ready")
    for node in site.of(EAST, WEST):
        until("ok", site.kms(node).decrypt, CiphertextBlob=ciphertext)
    assert {gauge(node, "region_excluded") for node in site.nodes} == {0}


def add_and_remove_nodes(site, dice):
    first_index = gauge(site.of(WEST)[0], "raft_applied_index")
    ciphertext = fill_log(site)
    for _ in range(JOINS):
        node, command = site.start_new_node(WEST)
        join_with_restarts(site, dice, node, command, first_index)
        assert_joined(site, ciphertext)
        site.run("node", "remove", node.number, "--in", WEST)
        site.nodes.remove(node)
        node.kill()


@pytest.mark.parametrize("size", [1, 3])
def test_a_new_node_joins(tmp_path, dice, size):
    with Production(tmp_path, {EAST: 1, WEST: size}, scheduled_backups=False, settle=False) as site:
        add_and_remove_nodes(site, dice)


def test_a_node_joins_a_region_that_is_restored_among_running_ones(tmp_path, dice):
    """The node first receives the restored snapshot, which lists one member."""
    with Production(tmp_path, settle=False) as site:
        site.wait_for_backups()
        site.kill(WEST)
        site.recover(WEST)
        add_and_remove_nodes(site, dice)


def test_a_replaced_founder_joins_although_its_log_lists_only_itself(tmp_path, dice):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False, settle=False) as site:
        [founder] = site.of(WEST)
        ciphertext = fill_log(site)
        site.grow(WEST)
        site.grow(WEST)
        for _ in range(JOINS):
            founder.kill()
            shutil.rmtree(founder.directory / "data")
            site.start(founder, wait=False)
            join_with_restarts(site, dice, founder, ["node", "replace", 1, "--in", WEST])
            assert_joined(site, ciphertext)


def test_a_replaced_node_joins_although_a_removed_one_remembers_its_old_disk(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 3}, scheduled_backups=False, settle=False) as site:
        _, removed, replaced = site.of(WEST)
        # The replay must outlast the 200 ms between two announcements.
        ciphertext = fill_log(site, keys=1500)
        site.grow(WEST)
        # It keeps running, with the members that it last knew.
        site.run("node", "remove", removed.number, "--in", WEST)
        site.nodes.remove(removed)
        replaced.kill()
        shutil.rmtree(replaced.directory / "data")
        site.start(replaced, wait=False)
        site.run("node", "replace", replaced.number, "--in", WEST)
        assert_joined(site, ciphertext)
