"""`meridian local` itself: what it starts, keeps, refuses and leaves behind."""

import http.server
import json
import shutil
import socket
import threading

import pytest
from botocore.exceptions import ClientError
from harness import settings
from harness.clients import gateway, multi_region_key
from harness.cluster import Cluster, meridian, wait_until

pytestmark = pytest.mark.cluster(3, 1, 1)


class AlwaysReady(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def small(binary, tmp_path):
    """One Region of one node: enough for questions about the command."""
    cluster = Cluster(tmp_path / "data", settings.REGIONS[:1], nodes=1)
    yield cluster
    cluster.end()


def test_data_survives_down_and_up(small):
    small.up()
    key = gateway(small, settings.REGIONS[0]).create_key()["KeyMetadata"]["KeyId"]
    sealed = gateway(small, settings.REGIONS[0]).encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    small.down()
    assert small.processes() == []
    small.up()
    assert gateway(small, settings.REGIONS[0]).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"


def test_a_leader_waits_for_no_successor_when_all_stop(small):
    small.nodes_per_region = 3
    small.up()
    region = small.region(settings.REGIONS[0])
    for node in {1, 2, 3} - {region["leader"]}:
        small.kill(f"{region['name']}/{node}")
    small.down()
    assert small.logged("node stopped") and not small.logged("cannot transfer leadership", "stored state is incomplete")


def test_start_waits_for_its_own_nodes_only_when_asked(binary, tmp_path):
    region = settings.REGIONS[0]
    cluster = Cluster(tmp_path / "data", [region], nodes=3)
    try:
        cluster.up()
        cluster.kill(region)
        # One node of three has no quorum, so it never serves.
        cluster.local("start", f"{region}/1")
        alone = cluster.local("start", f"{region}/1", "--wait=1", check=False)
        assert alone.returncode == 1 and f"{region}/1" in alone.stderr and f"{region}/2" not in alone.stderr
        cluster.local("start", "--wait", f"{region}/1,{region}/2")
        assert [node["ready"] for node in cluster.status()["regions"][0]["nodes"]] == [True, True, False]
    finally:
        cluster.end()


def test_a_start_reports_a_node_that_ends_at_once(small):
    region = settings.REGIONS[0]
    small.up()
    small.kill(region)
    (small.data_dir / region / "node-1" / "meridian.toml").write_text("nonsense")
    done = small.local("start", region, check=False)
    assert done.returncode == 1 and f"{region}/1 failed to start (exit code 1)" in done.stderr


def test_another_program_on_the_port_of_a_node_is_not_taken_for_it(small):
    region = settings.REGIONS[0]
    small.up()
    host, port = small.nodes(region)[0]["api"].split(":")
    pid_file = small.data_dir / region / "node-1" / "node.pid"
    small.kill(region)
    wait_until(lambda: not pid_file.exists(), "the node has exited")
    with http.server.ThreadingHTTPServer((host, int(port)), AlwaysReady) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        failures = [small.local(*command, check=False) for command in (("start", region, "--wait"), ("heal", "--all"))]
        failures.append(small.local("start", region, check=False))
        node = small.nodes(region)[0]
        with pytest.raises(ClientError, match="ServiceUnavailableException") as call:
            gateway(small, region).list_keys()
        other.shutdown()
    for failure in failures:
        assert failure.returncode == 1 and f"its port {port} is taken by another program" in failure.stderr
    assert not node["ready"] and "outcome" not in str(call.value)
    small.local("start", region, "--wait")
    # The node's own process may still have the port while it exits.
    for verb in ("kill", "stop"):
        small.local(verb, region)
        small.local("start", region, "--wait")


def test_a_recovery_by_hand_is_told_that_a_local_cluster_cannot_take_the_region_back(small, tmp_path):
    small.up()
    key, backup = small.data_dir / "pki" / "recovery.key", tmp_path / "one.backup"
    meridian("backup", "key", key)
    meridian("backup", "create", "--output", backup, "--recipient", f"{key}.pub", "--data-dir", small.data_dir)
    small.down()
    kit = meridian("kit", "create", "--from", small.data_dir, "--output", tmp_path / "kit", check=False)
    assert kit.returncode == 1 and "is a local cluster" in kit.stderr
    config = small.data_dir / settings.REGIONS[0] / "node-1" / "meridian.toml"
    shutil.rmtree(config.with_name("data"))
    restore = ["restore", backup, "--key", key, "--config"]
    copy = shutil.copy(config, config.with_name("copy.toml"))
    assert "local cluster" not in meridian(*restore, copy, check=False).stderr
    restored = meridian(*restore, config, "--others", copy, "--confirm", settings.REGIONS[0])
    assert "cannot start again" in restored.stderr
    assert "after a restore" in small.local("up", "--detach", check=False).stderr
    (small.data_dir / "cluster.json").write_text("{")
    assert "cannot start again" in meridian(*restore, config, check=False).stderr
    assert "local cluster" not in meridian(*restore, copy, check=False).stderr


def test_a_request_rate_that_cannot_work_is_explained(small, monkeypatch):
    monkeypatch.setenv("MERIDIAN_REQUEST_RATE", "Encrypt=1")
    result = small.local("up", "--detach", "--regions", settings.REGIONS[0], "--nodes", 1, check=False)
    assert result.returncode == 1
    assert "symmetric_cryptography" in result.stderr and "needs MERIDIAN_REQUEST_RATES=aws" in result.stderr


def test_a_second_up_is_refused_and_harmless(small):
    small.up()
    again = small.local("up", "--detach", check=False)
    assert again.returncode != 0 and "already running" in again.stderr
    assert f"`meridian local down --data-dir {small.data_dir}`" in again.stderr
    assert gateway(small, settings.REGIONS[0]).list_keys()["Keys"] == []


def test_a_taken_port_is_named(small):
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        result = small.local(
            "up", "--regions", settings.REGIONS[0], "--nodes", 1, "--gateway-port", port, "--detach", check=False
        )
    assert result.returncode != 0
    assert str(port) in result.stderr and "taken" in result.stderr
    assert small.processes() == []


def test_down_of_nothing_and_status_of_nothing_say_so(small):
    for verb in ("status", "env"):
        result = small.local(verb, check=False)
        assert result.returncode != 0 and "meridian local up" in result.stderr


def test_an_unknown_target_is_refused_with_what_there_is(small):
    small.up()
    result = small.local("kill", "mars-north-1/7", check=False)
    assert result.returncode != 0
    assert settings.REGIONS[0] in result.stderr


def test_wipe_leaves_nothing(small):
    small.up()
    small.down(wipe=True)
    assert not small.data_dir.exists() or not any(small.data_dir.iterdir())
    assert small.processes() == []


def test_two_regions_and_a_witness_share_a_key(binary, tmp_path):
    cluster = Cluster(tmp_path / "data", settings.REGIONS[:2], nodes=1, witness=True)
    try:
        cluster.up()
        roles = sorted(region["role"] for region in cluster.status()["regions"])
        assert roles == ["data", "data", "witness"]
        key = multi_region_key(cluster, *settings.REGIONS[:2])
        sealed = gateway(cluster, settings.REGIONS[0]).encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
        assert gateway(cluster, settings.REGIONS[1]).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"x"
    finally:
        cluster.end()


def test_status_of_the_shared_cluster_is_complete(cluster):
    status = cluster.status()
    assert [region["name"] for region in status["regions"]] == list(settings.REGIONS)
    nodes = [[node["id"] for node in region["nodes"]] for region in status["regions"]]
    assert nodes == [[1, 2, 3], [1], [1]]
    for region in status["regions"]:
        assert all(node["ready"] and node["pid"] for node in region["nodes"])


def test_version_and_help_answer(binary):
    assert "meridian local up" in meridian("--help").stdout
    assert "meridian" in meridian("--version").stdout
    result = meridian("local", "explode", check=False)
    assert result.returncode == 2 and "explode" in result.stderr
