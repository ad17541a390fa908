"""One Region's clock is ahead of another's."""

import itertools
import json
import random
import subprocess
import time
from datetime import datetime

import pytest

from harness import identities, settings
from harness.clients import gateway, multi_region_key, refused, rotate
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views
from harness.load import Load
from harness.watch import Watcher

SLOW, FAST, _ = settings.REGIONS


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    for cluster in serve(Cluster(tmp_path_factory.mktemp("clocks") / "data", (SLOW, FAST), nodes=1), settle=False):
        cluster.local("skew", FAST, "+200s")
        wait_until(lambda it=cluster: views(it)[FAST]["region_time_ms"] / 1000 > time.time() + 150, "it is ahead")
        yield cluster


def test_a_recent_use_in_the_slower_region_prevents_a_deletion(cluster):
    kms = gateway(cluster, SLOW)
    used, unused = (kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    kms.encrypt(KeyId=used, Plaintext=b"a")
    flags = ["--unused-for", "2m", "--accept-idle", "--json", "--data-dir", cluster.data_dir]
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


def set_clock(cluster, region, ahead_s):
    def is_set():
        shown = datetime.fromisoformat(query(cluster, "region", "clock", "--in", region)["clocks"])
        return abs(shown.timestamp() - time.time() - ahead_s) < 15

    cluster.local("skew", region, f"{ahead_s:+}s")
    wait_until(is_set, f"the clock of {region} is {ahead_s} s ahead")


def query(cluster, *words):
    done = meridian(*words, "--json", "--data-dir", cluster.data_dir, check=False)
    answer = json.loads(done.stdout)
    assert done.returncode == (0 if answer.get("complete", True) else 3), done.stderr
    return answer


@pytest.fixture
def own_cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (SLOW, FAST), nodes=1), settle=False)


def test_no_sequence_of_clock_changes_hides_a_record_or_stalls_a_rotation(own_cluster, binary, tmp_path):
    cluster, dice = own_cluster, random.Random(settings.SEED)
    # These offsets are within the five minutes that a signature allows. The first two set a clock back.
    changes = [(FAST, 200), (FAST, -100)]
    for _ in range(settings.rounds("clock_changes", 3, 30)):
        changes.append((dice.choice((SLOW, FAST)), dice.randrange(-220, 221, 40)))
    tail = ["audit", "tail", "--event", "GenerateRandom"]
    command = [binary, *tail, "--follow", "--json", "--data-dir", cluster.data_dir]
    printed, requests = tmp_path / "printed", []
    with printed.open("w") as out, subprocess.Popen(command, stdout=out) as follower:
        try:
            for change in changes:
                print("clock:", *change)
                set_clock(cluster, *change)
                regions = dice.sample((SLOW, FAST), 2)
                for region in regions:
                    response = gateway(cluster, region).generate_random(NumberOfBytes=1)
                    requests.append(response["ResponseMetadata"]["RequestId"])
                    recent = query(cluster, *tail, "--since", "1m", "-n", 1000)
                    assert requests[-1] in str(recent["events"]) and recent["complete"], recent
                    wait_until(lambda: printed.read_text().count("\n") >= len(requests), f"the record of {region}", 30)
                rotate(cluster, regions[0], multi_region_key(cluster, *regions), regions)
        finally:
            follower.kill()
    assert [json.loads(line)["requestID"] for line in printed.read_text().splitlines()] == requests


def test_a_period_is_not_complete_while_a_jump_is_unconfirmed(own_cluster):
    set_clock(own_cluster, FAST, 8 * 86_400)
    assert query(own_cluster, "audit", "tail", "--in", FAST)["complete"]
    for flag in ("--since", "--until"):
        result = query(own_cluster, "audit", "tail", "--in", FAST, flag, "1h")
        assert not result["complete"] and "an estimate of its time" in result["unseen"][0]["why"]


def test_a_period_is_complete_while_the_region_writes(cluster):
    kms = gateway(cluster, SLOW)
    with Load(lambda *_: kms.create_key(), workers=4):
        for _ in range(30):
            assert query(cluster, "audit", "denied", "--in", SLOW, "--since", "1m")["unseen"] == []


def test_a_new_watcher_alerts_after_a_clock_was_set_back(own_cluster, tmp_path):
    rules = tmp_path / "rules.json"
    rules.write_text(json.dumps([{"Name": "random", "EventPattern": {"detail": {"eventName": ["GenerateRandom"]}}}]))
    for ahead_s in (1_800, 0):
        set_clock(own_cluster, FAST, ahead_s)
    with Watcher(own_cluster, tmp_path, "--rules", rules) as watcher:
        request = gateway(own_cluster, FAST).generate_random(NumberOfBytes=1)["ResponseMetadata"]["RequestId"]
        wait_until(lambda: request in str(watcher.alerts()), "the alert", 30)


def test_after_a_correction_new_sessions_work_everywhere_and_expired_ones_do_not(own_cluster):
    cluster, regions = own_cluster, (SLOW, FAST)
    identities.iam(cluster).create_user(UserName="ann")
    ann = identities.keys_of(identities.iam(cluster).create_access_key(UserName="ann"))

    def issue():
        made = [identities.sts(cluster, at, ann).get_session_token(DurationSeconds=900) for at in regions]
        return [identities.session_of(response) for response in made]

    def call(region, session):
        return identities.sts(cluster, region, session).get_caller_identity

    def alarms():
        return {region: " ".join(view["alarms"]) for region, view in views(cluster).items()}

    cluster.settle()
    old = issue()
    set_clock(cluster, FAST, 3_000)
    wait_until(lambda: f"{FAST} are 50 min ahead of" in alarms()[SLOW], "the other Region has an alarm")
    wait_until(lambda: f"{SLOW} are 50 min behind" in alarms()[FAST], "the Region itself has an alarm")
    set_clock(cluster, FAST, 0)
    new = issue()
    for session in old:
        refused(call(FAST, session), "ExpiredToken")
    for step in ("1s", "14m"):
        cluster.advance_clock(step)
        for region, session in itertools.product(regions, new):
            call(region, session)()
    cluster.advance_clock("1m")
    for region, session in itertools.product(regions, new):
        refused(call(region, session), "ExpiredToken")
    wait_until(lambda: "the clocks of" not in str(alarms()), "the alarms end")
