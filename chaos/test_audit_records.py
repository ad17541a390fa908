"""Every change that took effect has exactly one audit record, through disconnects and kills (G4).

Power cuts are in test_power_cuts.py.
"""

import shutil
import time

import pytest

from harness import audited_changes, settings
from harness.audited_changes import IMPATIENT_S, Changes, connect_to
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.load import Load

REGION = settings.REGIONS[0]
NODES = (1, 2, 3)


@pytest.fixture
def region(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3), settle=False)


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
