"""The feature level rises by itself, and a node serves only from the floor.

`[local] knows_level` stands in for other releases. test_upgrade.py runs real ones.
"""

import datetime
import re
import shutil

import pytest

from harness.cluster import wait_until
from harness.production import EAST, WEST, WITNESS, Production, outcome

# NEXT is above the newest level of this release.
FLOOR, NEXT = 8, 10


def configure(node, level, uptime_s=None, date=None):
    text = re.sub(r"^raise_level_after = .*\n", "", node.config.read_text().split("\n[local]")[0])
    postponement = f"raise_level_after = {date}\n" if date else ""
    uptime = "" if uptime_s is None else f"raise_level_uptime_s = {uptime_s}\n"
    node.config.write_text(f"{postponement}{text}\n[local]\nknows_level = {level}\n{uptime}")


def deployment(root, sizes, level):
    site = Production(root, sizes, scheduled_backups=False, settle=False)
    for node in site.nodes:
        configure(node, level)
    return site


def restart(site, nodes, level, wait=True, **options):
    for node in nodes:
        node.kill()
        configure(node, level, **options)
        site.start(node, wait=wait)


def status(site, region=EAST):
    return site.json("status", check=False)["regions"][region]


def wait_for_obstacle(site, pattern):
    found = wait_until(lambda: re.search(pattern, status(site)["level_wait"] or ""), f"the raise waits for {pattern}")
    assert re.search(pattern, site.run("status", check=False).stdout)
    return found


def test_the_level_rises_when_no_member_and_no_date_holds_it_back(binary, tmp_path):
    with deployment(tmp_path, {EAST: 3, WITNESS: 1}, FLOOR) as site:
        one, two, three = site.of(EAST)
        assert (status(site)["level"], status(site)["level_wait"]) == (FLOOR, None)
        restart(site, [three, two], NEXT, uptime_s=0)
        wait_for_obstacle(site, "node 1, whose release .* only levels up to 8")

        restart(site, [one], NEXT, uptime_s=0, date="2999-12-31")
        wait_for_obstacle(site, "3000-01-01T00:00:00Z, because of `raise_level_after` on node 1")
        assert site.run("status", check=False).returncode == 0, "waiting is healthy"
        # Nothing of the next level is stored, so a node can still go back.
        restart(site, [three], FLOOR)
        three.kill()
        restart(site, [one], NEXT, uptime_s=0, date="2020-01-01")
        wait_for_obstacle(site, "node 3, which does not respond")
        assert status(site)["level"] == FLOOR

        restart(site, [three, *site.of(WITNESS)], NEXT, uptime_s=1)
        wait_until(lambda: [status(site, it)["level"] for it in (EAST, WITNESS)] == [NEXT, NEXT], "the level rises")
        wait_until(
            lambda: all(it["level"] == NEXT for it in site.json("region", "status", *site.at(three), check=False)),
            "node 3",
        )
        restart(site, [three], FLOOR, wait=False)
        assert three.process.wait(timeout=30) != 0
        assert "the Region is at feature level 10" in (tmp_path / f"{EAST}-{three.host}.log").read_text()


def test_the_raise_waits_for_a_day_unless_the_operator_confirms_it(binary, tmp_path):
    with deployment(tmp_path, {EAST: 1}, FLOOR) as site:
        restart(site, site.nodes, NEXT)
        due = datetime.datetime.fromisoformat(wait_for_obstacle(site, r"(\S+Z), when node 1 has run")[1])
        left = due - datetime.datetime.now(datetime.UTC)
        assert datetime.timedelta(hours=23, minutes=55) < left < datetime.timedelta(hours=24, minutes=1)
        assert "typing the name" in site.fails("region", "upgrade", "--confirm", WITNESS)
        assert status(site)["level"] == FLOOR
        assert site.json("region", "upgrade", "--confirm", EAST)["level"] == NEXT
        assert (status(site)["level"], status(site)["level_wait"]) == (NEXT, None)

        # The offline commands do not know that level, so they must not plan to lower it.
        site.run("backup", "create", "--output", site.backups)
        (node,) = site.nodes
        node.kill()
        shutil.rmtree(node.directory / "data")
        key = site.authority / "backup.key"
        restore = ["restore", site.backups, "--key", key, "--config", node.config, "--others", node.config]
        recover = [*site.recover_command(EAST), "--output", tmp_path / "new"]
        for command in (restore, recover):
            assert "a source is at feature level 10" in site.fails(*command)


@pytest.mark.parametrize("level", [1, 7])
def test_below_the_floor_nothing_is_served_until_a_majority_can_raise_the_level(binary, tmp_path, level):
    site = deployment(tmp_path, {EAST: 3}, level)
    one, two, three = site.nodes
    try:
        site.start(*site.nodes, wait=False)
        site.found(EAST, check=False)
        wait_until(lambda: status(site)["level"] == level, "the Region is founded")
        # A date holds back only the levels above the floor.
        restart(site, [one, two], NEXT, wait=False, date="2999-12-31")
        wait_until(lambda: "node 3, whose release" in str(status(site)["alarms"]), "the obstacle is an alarm")
        assert status(site)["level"] == level and not one.is_ready()
        assert "feature level" in site.fails("backup", "create", "--output", site.backups)
        with pytest.raises(Exception, match="feature level of this Region is too low"):
            site.kms(one).list_keys()

        three.kill()
        site.wait_ready(one, two)
        assert status(site)["level"] == FLOOR
        assert outcome(site.kms(two).create_key) == "ok"
    finally:
        site.__exit__()


def test_below_the_floor_a_promotion_is_refused_instead_of_queued(binary, tmp_path):
    site = deployment(tmp_path, {EAST: 1, WEST: 1, WITNESS: 1}, 7)
    try:
        site.start(*site.of(EAST), *site.of(WITNESS), wait=False)
        site.found(EAST, WITNESS, check=False)
        wait_until(lambda: status(site)["level"] == 7, "the Region is founded")
        assert "The raise waits for node 1" in site.fails("region", "promote", "--lost", WEST, "--to", EAST)
    finally:
        site.__exit__()
