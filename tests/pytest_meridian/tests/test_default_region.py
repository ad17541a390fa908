"""The decision whether a fault has missed the program. The cluster's default Region is US, and the shell's is EU."""

import itertools
import os
from typing import Any

import boto3
import pytest
from pytest_meridian.default_region import CHILD, TEST_FUNCTION, ProgramRequest, RegionSource, missed_faults
from pytest_meridian.redirect import LiteralRegion

US, EU, AP = "us-east-1", "eu-west-1", "ap-south-1"
DEFAULT, LITERAL, UNKNOWN = RegionSource.DEFAULT, RegionSource.LITERAL, RegionSource.UNKNOWN
SENDERS = [TEST_FUNCTION, CHILD, "helpers.py", "app.py"]
# The faulted Regions, those that the test chose, the requests, and the result.
CASES = {
    "no request": ({EU}, set(), [], set()),
    "a Region computed in the test": ({EU}, set(), [(US, UNKNOWN, False)], {(EU, US)}),
    "a Region computed at import": ({US}, set(), [(EU, UNKNOWN, False)], {(US, EU)}),
    "a client without a Region": ({EU}, set(), [(US, DEFAULT, False)], {(EU, US)}),
    "an early client of another profile": ({US}, set(), [(AP, DEFAULT, False)], {(US, AP)}),
    "a literal": ({US}, set(), [(EU, LITERAL, False)], set()),
    "a literal beside the program": ({US}, set(), [(EU, LITERAL, False), (EU, UNKNOWN, False)], {(US, EU)}),
    "a request to a Region that is no default": ({US}, set(), [(AP, UNKNOWN, False)], set()),
    "a fault in a Region that is no default": ({AP}, set(), [(US, DEFAULT, False)], set()),
    "a fault in both defaults": ({US, EU}, set(), [(US, UNKNOWN, False)], set()),
    "a failover": ({EU}, set(), [(EU, UNKNOWN, True), (US, UNKNOWN, False)], set()),
    "a failover from the default": ({US}, set(), [(US, DEFAULT, True), (EU, UNKNOWN, False)], set()),
    "a failover to the default": ({EU}, set(), [(EU, UNKNOWN, True), (US, DEFAULT, False)], set()),
    "the test's own look at the fault": ({EU}, set(), [(EU, LITERAL, True), (US, DEFAULT, False)], {(EU, US)}),
    "two clients without a Region": ({US}, set(), [(US, DEFAULT, True), (EU, DEFAULT, False)], {(US, EU)}),
    "a request after the fault": ({EU}, set(), [(EU, UNKNOWN, False), (US, UNKNOWN, False)], {(EU, US)}),
    "a request that meets another fault": ({EU, AP}, set(), [(AP, UNKNOWN, True), (US, UNKNOWN, False)], {(EU, US)}),
    "the program follows the test's choice": ({US}, {EU}, [(EU, DEFAULT, False)], set()),
    "the program ignores the test's choice": ({AP}, {AP}, [(US, UNKNOWN, False)], {(AP, US)}),
}


@pytest.mark.parametrize("case", CASES)
def test_a_fault_has_missed_if_the_program_may_have_taken_another_default(case):
    faulted, chosen, requests, expected = CASES[case]
    requests = {ProgramRequest(*request, "app.py") for request in requests}
    assert missed_faults(faulted, {US, EU}, chosen, requests) == expected


@pytest.mark.parametrize("source", RegionSource)
@pytest.mark.parametrize(("observer", "program"), list(itertools.product(SENDERS, repeat=2)))
def test_only_the_programs_own_request_to_the_faulted_region_shows_a_failover(source, observer, program):
    requests = {ProgramRequest(EU, source, True, observer), ProgramRequest(US, UNKNOWN, False, program)}
    is_shown = program in (observer, TEST_FUNCTION)
    assert missed_faults({EU}, {US, EU}, set(), requests) == (set() if is_shown else {(EU, US)})


@pytest.mark.parametrize("source", [LITERAL, UNKNOWN])
@pytest.mark.parametrize("faulted", [US, EU])
@pytest.mark.parametrize("called", [US, EU])
def test_nothing_is_ambiguous_if_the_shell_and_the_cluster_agree(source, faulted, called):
    assert missed_faults({faulted}, {US}, set(), {ProgramRequest(called, source, False, CHILD)}) == set()


@pytest.mark.parametrize(
    ("file", "function", "expression", "expected"),
    [
        ("checks.py", "test_it", "'eu-west-1'", True),
        ("checks.py", "test_it", "os.getenv('AWS_REGION') and 'eu-west-1'", True),
        ("test_app.py", "replica", "'eu-west-1'", True),
        ("app_test.py", "replica", "min(('eu-west-1', 'us-east-1'))", True),
        ("conftest.py", "replica", "min((('eu-west-1', 1), ('us-east-1', 2)))[0]", True),
        ("test_app.py", "test_it", "'eu-west-1'.lower()", False),
        ("test_app.py", "test_it", "'eu-west-1' and os.getenv('AWS_REGION')", False),
        ("test_app.py", "program", "os.getenv('AWS_DEFAULT_REGION', 'eu-west-1')", False),
        ("tests/app.py", "program", "'eu-west-1'", False),
    ],
)
def test_only_the_tests_code_has_literals(
    monkeypatch: pytest.MonkeyPatch, file: str, function: str, expression: str, expected: bool
) -> None:
    monkeypatch.setenv("AWS_REGION", EU)
    monkeypatch.delenv("AWS_DEFAULT_REGION", raising=False)
    module: dict[str, Any] = {"os": os, "session": boto3.Session("test", "test")}
    source = f"def {function}(): return session.client('kms', {expression}, endpoint_url='http://127.0.0.1:0')"
    exec(compile(source, file, "exec"), module)
    assert isinstance(module[function]()._request_signer.region_name, LiteralRegion) == expected
