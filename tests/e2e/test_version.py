"""Commands, metrics, backups and packages name one version, and the commit where the build knows it."""

import json
import os
import re
import subprocess
import tomllib
import urllib.request

import yaml

from harness import settings
from harness.cluster import meridian
from harness.machines import Machines

VERSION = tomllib.loads((settings.ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def test_the_packages_have_the_version_of_the_program():
    assert VERSION != "0.1.0", "four releases have that version"
    chart = yaml.safe_load((settings.ROOT / "deploy/helm/meridian/Chart.yaml").read_text())
    wheel = tomllib.loads((settings.ROOT / "pyproject.toml").read_text())["project"]
    assert chart["version"] == chart["appVersion"] == wheel["version"] == VERSION


def test_nodes_metrics_and_backups_name_their_build(binary, tmp_path):
    build = json.loads(meridian("version", "--json").stdout)
    assert build["version"] == VERSION and re.fullmatch("[0-9a-f]{8}", build["commit"])
    text = f"{VERSION} ({build['commit']})"
    assert meridian("version").stdout == f"meridian {text}\n"
    machines = Machines(tmp_path / "deployment", "--region=us-east-1=127.0.151.1,127.0.151.2")
    try:
        for node in machines.hosts:
            machines.start(node)
        machines.wait_ready()
        nodes = json.loads(machines.operator("region", "upgrade", "--json").stdout)["nodes"]
        assert [build.items() <= node.items() for node in nodes] == [True, True]
        assert machines.operator("region", "upgrade").stdout.count(text) == 2
        metrics = urllib.request.urlopen("http://127.0.151.1:8102/metrics", timeout=30).read().decode()
        assert f'meridian_build_info{{version="{VERSION}",commit="{build["commit"]}"}} 1' in metrics
        machines.operator("backup", "create", "--output", tmp_path / "manual.backup")
    finally:
        machines.end()
    about = json.loads(meridian("backup", "show", tmp_path / "manual.backup", "--json").stdout)
    assert build.items() <= about.items() and about["trigger"] == "manual" and about["history"]
    assert text in meridian("backup", "show", tmp_path / "manual.backup").stdout


def test_the_build_script_takes_only_the_commit_of_its_own_repository(tmp_path):
    def run(*command, cwd=tmp_path, **variables):
        env = {name: value for name, value in os.environ.items() if name != "MERIDIAN_COMMIT"} | variables
        return subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=True).stdout

    script, own, unpacked = tmp_path / "script", tmp_path / "crates/meridian", tmp_path / "vendor/crates/meridian"
    run("rustc", "--edition=2024", "crates/meridian/build.rs", "-o", script, cwd=settings.ROOT)
    own.mkdir(parents=True)
    unpacked.mkdir(parents=True)
    assert "BUILD_COMMIT=\n" in run(script, cwd=own)
    run("git", "init")
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    run("git", *author, "commit", "--allow-empty", "--message=first", GIT_CONFIG_GLOBAL=os.devnull)
    assert f"BUILD_COMMIT={run('git', 'rev-parse', 'HEAD')[:8]}\n" in run(script, cwd=own)
    assert "BUILD_COMMIT=\n" in run(script, cwd=unpacked)
    assert "BUILD_COMMIT=0123abcd\n" in run(script, cwd=unpacked, MERIDIAN_COMMIT="0123ABCDEF")
    assert "cargo::error=" in run(script, cwd=own, MERIDIAN_COMMIT="1.trigger")
