"""A replaced root secret does not return by an election, a failback or a recovery."""

import re
import shutil

from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, findings, outcome, until


def set_secret(site, node, secret):
    text = re.sub(r"(?m)^secret_access_key = .*\n", "", node.config.read_text())
    line = f'access_key_id = "{site.root_key[0]}"\n'
    node.config.write_text(text.replace(line, f'{line}secret_access_key = "{secret}"\n'))
    node.kill()
    site.start(node)
    return site.root_key[0], secret


def assert_replaced(site, old, home):
    # A later change of the home shows that each Region has the earlier ones.
    until("ok", site.kms(home).list_keys)
    site.create_user(home)
    for node in site.of(EAST, WEST):
        until("ok", site.kms(node).list_keys)
        assert outcome(site.kms(node, old).list_keys) == "InvalidSignatureException", node.directory


def test_a_node_that_was_missed_leads_without_bringing_the_old_secret_back(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1}, scheduled_backups=False) as site:
        old, (first, second, _) = site.root_key, site.of(EAST)
        for node in (first, second):
            site.root_key = set_secret(site, node, "a" * 40)
        site.run("node", "transfer-leader", 3, "--in", EAST)
        assert_replaced(site, old, EAST)
        assert "node 3 is retired" in site.fails("status")

        set_secret(site, first, old[1])
        assert_replaced(site, old, EAST)
        assert "node 1 is retired" in site.fails("status")

        # A node that is added again is new, whatever its number had in its file before.
        site.run("node", "remove", 2, "--in", EAST)
        second.kill()
        shutil.rmtree(second.directory / "data")
        second.config.write_text(second.config.read_text().replace("a" * 40, "c" * 40))
        site.start(second, wait=False)
        site.run("node", "add", 2, "--promote", "--in", EAST)
        assert_replaced(site, (old[0], "c" * 40), EAST)
        assert "node 2 is ignored" in site.fails("status")


def test_neither_a_promotion_nor_a_failback_takes_the_secret_of_an_unchanged_file(binary, tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        old, [west] = site.root_key, site.of(WEST)
        misplaced = set_secret(site, west, "b" * 40)
        wait_until(lambda: "is ignored" in site.alarms(), "the edit outside the home is an alarm")
        site.kill(EAST)
        # Without the kit, the new home cannot read the secret that it retires.
        assert "lacks the secrets" in site.fails("region", "promote", "--lost", EAST, "--to", WEST)
        assert outcome(site.kms(WEST, old).list_keys) == "ok"
        assert outcome(site.kms(WEST, misplaced).list_keys) == "InvalidSignatureException"

        site.root_key = set_secret(site, west, "a" * 40)
        site.start(*site.of(EAST))
        assert_replaced(site, old, WEST)
        site.run("region", "promote", "--lost", WEST, "--to", EAST, "--kit", site.kit)
        assert_replaced(site, old, EAST)
        assert "is retired" in str(site.view(EAST)["alarms"]) and "secret" not in str(site.view(WEST)["alarms"])


def test_a_recovery_carries_the_retirement_and_the_theft_of_another_history(binary, tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        stolen, item = site.root_key, f"access key {site.root_key[0]}"
        site.back_up()
        old_copy = shutil.copytree(site.backups, tmp_path / "old")
        site.fails("secrets", "--stolen-node", EAST)
        successor = set_secret(site, site.of(EAST)[0], "a" * 40)
        until("ok", site.kms(WEST, successor).list_keys)
        site.back_up()
        site.kill(EAST, WEST)
        newest, site.backups = site.backups, old_copy
        site.recover(site.placed(EAST), site.placed(WEST))
        site.backups = newest
        site.back_up()
        site.kill(EAST, WEST)

        question = site.fails(*site.recover_command(EAST, WEST))
        choice = ["--history", re.search(rf"(?m)^  (\S+) \(.* has nodes at {site.of(WEST)[0].address}", question)[1]]
        output = site.path("recovered")
        command = [*site.recover_command(EAST, WEST, flags=choice), "--output", output]
        plan = site.json(*command, check=False)["plan"]
        site.run(*command, "--confirm", plan["id"], "--no-wait")
        site.adopt(output)
        done = site.run(*command, check=False)
        assert done.returncode == 3 and "no root credential is known" in done.stderr
        assert findings(plan) >= {(EAST, "carried", item), (EAST, "carried", "theft")}
        assert "Set a new `secret_access_key`" in str(plan)
        for region in (EAST, WEST):
            for key in (stolen, successor):
                assert outcome(site.kms(region, key).list_keys) == "UnrecognizedClientException"
        assert "domain-key" in site.fails("secrets")

        set_secret(site, site.of(EAST)[0], stolen[1])
        assert outcome(site.kms(EAST, stolen).list_keys) == "UnrecognizedClientException"
        site.root_key = set_secret(site, site.of(EAST)[0], "b" * 40)
        assert_replaced(site, stolen, EAST)


def test_a_replacement_that_a_promotion_lost_is_named_until_it_is_repeated(binary, tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        old, [east], [west] = site.root_key, site.of(EAST), site.of(WEST)
        item = f"the secret of access key {old[0]}"
        west.kill()
        set_secret(site, east, "a" * 40)
        wait_until(lambda: "has not committed" not in site.alarms(), "the edit is committed")
        site.back_up(EAST)
        east.kill()
        site.start(west)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        assert (EAST, "works_again", item) in findings(site.json(*site.recover_command(EAST), check=False)["plan"])

        site.start(east)
        wait_until(lambda: item in site.alarms(), "the former home names it")
        site.root_key = set_secret(site, west, "a" * 40)
        assert_replaced(site, old, WEST)
        assert "secret" not in site.alarms()
