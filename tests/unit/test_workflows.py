"""The GitHub workflows are valid, and the scripts that they call can fail."""

import json
import os
import shutil
import subprocess
import tomllib

import pytest
import yaml

from ci import steps
from harness import conda
from harness.settings import ROOT

WORKFLOWS = sorted(ROOT.glob(".github/workflows/*.yml"))


def run(script, *words, programs=None, cwd=ROOT):
    environment = os.environ | ({"PATH": f"{programs}:{os.environ['PATH']}"} if programs else {})
    return subprocess.run([ROOT / script, *words], cwd=cwd, env=environment, capture_output=True, text=True)


def test_workflows_only_call_scripts_of_this_repository():
    jobs = [job for path in WORKFLOWS for job in yaml.safe_load(path.read_text())["jobs"].values()]
    commands = [step["run"] for job in jobs for step in job.get("steps", []) if "run" in step]
    scripts = {command.split()[0] for command in commands}
    assert scripts >= {".ci/run", "tests/run", "tests/ci/deny.py", "deploy/package"}
    assert all(os.access(ROOT / script, os.X_OK) for script in scripts)
    assert not set("".join(commands)) & set("\n;&|")


@pytest.mark.parametrize("name", ["nightly", "release"])
def test_the_workflow_runs_the_complete_suite(name):
    job = yaml.safe_load((ROOT / f".github/workflows/{name}.yml").read_text())["jobs"]["ci"]
    called = yaml.safe_load((ROOT / job["uses"]).read_text())["jobs"]["test"]["steps"]
    [command] = [step["run"] for step in called if step.get("if") == "${{ inputs.complete }}"]
    assert job["with"] == {"complete": True} and command.startswith("tests/run --ci") and "--part" not in command


def test_the_scheduled_parts_cover_every_step_of_a_full_run():
    parts = json.loads(run("tests/ci/full-parts").stdout.removeprefix("parts="))
    assert parts and steps.select(steps.Level.FULL, parts) == steps.select(steps.Level.FULL, None)


def test_only_the_tag_of_this_version_is_packaged():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    # The missing profile stops the script before it builds anything.
    assert "there is no profile" in run("deploy/package", f"--tag=v{version}", "--profile=absent").stderr
    assert f"Cargo.toml has {version}" in run("deploy/package", "--tag=v0.0.1", "--profile=absent").stderr


def test_a_draft_release_has_only_files_that_match_their_checksums(tmp_path):
    (tmp_path / "gh").symlink_to(shutil.which("echo"))
    subprocess.run("touch new.deb old.deb; sha256sum new.deb >SHA256SUMS", shell=True, cwd=tmp_path, check=True)
    printed = run("deploy/draft-release", "v1", ".", programs=tmp_path, cwd=tmp_path).stdout
    assert "--draft" in printed and printed.endswith(" ./SHA256SUMS ./new.deb\n")
    (tmp_path / "new.deb").write_text("damaged")
    result = run("deploy/draft-release", "v1", ".", programs=tmp_path, cwd=tmp_path)
    assert result.returncode == 1 and "release create" not in result.stdout


@pytest.mark.full
def test_actionlint_accepts_the_workflows():
    program = conda.program("actionlint", "actionlint")
    result = run(program, *WORKFLOWS, programs=program.parent)
    assert result.returncode == 0, result.stdout + result.stderr


def deny(directory):
    programs = conda.program("cargo-deny", "cargo-deny=0.19").parent
    return run("tests/ci/deny.py", "--offline", programs=programs, cwd=directory)


@pytest.mark.full
def test_dependencies_have_allowed_licenses_and_sources():
    subprocess.run(["cargo", "fetch", "--locked"], cwd=ROOT, check=True)
    result = deny(ROOT)
    assert result.stdout == "bans: ok\nlicenses: ok\nsources: ok\nadvisories: could not check\n", result.stderr
    assert result.returncode == 3


@pytest.mark.full
def test_a_forbidden_license_fails_and_an_error_of_cargo_deny_is_no_verdict(tmp_path):
    for name in ("deny.toml", "rust-toolchain.toml"):
        shutil.copy(ROOT / name, tmp_path)
    result = deny(tmp_path)
    assert result.returncode == 3 and result.stdout.count("could not check") == 4
    (tmp_path / "Cargo.toml").write_text('package = { name = "a", license = "SSPL-1.0" }\nlib.path = "a.rs"\n')
    subprocess.run(["cargo", "generate-lockfile", "--offline"], cwd=tmp_path, check=True)
    result = deny(tmp_path)
    assert result.returncode == 1 and "licenses: FAILED" in result.stdout


@pytest.mark.full
@pytest.mark.parametrize(
    "crate, advisory, kind, is_accepted",
    [
        ("bincode", "RUSTSEC-2025-0141", 'informational = "unmaintained"', True),
        ("fxhash", "RUSTSEC-2020-9001", 'informational = "unmaintained"', True),
        ("sled", "RUSTSEC-2020-9002", 'informational = "unmaintained"', False),
        ("fxhash", "RUSTSEC-2020-9003", "", False),
    ],
)
def test_only_known_or_indirect_unmaintained_crates_are_accepted(tmp_path, crate, advisory, kind, is_accepted):
    # cargo-deny derives this name from the URL of RustSec's database.
    database = tmp_path / "advisory-db-3157b0e258782691"
    file = database / "crates" / crate / f"{advisory}.md"
    file.parent.mkdir(parents=True)
    head = f'[advisory]\nid = "{advisory}"\npackage = "{crate}"\ndate = "2025-12-01"\n{kind}\n[versions]\npatched = []'
    file.write_text(f"```toml\n{head}\n```\n\n# Title\n\nText.\n")
    for words in (["init"], ["add", "."], ["-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-ma"]):
        subprocess.run(["git", *words], cwd=database, check=True)
    config = (ROOT / "deny.toml").read_text().replace("[advisories]", f'[advisories]\ndb-path = "{tmp_path}"')
    (tmp_path / "deny.toml").write_text(config)
    subprocess.run(["cargo", "fetch", "--locked"], cwd=ROOT, check=True)
    program = conda.program("cargo-deny", "cargo-deny=0.19")
    result = run(program, "--frozen", "check", "--disable-fetch", f"--config={tmp_path}/deny.toml", "advisories")
    assert result.stdout.strip() == ("advisories ok" if is_accepted else "advisories FAILED"), result.stderr
