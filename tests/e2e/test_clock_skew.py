"""One Region's clock is ahead of another's."""

import json
import subprocess
import time

import pytest

from harness import settings
from harness.clients import gateway, multi_region_key, rotate
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views

SLOW, FAST, _ = settings.REGIONS


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    for cluster in serve(Cluster(tmp_path_factory.mktemp("clocks") / "data", (SLOW, FAST), nodes=1)):
        cluster.local("skew", FAST, "+200s")
        wait_until(lambda it=cluster: views(it)[FAST]["region_time_ms"] / 1000 > time.time() + 150, "it is ahead")
        yield cluster


def test_a_recent_use_in_the_slower_region_prevents_a_deletion(cluster):
    kms = gateway(cluster, SLOW)
    used, unused = (kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    kms.encrypt(KeyId=used, Plaintext=b"a")
    flags = ["--unused-for", "2m", "--json", "--data-dir", cluster.data_dir]
    for key, verdict in ((used, "in use"), (unused, "safe")):
        assert json.loads(meridian("key", "safe-to-delete", key, *flags, check=False).stdout)["verdict"] == verdict


@pytest.mark.parametrize("primary, replica", [(FAST, SLOW), (SLOW, FAST)])
def test_a_key_is_replicated_and_rotated(cluster, primary, replica):
    key = multi_region_key(cluster, primary, replica)
    rotate(cluster, primary, key, (primary, replica))
    blob = gateway(cluster, primary).encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"]
    assert gateway(cluster, replica).decrypt(CiphertextBlob=blob)["Plaintext"] == b"a"


@pytest.mark.parametrize("region", [SLOW, FAST])
def test_a_period_goes_by_each_regions_clock(cluster, region):
    key = gateway(cluster, region).create_key()["KeyMetadata"]["KeyId"]
    query = ["audit", "tail", "--key", key, "--event", "CreateKey", "--json", "--data-dir", cluster.data_dir]
    for flag, count in (("--since", 1), ("--until", 0)):
        assert len(json.loads(meridian(*query, flag, "2m").stdout)["events"]) == count, flag


def test_following_prints_each_record_of_both_regions_once(cluster, binary, tmp_path):
    command = [binary, "audit", "tail", "--follow", "--json", "--event", "GenerateRandom"]
    printed, requests = tmp_path / "printed", []
    with printed.open("w") as out, subprocess.Popen([*command, "--data-dir", cluster.data_dir], stdout=out) as tail:
        try:
            for region in (FAST, SLOW, FAST, SLOW):
                response = gateway(cluster, region).generate_random(NumberOfBytes=1)
                requests.append(response["ResponseMetadata"]["RequestId"])
                wait_until(lambda: printed.read_text().count("\n") >= len(requests), f"the record of {region}", 30)
        finally:
            tail.kill()
    assert [json.loads(line)["requestID"] for line in printed.read_text().splitlines()] == requests
