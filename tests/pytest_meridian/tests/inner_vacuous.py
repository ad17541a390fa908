"""Faults that test nothing, and similar ones that do. test_one_cluster.py runs these tests with a profile whose Region
is eu-west-1, while the cluster's first is us-east-1."""

import functools
import json
import multiprocessing
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import boto3
import pytest
from pytest_meridian import Chaos, Cluster

CHILD = [sys.executable, "-c", "import boto3; boto3.client('kms').list_keys()"]
EARLY = boto3.client("kms")
with mock.patch.dict(os.environ, AWS_REGION="eu-west-1"):
    IMPORTED_REGION = os.environ["AWS_REGION"]
cached_client = functools.cache(lambda: boto3.client("kms"))


def create_direct_client() -> Any:
    keys = {name.lower(): os.environ[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    return boto3.client("kms", os.environ["AWS_REGION"], endpoint_url=os.environ["AWS_ENDPOINT_URL_KMS"], **keys)


def create_nearest_client() -> Any:
    return boto3.client("kms", "eu-west-1" if os.environ["AWS_REGION"].startswith("eu-") else "us-east-1")


def call_in(region: str) -> None:
    boto3.client("kms", region).list_keys()


def call_in_child(*regions: str) -> None:
    script = f"import boto3\nfor region in {regions}: boto3.client('kms', region).list_keys()"
    subprocess.run([sys.executable, "-c", script], check=True)


APPLICATIONS = {
    "direct": lambda: create_direct_client().list_keys(),
    "nearest": lambda: create_nearest_client().list_keys(),
    "default": lambda: boto3.client("kms").list_keys(),
    "variable": lambda: boto3.client("kms", os.environ["AWS_REGION"]).list_keys(),
    "child": lambda: subprocess.run(CHILD, check=True),
    "lower": lambda: boto3.client("kms", os.environ["AWS_REGION"].lower()).list_keys(),
    "json": lambda: boto3.client("kms", json.loads(json.dumps(dict(os.environ)))["AWS_REGION"]).list_keys(),
    "bytes": lambda: boto3.Session(region_name=os.environb[b"AWS_DEFAULT_REGION"].decode()).client("kms").list_keys(),
}


@pytest.mark.parametrize("application", APPLICATIONS)
def test_the_displaced_region(kms_chaos: Chaos, application: str) -> None:
    """first in `meridian_regions`"""
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    APPLICATIONS[application]()


def test_a_request_after_the_fault_excuses_nothing(kms_chaos: Chaos) -> None:
    """allow_unused"""
    kms_chaos.kill("eu-west-1")
    APPLICATIONS["lower"]()
    kms_chaos.start("eu-west-1")
    boto3.client("kms", "eu-west-1").list_keys()


def test_an_outage_of_the_called_region_at_another_time_excuses_nothing(kms_chaos: Chaos) -> None:
    """allow_unused"""
    kms_chaos.kill("us-east-1")
    kms_chaos.start("us-east-1")
    kms_chaos.kill("eu-west-1")
    APPLICATIONS["variable"]()


@pytest.mark.parametrize("is_forked", [False, True])
def test_an_emptied_call_log_hides_no_child(kms_chaos: Chaos, kms_client: Any, is_forked: bool) -> None:
    """a child process"""
    kms_client().list_keys()
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    if is_forked:
        child = multiprocessing.get_context("fork").Process(target=call_in, args=["us-east-1"])
        child.start()
        child.join()
    else:
        call_in_child("us-east-1")
    kms_chaos.cluster.control("DELETE", "/v1/calls")


def test_a_region_that_may_be_unused(kms_chaos: Chaos) -> None:
    kms_chaos.allow_unused("eu-west-1")
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    APPLICATIONS["lower"]()


def test_that_permission_ends_with_its_test(kms_chaos: Chaos) -> None:
    """allow_unused"""
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    APPLICATIONS["lower"]()


@pytest.mark.parametrize("observer", ["test", "child", "pool"])
def test_a_look_at_the_faulted_region_excuses_no_program(kms_chaos: Chaos, observer: str) -> None:
    """first in `meridian_regions`"""
    kms_chaos.fail_calls(region="eu-west-1", delay_ms=1)
    if observer == "child":
        call_in_child(IMPORTED_REGION)
    elif observer == "pool":
        with ThreadPoolExecutor() as pool:
            pool.submit(boto3.client("kms", IMPORTED_REGION).list_keys).result()
    else:
        boto3.client("kms", IMPORTED_REGION).list_keys()
    APPLICATIONS["lower"]()


def test_a_milder_fault_in_the_other_region_excuses_nothing(kms_chaos: Chaos) -> None:
    """first in `meridian_regions`"""
    kms_chaos.delay("us-east-1", "eu-west-1", 1)
    kms_chaos.fail_calls(region="us-east-1", silence=True, may_miss=True)
    EARLY.list_keys()


def test_a_child_before_the_fault(kms_chaos: Chaos, kms_client: Any) -> None:
    call_in_child("eu-west-1")
    kms_chaos.kill("us-east-1")
    kms_client("eu-west-1").list_keys()


@pytest.mark.parametrize("ending", ["heal", "times"])
def test_a_child_outside_the_fault_excuses_nothing(kms_chaos: Chaos, kms_client: Any, ending: str) -> None:
    """allow_unused"""
    call_in_child("eu-west-1")
    kms_chaos.fail_calls(region="eu-west-1", delay_ms=1, times=1 if ending == "times" else None)
    call_in_child("us-east-1")
    kms_client("eu-west-1").list_keys()
    if ending == "heal":
        kms_chaos.heal()
    call_in_child("eu-west-1")


def test_the_tests_request_under_another_fault_excuses_nothing(kms_chaos: Chaos, kms_client: Any) -> None:
    """allow_unused"""
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    APPLICATIONS["lower"]()
    kms_chaos.heal()
    kms_chaos.fail_calls(delay_ms=1)
    kms_client("eu-west-1").list_keys()


@pytest.mark.parametrize("faulted", ["us-east-1", "eu-west-1"])
@pytest.mark.parametrize("checker", [call_in, call_in_child])
def test_neither_a_health_check_nor_a_literal_excuses_a_program(kms_chaos: Chaos, faulted: str, checker: Any) -> None:
    """first in `meridian_regions`"""
    clients = {"us-east-1": boto3.client("kms", "us-east-1"), "eu-west-1": boto3.client("kms", "eu-west-1")}
    kms_chaos.fail_calls(region=faulted, delay_ms=1)
    checker(faulted)
    clients[IMPORTED_REGION if faulted == "us-east-1" else os.environ["AWS_REGION"]].list_keys()


@pytest.mark.parametrize("faulted", ["us-east-1", "eu-west-1"])
def test_the_plugins_clients_have_no_default(kms_client: Any, kms_chaos: Chaos, faulted: str) -> None:
    kms_chaos.fail_calls(region=faulted, delay_ms=1)
    for region in ("us-east-1", "eu-west-1"):
        kms_client(region).list_keys()


def test_a_region_that_was_computed_at_import(kms_chaos: Chaos) -> None:
    """first in `meridian_regions`"""
    kms_chaos.fail_calls(region="us-east-1", silence=True, may_miss=True)
    boto3.client("kms", IMPORTED_REGION.lower()).list_keys()


def test_an_early_client_has_the_shells_region(kms_chaos: Chaos) -> None:
    """first in `meridian_regions`"""
    kms_chaos.kill("us-east-1")
    EARLY.list_keys()


def test_a_region_that_was_read_at_import(kms_chaos: Chaos, kms_client: Any) -> None:
    """first in `meridian_regions`"""
    kms_chaos.fail_calls(region="us-east-1", error="NotFoundException")
    with pytest.raises(Exception, match="NotFound"):
        kms_client().list_keys()
    boto3.client("kms", region_name=IMPORTED_REGION).list_keys()


@pytest.mark.parametrize("probe", ["default", "plugin"])
def test_the_tests_own_requests_excuse_nothing(kms_chaos: Chaos, kms_client: Any, probe: str) -> None:
    """first in `meridian_regions`"""
    boto3.client("kms", "us-east-1").create_key()
    kms_chaos.fail_calls(region="us-east-1", error="NotFoundException")
    with pytest.raises(Exception, match="NotFound"):
        (boto3.client("kms") if probe == "default" else kms_client()).list_keys()
    EARLY.list_keys()


def test_the_region_of_another_client(kms_chaos: Chaos) -> None:
    """first in `meridian_regions`"""
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    boto3.client("kms", boto3.client("sts").meta.region_name).list_keys()


def test_a_choice_that_was_undone(kms_chaos: Chaos) -> None:
    """first in `meridian_regions`"""
    with mock.patch.dict(os.environ, AWS_REGION="ap-south-1"):
        assert os.environ.copy()
    kms_chaos.fail_calls(region="us-east-1", silence=True, may_miss=True)
    EARLY.list_keys()


def test_a_chosen_default(kms_chaos: Chaos, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
    kms_chaos.fail_calls(region="eu-west-1", error="NotFoundException")
    with pytest.raises(Exception, match="NotFound"):
        boto3.client("kms", dict(os.environ)["AWS_DEFAULT_REGION"]).list_keys()


@pytest.mark.parametrize("application", ["variable", "child"])
def test_a_choice_in_one_variable(kms_chaos: Chaos, monkeypatch: pytest.MonkeyPatch, application: str) -> None:
    """first in `meridian_regions`"""
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    call_in_child("us-east-1") if application == "child" else APPLICATIONS[application]()


@pytest.mark.parametrize("turn", range(2))
def test_a_client_from_an_earlier_test(kms_chaos: Chaos, monkeypatch: pytest.MonkeyPatch, turn: int) -> None:
    """tested nothing"""
    if turn == 0:
        cached_client()
    for name in ("AWS_DEFAULT_REGION", "AWS_REGION"):
        monkeypatch.setenv(name, "eu-west-1")
    kms_chaos.fail_calls(region="eu-west-1", silence=True, may_miss=True)
    cached_client().list_keys()


def test_a_fault_that_has_ended_is_forgotten(kms_env: Any) -> None:
    EARLY.list_keys()
    boto3.client("kms").list_keys()


def test_a_url_of_another_region(kms_env: Any) -> None:
    """signed for us-east-1"""
    boto3.client("kms", "us-east-1", endpoint_url="https://kms.eu-west-1.amazonaws.com").list_keys()


def test_a_url_of_the_same_region(kms_env: Any) -> None:
    boto3.client("kms", "eu-west-1", endpoint_url="https://kms.eu-west-1.amazonaws.com").list_keys()


def test_only_helpers_match(kms_chaos: Chaos, kms_cluster: Cluster, kms_client: Any) -> None:
    """no request matched"""
    kms_chaos.fail_calls(delay_ms=1, service="kms,iam,sts")
    kms_cluster.multi_region_key("us-east-1", "eu-west-1")
    kms_client(policy={"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}})


def test_the_application_matches_too(kms_chaos: Chaos, kms_cluster: Cluster, kms_client: Any) -> None:
    kms_chaos.fail_calls(delay_ms=1)
    kms_client().list_keys()
    kms_cluster.multi_region_key("us-east-1")


def test_a_hidden_fault(kms_chaos: Chaos, kms_client: Any) -> None:
    """no request matched"""
    kms_chaos.fail_calls(delay_ms=1)
    kms_chaos.fail_calls("ListKeys", error="KMSInternalException")
    kms_client().list_keys()


def test_a_fault_of_a_command(kms_cluster: Cluster) -> None:
    """no request matched"""
    kms_cluster.command("local", "fail-calls", "--silence", "--operation", "Sign")


@pytest.fixture(scope="module", params=["kill", "fail_calls"])
def outage(kms_cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[None]:
    chaos = Chaos(kms_cluster)
    if request.param == "kill":
        chaos.kill("us-east-1")
    else:
        chaos.fail_calls(region="us-east-1", silence=True, may_miss=True)
    yield
    chaos.undo()


@pytest.mark.parametrize("turn", range(2))
def test_each_test_that_shares_a_fault(outage: None, turn: int) -> None:
    """first in `meridian_regions`"""
    EARLY.list_keys()
