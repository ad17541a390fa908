"""`kms_fresh` runs tests that were written for moto."""

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from pytest_meridian import ClusterError

ONCE = Config(retries={"total_max_attempts": 1})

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


def test_the_second_region_starts_only_when_it_is_needed_but_before_a_fault(pytester):
    pytester.makepyfile(
        """
        def test(kms_fresh):
            kms_fresh.client().create_key()
            assert len(kms_fresh.cluster.control("GET", "/v1/status")["regions"]) == 1
            kms_fresh.chaos.kill("us-east-1")
            kms_fresh.client("us-west-2").create_key()
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)


def test_the_account_can_be_configured(pytester):
    pytester.makeini("[pytest]\nmeridian_account = 444455556666")
    pytester.makepyfile("def test(kms_fresh): assert ':444455556666:' in str(kms_fresh.client().create_key())")
    pytester.runpytest_subprocess().assert_outcomes(passed=1)


def test_a_region_that_the_test_has_not_used_can_be_lost(kms_fresh):
    kms_fresh.chaos.kill("sa-east-1")
    with pytest.raises(ClientError, match="sa-east-1"):
        kms_fresh.client("sa-east-1", config=ONCE).list_keys()
    with pytest.raises(ClusterError, match="sa-eats-1"):
        kms_fresh.chaos.kill("sa-eats-1")


@pytest.mark.parametrize("region", ["us-east-1", "us-west-2"])
def test_a_client_with_a_policy_may_do_only_that(kms_fresh, region):
    key = kms_fresh.client(region).create_key()["KeyMetadata"]["Arn"]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:Encrypt", "Resource": key}]}
    kms_fresh.chaos.delay("us-east-1", "us-west-2", 200)
    client = kms_fresh.client(region, policy=policy)
    ciphertext = client.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
    with pytest.raises(ClientError, match=r"AccessDenied.*assumed-role"):
        client.decrypt(CiphertextBlob=ciphertext)
    assert [call["operation"] for call in kms_fresh.calls()] == ["CreateKey", "Encrypt", "Decrypt"]
