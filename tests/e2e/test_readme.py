"""The README, the quick start and the guide to testing applications work when pasted."""

import importlib.util
import os
import re
import shutil
import subprocess
import sysconfig

import pytest
from harness import programs, settings
from harness.cluster import Cluster

README = (settings.ROOT / "README.md").read_text()
QUICK_START = (settings.ROOT / "docs" / "start" / "quick-start.md").read_text()
GUIDE = (settings.ROOT / "docs" / "test" / "applications.md").read_text()
WEAKNESSES = (settings.ROOT / "docs" / "test" / "weaknesses.md").read_text()
PLUGIN = (settings.ROOT / "tests" / "pytest_meridian" / "README.md").read_text()
TESTKIT = (settings.ROOT / "crates" / "meridian-testkit" / "README.md").read_text()


def blocks(language: str, text: str = GUIDE) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


BLOCKS = blocks("sh")


def test_the_first_screen_has_one_command_to_run_and_one_to_test():
    run, test = blocks("sh", "\n".join(README.splitlines()[:30]))[:2]
    assert run == "cargo run --locked --profile quick -p meridian -- drill region-loss\n"
    assert test == "./tests/run\n"
    assert (settings.ROOT / ".ci" / "run").read_text().endswith('\n./tests/run --ci --part "$part" "$@"\n')


@pytest.mark.slow
def test_the_example_has_the_documented_weaknesses(binary, tmp_path):
    _, directory, _, *arguments = next(block for block in blocks("sh", WEAKNESSES) if "cd examples" in block).split()
    environment = programs.environment(tmp_path)
    result = subprocess.run(
        [binary, *arguments], cwd=settings.ROOT / directory, env=environment, capture_output=True, text=True, timeout=600
    )
    assert result.returncode == 1, result.stderr
    assert set(blocks("text", WEAKNESSES)[0].splitlines()) <= set(result.stdout.splitlines())


def test_the_quick_start(binary, tmp_path):
    """All its commands run in one shell without pauses, and leave no cluster behind."""
    script = "".join(blocks("sh", QUICK_START))
    data_dir = tmp_path / ".meridian" / "local"
    programs = tmp_path / "bin"
    temporary = tmp_path / "tmp"
    programs.mkdir()
    temporary.mkdir()
    (programs / "meridian").symlink_to(settings.BINARY)
    environment = {
        "PATH": os.pathsep.join([str(programs), sysconfig.get_path("scripts"), os.environ["PATH"]]),
        "HOME": str(tmp_path),
        "TMPDIR": str(temporary),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    try:
        result = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            env=environment,
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert result.returncode == 0, result.stdout + result.stderr
        assert "hello" in result.stdout.splitlines()
        assert "no node responds" not in result.stdout
        assert "fails:" not in result.stderr and "Could not check" not in result.stderr, result.stderr
        assert result.stdout.count("  running  ready  ") == 9, result.stdout
        assert not list(temporary.iterdir())
        assert not data_dir.exists()
    finally:
        if data_dir.exists():
            Cluster(data_dir).end()


def paste(commands: str, folder, **environment) -> str:
    """What a shell prints that is given `commands` in `folder`, without anything of this test run's environment."""
    # With other RUSTFLAGS or none, cargo would compile everything anew.
    names = ("PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTFLAGS", "CARGO_INCREMENTAL")
    kept = {name: value for name, value in os.environ.items() if name in names}
    environment = {
        **kept,
        "MERIDIAN_SOURCE": str(settings.ROOT),
        "MERIDIAN_BINARY": str(settings.BINARY),
        **environment,
    }
    result = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", commands],
        env=environment,
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_every_readme_shows_the_same_examples():
    assert blocks("python")[:1] == blocks("python", README) == blocks("python", PLUGIN)
    assert blocks("rust") == blocks("rust", TESTKIT)


@pytest.mark.skipif(not importlib.util.find_spec("ensurepip"), reason="this Python makes no virtual environments")
def test_the_path_of_a_python_user(binary, tmp_path):
    """An empty folder, a fresh environment, the example, and the guide's commands as they stand there."""
    (tmp_path / "test_region_loss.py").write_text(blocks("python")[0])
    (tmp_path / "test_like_moto.py").write_text(blocks("python")[1])
    commands = next(block for block in BLOCKS if "pip install -e" in block)
    assert "2 passed" in paste(commands, tmp_path, PIP_COMPILE="0")


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("cargo"), reason="there is no cargo")
def test_the_path_of_a_rust_user(binary, tmp_path):
    """The same with an empty project. What the source tree has compiled already is used, by its profile and its versions."""
    commands = next(block for block in BLOCKS if "cargo add --dev --path" in block)
    (tmp_path / "region_loss.rs").write_text(blocks("rust")[0])
    lock = settings.ROOT / "examples" / "rust-envelope" / "Cargo.lock"
    start = "mkdir -p tests\n"
    assert commands.count(start) == 1
    # Not used. With it, crates have the features that examples/rust-envelope has compiled them with.
    features = "cargo add --dev aes-gcm@0.11"
    commands = commands.replace(start, f"{start}{features}\ncp ../region_loss.rs tests/\ncp '{lock}' .\n")
    (tmp_path / ".cargo").mkdir()
    shutil.copy(settings.ROOT / "examples" / "profile.toml", tmp_path / ".cargo" / "config.toml")
    shared = {
        "CARGO_TARGET_DIR": str(settings.ROOT / "target"),
        "RUSTFLAGS": os.environ.get("RUSTFLAGS", "--cfg tokio_unstable"),  # as in .cargo/config.toml
        "AWS_LC_SYS_NO_JITTER_ENTROPY": "1",  # as in .cargo/config.toml
    }
    printed = paste(commands, tmp_path, **shared)
    assert "test a_ciphertext_outlives_its_region ... ok" in printed
