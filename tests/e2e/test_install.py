"""One line installs a working `meridian` from a git URL. The URL has the last commit, not the working tree."""

import os
import subprocess
import sys
import tomllib

import pytest
from pytest_meridian import binary

from harness import settings

URL = f"file://{settings.ROOT}"
BUILD_TIMEOUT_S = 3 * 3600


def run(*command, directory):
    # As a user would: without the compiler settings of tests/run, and without its binary.
    ours = ("RUSTFLAGS", "RUSTC_", "CARGO_PROFILE_", "MERIDIAN_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


@pytest.fixture
def empty(tmp_path):
    (tmp_path / "empty").mkdir()
    return tmp_path / "empty"


@pytest.mark.full
def test_pip_installs_the_program_and_the_plugin(tmp_path, empty):
    programs = tmp_path / "venv" / "bin"
    run(sys.executable, "-m", "venv", programs.parent, directory=empty)
    run(programs / "pip", "install", f"git+{URL}", directory=empty)
    assert "PASSED" in run(programs / "meridian", "drill", "region-loss", directory=empty)
    (empty / "test_it.py").write_text("def test(kms_fresh): assert kms_fresh.client().list_keys()['Keys'] == []")
    assert "1 passed" in run(programs / "pytest", directory=empty)


@pytest.mark.full
def test_cargo_installs_the_program(tmp_path, empty):
    run("cargo", "install", "--locked", "--git", URL, "meridian", "--root", tmp_path / "cargo", directory=empty)
    assert "PASSED" in run(tmp_path / "cargo" / "bin" / "meridian", "drill", "region-loss", directory=empty)


def test_both_project_files_describe_the_same_package():
    files = (settings.ROOT / "pyproject.toml", settings.ROOT / "tests" / "pytest_meridian" / "pyproject.toml")
    whole, plugin = (tomllib.loads(file.read_text())["project"] | {"readme": None} for file in files)
    assert whole == plugin


def test_the_plugin_finds_the_build_of_the_readmes_first_command():
    assert settings.ROOT / "target" / "quick" / "meridian" in binary.BUILDS
