"""What suites for moto do. test_one_cluster.py runs these tests in a hostile environment."""

import concurrent.futures
import multiprocessing
import os
import subprocess
import sys
from typing import Any

import boto3
import freezegun
import pytest
import time_machine
from pytest_meridian import Cluster, FreshKms

ACCOUNT = "123456789012"
SHELL = dict(os.environ)
CHILD = [sys.executable, "-c", "import boto3; boto3.client('kms').create_key()"]
KMS, STS = boto3.client("kms", "us-east-1"), boto3.client("sts", "us-east-1")
REPEATS_SHELL = boto3.client("kms", "us-east-1", endpoint_url=os.environ.get("AWS_ENDPOINT_URL"))
DEV = boto3.Session(profile_name="dev")


def create_keys(_: object = None) -> list[str]:
    first = KMS.create_key()
    return [key["KeyMetadata"]["AWSAccountId"] for key in (first, boto3.client("kms").create_key())]


EXECUTOR = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork"))
EXECUTOR.submit(int).result()
POOL = multiprocessing.get_context("fork").Pool(1)


@pytest.mark.parametrize("env", [SHELL, {name: SHELL[name] for name in ("PATH", "HOME")}], ids=["copy", "minimal"])
def test_a_child_with_its_own_environment(kms_fresh: FreshKms, env: dict[str, str]) -> None:
    subprocess.run(CHILD, env=env, check=True)
    assert os.waitpid(os.posix_spawn(CHILD[0], CHILD, env), 0)[1] == 0
    assert len(KMS.list_keys()["Keys"]) == 2


def test_a_child_keeps_what_the_test_chose(kms_env: Any) -> None:
    env = {**os.environ, "AWS_DEFAULT_REGION": "eu-west-1", "AWS_ENDPOINT_URL_KMS": SHELL["STAND_IN"]}
    output = subprocess.check_output("echo $AWS_DEFAULT_REGION $AWS_ENDPOINT_URL_KMS", shell=True, env=env, text=True)
    assert output.split() == ["eu-west-1", SHELL["STAND_IN"]]


def test_a_child_gets_no_second_region(kms_env: Any) -> None:
    env = {"AWS_DEFAULT_REGION": "eu-west-1"}
    assert subprocess.check_output("echo $AWS_REGION $AWS_DEFAULT_REGION", shell=True, env=env) == b"eu-west-1\n"


def test_a_traceback_does_not_show_the_environment(kms_env: Any) -> None:
    with pytest.raises(FileNotFoundError) as error:
        subprocess.run("/missing", check=True)
    assert error.traceback[-1].locals["env"] is None


def test_a_spawned_worker_keeps_what_the_test_chose(kms_env: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "111111111111")
    account = "__import__('boto3').Session(profile_name={!r}).client('sts').get_caller_identity()['Account']"
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert pool.map(eval, map(account.format, [None, "dev"])) == ["111111111111", "000000000000"]


def test_a_map_prepares_its_worker_once_per_chunk(kms_env: Any) -> None:
    assert POOL.map_async(abs, range(200_000)).get(20)


def test_workers_from_before_the_test(kms_fresh: FreshKms) -> None:
    results = [*EXECUTOR.map(create_keys, [0]), POOL.apply(create_keys)]
    results += [result for run in (POOL.map, POOL.imap, POOL.imap_unordered) for result in run(create_keys, [0])]
    assert results == [[ACCOUNT] * 2] * 5 and len(KMS.list_keys()["Keys"]) == 10


def test_a_worker_without_a_cluster(kms_new_cluster: Any) -> None:
    """kms:CreateKey was not sent"""
    POOL.apply(create_keys)


def test_a_presigned_url(kms_fresh: FreshKms) -> None:
    url = STS.generate_presigned_url("get_caller_identity", HttpMethod="GET")
    assert url.startswith(kms_fresh.cluster.endpoint) and f"Credential={ACCOUNT}" in url


def test_an_endpoint_that_repeats_the_shell(kms_fresh: FreshKms) -> None:
    REPEATS_SHELL.create_key()
    boto3.client("kms", endpoint_url=os.environ.get("AWS_ENDPOINT_URL")).create_key()
    assert len(KMS.list_keys()["Keys"]) == 2


@pytest.mark.parametrize("travel", [freezegun.freeze_time, time_machine.travel])
def test_another_time(kms_fresh: FreshKms, travel: Any) -> None:
    with travel("2020-01-01"):
        assert create_keys() == [ACCOUNT] * 2
        assert kms_fresh.cluster.node_client("us-east-1/1").list_keys()["Keys"]


def test_a_profile(kms_fresh: FreshKms) -> None:
    for session in (boto3.Session(profile_name="dev"), boto3.Session(profile_name="work"), DEV):
        session.client("kms").create_key()
    subprocess.run([*CHILD[:2], CHILD[2].replace("boto3.", "boto3.Session(profile_name='dev').")], check=True)
    assert len(KMS.list_keys()["Keys"]) == 4


@pytest.fixture(scope="module")
def key_of_a_profile(kms_cluster: Cluster) -> str:
    return boto3.Session(profile_name="dev").client("kms", "us-east-1").create_key()["KeyMetadata"]["KeyId"]


def test_a_profile_in_a_fixture_that_outlasts_the_test(key_of_a_profile: str) -> None:
    KMS.describe_key(KeyId=key_of_a_profile)


@pytest.fixture
def aws_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, "testing")


def test_placeholders_with_the_shared_cluster(kms_env: Any, kms_client: Any, aws_credentials: None) -> None:
    assert create_keys() == ["000000000000"] * 2
    boto3.client("kms", aws_access_key_id="testing", aws_secret_access_key="testing").list_keys()
    subprocess.run(CHILD, check=True)
    with pytest.raises(Exception, match="UnrecognizedClient"):
        kms_client(aws_access_key_id="nobody").list_keys()
