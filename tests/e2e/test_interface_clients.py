"""The last release's Python example and pytest plugin, taken from git history, pass against the current binary."""

import os
import pathlib
import subprocess
import sys
import xml.etree.ElementTree

import pytest

from compat import history
from harness import releases, settings


@pytest.fixture(scope="module")
def release(binary, tmp_path_factory) -> pathlib.Path:
    """The source tree of the release."""
    history.require()
    tree = tmp_path_factory.mktemp("release")
    archive = subprocess.check_output(["git", "archive", releases.COMMITS[releases.LATEST]], cwd=settings.ROOT)
    subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
    return tree


def run(command: list, cwd: pathlib.Path, timeout_s: int, **variables: str) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith(("MERIDIAN_", "PYTEST_", "AWS_"))}
    env |= {"MERIDIAN_BINARY": str(settings.BINARY), "AWS_EC2_METADATA_DISABLED": "true", **variables}
    done = subprocess.run(
        command, cwd=cwd, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def passed_tests(release: pathlib.Path, tmp_path: pathlib.Path, *arguments: str) -> int:
    """Runs tests of the release with its own plugin, and returns how many passed. None may be skipped."""
    variables = {"PYTHONPATH": str(release / "tests/pytest_meridian/src")}
    which = [sys.executable, "-c", "import pytest_meridian; print(pytest_meridian.__file__)"]
    assert run(which, release, 120, **variables).startswith(str(release))
    report = tmp_path / "report.xml"
    command = [sys.executable, "-m", "pytest", f"--junitxml={report}", f"--basetemp={tmp_path / 't'}", *arguments]
    run(command, release, 1800, **variables)
    suite = xml.etree.ElementTree.parse(report).find("testsuite")
    assert suite.get("skipped") == "0"
    return int(suite.get("tests"))


def test_the_python_example_passes(release, tmp_path):
    assert passed_tests(release, tmp_path, "examples/python-envelope") > 0


@pytest.mark.slow
def test_the_tests_of_the_plugin_pass(release, tmp_path):
    assert passed_tests(release, tmp_path, "tests/pytest_meridian/tests/test_plugin.py") > 0
