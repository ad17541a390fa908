"""One line installs a working `meridian` from a git URL. The URL has the last commit, not the working tree."""

import os
import re
import shutil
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
    ours = ("RUSTFLAGS", "RUSTC_", "CARGO_PROFILE_", "MERIDIAN_", "AWS_LC_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=BUILD_TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


def install_as_documented(page, source, root, directory):
    [command] = re.findall(r"^[^`\n]*cargo install .*", (settings.ROOT / page).read_text(), re.MULTILINE)
    run("env", f"URL=file://{source}", f"CARGO_INSTALL_ROOT={root}", "sh", "-c", command, directory=directory)
    return root / "bin" / "meridian"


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
    program = install_as_documented("docs/start/install.md", settings.ROOT, tmp_path / "cargo", empty)
    assert "PASSED" in run(program, "drill", "region-loss", directory=empty)
    assert not has_jitter_collector(program)


def has_jitter_collector(program):
    symbols = run("nm", program, directory=None)
    assert "RAND_bytes" in symbols, "the program has no symbols of AWS-LC"
    return "jent_read_entropy" in symbols


def test_a_build_in_the_source_tree_has_no_jitter_collector():
    assert not has_jitter_collector(settings.BINARY)


@pytest.mark.parametrize("page", ["README.md", "docs/start/install.md"])
def test_each_cargo_install_disables_the_jitter_collector(tmp_path, empty, monkeypatch, page):
    """Installs a stand-in, which has our cargo configuration and prints what aws-lc-sys would read."""
    source = tmp_path / "source"
    monkeypatch.setenv("CARGO_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CARGO_TARGET_DIR", str(tmp_path / "target"))
    shutil.copytree(settings.ROOT / ".cargo", source / ".cargo")
    (source / "crates/meridian/src").mkdir(parents=True)
    for name, text in {
        "Cargo.toml": 'workspace.members = ["crates/meridian"]\nprofile.quick.inherits = "dev"',
        "crates/meridian/Cargo.toml": 'package.name = "meridian"',
        "crates/meridian/src/main.rs": 'fn main() { print!(env!("AWS_LC_SYS_NO_JITTER_ENTROPY")) }',
    }.items():
        (source / name).write_text(text)
    commit = "git init && git add . && git -c user.name=test -c user.email=test@example.test commit -m stand-in"
    run("sh", "-c", f"cargo generate-lockfile && {commit}", directory=source)
    program = install_as_documented(page, source, tmp_path / "cargo", source if page == "README.md" else empty)
    assert run(program, directory=empty) == "1"


def test_both_project_files_describe_the_same_package():
    files = (settings.ROOT / "pyproject.toml", settings.ROOT / "tests" / "pytest_meridian" / "pyproject.toml")
    whole, plugin = (tomllib.loads(file.read_text())["project"] | {"readme": None} for file in files)
    assert whole == plugin


def test_the_plugin_finds_the_build_of_the_readmes_first_command():
    assert settings.ROOT / "target" / "quick" / "meridian" in binary.BUILDS
