"""Certificates: they end with a warning, are renewed without a restart, and revoked for good. SIGHUP ends no node."""

import datetime
import json
import os
import signal
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from harness.clients import gateway
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views

REGION = "us-east-1"


@pytest.fixture
def cluster(binary, tmp_path):
    """One Region of three nodes."""
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3))


def home(cluster: Cluster, node: int):
    return cluster.data_dir / REGION / f"node-{node}"


def log(cluster: Cluster, node: int) -> str:
    return (home(cluster, node) / "log" / "node.log").read_text()


def reissue(cluster: Cluster, node: int, days: int):
    """The same certificate with another end, as time would make it."""
    path, pki = home(cluster, node) / "node.pem", cluster.data_dir / "pki"
    old = x509.load_pem_x509_certificate(path.read_bytes())
    authority = serialization.load_pem_private_key((pki / "ca.key").read_bytes(), None)
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days, hours=1)
    new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), x509.random_serial_number())
    new = new.not_valid_before(end - datetime.timedelta(days=365)).not_valid_after(end)
    for extension in old.extensions:
        new = new.add_extension(extension.value, extension.critical)
    path.write_bytes(new.sign(authority, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


def renew(cluster: Cluster, node: int) -> str:
    return meridian("cert", "renew", home(cluster, node) / "node.pem", "--ca-dir", cluster.data_dir / "pki").stdout


def alarms(cluster: Cluster) -> str:
    return " ".join(views(cluster)[REGION]["alarms"])


def test_a_hangup_ends_no_node(cluster):
    pids = {node["id"]: node["pid"] for node in cluster.nodes(REGION)}
    # The levels of the log are read again.
    path = home(cluster, 2) / "meridian.toml"
    path.write_text('log = "warn,meridian=info"\n' + path.read_text())
    for pid in pids.values():
        os.kill(pid, signal.SIGHUP)
    wait_until(lambda: all("SIGHUP" in log(cluster, node) for node in pids), "it is in the logs")
    assert "levels are `warn,meridian=info`" in log(cluster, 2)
    assert "levels are `info,openraft=error,openraft::raft::api::management=off`" in log(cluster, 1)
    assert {node["id"]: node["pid"] for node in cluster.nodes(REGION)} == pids
    assert gateway(cluster, REGION).create_key()["KeyMetadata"]["KeyId"]


def test_a_certificate_that_ends_soon_is_announced_and_renewed_without_a_lost_call(cluster):
    kms = gateway(cluster, REGION)
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    assert "certificate" not in alarms(cluster)
    for node in (1, 2, 3):
        reissue(cluster, node, days=20)
    wait_until(lambda: alarms(cluster).count("expires in 20 days") == 3, "every node says so")
    assert "expires in 20 days: renew it" in log(cluster, 2)
    status = json.loads(meridian("cert", "status", home(cluster, 2), "--json").stdout)
    assert [(line["owner"], line["days_left"]) for line in status] == [(f"node 2 of {REGION}", 20)]

    for node in (1, 2, 3):
        assert "824 days left" in renew(cluster, node)
    deadline = time.monotonic() + 12
    while time.monotonic() < deadline:
        kms.update_key_description(KeyId=key, Description=str(time.monotonic()))
        time.sleep(0.02)
    assert "certificate" not in alarms(cluster)
    assert all(log(cluster, node).count("loaded a new node certificate") == 2 for node in (1, 2, 3))


def test_certificates_that_no_restart_could_use_are_alarms(cluster):
    keys = {path: path.read_bytes() for path in (home(cluster, 2) / "node.key", cluster.data_dir / "pki" / "api.key")}
    said = ("cannot update the node certificate", "cannot reload the certificate")
    try:
        for path in keys:
            path.write_text("a slip\n")
        wait_until(lambda: all(words in alarms(cluster) for words in said), "the nodes say so", timeout_s=30)
    finally:
        for path, sound in keys.items():
            path.write_bytes(sound)
    wait_until(lambda: "previous one stays in use" not in alarms(cluster), "all is well again")


def test_a_node_whose_certificate_has_ended_says_so_and_comes_back_with_a_new_one(cluster):
    leader = cluster.region(REGION)["leader"]
    victim = next(node for node in (1, 2, 3) if node != leader)
    cluster.local("stop", f"{REGION}/{victim}")
    reissue(cluster, victim, days=-2)
    cluster.local("start", f"{REGION}/{victim}", check=False, timeout_s=60)
    wait_until(lambda: "has expired: other nodes and operators cannot connect" in log(cluster, victim), "it says why")
    others = [node for node in (1, 2, 3) if node != victim]
    wait_until(lambda: any("a caller's certificate has expired" in log(cluster, node) for node in others), "so do the others")
    renew(cluster, victim)
    cluster.wait_ready()
    assert gateway(cluster, REGION).create_key()["KeyMetadata"]["KeyId"]


def test_an_operator_whose_certificate_is_revoked_is_heard_by_nobody(cluster, tmp_path):
    pki = cluster.data_dir / "pki"
    meridian("cert", "operator", "ann", "--ca-dir", pki, "--output", tmp_path)
    node = next(node for node in views(cluster)[REGION]["members"])["cluster"]
    files = ["--ca", pki / "ca.pem", "--cert", tmp_path / "ann.pem", "--key-file", tmp_path / "ann.key"]
    as_ann = ["--admin", node, *files]
    assert REGION in meridian("region", "status", *as_ann).stdout
    own = meridian("cert", "revoke", tmp_path / "ann.pem", *as_ann, check=False)
    assert own.returncode == 1 and "your own certificate" in own.stderr
    wrong = meridian("cert", "revoke", home(cluster, 1) / "node.pem", "--data-dir", cluster.data_dir, check=False)
    assert wrong.returncode == 1 and "meridian node remove" in wrong.stderr
    revoked = meridian("cert", "revoke", tmp_path / "ann.pem", "--data-dir", cluster.data_dir, "--json")
    assert [answer["revoked"] for answer in json.loads(revoked.stdout)] == [True]
    for command, code in ((["region", "status"], 3), (["node", "snapshot"], 1), (["region", "upgrade"], 1)):
        refused = meridian(*command, *as_ann, check=False)
        assert refused.returncode == code and "is revoked" in refused.stderr, refused.stderr
    # Renewed for the same key it stays so.
    meridian("cert", "renew", tmp_path / "ann.pem", "--ca-dir", pki)
    assert "is revoked" in meridian("region", "status", *as_ann, check=False).stderr
    assert REGION in meridian("region", "status", "--data-dir", cluster.data_dir).stdout
