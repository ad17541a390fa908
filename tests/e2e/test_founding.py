"""A Region is founded once, on purpose, and two histories never serve as one Region."""

import json
import shutil
import time

import pytest

from harness.cluster import meridian, wait_until
from harness.machines import Machines

HOME, PEER = "us-east-1", "eu-west-1"
ONE, TWO, THREE = (f"{HOME}-node-{node}" for node in (1, 2, 3))


@pytest.fixture
def deploy(binary, tmp_path):
    made = []

    def make(**sizes):
        hosts = iter(f"127.0.91.{number}" for number in range(1, 10))
        nodes = {name.replace("_", "-"): ",".join(next(hosts) for _ in range(size)) for name, size in sizes.items()}
        sites = [f"--region={name}={addresses}" for name, addresses in nodes.items()]
        made.append(Machines(tmp_path / "deployment", *sites))
        return made[0]

    yield make
    for machines in made:
        machines.end()


def start(machines, *nodes):
    for node in nodes or machines.hosts:
        machines.start(node)


def data(machines, node):
    return machines.output / node / "data"


def as_old_configuration(machines, node=ONE):
    """Earlier releases wrote `bootstrap = true` for the first node."""
    path = machines.configuration(node)
    path.write_text(f"bootstrap = true\n{path.read_text()}")


def status(machines):
    return json.loads(machines.operator("region", "status", "--json", check=False).stdout or "[]")


def reported_about(machines, node):
    """A Region with a leader reports on its other nodes in the leader's alarms."""
    region, number = node.split("-node-")
    for view in status(machines):
        if view["region"] == region and view["node"] == int(number):
            yield from [view["not_admitted"] or "", *view["alarms"]]
        elif view["region"] == region:
            yield from (alarm for alarm in view["alarms"] if alarm.startswith(f"node {number}: "))


def stays_unready(machines, node, reason):
    """Waits until the node gives the reason, and checks that it does not serve on the way."""

    def gives_reason():
        assert not machines.is_ready(node), f"{node} serves"
        return any(reason in text for text in reported_about(machines, node))

    wait_until(gives_reason, f"{node} says {reason!r}", 30)
    time.sleep(0.5)
    assert gives_reason()


def create_key(machines, node=ONE):
    wait_until(lambda: machines.knows_root(node), "the account's root is known")
    return machines.kms(node, attempts=5).create_key()["KeyMetadata"]["KeyId"]


def keys(machines, node):
    return {key["KeyId"] for key in machines.kms(node, attempts=5).list_keys()["Keys"]}


def test_a_new_region_is_founded_by_the_operator_and_not_again_by_an_empty_disk(deploy):
    machines = deploy(us_east_1=1)
    as_old_configuration(machines)
    start(machines)
    stays_unready(machines, ONE, "meridian region found")
    assert "is founded" in machines.operator("region", "found").stdout
    machines.wait_ready()
    key = create_key(machines)
    assert "nothing was changed" in machines.operator("region", "found").stdout

    machines.stop(ONE)
    volume = data(machines, ONE).rename(machines.output / "volume")
    start(machines)
    stays_unready(machines, ONE, "mount its data volumes")
    machines.stop(ONE)
    shutil.rmtree(data(machines, ONE))
    volume.rename(data(machines, ONE))
    start(machines)
    machines.wait_ready()
    assert keys(machines, ONE) == {key}


def test_a_node_directory_that_is_provisioned_again_founds_nothing(deploy, tmp_path):
    machines = deploy(us_east_1=1)
    image = shutil.copytree(machines.output / ONE, tmp_path / "image")
    start(machines)
    machines.wait_ready()
    machines.kill(ONE)
    shutil.rmtree(machines.output / ONE)
    shutil.copytree(image, machines.output / ONE)
    start(machines)
    stays_unready(machines, ONE, "meridian region found")
    wait_until(lambda: "meridian region found" in machines.log(ONE), "the log names the command")


def refusal(machines):
    refused = machines.operator("region", "found", "--in", HOME, check=False)
    assert refused.returncode == 1 and not machines.is_ready(ONE), refused.stderr
    return refused.stderr


def test_a_majority_of_empty_nodes_founds_nothing(deploy):
    machines = deploy(us_east_1=3)
    start(machines)
    machines.wait_ready()
    create_key(machines)
    machines.kill(ONE, TWO, THREE)
    for node in (ONE, TWO):
        shutil.rmtree(data(machines, node))

    start(machines, ONE, TWO)
    stays_unready(machines, ONE, "node 3 does not respond")
    start(machines, THREE)
    stays_unready(machines, ONE, "meridian restore")
    refused = machines.operator("region", "found", check=False)
    assert refused.returncode == 1 and "earlier state" in refused.stderr
    assert not any(machines.is_ready(node) for node in machines.hosts)


def test_a_disk_of_an_earlier_history_does_not_join_a_new_one(deploy):
    machines = deploy(us_east_1=3)
    start(machines)
    machines.wait_ready()
    create_key(machines)
    # With more starts than the new history will have, the old disk does not look rolled back.
    for _ in range(2):
        machines.kill(ONE, TWO, THREE)
        start(machines)
        machines.wait_ready()
    machines.kill(ONE, TWO, THREE)
    for node in machines.hosts:
        data(machines, node).rename(machines.output / f"{node}-volume")

    start(machines)
    machines.operator("region", "found")
    machines.wait_ready()
    key = create_key(machines)
    machines.kill(THREE)
    shutil.rmtree(data(machines, THREE))
    (machines.output / f"{THREE}-volume").rename(data(machines, THREE))
    start(machines, THREE)
    stays_unready(machines, THREE, "another history")
    assert keys(machines, ONE) == keys(machines, TWO) == {key}
    history = status(machines)[0]["history"]
    assert [history in (data(machines, node) / "history").read_text() for node in machines.hosts] == [True, True, False]


def test_a_peer_that_knows_the_region_blocks_a_second_founding(deploy):
    machines = deploy(eu_west_1=1, us_east_1=1)
    start(machines)
    machines.wait_ready()
    create_key(machines)
    machines.kill(ONE)
    shutil.rmtree(data(machines, ONE))
    start(machines, ONE)
    assert f"Region `{PEER}` knows an earlier history" in refusal(machines)


def test_backups_and_an_unreadable_backup_location_block_founding(deploy):
    machines = deploy(us_east_1=1)
    backups = machines.output / "backups"
    recipient = machines.output / "operator" / "backup.key.pub"
    machines.configure(ONE, f'[backup]\nto = "{backups}"\nrecipients = ["{recipient}"]')
    backups.mkdir()
    start(machines)
    machines.wait_ready()
    create_key(machines)
    wait_until(lambda: list(backups.glob("*.backup")), "there is a backup")
    machines.kill(ONE)
    written = set(backups.glob("*.backup"))
    shutil.rmtree(data(machines, ONE))
    start(machines)
    assert "has an earlier history" in refusal(machines)
    assert set(backups.glob("*.backup")) == written

    # Nothing listens on this port, so the bucket cannot be listed.
    machines.kill(ONE)
    path = machines.configuration(ONE)
    bucket = 'to = "s3://backups"\ns3_endpoint = "http://127.0.91.9:9"'
    path.write_text(path.read_text().replace(f'to = "{backups}"', bucket))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "id")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        start(machines)
    assert "cannot be checked" in refusal(machines)


def test_a_second_restore_of_one_backup_does_not_serve_or_join(deploy):
    machines = deploy(us_east_1=3)
    start(machines)
    machines.wait_ready()
    key = create_key(machines)
    backup = machines.output / "manual.backup"
    machines.operator("backup", "create", "--output", backup)
    machines.kill(ONE, TWO, THREE)
    for node in machines.hosts:
        shutil.rmtree(data(machines, node))
    restore = ["restore", backup, "--key", machines.output / "authority" / "backup.key", "--confirm", HOME]
    others = [f"--others={machines.configuration(node)}" for node in (TWO, THREE)]
    meridian(*restore, "--config", machines.configuration(ONE), *others)
    meridian(*restore, "--config", machines.configuration(TWO))

    start(machines, ONE)
    machines.wait_ready(ONE)
    start(machines, TWO)
    stays_unready(machines, TWO, "another history")
    refused = machines.operator("node", "add", "2", "--promote", check=False)
    assert refused.returncode == 1 and "not from this history" in refused.stderr

    def has_alarm():
        return any("node 2 holds another history" in text for text in reported_about(machines, ONE))

    wait_until(has_alarm, "the first restore raises an alarm")
    assert keys(machines, ONE) == {key}

    machines.stop(TWO)
    shutil.rmtree(data(machines, TWO))
    start(machines, TWO)
    machines.operator("node", "add", "2", "--promote")
    machines.wait_ready(TWO)
    assert keys(machines, TWO) == {key}
