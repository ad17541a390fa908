"""Every change that took effect has exactly one audit record, through disconnects and kills (G4).

Power cuts are in test_power_cuts.py.
"""

import configparser
import shutil
import time

import pytest

from harness import audited_changes, clients, settings
from harness.audited_changes import IMPATIENT_S, Changes, connect_to
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.load import Load
from harness.machines import Machines

REGION = settings.REGIONS[0]
NODES = (1, 2, 3)
NODE = f"{REGION}-node-1"


@pytest.fixture
def region(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3), settle=False)


@pytest.fixture
def level_four(binary, tmp_path):
    """One node whose log entries cannot carry audit records yet."""
    machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.93.1")
    machines.configure(NODE, "[local]\nknows_level = 4")
    try:
        machines.start(NODE)
        machines.wait_ready()
        wait_until(lambda: machines.knows_root(NODE), "the root credential is known")
        yield machines
    finally:
        machines.end()


def test_a_client_that_disconnects_leaves_a_record_before_the_level_is_raised(level_four):
    operator = level_four.output / "operator"
    profiles = configparser.ConfigParser()
    profiles.read(operator / "credentials")
    options = {**profiles["default"], "verify": str(operator / "api-ca.pem")}

    def connect(service, config):
        return clients.client(service, f"https://{level_four.hosts[NODE]}:8101", REGION, options, config)

    with Load(Changes([connect], IMPATIENT_S), workers=6, tolerate=True) as load:
        wait_until(lambda: load.failed >= settings.rounds("disconnects", short=60, full=1000), "clients time out", 240)
    assert audited_changes.check(level_four.output, connect)


def kill_under_load(region, load, victims):
    before = load.calls
    wait_until(lambda: load.calls > before + 10, "changes are acknowledged")
    region.kill(REGION if len(victims) == len(NODES) else f"{REGION}/{victims[0]}")
    wait_until(lambda: not any(n["pid"] for n in region.nodes(REGION) if n["id"] in victims), "the nodes are dead")


def test_every_change_has_one_record_after_disconnects_and_kills(region, dice):
    nodes = [connect_to(region, REGION, number) for number in NODES]
    with (
        Load(Changes(nodes), workers=9, tolerate=True) as load,
        Load(Changes(nodes, IMPATIENT_S), workers=3, tolerate=True),
    ):
        for number in range(settings.rounds("audit_kills", short=4, full=40)):
            kill_under_load(region, load, NODES if number % 2 else [dice.choice(NODES)])
            region.start(REGION)
            region.wait_ready()
    changes = audited_changes.check(region.data_dir, nodes[0])
    print(f"{len(changes)} changes, {len(audited_changes.recovered(region.data_dir))} records recovered")


def test_a_lost_disk_takes_no_record_of_a_change_with_it(region):
    nodes = [connect_to(region, REGION, number) for number in NODES]
    with Load(Changes(nodes[:1]), workers=4, tolerate=True, pause_s=0.05) as load:
        # Long enough for some records to be copied, while the newest are not.
        time.sleep(1.5)
        kill_under_load(region, load, [1])
    shutil.rmtree(region.data_dir / REGION / "node-1" / "data")
    region.local("start", f"{REGION}/1", check=False)
    meridian("node", "replace", 1, "--in", REGION, "--data-dir", region.data_dir)
    region.wait_ready()
    keys = sorted(key for name, key in audited_changes.effects(nodes[1]) if name == "CreateKey")

    def recorded():
        found = audited_changes.recorded_by_command(region, "CreateKey")
        return sorted(record["resources"][0]["ARN"].rsplit("/", 1)[1] for record in found)

    wait_until(lambda: recorded() == keys, "each key has one record, from the copy or from the state", 30, every_s=1)
    assert keys
