"""STS and IAM fail when a fault names them, and in the format that their clients parse."""

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import settings
from harness.cluster import Cluster
from harness.fixtures import serve

HOME = settings.REGIONS[0]
OPERATIONS = {"kms": "list_keys", "sts": "get_caller_identity", "iam": "list_users"}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("query-faults") / "data"))


def call(cluster, service, attempts=1, key_id="test"):
    """Returns the error code, or None, and the number of retries."""
    config = Config(retries={"total_max_attempts": attempts, "mode": "standard"})
    keys = {"aws_access_key_id": key_id, "aws_secret_access_key": "test"}
    client = boto3.client(service, HOME, endpoint_url=cluster.gateway(), config=config, **keys)
    try:
        response = getattr(client, OPERATIONS[service])()
    except ClientError as error:
        response = error.response
    return response.get("Error", {}).get("Code"), response["ResponseMetadata"]["RetryAttempts"]


@pytest.mark.parametrize("named", [None, "sts", "iam"])
def test_a_fault_meets_only_the_service_that_it_names(cluster, named):
    cluster.local("fail-calls", "--error", "A<B", "--region", HOME, *(["--service", named] if named else []))
    codes = {service: call(cluster, service)[0] for service in OPERATIONS}
    cluster.local("heal")
    assert codes == dict.fromkeys(OPERATIONS) | {named or "kms": "A<B"}


def test_the_access_key_of_the_data_check_has_no_permissions_of_its_own(cluster):
    assert call(cluster, "kms", key_id="meridian-data-check")[0] == "UnrecognizedClientException"


def test_clients_retry_throttling_and_a_killed_region(cluster):
    fault = ["--service", "sts", "--operation", "GetCaller*", "--error", "ThrottlingException", "--times", 1]
    cluster.local("fail-calls", *fault)
    assert call(cluster, "sts", attempts=2) == (None, 1)
    cluster.kill(HOME)
    results = [call(cluster, service, attempts=2) for service in ("sts", "iam")]
    cluster.start(HOME)
    cluster.wait_ready(HOME)
    assert results == [("ServiceUnavailable", 1)] * 2
