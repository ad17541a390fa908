"""The decision whether a fault has missed the program. The cluster's default Region is US."""

import itertools
import os
import subprocess
import sys

import pytest
from pytest_meridian.chaos import FaultTarget
from pytest_meridian.default_region import RegionEvidence

US, EU, AP = REGIONS = "us-east-1", "eu-west-1", "ap-south-1"


def missed(faulted, called, is_outage=True, read=(), ever_read=(), overriding=()):
    evidence = RegionEvidence({US, EU}, set(read), set(ever_read), set(overriding), set(called))
    return evidence.missed(FaultTarget(frozenset(faulted), is_outage))


@pytest.mark.parametrize(("target", "home"), list(itertools.product([US, EU], repeat=2)))
@pytest.mark.parametrize("is_outage", [False, True])
def test_a_fault_in_a_default_region_either_meets_the_program_or_is_an_error(target, home, is_outage):
    # A health check may call every Region.
    for called in ({home}, REGIONS):
        assert missed({target}, called, is_outage, read={home}) == (set() if target == home else {(target, home)})


@pytest.mark.parametrize(("target", "home", "source"), [(AP, US, "overriding"), (US, AP, "ever_read")])
def test_an_outage_that_the_program_never_meets_is_an_error_if_its_region_is_in_doubt(target, home, source):
    doubt = {source: {home}}
    assert missed({target}, {home}, **doubt) == {(target, home)}
    assert missed({target}, {home}) == missed({target}, {home}, is_outage=False, **doubt) == set()
    # If the plugin may have moved the program, a look at the lost Region excuses nothing.
    assert bool(missed({target}, {home, target}, **doubt)) == (source == "overriding")


def test_no_other_fault_or_request_is_an_error():
    for faulted, called in (({AP}, REGIONS), ({US, EU}, REGIONS), ({US}, {US, AP})):
        assert missed(faulted, called, read={US, EU}) == set()


@pytest.mark.parametrize(
    ("code", "is_read"),
    [
        ("os.getenv('AWS_DEFAULT_REGION')", True),
        ("os.environb[b'AWS_DEFAULT_REGION']", True),
        ("os.environ.copy()", True),
        ("os.path.expandvars('$AWS_DEFAULT_REGION')", True),
        ("os.getenv('AWS_REGION', 'eu-west-1')", True),
        ("boto3.Session()._session.get_scoped_config()", True),
        ("boto3.client('kms')", True),
        ("unittest.mock.Mock(wraps=boto3.client)('kms')", True),
        ("del os.environ['AWS_DEFAULT_REGION']; boto3.Session().region_name", True),
        ("boto3.client('kms', 'eu-west-1')", False),
        ("boto3.Session(region_name='eu-west-1').client('kms')", False),
        ("pytest.MonkeyPatch().setenv('AWS_DEFAULT_REGION', 'ap-south-1')", False),
        ("with unittest.mock.patch.dict(os.environ, A='b'): pass", False),
    ],
)
def test_each_way_to_read_the_default_region_is_seen(tmp_path, code, is_read):
    (tmp_path / "config").write_text(f"[default]\nregion = {EU}\n")
    env = {"AWS_DEFAULT_REGION": EU, "AWS_CONFIG_FILE": str(tmp_path / "config"), "AWS_EC2_METADATA_DISABLED": "true"}
    imports = "import boto3, os, pytest, unittest.mock; from pytest_meridian.region_reads import reader_of"
    script = f"{imports}\n{code}\nprint(reader_of('{EU}'))"
    env |= {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    printed = subprocess.check_output([sys.executable, "-c", script], env=env, text=True)
    assert printed == ("<string>:2\n" if is_read else "None\n")
