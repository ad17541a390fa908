"""What cannot be undone asks first, names what would be lost, and can be withdrawn until it happens (K5)."""

import time

import pytest
from harness.audit import records
from harness.clients import gateway
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import operator, views

HOME, SECOND, THIRD = "us-east-1", "eu-west-1", "ap-southeast-2"


@pytest.fixture
def regions(binary, tmp_path):
    """Three Regions of one node each."""
    yield from serve(Cluster(tmp_path / "data", (HOME, SECOND, THIRD), nodes=1))


@pytest.fixture
def nodes(binary, tmp_path):
    """One Region of three nodes."""
    yield from serve(Cluster(tmp_path / "data", (HOME,), nodes=3))


def ready(cluster: Cluster, region: str) -> bool:
    return all(node["ready"] for node in cluster.region(region)["nodes"])


def voters(cluster: Cluster, region: str) -> list[str]:
    return views(cluster)[region]["directory"]["voters"]


def refused(answer, *words: str):
    assert answer.returncode != 0, answer.stdout
    for word in words:
        assert word in answer.stderr, answer.stderr


def test_a_healthy_region_with_keys_of_its_own_is_not_removed_by_a_bare_command(regions):
    third = gateway(regions, THIRD)
    key = third.create_key()["KeyMetadata"]["KeyId"]
    third.create_alias(AliasName="alias/payroll", TargetKeyId=key)
    sealed = third.encrypt(KeyId=key, Plaintext=b"salaries")["CiphertextBlob"]
    loss = (f"`{THIRD}` is running", "1 key", "alias/payroll", f"--confirm {THIRD}")
    refused(operator(regions, "remove", THIRD, "--in", HOME, check=False), *loss)
    refused(regions.local("remove-region", THIRD, check=False), *loss)
    refused(operator(regions, "remove", THIRD, "--in", HOME, "--confirm", SECOND, check=False), "alias/payroll", "typing the name")
    assert voters(regions, HOME) == sorted([HOME, SECOND, THIRD]) and ready(regions, THIRD)
    assert third.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"salaries"

    removed = operator(regions, "remove", THIRD, "--in", HOME, "--confirm", THIRD)
    assert "2 Regions vote now, and shared changes need 2" in removed.stdout
    confirmed = [record["requestParameters"]["confirmation"] for record in records(regions) if record["eventName"] == "RegionRemove"]
    assert confirmed == [SECOND, SECOND, THIRD]


def test_a_removal_that_waits_for_another_region_is_listed_and_withdrawn(regions):
    third = gateway(regions, THIRD)
    key = third.create_key()["KeyMetadata"]["KeyId"]
    regions.kill(SECOND)
    refused(
        operator(regions, "remove", THIRD, "--in", HOME, "--confirm", THIRD, check=False),
        f"no response from {SECOND}",
        "as soon as enough of them respond",
        "region withdraw",
    )
    pending = views(regions)[HOME]["directory"]["pending"]
    assert pending == {"change": f"{THIRD} is removed", "proposer": HOME}
    assert f"{THIRD} is removed as soon as enough Regions respond" in operator(regions, "status", check=False).stdout

    operator(regions, "withdraw", "--in", HOME)
    assert views(regions)[HOME]["directory"]["pending"] is None
    regions.start(SECOND)
    regions.wait_ready()
    wait_until(lambda: views(regions)[SECOND]["directory"]["generation"] == 2, "it goes by the new directory")
    time.sleep(3)
    assert all(voters(regions, region) == sorted([HOME, SECOND, THIRD]) for region in (HOME, SECOND, THIRD))
    assert ready(regions, THIRD) and third.encrypt(KeyId=key, Plaintext=b"still")["KeyId"]


def node(cluster: Cluster, *arguments, **options):
    return meridian("node", *arguments, "--in", HOME, "--data-dir", cluster.data_dir, **options)


def members(cluster: Cluster) -> set[int]:
    return {member["node"] for member in views(cluster)[HOME]["members"]}


def test_the_wrong_node_is_not_removed_while_another_is_dead(nodes):
    leader = nodes.region(HOME)["leader"]
    dead, live = [number for number in (1, 2, 3) if number != leader]
    # At once, when the leader has not missed it yet.
    nodes.kill(f"{HOME}/{dead}")
    refused(node(nodes, "remove", live, check=False), f"without node {live}", f"only node {leader} responds", f"--confirm {HOME}/{live}")
    assert members(nodes) == {1, 2, 3}
    assert gateway(nodes, HOME).create_key()["KeyMetadata"]["KeyId"], "the Region serves"
    node(nodes, "remove", dead)
    assert members(nodes) == {leader, live}


def test_the_leader_is_removed_the_first_time(nodes):
    leader = nodes.region(HOME)["leader"]
    assert f"node {leader} is removed" in node(nodes, "remove", leader).stdout
    wait_until(lambda: members(nodes) == {1, 2, 3} - {leader}, "the others go on without it")
    assert gateway(nodes, HOME).create_key()["KeyMetadata"]["KeyId"]


def test_a_cluster_with_keys_is_wiped_by_its_name_only(nodes):
    gateway(nodes, HOME).create_key()
    refused(nodes.local("down", "--wipe", check=False), f"`{HOME}` has 1 key", f"--confirm {nodes.data_dir.name}")
    assert ready(nodes, HOME)


def test_a_clock_is_not_moved_past_a_deletion_by_a_bare_command(nodes):
    kms = gateway(nodes, HOME)
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    refused(nodes.local("clock", "advance", "8d", check=False), f"the deletion of 1 key in `{HOME}`", f"--confirm {nodes.data_dir.name}")
    nodes.local("clock", "advance", "6d")
    assert kms.cancel_key_deletion(KeyId=key)["KeyId"]
