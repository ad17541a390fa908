"""A test for each way to ask for a cluster, and for each pair of ways. test_one_cluster.py runs them in a hostile
environment. The program under test has no failover."""

import concurrent.futures
import contextlib
import inspect
import itertools
import subprocess
import sys
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from pytest_meridian import mock_kms

REGION = "us-east-1"
WAYS = ("decorator", "block", "kms_fresh", "kms_cluster", "kms_client", "kms_chaos", "kms_env", "kms_new_cluster")
ONCE = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=10)
CHILD = "import boto3, sys; boto3.client('kms').describe_key(KeyId=sys.argv[1])"

SESSION = boto3.Session(region_name=REGION)
EARLY = [
    SESSION.client("kms", config=ONCE),
    SESSION.client("kms", config=ONCE, endpoint_url="https://kms.invalid/prefix"),
    SESSION.client("kms", config=ONCE.merge(Config(ignore_configured_endpoint_urls=True))),
    SESSION.client("kms", config=ONCE, aws_access_key_id="AKIA" + "D" * 16, aws_secret_access_key="real"),
    boto3.client("kms", REGION, config=ONCE),
]
IAM, STS = SESSION.client("iam", config=ONCE), SESSION.client("sts", config=ONCE)


def run_program(ways: tuple[str, ...], request: pytest.FixtureRequest, **fixtures: Any) -> None:
    with mock_kms() if "block" in ways else contextlib.nullcontext() as block:
        owners = [block, fixtures.get("kms_fresh"), fixtures.get("kms_cluster")]
        if "kms_new_cluster" in ways:
            owners.append(fixtures["kms_new_cluster"](regions=[REGION]))
        clients = [*EARLY, SESSION.client("kms", config=ONCE), boto3.client("kms", REGION, config=ONCE)]
        clients += [owner.client(REGION, config=ONCE) for owner in owners if owner]
        if "kms_client" in ways:
            clients.append(fixtures["kms_client"](REGION, config=ONCE))
        key = clients[0].create_key()["KeyMetadata"]
        ciphertext = clients[-1].encrypt(KeyId=key["KeyId"], Plaintext=b"x")["CiphertextBlob"]
        with concurrent.futures.ThreadPoolExecutor() as threads:
            responses = threads.map(lambda client: client.decrypt(CiphertextBlob=ciphertext), clients)
            assert {response["Plaintext"] for response in responses} == {b"x"}
        assert IAM.list_users()["Users"] == [] and STS.get_caller_identity()["Account"] == key["AWSAccountId"]
        if len(ways) == 1:
            subprocess.run([sys.executable, "-c", CHILD, key["KeyId"]], check=True)

        chaoses = [owner.chaos for owner in owners if owner]
        if "kms_chaos" in ways or not chaoses:
            chaoses.append(request.getfixturevalue("kms_chaos"))
        for chaos in chaoses:
            chaos.kill(REGION)
            for client in clients:
                with pytest.raises(ClientError, match=REGION):
                    client.decrypt(CiphertextBlob=ciphertext)
            chaos.start(REGION)


def make_test(ways: tuple[str, ...]) -> Any:
    def test(**fixtures: Any) -> None:
        run_program(ways, **fixtures)

    names = ["request", *(way for way in ways if way.startswith("kms_"))]
    parameters = [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY) for name in names]
    vars(test)["__signature__"] = inspect.Signature(parameters)
    return mock_kms(test) if "decorator" in ways else test


for size in (1, 2):
    for ways in itertools.combinations(WAYS, size):
        globals()["test__" + "__".join(ways)] = make_test(ways)
