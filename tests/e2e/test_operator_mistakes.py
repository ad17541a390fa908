"""A wrong root key file on a node changes nothing, and `region status` names what is absent."""

import json
import shutil

import pytest

from harness.cluster import Cluster, meridian, wait_until
from harness.machines import Machines

pytestmark = pytest.mark.cluster(1, 1)

REGION = "us-east-1"
NODES = [f"{REGION}-node-{number}" for number in (1, 2, 3)]


@pytest.fixture(scope="module")
def machines(binary, tmp_path_factory):
    hosts = ",".join(f"127.0.142.{number}" for number in (1, 2, 3))
    machines = Machines(tmp_path_factory.mktemp("mistakes") / "all", "--region", f"{REGION}={hosts}")
    try:
        for node in NODES:
            machines.start(node)
        machines.settle()
        yield machines
    finally:
        machines.end()


def status(machines: Machines) -> dict:
    return json.loads(machines.operator("region", "status", "--json", check=False).stdout)[0]


def test_the_root_key_of_another_deployment_is_enrolled_only_by_an_operator(machines, tmp_path):
    meridian("region", "prepare", REGION, "--output", tmp_path)
    foreign, enrolled = tmp_path / "root.key", status(machines)["root_keys"]
    kms = machines.kms(NODES[0], attempts=5)
    sealed = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]

    mistaken = next(node for node in NODES if not node.endswith(str(status(machines)["node"])))
    shutil.copy(foreign, machines.output / mistaken)
    outcomes = ("not enrolled", "enrolled the root")
    wait_until(lambda: any(words in machines.log(mistaken) for words in outcomes), "it is read")
    assert machines.operator("root-key", "retire", "--file", foreign, check=False).returncode == 1
    view = status(machines)
    assert view["root_keys"] == enrolled
    assert "may belong to another deployment" in " ".join(view["alarms"])
    # The node keeps serving, also under a new domain key.
    machines.operator("domain-key", "rotate")
    assert machines.kms(mistaken, attempts=5).create_key()["KeyMetadata"]["KeyId"]

    for node in NODES:
        shutil.copy(foreign, machines.output / node)
    wait_until(lambda: all("not enrolled" in machines.log(node) for node in NODES), "every node has it")
    assert status(machines)["root_keys"] == enrolled
    machines.operator("root-key", "retire", "--file", foreign)
    view = status(machines)
    assert view["root_keys"] == [view["own_root_key"]] != enrolled
    machines.kill(mistaken)
    machines.start(mistaken)
    machines.wait_ready()
    assert machines.kms(mistaken, attempts=5).decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"


def test_status_names_missing_backups_and_dead_nodes(machines):
    assert "no scheduled backups are configured" in machines.operator("region", "status", check=False).stdout
    view = status(machines)
    assert (view["backup_state"], view["unreachable_nodes"]) == ("not_configured", [])

    first, second = (number for number in (1, 2, 3) if number != view["node"])
    machines.kill(NODES[first - 1])
    dead = f"node {first} at 127.0.142.{first}:9101 does not respond"
    assert dead in machines.operator("region", "status", check=False).stdout
    assert status(machines)["unreachable_nodes"] == [first]
    wait_until(lambda: dead in " ".join(status(machines)["alarms"]), "the leader misses it too")
    compared = machines.operator("node", "compare", check=False)
    assert compared.returncode == 3 and f"without node {first} (start it" in compared.stderr, compared.stderr
    machines.kill(NODES[second - 1])
    assert status(machines)["unreachable_nodes"] == [first, second]


def test_status_says_that_no_backup_has_succeeded(binary, tmp_path):
    machines = Machines(tmp_path / "all", "--region", f"{REGION}=127.0.142.4")
    place = tmp_path / "backups"
    place.mkdir()
    machines.configure(NODES[0], f'[backup]\nto = "{place}"\nrecipients = ["../operator/backup.key.pub"]')
    try:
        machines.start(NODES[0])
        machines.wait_ready()
        wait_until(lambda: status(machines)["backup_state"] == "succeeded", "there is a backup")
        assert status(machines)["warnings"] == []
        machines.stop(NODES[0])
        shutil.rmtree(place)
        place.touch()
        machines.start(NODES[0])
        machines.wait_ready()
        assert status(machines)["backup_state"] == "none_succeeded"
        assert "has succeeded since" in machines.operator("region", "status", check=False).stdout
    finally:
        machines.end()


def test_status_names_a_region_of_which_no_node_responds(binary, tmp_path):
    cluster = Cluster(tmp_path / "data", (REGION, "eu-west-1"), nodes=1)
    try:
        cluster.up()
        cluster.kill("eu-west-1")
        command = ("region", "status", "--data-dir", cluster.data_dir)
        done = meridian(*command, check=False)
        assert done.returncode == 1 and "eu-west-1\n  alarm: no node of this Region responds" in done.stdout
        assert json.loads(meridian(*command, "--json", check=False).stdout)[0]["unreachable_regions"] == ["eu-west-1"]
    finally:
        cluster.end()


def test_a_region_that_the_operator_directory_lacks_is_reported(cluster, tmp_path):
    pki = cluster.data_dir / "pki"
    for name in ("operator", "departed"):
        meridian("cert", "operator", name, "--ca-dir", pki, "--output", tmp_path)
    shutil.copy(pki / "ca.pem", tmp_path)
    [view] = json.loads(meridian("region", "status", "--in", REGION, "--data-dir", cluster.data_dir, "--json").stdout)
    contact = {"region": REGION, "role": "data", "nodes": [member["cluster"] for member in view["members"]]}
    (tmp_path / "nodes.json").write_text(json.dumps([contact]))
    revoke = ("cert", "revoke", tmp_path / "departed.pem")
    for command, code in ((revoke, 1), (("region", "status"), 3), (("rotation", "status"), 3)):
        result = meridian(*command, "--operator", tmp_path, check=False)
        assert result.returncode == code, result.stderr
        assert "`eu-west-1` is missing from `nodes.json`" in result.stdout
    [report] = json.loads(meridian("region", "status", "--operator", tmp_path, "--json", check=False).stdout)
    assert "eu-west-1" in report["unchecked_regions"]
