"""Mistakes and faults that must not look healthy."""

import shutil
import tomllib
import uuid

import pytest
from botocore.exceptions import ClientError

from harness.cluster import Cluster, meridian, wait_until
from harness.machines import Machines

REGION = "us-east-1"
FIRST = f"{REGION}-node-1"


@pytest.fixture
def deploy(binary, tmp_path, request):
    def start(hosts, tables=""):
        machines = Machines(tmp_path / "deployment", "--region", f"{REGION}={hosts}")
        request.addfinalizer(machines.end)
        for node in machines.hosts:
            machines.configure(node, tables)
            machines.start(node)
        machines.settle()
        return machines

    return start


def status(machines):
    return machines.operator("status", check=False)


def test_the_only_node_serves_after_a_transfer_to_itself_but_not_without_its_files(deploy):
    machines = deploy("127.0.151.1", "[election]\ntimeout_ms = 2000\nmax_extension_ms = 0")
    machines.operator("node", "transfer-leader", 1)
    assert machines.kms(FIRST).create_key()["KeyMetadata"]["Enabled"]
    shutil.rmtree(machines.output / FIRST / "data")
    with pytest.raises(ClientError):
        machines.kms(FIRST).create_key()
    assert not machines.is_ready(FIRST)


def test_election_times_out_of_range_are_refused(binary, tmp_path):
    machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.151.1")
    machines.configure(FIRST, "[election]\ntimeout_ms = 0")
    done = meridian("server", "--config", machines.configuration(FIRST), check=False)
    assert done.returncode != 0 and "between 100 and 5000" in done.stderr


@pytest.mark.slow
def test_a_missing_audit_archive_or_state_is_an_alarm_and_leaves_the_node_ready(deploy, tmp_path):
    archive = tmp_path / "archive"
    archive.mkdir()
    machines = deploy("127.0.151.1", f'[audit_archive]\nto = "{archive}"')
    assert machines.stop(FIRST) == 0
    archive.rmdir()
    machines.start(FIRST)
    machines.wait_ready()
    state = machines.output / FIRST / "data" / "state"
    moved = state.rename(tmp_path / "state")
    wait_until(lambda: "cannot archive audit files" in status(machines).stdout, "the alarm is raised", every_s=1)
    wait_until(lambda: "cannot find the stored state" in status(machines).stdout, "the alarm is raised", every_s=1)
    assert status(machines).returncode == 1 and machines.is_ready(FIRST)
    archive.mkdir()
    moved.rename(state)
    wait_until(lambda: status(machines).returncode == 0, "the alarm ends", every_s=1)


def test_one_backup_restored_on_two_nodes_is_an_alarm_and_they_cannot_be_joined(deploy, tmp_path):
    machines = deploy("127.0.151.1,127.0.151.2")
    backup = tmp_path / "region.backup"
    machines.operator("backup", "create", "--output", backup)
    machines.end()
    for node in machines.hosts:
        shutil.rmtree(machines.output / node / "data")
        path = machines.configuration(node)
        text = path.read_text()
        path.write_text(text.replace(tomllib.loads(text)["incarnation"], str(uuid.uuid4())))
        key = machines.output / "authority" / "backup.key"
        meridian("restore", backup, "--key", key, "--config", path, "--confirm", REGION)
        machines.start(node)
    machines.wait_ready()
    done = status(machines)
    assert done.returncode == 1 and "separate copies" in done.stdout, done.stdout
    done = machines.operator("node", "add", 2, "--promote", check=False)
    assert done.returncode == 1 and "separate copies" in done.stderr, done
    files = {"ca": "ca.pem", "cert": "operator.pem", "key-file": "operator.key"}
    access = [f"--{flag}={machines.output / 'operator' / name}" for flag, name in files.items()]
    done = meridian("node", "add", 2, "--promote", "--admin", "127.0.151.1:9101", *access, check=False)
    assert done.returncode == 1 and "incarnation" in done.stderr, done


def test_the_lag_of_an_isolated_region_is_unknown(binary, tmp_path, request):
    cluster = Cluster(tmp_path / "data", regions=(REGION, "eu-west-1"), nodes=1)
    request.addfinalizer(cluster.end)
    cluster.up()

    def lags():
        return {peer["lag"] for peer in cluster.region("eu-west-1")["peers"]}

    wait_until(lambda: lags() == {0}, "the Regions are in step")
    assert cluster.region(REGION)["availability"] == "healthy"
    cluster.local("isolate", "eu-west-1")
    wait_until(lambda: lags() == {None}, "the lag is unknown", 15)
    cluster.kill(REGION)
    assert cluster.region(REGION)["availability"] == "down"


@pytest.mark.slow
def test_leadership_neither_goes_to_a_dead_node_nor_stays_with_a_sealed_one(deploy, tmp_path):
    machines = deploy("127.0.151.1,127.0.151.2,127.0.151.3")
    assert machines.stop(FIRST) == 0
    wait_until(lambda: "unhealthy" in status(machines).stdout, "the node is missed", every_s=1)
    assert "does not respond" in machines.operator("node", "transfer-leader", 1, check=False).stderr
    passphrase = tmp_path / "passphrase"
    passphrase.touch(0o600)
    passphrase.write_text("correct horse")
    meridian("root-key", "seal", "--file", machines.output / FIRST / "root.key", "--new-passphrase-file", passphrase)
    machines.start(FIRST)
    wait_until(lambda: "not ready: its root key is sealed" in status(machines).stdout, "the node takes part")
    machines.operator("node", "transfer-leader", 1)
    wait_until(lambda: "transferring leadership to node" in machines.log(FIRST), "it hands over")


@pytest.mark.slow
def test_healing_does_not_wait_for_a_removed_node(binary, tmp_path, request):
    cluster = Cluster(tmp_path / "cluster", regions=(REGION,), nodes=2)
    request.addfinalizer(cluster.end)
    cluster.up()
    meridian("node", "remove", 2, "--confirm", REGION, "--data-dir", tmp_path / "cluster")
    wait_until(lambda: [node["ready"] for node in cluster.region(REGION)["nodes"]] == [True, False], "one node serves")
    cluster.local("heal", "--all")
    assert cluster.region(REGION)["members"] == [1]
