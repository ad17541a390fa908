"""A drill on a deployment that others use: its operator's commands stop and start the machines."""

import json
import os
import pty
import signal
import subprocess

import pytest
from harness import drills, settings
from harness.clients import gateway, multi_region_key
from harness.cluster import Cluster, meridian
from harness.drills import Running, held, write_drill
from harness.fixtures import serve
from harness.guest import views

HOME, OTHER, THIRD = settings.REGIONS


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("site") / "data", settings.REGIONS, nodes=1, witness=True))


def site(cluster: Cluster, *allowed: str) -> dict:
    port = lambda address: int(address.rpartition(":")[2])  # noqa: E731
    seen = views(cluster)

    def node(found: dict, region: str) -> dict:
        [member] = [member for member in seen[region]["members"] if member["node"] == found["id"]]
        ports = {"cluster": port(member["cluster"]), "health": port(found["api"])}
        return {"id": found["id"], "address": "127.0.0.1", **ports}

    regions = []
    for found in cluster.status()["regions"]:
        region = {"name": found["name"], "node": [node(each, found["name"]) for each in found["nodes"]]}
        if found["role"] == "data":
            region["endpoint"] = found["endpoint"]
        regions.append(region)
    pki = cluster.data_dir / "pki"
    command = lambda verb: [  # noqa: E731
        str(settings.BINARY), "local", verb, "{region}/{node}", "--data-dir", str(cluster.data_dir)
    ]  # fmt: skip
    return {
        "name": "ours",
        "operator": {"ca": f"{pki}/ca.pem", "cert": f"{pki}/operator.pem", "key": f"{pki}/operator.key"},
        "region": regions,
        "commands": {verb: command(verb) for verb in allowed},
    }


def as_toml(site: dict) -> str:
    """JSON's texts, numbers and lists are TOML's."""
    lines = [f"name = {json.dumps(site['name'])}"]
    for table in ("operator", "commands"):
        lines += [f"[{table}]", *(f"{name} = {json.dumps(value)}" for name, value in site[table].items())]
    for region in site["region"]:
        lines += ["[[region]]", *(f"{name} = {json.dumps(region[name])}" for name in region if name != "node")]
        for node in region["node"]:
            lines += ["[[region.node]]", *(f"{name} = {json.dumps(value)}" for name, value in node.items())]
    return "\n".join(lines)


def drill(path, *flags, check=True):
    env = {**os.environ, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    words = ("drill", "region-loss", "--quick", "--lost", HOME, "--on", path, "--store", path.parent / "store")
    return meridian(*words, *flags, env=env, check=check, timeout_s=300)


def test_a_region_of_a_deployment_is_lost_and_comes_back(cluster, tmp_path):
    path = tmp_path / "ours.toml"
    path.write_text(as_toml(site(cluster, "kill")))
    refused = drill(path, "--dry-run", check=False)
    assert refused.returncode != 0 and "no command to start a machine" in refused.stderr
    path.write_text(as_toml(site(cluster, "kill", "start")))
    plan = drill(path, "--dry-run").stdout
    assert f"local kill {HOME}/1" in plan
    asked = drill(path, check=False)
    assert asked.returncode != 0 and f"local kill {HOME}/1" in asked.stderr and "ours" in asked.stderr
    somebody_elses = multi_region_key(cluster, HOME, OTHER)
    before = {key["KeyId"] for key in gateway(cluster, HOME).list_keys()["Keys"]}
    assert "needs --probe" in drill(path, "--dry-run", "--", "sleep", "9", check=False).stderr
    encrypt = f"echo text | {settings.BINARY} encrypt --key {somebody_elses} -o - >/dev/null"
    probe = ["--probe-command", f"sh -c 'AWS_REGION={OTHER} AWS_ENDPOINT_URL_KMS=$MERIDIAN_ENDPOINT_EU_WEST_1; {encrypt}'"]
    assert "The probe command is: sh -c" in drill(path, "--dry-run", *probe).stdout
    report = json.loads(drill(path, "--confirm", "ours", "--json", *probe).stdout)
    assert report["application"]["probes"] > 0 == report["application"]["errors"]
    assert report["verdict"] == "passed"
    assert report["figures"]["crypto_rto_ms"] >= 0
    kms = gateway(cluster, HOME)
    described = kms.describe_key(KeyId=somebody_elses)["KeyMetadata"]
    assert described["MultiRegionConfiguration"]["PrimaryKey"]["Region"] == HOME and described["Enabled"]
    left = {key["KeyId"] for key in kms.list_keys()["Keys"]} - before
    states = {kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] for key in left}
    assert states <= {"PendingDeletion", "PendingReplicaDeletion"}, states
    assert left


def test_the_confirmed_commands_run_although_the_file_is_unsorted_and_then_edited(cluster, tmp_path):
    path, log = tmp_path / "site.toml", tmp_path / "commands"
    described = site(cluster, "kill", "start")
    # A later test promotes every key of HOME, which must not lead one that is pending deletion.
    described["region"].sort(key=lambda region: region["name"] == HOME)
    for words in described["commands"].values():
        words[:0] = ["sh", "-c", f'echo "$3 $4" >> {log} && exec "$@"', "sh"]
    path.write_text(as_toml(described))
    file = write_drill(tmp_path, {"kill": "lost"}, parts={"lost": 1}, load={"rate": 5, "keys": 1})
    env = {**os.environ, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    command = [settings.BINARY, "drill", "run", file, "--on", path, "--store", tmp_path / "store"]
    cluster.wait_ready()
    keyboard, terminal = pty.openpty()
    printed = []
    with subprocess.Popen(command, env=env, stdin=terminal, stderr=subprocess.PIPE, text=True) as process:
        os.close(terminal)
        with os.fdopen(keyboard, "w") as typing:
            for line in process.stderr:
                if line.lstrip().startswith("$ "):
                    printed.append(line.split(" local ")[1].split(" --data-dir")[0])
                if "No other key is changed" in line:
                    break
            described["region"].sort(key=lambda region: region["name"] != HOME)
            path.write_text(as_toml(described))
            print("ours", file=typing, flush=True)
            progress = process.communicate(timeout=300)[1]
    assert process.returncode == 0, progress
    assert printed == log.read_text().splitlines() == [f"kill {OTHER}/1", f"start {OTHER}/1"]


@pytest.mark.slow
def test_what_an_interrupted_drill_cannot_undo_is_reported(cluster, tmp_path, monkeypatch):
    described = site(cluster, "kill")
    described["commands"]["start"] = ["false"]
    (tmp_path / "site.toml").write_text(as_toml(described))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    cluster.local("fail-calls", "--error", "AccessDeniedException", "--operation", "ScheduleKeyDeletion")
    file = write_drill(tmp_path, {"kill": THIRD}, {"hold": "10m"})
    try:
        with Running(tmp_path / "store", file, "--on", tmp_path / "site.toml", "--confirm", "ours") as running:
            running.until("step 2 of 2")
            assert running.interrupt(signal.SIGINT)[0] == 1
    finally:
        cluster.local("heal", "--all")
    report = json.loads((tmp_path / "store/ours/latest/report.json").read_text())
    assert not held(report, "what the drill broke") and not held(report, "scheduled for deletion")


# This moves the identity home of the shared cluster, so it comes last.
@pytest.mark.slow
def test_a_failover_counts_while_the_lost_region_is_being_started(cluster, tmp_path, monkeypatch):
    described = site(cluster, "kill", "start")
    promote = f"{settings.BINARY} region promote --lost {HOME} --to {OTHER} --data-dir {cluster.data_dir}"
    described["commands"]["start"] = ["sh", "-c", f'{promote} && exec "$@"', "sh", *described["commands"]["start"]]
    (tmp_path / "site.toml").write_text(as_toml(described))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    cluster.wait_ready()
    file = write_drill(tmp_path, {"kill": HOME}, {"run": "true"}, {"start": HOME}, load={"rate": 5, "keys": 2})
    flags = ("--on", tmp_path / "site.toml", "--confirm", "ours", "--allow-commands")
    report = drills.drill(tmp_path / "store", file, *flags)
    assert held(report, f"promotes every drill key of {HOME}") and "warnings" not in report
