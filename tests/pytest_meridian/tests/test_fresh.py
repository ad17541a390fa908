"""`kms_fresh` runs tests that were written for moto."""

MOTO_STYLE = """
import os, subprocess, sys

import boto3
import pytest
from pytest_meridian import mock_kms


@pytest.fixture
def aws_credentials(monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, "testing")


@mock_kms
@pytest.mark.parametrize("region", ["us-west-2", "us-west-2", "eu-north-1", "eu-north-1"])
def test_each_test_starts_empty_in_any_region(region, aws_credentials):
    kms = boto3.client("kms", region_name=region)
    assert kms.list_keys()["Keys"] == []
    key = kms.create_key()["KeyMetadata"]
    assert key["Arn"] == f"arn:aws:kms:{region}:123456789012:key/{key['KeyId']}"
    kms.create_alias(AliasName="alias/same", TargetKeyId=key["KeyId"])
    boto3.client("iam").create_user(UserName="same")


def test_a_replica_region_is_added_and_faults_do_not_last(kms_fresh):
    kms = boto3.client("kms")
    key = kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    kms.replicate_key(KeyId=key, ReplicaRegion="ca-central-1")
    kms_fresh.cluster.wait_key_state("ca-central-1", key)
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"text")["CiphertextBlob"]
    kms_fresh.chaos.kill("us-east-1")
    assert kms_fresh.client("ca-central-1").decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"text"


@mock_kms
class TestAnotherAccount:
    @pytest.fixture
    def kms_account(self):
        return "111122223333"

    def test_child_processes_use_it_too(self):
        code = "import boto3; print(boto3.client('kms', 'ca-central-1').create_key()['KeyMetadata']['AWSAccountId'])"
        assert subprocess.check_output([sys.executable, "-c", code], text=True).strip() == "111122223333"

    def test_issued_credentials_are_kept(self):
        iam = boto3.client("iam")
        iam.create_user(UserName="same")
        key = iam.create_access_key(UserName="same")["AccessKey"]
        sts = boto3.client("sts", aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"])
        assert sts.get_caller_identity()["Arn"] == "arn:aws:iam::111122223333:user/same"


def test_nothing_stays_patched():
    assert "AWS_ENDPOINT_URL_KMS" not in os.environ and boto3.DEFAULT_SESSION is None
"""


def test_tests_in_the_style_of_moto_pass(pytester, monkeypatch):
    monkeypatch.delenv("AWS_ENDPOINT_URL_KMS", raising=False)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    pytester.makepyfile(MOTO_STYLE)
    pytester.runpytest_subprocess("-x", "--tb=short", "--durations=0").assert_outcomes(passed=8)


def test_the_account_can_be_configured(pytester):
    pytester.makeini("[pytest]\nmeridian_account = 444455556666")
    pytester.makepyfile("def test(kms_fresh): assert ':444455556666:' in str(kms_fresh.client().create_key())")
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
