"""An audit query is complete or says what is missing, and prints nothing that a caller can abuse."""

import datetime
import json
import shutil
import signal
import subprocess
import time

import pytest
from botocore.config import Config
from speed import wrk

from harness import audit, identities, settings
from harness.clients import CREDENTIALS, NONE, client, gateway, node, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve

pytestmark = pytest.mark.cluster(3)

HOME, OTHER = settings.REGIONS[:2]


def run(cluster, *words):
    return meridian(*words, "--data-dir", cluster.data_dir, check=False)


def as_json(cluster, *words) -> dict:
    return json.loads(run(cluster, *words, "--json").stdout)


def trail(cluster, credentials=CREDENTIALS):
    return client("cloudtrail", cluster.api(HOME, 1), HOME, credentials, Config(retries=NONE))


def lookup(cluster, credentials=CREDENTIALS, **attribute) -> list[dict]:
    attributes = [{"AttributeKey": name, "AttributeValue": value} for name, value in attribute.items()]
    pages = trail(cluster, credentials).get_paginator("lookup_events").paginate(LookupAttributes=attributes)
    return [event for page in pages for event in page["Events"]]


def new_key(cluster, **options) -> str:
    return node(cluster, HOME, 1).create_key(**options)["KeyMetadata"]["KeyId"]


def test_the_owner_of_a_key_sees_the_calls_of_other_accounts(cluster):
    statements = [
        {"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{account}:root"}, "Action": "kms:*", "Resource": "*"}
        for account in (settings.ACCOUNT, identities.OTHER_ACCOUNT)
    ]
    key = new_key(cluster, Policy=identities.document(statements))
    sealed = gateway(cluster, HOME).encrypt(KeyId=key, Plaintext=b"x")
    identities.kms(cluster, HOME, identities.OTHER_ROOT).decrypt(CiphertextBlob=sealed["CiphertextBlob"])

    def decrypts(credentials):
        found = lookup(cluster, credentials, ResourceName=sealed["KeyId"])
        return [json.loads(event["CloudTrailEvent"]) for event in found if event["EventName"] == "Decrypt"]

    [owners], [callers] = decrypts(CREDENTIALS), decrypts(identities.OTHER_ROOT)
    assert owners["sharedEventID"] == callers["sharedEventID"] and owners["eventID"] != callers["eventID"]
    assert owners["recipientAccountId"] == settings.ACCOUNT
    assert callers["recipientAccountId"] == owners["userIdentity"]["accountId"] == identities.OTHER_ACCOUNT
    assert owners["userIdentity"]["type"] == "AWSAccount" and "accessKeyId" not in owners["userIdentity"]
    assert [event["EventId"] for event in lookup(cluster, EventId=owners["eventID"])] == [owners["eventID"]]
    assert lookup(cluster, EventId=callers["eventID"]) == []
    assert lookup(cluster, AccessKeyId=callers["userIdentity"]["accessKeyId"]) == []
    assert [event["EventName"] for event in lookup(cluster, identities.OTHER_ROOT, ResourceName=key)] == ["Decrypt"]
    assert sum(use["done"].get("Decrypt", 0) for use in as_json(cluster, "audit", "who", key)["uses"]) == 1


def test_text_of_callers_cannot_forge_lines_or_control_the_terminal(cluster):
    hostile = "a\x1b[2J\nuser/forged\r\x9b1m\u202eb"
    kms, key = node(cluster, HOME, 1), new_key(cluster)
    kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"note": hostile})
    refused(lambda: kms.describe_key(KeyId=hostile), "NotFoundException", "ValidationException")
    denied = ("audit", "denied", "--event", "DescribeKey", "--limit", 1000)
    for words in [("audit", "who", key), ("key", "safe-to-delete", key), denied]:
        for flags in [(), ("--json",)]:
            printed = run(cluster, *words, *flags).stdout
            assert "user/forged" in printed, (words, printed)
            assert printed.replace("\n", "").isprintable() and "\nuser/forged" not in printed, (words, printed)
    [use] = as_json(cluster, "audit", "who", key)["uses"]
    assert use["contexts"] == [f"note={hostile}"]


def test_safe_to_delete_succeeds_only_for_a_key_that_is_safe(cluster):
    unused, used, absent = new_key(cluster), new_key(cluster), "00000000-0000-4000-8000-000000000000"
    gateway(cluster, HOME).encrypt(KeyId=used, Plaintext=b"x")
    for key, verdict, code in [(unused, "safe", 0), (used, "in use", 1), (absent, "unknown", 3)]:
        question = ("key", "safe-to-delete", key, "--accept-idle")
        in_words, in_json = (run(cluster, *question, *flags) for flags in [(), ("--json",)])
        assert (in_words.returncode, in_json.returncode) == (code, code), in_words.stdout
        assert in_words.stdout.startswith(verdict) and json.loads(in_json.stdout)["verdict"] == verdict


@pytest.fixture
def three(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (HOME,), nodes=3))


def test_each_change_of_a_burst_has_one_record_after_the_loss_of_the_audit_log(three):
    """Some records are acknowledged after early copies, and the last ones are still in the outbox."""
    created = wrk.each(three.api(HOME, 1).removeprefix("http://"), [("CreateKey", {})] * 600, 32)
    three.kill(f"{HOME}/1")
    shutil.rmtree(three.data_dir / HOME / "node-1" / "data" / "audit")
    three.start(f"{HOME}/1")
    three.wait_ready()

    def recorded():
        events = as_json(three, "audit", "tail", "--event", "CreateKey", "--limit", 2000)["events"]
        return len(events) >= len(created) and sorted(event["resources"][0]["ARN"] for event in events)

    assert wait_until(recorded, "all are recovered", every_s=1) == sorted(it["KeyMetadata"]["Arn"] for it in created)


@pytest.mark.parametrize("event", ["GenerateRandom", "CreateKey"])
def test_following_prints_the_last_records_of_a_node_that_returns(three, binary, tmp_path, event):
    command = [binary, "audit", "tail", "-f", "--json", "--event", event, "--data-dir", three.data_dir]
    printed, sent = tmp_path / "printed", []
    leader = three.region(HOME)["leader"]
    victim = leader % 3 + 1

    def send(number):
        kms = node(three, HOME, number)
        response = kms.create_key() if event == "CreateKey" else kms.generate_random(NumberOfBytes=1)
        sent.append(response["ResponseMetadata"]["RequestId"])

    def wait_for(request):
        wait_until(lambda: request in printed.read_text(), "the record is printed", 30)

    with printed.open("w") as out, subprocess.Popen(command, stdout=out) as follower:
        try:
            send(leader)
            wait_for(sent[0])
            follower.send_signal(signal.SIGSTOP)
            send(victim)
            three.kill(f"{HOME}/{victim}")
            follower.send_signal(signal.SIGCONT)
            # Longer than the overlap of two polls.
            time.sleep(8)
            send(leader)
            wait_for(sent[2])
            three.start(f"{HOME}/{victim}")
            wait_for(sent[1])
        finally:
            follower.kill()
    assert [printed.read_text().count(request) for request in sent] == [1, 1, 1]


def test_a_region_without_a_quorum_does_not_make_an_old_use_recent(three):
    key = new_key(three)
    node(three, HOME, 1).encrypt(KeyId=key, Plaintext=b"x")
    three.kill(HOME)
    three.local("start", f"{HOME}/1")
    time.sleep(12)
    question = ("key", "safe-to-delete", key, "--unused-for", "10s", "--json")
    answer = json.loads(wait_until(lambda: run(three, *question).stdout, "an answer"))
    assert answer["verdict"] == "unknown" and "cannot tell its time" in str(answer["unknown"]), answer


def test_an_empty_period_gets_a_warning(cluster):
    for since, until, is_empty in (("1h", "2h", True), ("2h", "1h", False)):
        done = run(cluster, "audit", "tail", "--since", since, "--until", until)
        assert (done.returncode, "period is empty" in done.stderr) == (0, is_empty)


@pytest.fixture(scope="module")
def alone(binary, tmp_path_factory):
    """One node with two compressed audit files."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
        yield from serve(Cluster(tmp_path_factory.mktemp("alone") / "data", (HOME,), nodes=1))


@pytest.fixture(scope="module")
def filled(alone):
    """A key that was used, one that was not, and the audit directory."""
    used, unused = new_key(alone), new_key(alone)
    kms = node(alone, HOME, 1)
    for _ in range(330):
        kms.encrypt(KeyId=used, Plaintext=b"x", EncryptionContext={"order": "x" * 6_000})
    folder = alone.data_dir / HOME / "node-1" / "data" / "audit"
    wait_until(lambda: len(list(folder.glob("*.jsonl.zst"))) == 2, "two files are compressed")
    return used, unused, folder


def assert_complete(cluster, used, unused):
    assert len(lookup(cluster, ResourceName=used)) == 331
    assert run(cluster, "audit", "who", used, "--json").stderr == ""
    assert run(cluster, "key", "safe-to-delete", unused, "--accept-idle").returncode == 0


def assert_incomplete(cluster, used, unused):
    for words in [("audit", "who", used), ("audit", "tail")]:
        assert "damaged or missing" in run(cluster, *words).stdout, words
        result = run(cluster, *words, "--json")
        assert result.returncode == 3
        assert json.loads(result.stdout)["complete"] is False and "damaged or missing" in result.stderr
    error = refused(lambda: lookup(cluster, ResourceName=used), "ServiceUnavailableException")
    assert "damaged or missing" in str(error)
    verdict = as_json(cluster, "key", "safe-to-delete", unused, "--accept-idle")
    assert verdict["verdict"] == "unknown" and "damaged or missing" in verdict["unknown"][0]


@pytest.mark.parametrize("which", [0, 1])
def test_a_missing_file_is_reported_until_it_is_back(alone, filled, which, tmp_path):
    used, unused, folder = filled
    stem = audit.files_in(folder, "audit-1-*")[which].stem
    moved = [shutil.move(path, tmp_path) for path in folder.glob(f"{stem}.*")]
    try:
        assert_incomplete(alone, used, unused)
        later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=1)
        assert trail(alone).lookup_events(StartTime=later)["Events"] == [], "other times can still be searched"
        time.sleep(2)
        assert run(alone, "audit", "who", used, "--since", "1s").returncode == 0
    finally:
        for path in moved:
            shutil.move(path, folder)
    assert_complete(alone, used, unused)


def test_a_damaged_file_is_reported_and_raises_an_alarm_until_it_is_repaired(alone, filled):
    used, unused, folder = filled
    path = min(folder.glob("*.jsonl.zst"))
    intact = path.read_bytes()
    path.write_bytes(intact[:200] + bytes(50) + intact[250:])
    try:
        assert_incomplete(alone, used, unused)
        wait_until(lambda: f"{path}` is damaged" in run(alone, "region", "status").stdout, "an alarm", 30, every_s=1)
    finally:
        path.write_bytes(intact)
    assert_complete(alone, used, unused)


def test_an_active_file_that_is_gone_at_a_start_is_reported(alone, filled):
    used, unused, folder = filled
    node(alone, HOME, 1).list_keys()
    alone.down()
    (folder / "audit-1.jsonl").unlink()
    alone.up()
    assert_incomplete(alone, used, unused)


@pytest.fixture
def two_regions(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (HOME, OTHER), nodes="3,1"))


def test_the_use_of_a_key_survives_the_disk_of_a_quiet_node(two_regions):
    cluster = two_regions
    used, unused = new_key(cluster), new_key(cluster)
    request = node(cluster, HOME, 1).encrypt(KeyId=used, Plaintext=b"x")["ResponseMetadata"]["RequestId"]

    def is_copied():
        copies = (cluster.data_dir / HOME).glob("node-*/data/audit-copies/1/*.part")
        return any(request in path.read_text() for path in copies)

    wait_until(is_copied, "a second node has the record", timeout_s=15)
    cluster.kill(f"{HOME}/1")
    shutil.rmtree(cluster.data_dir / HOME / "node-1" / "data")
    cluster.local("start", f"{HOME}/1", check=False)
    meridian("node", "replace", 1, "--in", HOME, "--data-dir", cluster.data_dir)
    cluster.wait_ready()
    assert [event["EventName"] for event in lookup(cluster, ResourceName=used)].count("Encrypt") == 1
    assert as_json(cluster, "key", "safe-to-delete", used)["verdict"] == "in use"
    assert as_json(cluster, "key", "safe-to-delete", unused, "--accept-idle")["verdict"] == "unknown"
    assert run(cluster, "key", "safe-to-delete", unused, "--accept-idle", "--ignore-former-nodes").returncode == 0


@pytest.fixture
def two_nodes(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (HOME, OTHER), nodes=1))


def test_verify_fails_for_a_log_that_it_could_not_check(two_nodes):
    cluster = two_nodes
    for region in (HOME, OTHER):
        node(cluster, region, 1).list_keys()

    def are_remembered():
        return sum(log["genuine"] > 0 for log in as_json(cluster, "audit", "verify")["logs"]) == 2

    wait_until(are_remembered, "each Region remembers the other's log", every_s=0.5)
    cluster.down()
    assert run(cluster, "audit", "verify").returncode == 0
    for remembered in (cluster.data_dir / OTHER / "node-1" / "data" / "remembered").iterdir():
        shutil.rmtree(remembered)
    unchecked = run(cluster, "audit", "verify")
    assert unchecked.returncode == 3 and "Not checked" in unchecked.stdout
    shutil.rmtree(cluster.data_dir / HOME / "node-1" / "data" / "audit")
    absent = run(cluster, "audit", "verify")
    assert absent.returncode == 3 and "has no log" in absent.stdout
