"""`key safe-to-delete` calls an idle key safe only if nothing can still need it."""

import datetime
import json

import pytest

from harness import settings
from harness.clients import gateway, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve

HOME, SECOND, _ = settings.REGIONS
CODES = {"safe": 0, "in use": 1, "unknown": 3}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("safe-to-delete") / "data", (HOME, SECOND)))


def ask(cluster, key, *flags):
    done = meridian("key", "safe-to-delete", key, *flags, "--json", "--data-dir", cluster.data_dir, check=False)
    answer = json.loads(done.stdout)
    assert done.returncode == CODES[answer["verdict"]], answer
    return answer


def verdicts(cluster, *keys):
    return [ask(cluster, key)["verdict"] for key in keys]


def new_key(kms, **options):
    return kms.create_key(**options)["KeyMetadata"]["KeyId"]


def test_idleness_is_enough_only_for_an_old_key_without_users(cluster):
    kms = gateway(cluster, HOME)
    unused, used, granted = new_key(kms), new_key(kms), new_key(kms)
    public = new_key(kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
    kms.encrypt(KeyId=used, Plaintext=b"x")
    grantee = f"arn:aws:iam::{settings.ACCOUNT}:root"
    kms.create_grant(KeyId=granted, GranteePrincipal=grantee, Operations=["Decrypt"])
    kms.get_public_key(KeyId=public)
    assert verdicts(cluster, unused, used, granted, public) == ["unknown", "in use", "unknown", "unknown"]
    created = kms.describe_key(KeyId=unused)["KeyMetadata"]["CreationDate"]
    wait = datetime.datetime.fromisoformat(ask(cluster, unused)["ask_again_at"]) - created
    assert wait.days == 90 and wait.seconds <= 1

    cluster.advance_clock("91d")
    kms.describe_key(KeyId=used)
    assert verdicts(cluster, unused, used, granted, public) == ["safe", "unknown", "unknown", "unknown"]
    assert "disable it in every Region" in ask(cluster, used)["unknown"][0]
    assert ask(cluster, used, "--accept-idle")["verdict"] == "safe"


def test_a_used_key_is_safe_after_a_period_in_which_it_is_disabled_everywhere_and_not_missed(cluster):
    kms, other = gateway(cluster, HOME), gateway(cluster, SECOND)
    quiet, missed, toggled, shared = new_key(kms), new_key(kms), new_key(kms), new_key(kms, MultiRegion=True)
    kms.replicate_key(KeyId=shared, ReplicaRegion=SECOND)
    keys = (quiet, missed, toggled, shared)
    blobs = {key: kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"] for key in keys}
    cluster.advance_clock("91d")
    for key in keys:
        kms.disable_key(KeyId=key)
    assert verdicts(cluster, *keys) == ["unknown"] * 4

    cluster.advance_clock("50d")
    kms.disable_key(KeyId=quiet)
    refused(lambda: kms.decrypt(CiphertextBlob=blobs[missed]), "DisabledException")
    kms.enable_key(KeyId=toggled)
    kms.disable_key(KeyId=toggled)
    cluster.advance_clock("41d")
    assert verdicts(cluster, *keys) == ["safe", "in use", "unknown", "unknown"]

    other.disable_key(KeyId=shared)
    assert verdicts(cluster, shared) == ["unknown"]
    cluster.advance_clock("91d")
    assert verdicts(cluster, *keys) == ["safe"] * 4


def test_a_fetched_public_key_a_deleted_replica_or_a_refused_caller_keeps_a_key(cluster):
    kms, other = gateway(cluster, HOME), gateway(cluster, SECOND)
    public, wanted = new_key(kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY"), new_key(kms)
    whole, shrunk = new_key(kms, MultiRegion=True), new_key(kms, MultiRegion=True)
    for key in (whole, shrunk):
        kms.replicate_key(KeyId=key, ReplicaRegion=SECOND)
        wait_until(lambda key=key: other.describe_key(KeyId=key)["KeyMetadata"]["Enabled"], "the replica works")
    other.schedule_key_deletion(KeyId=shrunk, PendingWindowInDays=7)
    for key in (public, wanted):
        kms.disable_key(KeyId=key)
    cluster.advance_clock("91d")
    wait_until(lambda: shrunk not in {key["KeyId"] for key in other.list_keys()["Keys"]}, "the replica is gone")
    assert verdicts(cluster, public, wanted, whole, shrunk) == ["safe", "safe", "safe", "unknown"]

    kms.get_public_key(KeyId=public)
    refused(lambda: kms.encrypt(KeyId=wanted, Plaintext=b"x"), "DisabledException")
    assert verdicts(cluster, public, wanted) == ["in use"] * 2
