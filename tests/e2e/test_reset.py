"""After any test and its reset, every read gives what it gave after the snapshot."""

import contextlib
import json
import random
import sys

import pytest
import urllib3

from harness import clients, key_stop, settings
from harness.cluster import Cluster, meridian
from harness.control_api import Api
from harness.fixtures import serve
from harness.services import Caller, emulator_command, fails, unique

HOME, OTHER = REGIONS = settings.REGIONS[:2]
KEY_QUOTA = 20


class Subject:
    """A cluster whose snapshot has a key, an alias, a ciphertext and a user."""

    def __init__(self, cluster):
        self.cluster, self.api, self.root = cluster, Api(cluster), Caller(cluster.gateway(), "test")
        self.kms, self.iam = self.root("kms"), self.root("iam")
        self.node = Caller(cluster.api(HOME, 1), "test")("kms")
        self.key = clients.multi_region_key(cluster, *REGIONS)
        self.kms.create_alias(AliasName="alias/kept", TargetKeyId=self.key)
        self.sealed = self.kms.encrypt(KeyId=self.new_key(), Plaintext=b"text")["CiphertextBlob"]
        self.iam.create_user(UserName="kept")
        access = self.iam.create_access_key(UserName="kept")["AccessKey"]
        self.access_key = access["AccessKeyId"]
        self.user = Caller(cluster.gateway(), self.access_key, access["SecretAccessKey"])
        cluster.settle()
        cluster.local("snapshot")

    def new_key(self):
        return self.kms.create_key()["KeyMetadata"]["KeyId"]

    def command(self, *words):
        return json.loads(meridian(*words, "--json", "--data-dir", self.cluster.data_dir).stdout)

    def use_up_quota(self):
        with fails("LimitExceededException"):
            for _ in range(KEY_QUOTA + 1):
                self.new_key()

    def reads(self):
        status = self.cluster.status()
        # These come first, because the requests below add to them.
        found = {
            "audit": self.command("audit", "tail", "-n", 1000)["records"],
            "calls": self.api("GET", "/v1/calls"),
            "faults": status["faults"],
            "offsets": [it["offset_ms"] for it in self.cluster.clock()],
            "nodes": [
                (region["name"], node["ready"], node["raft"]["domain_keys"], node["raft"]["stopped_keys"])
                for region in status["regions"]
                for node in region["nodes"]
            ],
        }
        responses = {
            "users": self.iam.list_users(),
            "access key": self.iam.get_access_key_last_used(AccessKeyId=self.access_key),
            "plaintext": self.kms.decrypt(CiphertextBlob=self.sealed),
        }
        for region in REGIONS:
            kms = self.root("kms", region)
            responses |= {f"{region} keys": kms.list_keys(), f"{region} aliases": kms.list_aliases()}
            for read in ("describe_key", "get_key_policy", "get_key_last_usage", "list_grants", "list_key_rotations"):
                responses[f"{region} {read}"] = getattr(kms, read)(KeyId=self.key)
        return found | {name: it | {"ResponseMetadata": None} for name, it in responses.items()}


INERT = {
    "nothing": lambda it: None,
    "status": lambda it: it.cluster.status(),
    "audit query": lambda it: it.command("audit", "tail"),
}
REQUESTS = {
    "read": lambda it: it.kms.list_keys(),
    "encrypt": lambda it: it.root("kms", OTHER).encrypt(KeyId=it.key, Plaintext=b"x"),
    "fail": lambda it: clients.refused(lambda: it.kms.describe_key(KeyId="alias/none"), "NotFoundException"),
    "wrong secret": lambda it: clients.refused(
        Caller(it.root.endpoint, it.access_key, "wrong")("kms").list_keys, "InvalidSignatureException"
    ),
    "read at a node": lambda it: it.node.list_keys(),
    "write at a node": lambda it: it.node.create_key(),
    "alias": lambda it: it.kms.update_alias(AliasName="alias/kept", TargetKeyId=it.new_key()),
    "grant": lambda it: it.kms.create_grant(
        KeyId=it.key, GranteePrincipal=f"arn:aws:iam::{settings.ACCOUNT}:user/kept", Operations=["Encrypt"]
    ),
    "iam": lambda it: it.iam.create_user(UserName=unique()),
    "access key": lambda it: it.user("sts").get_caller_identity(),
    "cloudtrail": lambda it: it.root("cloudtrail").lookup_events(),
    "rotate": lambda it: it.kms.rotate_key_on_demand(KeyId=it.key),
}
# Requests may fail after one of these, so it ends its test.
ENDINGS = {
    "quota": Subject.use_up_quota,
    "clock": lambda it: it.cluster.advance_clock("2d"),
    "key stop": lambda it: key_stop.confirmed(it.cluster, "stop", it.key),
    "domain key": lambda it: it.command("domain-key", "rotate", "--in", OTHER),
    "add a Region": lambda it: it.cluster.local("add-region", "sa-east-1", "--nodes", 1),
    "kill": lambda it: it.cluster.kill(OTHER),
    "restart": lambda it: (it.cluster.kill(HOME), it.cluster.start(HOME), it.cluster.wait_ready()),
    "pause": lambda it: it.cluster.pause(HOME),
    "partition": lambda it: it.cluster.local("partition", *REGIONS),
    "healed skew": lambda it: (it.cluster.local("skew", HOME, "+20m"), it.cluster.local("heal")),
    "full disk": lambda it: it.cluster.local("disk-full", OTHER),
    "failing calls": lambda it: it.cluster.local("fail-calls", "--error", "ThrottlingException"),
}
STEPS = INERT | REQUESTS | ENDINGS


def generate(dice):
    """Each step also runs alone, because the restart for another step would hide that it went unnoticed."""
    tests = [[step] for kind in (INERT, REQUESTS, ENDINGS) for step in settings.some(list(kind), len(kind))]
    while len(tests) < settings.rounds("reset", 4, 100):
        steps = dice.sample([*INERT, *REQUESTS], dice.randint(1, 4))
        tests.append(steps + dice.sample(list(ENDINGS), dice.randint(0, 1)))
    return dice.sample(tests, len(tests))


def starts(cluster):
    logs = sorted(cluster.data_dir.glob("*/node-*/log/node.log"))
    return [log.read_text().count("== start of node") for log in logs]


def pids(cluster):
    return {node["pid"] for region in cluster.status()["regions"] for node in region["nodes"]}


@pytest.fixture
def subject(binary, tmp_path, monkeypatch):
    monkeypatch.setenv("MERIDIAN_QUOTAS", f"keys_per_account={KEY_QUOTA}")
    with contextlib.contextmanager(serve)(Cluster(tmp_path / "data", REGIONS), settle=False) as cluster:
        yield Subject(cluster)


def test_no_generated_test_leaves_a_trace_and_only_one_with_effects_costs_a_restart(subject):
    subject.api("DELETE", "/v1/calls")
    expected = subject.reads()
    assert expected["audit"]
    has_reused_a_process = False
    for steps in generate(random.Random(settings.SEED)):
        # Removes the audit records of the reads.
        subject.api("POST", "/v1/reset")
        before, first_pids = starts(subject.cluster), pids(subject.cluster)
        for step in steps:
            STEPS[step](subject)
        subject.api("POST", "/v1/reset")
        assert subject.reads() == expected, steps
        is_inert = INERT.keys() >= set(steps)
        assert {now == then for now, then in zip(starts(subject.cluster), before, strict=True)} == {is_inert}, steps
        has_reused_a_process |= not is_inert and bool(first_pids & pids(subject.cluster))
    # Without /proc, a node cannot tell that its files are closed, and exits.
    assert has_reused_a_process == (sys.platform == "linux")


def test_the_reset_of_an_emulator_also_undoes_what_went_past_the_gateway(binary, tmp_path):
    flags = ("--emulator", emulator_command("ministack", tmp_path))
    with contextlib.contextmanager(serve)(Cluster(tmp_path / "data"), *flags, settle=False) as cluster:

        def reset():
            assert urllib3.request("POST", f"{cluster.gateway()}/_ministack/reset", timeout=120).status == 200
            return starts(cluster)

        s3, node = Caller(cluster.gateway(), "testing")("s3"), clients.node(cluster, HOME, 1)
        before = reset()
        s3.create_bucket(Bucket="plain")
        assert reset() == before
        assert s3.list_buckets()["Buckets"] == []
        node.create_key()
        metrics = urllib3.request("GET", f"{node.meta.endpoint_url}/metrics").data
        assert b"\nmeridian_requests_received_total 1\n" in metrics
        reset()
        assert node.list_keys()["Keys"] == []
