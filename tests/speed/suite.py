"""Compares a suite of small tests under the pytest plugin with the same suite under moto."""

import functools
import pathlib
import subprocess
import sys
import tempfile
import time
from argparse import Namespace

from speed.ratios import Cost, measure

from harness import settings
from harness.services import install

SUITE = """
import boto3, pytest
from {source} as mock

@pytest.mark.parametrize("number", range({count}))
@mock
def test(number):
    kms = boto3.client("kms", "us-east-1")
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"text")["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"text"
"""


def suite_cost(source: str, count: int, **variables: str) -> Cost:
    """Includes the start of pytest, and that of the cluster."""
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "test_suite.py").write_text(SUITE.format(source=source, count=count))
        env = {"HOME": folder, "AWS_EC2_METADATA_DISABLED": "true", "MERIDIAN_BINARY": str(settings.BINARY)}
        command = [sys.executable, "-m", "pytest", "-q", "-x"]
        began = time.monotonic()
        result = subprocess.run(command, cwd=folder, env=env | variables, capture_output=True, text=True, check=False)
        assert f"{count} passed" in result.stdout, result.stdout + result.stderr
        return Cost(time.monotonic() - began)


def suite(options: Namespace) -> None:
    """Tests that each create a key, encrypt and decrypt: `@mock_kms` against moto's `@mock_aws`."""
    count, path = 3 if options.short else 1000, str(install("moto"))
    ours = functools.partial(suite_cost, "pytest_meridian import mock_kms", count)
    theirs = functools.partial(suite_cost, "moto import mock_aws", count, PYTHONPATH=path)
    measure(options.turns, f"{count:,} tests under `@mock_kms`", ours, "moto", theirs)


PARTS = (suite,)
