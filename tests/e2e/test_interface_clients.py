"""The examples and the pytest plugin of release 843016f, taken from git history, pass against the current binary."""

import os
import pathlib
import subprocess
import sys
import xml.etree.ElementTree

import pytest

from harness import settings

RELEASE = "843016f"
PLUGIN_TESTS = "tests/pytest_meridian/tests/test_plugin.py"
# These two use `--lose-keys` and move the clock past a deletion.
GUARDED = "regions_come_and_go or grow_old"
COMMAND_LINE = """
def command_line(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""
"""


@pytest.fixture(scope="module")
def release(binary, tmp_path_factory) -> pathlib.Path:
    """The source tree of the release."""
    archive = subprocess.run(["git", "archive", RELEASE], cwd=settings.ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.skip(f"needs commit {RELEASE} in the git history: {archive.stderr.decode().strip()}")
    tree = tmp_path_factory.mktemp("release")
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    # The release's own helper for finding processes fails if any node on the machine ends meanwhile.
    racy = 'here in pathlib.Path(f"/proc/{p}/cmdline").read_bytes()'
    text = (tree / PLUGIN_TESTS).read_text()
    assert racy in text
    (tree / PLUGIN_TESTS).write_text(text.replace(racy, "here in command_line(p)") + COMMAND_LINE)
    return tree


def run(command: list, cwd: pathlib.Path, timeout_s: int, **variables: str) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith(("MERIDIAN_", "PYTEST_", "AWS_"))}
    env |= {"MERIDIAN_BINARY": str(settings.BINARY), "AWS_EC2_METADATA_DISABLED": "true", **variables}
    done = subprocess.run(
        command, cwd=cwd, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def passed_tests(release: pathlib.Path, tmp_path: pathlib.Path, *arguments: str, **variables: str) -> int:
    """Runs tests of the release with its own plugin, and returns how many passed. None may be skipped."""
    variables["PYTHONPATH"] = str(release / "tests/pytest_meridian/src")
    which = [sys.executable, "-c", "import pytest_meridian; print(pytest_meridian.__file__)"]
    assert run(which, release, 120, **variables).startswith(str(release))
    report = tmp_path / "report.xml"
    command = [sys.executable, "-m", "pytest", f"--junitxml={report}", f"--basetemp={tmp_path / 't'}", *arguments]
    run(command, release, 1800, **variables)
    suite = xml.etree.ElementTree.parse(report).find("testsuite")
    assert suite.get("skipped") == "0"
    return int(suite.get("tests"))


def test_the_python_example_passes(release, tmp_path):
    assert passed_tests(release, tmp_path, "examples/python-envelope") == 4


def test_the_plugin_tests_that_meet_a_guard_pass(release, tmp_path):
    assert passed_tests(release, tmp_path, PLUGIN_TESTS, "-k", GUARDED, MERIDIAN_LOCAL_ASSUME_YES="1") == 2


@pytest.mark.slow
def test_the_other_plugin_tests_pass(release, tmp_path):
    assert passed_tests(release, tmp_path, PLUGIN_TESTS, "-k", f"not ({GUARDED})") == 8


@pytest.mark.full
def test_the_rust_example_passes(release):
    """Compiles the AWS SDK. In the workspace's target directory, cargo would confuse this example with today's."""
    command = ["cargo", "test", "--locked", "--manifest-path", release / "examples/rust-envelope/Cargo.toml"]
    command += ["--target-dir", settings.ROOT / "target" / f"example-{RELEASE}"]
    output = run(command, settings.ROOT, 3600, CARGO_PROFILE_DEV_DEBUG="false", CARGO_INCREMENTAL="0")
    tests = (release / "examples/rust-envelope/tests/region_loss.rs").read_text().count("#[tokio::test")
    assert tests > 0 and f"test result: ok. {tests} passed; 0 failed; 0 ignored" in output, output
