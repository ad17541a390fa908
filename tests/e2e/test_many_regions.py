"""Parallel changes of one key, and what many Regions cost.

kms-region/tests/protocol/spreading.rs tests the protocol, and the queue has its tests in kms-engine."""

import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import clients
from harness.clients import refused, wait_primary, wait_state
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.traffic import Traffic

HOME = "us-east-1"
REGIONS = [
    HOME,
    "us-east-2",
    "us-west-1",
    "us-west-2",
    "eu-west-1",
    "eu-west-2",
    "eu-west-3",
    "ap-south-1",
    "sa-east-1",
]


def running(directory, regions, nodes=1):
    return contextlib.contextmanager(serve)(Cluster(directory / "data", REGIONS[:regions], nodes), settle=False)


def in_parallel(call, items):
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(call, items))


def new_key(kms):
    return kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]


def replicate(cluster, kms, key, regions, **options):
    in_parallel(lambda region: kms.replicate_key(KeyId=key, ReplicaRegion=region, **options), regions)
    for region in regions:
        wait_state(clients.gateway(cluster, region), key)


def rotate(key, primary, *replicas):
    def material(kms):
        return kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]

    old = material(primary)
    primary.rotate_key_on_demand(KeyId=key)
    wait_until(lambda: all(material(kms) != old for kms in (primary, *replicas)), "the key is rotated")


@pytest.fixture(scope="module")
def small(binary, tmp_path_factory):
    with running(tmp_path_factory.mktemp("queue"), 2, "3,1") as cluster:
        cluster.settle()
        yield cluster


def test_parallel_changes_of_one_key_succeed_on_all_nodes_without_retries(small):
    nodes = [clients.node(small, HOME, number) for number in (1, 2, 3)]
    key = new_key(nodes[0])
    in_parallel(lambda n: nodes[n % 3].enable_key_rotation(KeyId=key, RotationPeriodInDays=100 + n), range(18))
    assert nodes[0].get_key_rotation_status(KeyId=key)["RotationPeriodInDays"] in range(100, 118)
    in_parallel(lambda n: nodes[n % 3].tag_resource(KeyId=key, Tags=[{"TagKey": f"t{n}", "TagValue": ""}]), range(40))
    assert len(nodes[0].list_resource_tags(KeyId=key)["Tags"]) == 40


def test_a_waiting_call_is_authorized_when_its_turn_comes(small):
    kms = clients.node(small, HOME, 1)
    key = new_key(kms)
    policy = json.loads(kms.get_key_policy(KeyId=key)["Policy"])
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "kms:ReplicateKey", "Resource": "*"})
    with ThreadPoolExecutor() as pool:
        small.pause(REGIONS[1])
        try:
            # One of the two gets the outstanding record, and the other gives up first.
            calls = [pool.submit(kms.enable_key_rotation, KeyId=key) for _ in range(2)]
            first = wait_until(lambda: next((call for call in calls if call.done()), None), "a call gives up")
            assert "nothing was changed" in str(refused(first.result, "DependencyTimeoutException"))
            waiting = pool.submit(kms.replicate_key, KeyId=key, ReplicaRegion=REGIONS[1])
            with pytest.raises(TimeoutError):
                waiting.result(timeout=0.2)
            kms.put_key_policy(KeyId=key, Policy=json.dumps(policy))
        finally:
            small.resume(REGIONS[1])
        refused(waiting.result, "AccessDeniedException")


@pytest.fixture
def seventeen(binary, tmp_path):
    cluster = Cluster(tmp_path / "data")
    try:
        cluster.local("up", "--all-regions", "--detach")
        yield cluster
        assert not cluster.panics()
    finally:
        cluster.end()


@pytest.mark.full
@pytest.mark.parametrize("run", range(5))
def test_seventeen_regions_survive_their_primary(seventeen, run):
    kms = {region: clients.gateway(seventeen, region, retries=clients.NONE) for region in seventeen.data_regions()}
    others = [region for region in kms if region != HOME]
    assert len(others) == 16
    key, plaintexts = new_key(kms[HOME]), {}

    def encrypt_in(regions):
        for region in regions:
            text = os.urandom(16)
            plaintexts[kms[region].encrypt(KeyId=key, Plaintext=text)["CiphertextBlob"]] = text

    replicate(seventeen, kms[HOME], key, others)
    encrypt_in(kms)
    rotate(key, kms[HOME], *kms.values())
    encrypt_in(kms)
    seventeen.kill(HOME)
    seventeen.region_promote(HOME, others[run])
    encrypt_in(others)
    for region in others:
        wait_primary(kms[region], key, others[run])
        for ciphertext, text in plaintexts.items():
            assert kms[region].decrypt(CiphertextBlob=ciphertext)["Plaintext"] == text


@pytest.mark.full
def test_sixteen_replicas_with_the_largest_tags_are_created_in_parallel(seventeen):
    kms = clients.gateway(seventeen, HOME, retries=clients.NONE)
    letter = "\N{CJK UNIFIED IDEOGRAPH-20000}"
    tags = [{"TagKey": f"{n}{letter * 126}", "TagValue": letter * 256} for n in range(50)]
    key, others = new_key(kms), [region for region in seventeen.data_regions() if region != HOME]
    replicate(seventeen, kms, key, others, Tags=tags)
    assert all(len(clients.gateway(seventeen, it).list_resource_tags(KeyId=key)["Tags"]) == 50 for it in others)
    assert not seventeen.logged("message too large")


def costs(directory, regions):
    """The bytes of a start, and the mean of ten rotations with two members."""
    with running(directory, regions) as cluster:
        traffic = Traffic(cluster)
        start = traffic.until_quiet()
        primary, replica = (clients.gateway(cluster, region) for region in REGIONS[:2])
        key = new_key(primary)
        replicate(cluster, primary, key, REGIONS[1:2])
        traffic.mark()
        for _ in range(10):
            rotate(key, primary, replica)
        rotation = traffic.until_quiet() // 10
        print(f"{regions} Regions: start {start} bytes, rotation {rotation}")
        return start, rotation


@pytest.mark.full
def test_the_bytes_of_nine_regions_against_three(binary, tmp_path):
    three, nine = (costs(tmp_path / f"{regions}-regions", regions) for regions in (3, 9))
    assert three[0] < nine[0] <= 14 * three[0]
    assert three[1] < nine[1] <= 7 * three[1]


@pytest.mark.full
def test_the_bytes_of_a_restart_do_not_grow_with_the_keys(binary, tmp_path):
    with running(tmp_path, 3) as cluster:
        traffic, kms, restarts = Traffic(cluster), clients.gateway(cluster, HOME), []
        for more in (50, 450):
            for _ in range(more):
                kms.replicate_key(KeyId=new_key(kms), ReplicaRegion=REGIONS[1])
            traffic.until_quiet()
            traffic.mark()
            cluster.kill(REGIONS[1])
            cluster.start(REGIONS[1])
            cluster.wait_ready()
            restarts.append(traffic.until_quiet())
        print(f"restarts with 50 and 500 keys: {restarts} bytes")
        assert 0 < restarts[1] <= 2.5 * restarts[0]
