"""Recoveries by an operator who uses an old copy, a lab's copy, an old kit or the wrong files.

crates/tools/kms-recovery tests the decisions. These tests prove that running nodes obey them.
"""

import datetime
import json
import os
import re
import shutil
import subprocess
import tomllib

import pytest

from compat.stored.clock import Clock
from harness import releases, settings
from harness.cluster import wait_until
from harness.production import EAST, SOUTH, WEST, WITNESS, Node, Production, findings, install, outcome, until

CARRY = ["--carry-keys"]


def history_at(question, node):
    """Returns the name of the listed history that has this node."""
    return re.search(rf"(?m)^  (\S+) \(.* has nodes at {node.address}", question)[1]


def start_lab(site, *regions):
    """Recovers the backups on other hosts, while production is out of reach. Returns production's nodes."""
    production = site.nodes
    site.back_up()
    site.kill(*regions)
    site.recover(*map(site.placed, regions))
    return production


@pytest.mark.slow
@pytest.mark.parametrize("kept", ["first attempt", pytest.param("original", marks=pytest.mark.full)])
def test_a_second_recovery_keeps_the_keys_and_denials_of_both_histories(tmp_path, kept):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        stopped, shared, regional = site.create_key(EAST, WEST), site.create_key(EAST, WEST), site.create_key(EAST)
        secret, (name, leaked) = site.encrypt(EAST, stopped), site.create_user(EAST)
        site.back_up()
        old_copy = shutil.copytree(site.backups, tmp_path / "old")
        blobs, created, current = [], {}, {}

        def use(history):
            created[history] = [site.create_key(EAST), site.create_key(EAST, WEST)]
            for key in (shared, regional):
                site.rotate(key, EAST)
                current[history, key] = site.kms(EAST).describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]
            blobs.extend((key, site.encrypt(EAST, key)) for key in (shared, regional, *created[history]))
            site.back_up()
            site.kill(EAST, WEST)
            return site.of(WEST)[0]

        site.run("key", "stop", stopped)
        site.client("iam", EAST).delete_access_key(UserName=name, AccessKeyId=leaked[0])
        nodes = {"original": use("original")}
        newest, site.backups = site.backups, old_copy
        site.recover(site.placed(EAST), site.placed(WEST))
        site.backups = newest
        nodes["first attempt"] = use("first attempt")

        choice = ["--history", history_at(site.fails(*site.recover_command(EAST, WEST)), nodes[kept])]
        [other] = (keys for history, keys in created.items() if history != kept)
        named = findings(site.json(*site.recover_command(EAST, WEST, flags=choice), check=False)["plan"])
        assert {item for _, kind, item in named if kind == "missing"} == {shared, regional, *other}
        again = {stopped, f"access key {leaked[0]}"} if kept == "first attempt" else set()
        assert {item for _, kind, item in named if kind == "carried"} == again
        assert "works_again" not in {kind for _, kind, _ in named}
        plan = site.recover(EAST, WEST, flags=[*choice, *CARRY])
        assert {lost["authenticity"] for lost in plan["lost"]} == {"signed"} and not plan["unused"]

        for region in (EAST, WEST):
            kms = site.kms(region)
            for key, blob in blobs:
                if region == WEST and not key.startswith("mrk-"):
                    continue
                if key in other:
                    assert outcome(kms.decrypt, CiphertextBlob=blob) == "DisabledException"
                    kms.enable_key(KeyId=key)
                else:
                    material = kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]
                    assert material == current.get((kept, key), material)
                assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == key.encode()
            assert outcome(kms.decrypt, CiphertextBlob=secret) == "DisabledException"
            assert outcome(site.kms(region, leaked).list_keys) == "UnrecognizedClientException"

        # The Regions still agree on changes, and the choice is not asked for again.
        for key in (shared, other[1]):
            site.rotate(key, EAST)
            site.kms(WEST).decrypt(CiphertextBlob=site.encrypt(EAST, key))
        site.create_user(EAST)
        site.back_up()
        site.kill(EAST, WEST)
        assert site.json(*site.recover_command(EAST, WEST), check=False)["status"] == "planned"


@pytest.mark.slow
def test_a_running_majority_is_preferred_to_a_labs_copy_in_its_location(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        stopped, operator = site.create_key(EAST, WEST), site.operator
        secret, (name, leaked) = site.encrypt(EAST, stopped), site.create_user(EAST)
        production = start_lab(site, EAST, WEST, WITNESS)
        lab_key, (lab_name, lab_user) = site.create_key(EAST), site.create_user(EAST)
        lab_blob = site.encrypt(EAST, lab_key)
        site.run("key", "stop", stopped)
        site.client("iam", EAST).delete_access_key(UserName=name, AccessKeyId=leaked[0])
        site.back_up()

        lab, site.nodes, site.operator = site.nodes, production, operator
        site.start(*production)
        blob = site.encrypt(EAST, site.create_key(EAST))
        site.back_up()
        site.kill(EAST)
        question = site.fails(*site.recover_command(EAST))
        assert "two copies of the deployment are running" in question
        choice = ["--history", history_at(question, site.of(WEST)[0])]
        assert site.json(*site.recover_command(EAST, flags=choice), check=False)["status"] == "planned"
        for node in lab:
            node.kill()
        site.recover(EAST, flags=CARRY)

        site.kms(EAST).decrypt(CiphertextBlob=blob)
        site.kms(EAST).enable_key(KeyId=lab_key)
        site.kms(EAST).decrypt(CiphertextBlob=lab_blob)
        assert outcome(site.client("iam", EAST).get_user, UserName=lab_name) == "NoSuchEntity"
        for region in (EAST, WEST):
            assert outcome(site.kms(region, lab_user).list_keys) == "UnrecognizedClientException"
            until("DisabledException", site.kms(region).decrypt, CiphertextBlob=secret)
            until("UnrecognizedClientException", site.kms(region, leaked).list_keys)


def test_a_recovery_keeps_settings_and_says_what_is_left_to_do(tmp_path, monkeypatch):
    site = Production(tmp_path, {EAST: 1}, scheduled_backups=False)
    [old] = site.nodes
    old.config.write_text("private_key_cache = false\n" + old.config.read_text())
    with monkeypatch.context() as patch:
        patch.setenv("MERIDIAN_AUDIT_KEEP_DAYS", "17")
        with site:
            disabled, _ = site.create_key(EAST), site.create_key(EAST)
            site.kms(EAST).disable_key(KeyId=disabled)
            site.back_up()

    later = Clock.starting_at(Clock().now() + datetime.timedelta(hours=2), tmp_path)
    for name, value in later.environment.items():
        monkeypatch.setenv(name, value)
    output = tmp_path / "recovered"
    command = [*site.recover_command(site.placed(EAST)), "--keys-disabled", "--output", output]
    site.run(*command, "--confirm", site.json(*command, check=False)["plan"]["id"], "--no-wait")
    assert json.loads((output / "recovery.json").read_text())["plan"]["lost"][0]["disabled_before"] == [disabled]
    new = Node(output / old.directory.name)
    assert tomllib.loads(new.config.read_text()).items() >= {"private_key_cache": False, "audit_keep_days": 17}.items()

    written = shutil.copytree(new.directory, tmp_path / "written")
    try:
        for certificates, serves_clients in ((old.directory, False), (written, True)):
            for name in ("api.pem", "api.key"):
                install(certificates / name, new.directory)
            site.start(new)
            done = site.run(*command, check=False)
            assert done.returncode == (0 if serves_clients else 3)
            assert ("Recovered." in done.stdout) == serves_clients
            assert site.json(*command, check=False)["serves_clients"] == serves_clients
            assert ("certificate not valid for name" not in done.stderr) == serves_clients
            assert "All keys are disabled" in done.stdout
            assert site.json("region", "clock", operator=output / "operator")["held_back_ms"] < 3_600_000
            new.kill()
    finally:
        new.kill()


@pytest.mark.slow
def test_an_old_kit_and_a_retired_root_key_are_pointed_out(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        [node], old_kit = site.nodes, site.kit
        retired = (node.directory / "root.key").read_bytes()
        rekey = ["region", "rekey", EAST, "--files", node.directory, "--confirm", EAST]
        wait_until(lambda: site.run(*rekey, check=False).returncode == 0, "the node has read its new keys", every_s=1)
        site.back_up()
        site.replace_authority()
        site.back_up()
        site.kill(EAST)
        assert "has probably been replaced" in site.fails("recover", site.backups, "--kit", old_kit, "--lost", EAST)
        plan = site.json(*site.recover_command(EAST), check=False)["plan"]
        assert (plan["warnings"], plan["lost"][0]["authenticity"]) == ([], "signed")

        shutil.rmtree(node.directory / "data")
        restore = ["restore", site.backups, "--key", site.authority / "backup.key", "--config", node.config]
        restore += ["--others", node.config]
        assert "retired" not in site.fails(*restore).replace(str(tmp_path), "")
        (node.directory / "root.key").write_bytes(retired)
        assert "this root key was retired" in site.fails(*restore)


def test_a_restore_of_an_older_backup_carries_later_keys_and_stops(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        [node], kms, stopped = site.nodes, site.kms(EAST), site.create_key(EAST)
        secret = site.encrypt(EAST, stopped)
        site.back_up()
        [older] = site.backups.glob("*.backup")
        later = site.create_key(EAST)
        blob = site.encrypt(EAST, later)
        site.run("key", "stop", stopped)
        site.back_up()
        site.kill(EAST)
        shutil.rmtree(node.directory / "data")
        restore = ["restore", older, "--key", site.authority / "backup.key", "--config", node.config]
        restore += ["--others", node.config]
        plain, carrying = (site.json(*restore, *flags, check=False) for flags in ([], CARRY))
        assert {(it["kind"], it["item"]) for it in plain["findings"]} == {("missing", later), ("carried", stopped)}
        confirmed = [*restore, *CARRY, "--confirm", EAST, "--plan"]
        assert "the plan is now" in site.fails(*confirmed, plain["plan"])
        assert "review what the plan doubts or carries" in site.fails(*confirmed[:-1])
        [newer] = set(site.backups.glob("*.backup")) - {older}
        intact = newer.read_bytes()
        newer.write_bytes(intact[:-9])
        assert f"missing: {newer.name}" in site.fails(*confirmed, carrying["plan"])
        newer.write_bytes(intact)
        site.run(*confirmed, carrying["plan"])
        site.start(node)
        until("DisabledException", kms.decrypt, CiphertextBlob=blob)
        kms.enable_key(KeyId=later)
        kms.decrypt(CiphertextBlob=blob)
        assert outcome(kms.decrypt, CiphertextBlob=secret) == "DisabledException"


def test_a_new_api_authority_is_part_of_the_verdict(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        site.back_up()
        site.kill(EAST)
        site.run("cert", "api-authority", "kms.example.com", "--output", narrow := tmp_path / "narrow")
        for file in narrow.iterdir():
            install(file, site.authority)
        site.kit.unlink()
        site.run("kit", "create", "--from", site.output, "--output", site.kit)
        output = site.path("recovered")
        command = [*site.recover_command(site.placed(EAST)), "--output", output]
        plan = site.json(*command, check=False)["plan"]
        assert (EAST, "changed", "api-ca.pem") in findings(plan)
        site.run(*command, "--confirm", plan["id"], "--no-wait")
        site.adopt(output)
        done = site.run(*command, "--json", check=False)
        answer = json.loads(done.stdout)
        assert done.returncode == 3 and not answer["serves_clients"] and "operator/api-ca.pem" in answer["warnings"][0]
        assert site.json(*command, variables={"AWS_CA_BUNDLE": str(output / "operator/api-ca.pem")})["serves_clients"]


@pytest.mark.slow
def test_a_killed_rehearsal_leaves_nothing_behind(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        site.back_up()
    scratch = tmp_path / "scratch"
    command = [site.binary, *site.recover_command(), "--rehearse", "--output", scratch]
    options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True, "process_group": 0}
    with subprocess.Popen(command, **options) as process:
        assert any(line.startswith("Starting") for line in process.stderr)
        root_keys = [file.read_text() for file in scratch.glob("*/*/root.key")]
        credentials = list(scratch.glob("*/*/credentials"))
        os.killpg(process.pid, 9)
    assert ["sealed" in text for text in root_keys] == [True] and not credentials
    wait_until(lambda: not any(scratch.iterdir()), "the rehearsal's directory is deleted")


@pytest.mark.full
def test_a_region_added_again_is_no_fork_but_one_rebuilt_without_its_backups_is(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        site.add_region(SOUTH)
        given_up = site.create_key(SOUTH)
        site.back_up(SOUTH)
        site.run("region", "remove", SOUTH, "--in", EAST, "--confirm", SOUTH)
        site.kill(SOUTH)
        site.nodes = site.of(EAST, WEST)
        site.add_region(SOUTH)
        site.create_key(WEST)
        site.run("backup", "create", "--in", WEST, "--output", found_later := tmp_path / "west.backup")
        site.back_up(EAST, SOUTH)
        site.kill(*site.regions())
        plan = site.recover(*site.regions(), flags=["--without-backup", WEST, "--unsealed"])
        assert list(plan["unused"].values()) == [[given_up]] and not plan["warnings"]
        site.back_up()
        assert f"`{WEST}` has several histories" in site.fails(*site.recover_command(), found_later, "--rehearse")


@pytest.mark.full
def test_backups_of_a_removed_node_are_not_believed(tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        stolen = site.of(EAST)[2]
        stolen.kill()
        site.run("node", "remove", 3, "--in", EAST, "--confirm", EAST)
        site.back_up()
        site.kill(EAST)
        site.nodes = [stolen]
        disk = (stolen.directory / "data").rename(tmp_path / "disk")
        configs = ["--config", stolen.config, "--others", stolen.config]
        site.run("restore", "--from-disk", disk, *configs, "--confirm", EAST)
        site.start(stolen)
        recipient = ["--recipient", site.operator / "backup.key.pub"]
        site.run("backup", "create", "--output", site.backups, *recipient, *site.at(stolen))
        stolen.kill()
        assert "is signed by a node that was removed" in site.fails(*site.recover_command(EAST))


@pytest.mark.full
def test_a_deployment_that_33660dee_recovered_needs_no_new_flag(tmp_path, monkeypatch):
    release = releases.binary("33660dee")
    with Production(tmp_path, {EAST: 1, WEST: 1}, binary=release) as site:
        kms = site.kms(EAST)
        shared, deleted, (name, user) = site.create_key(EAST, WEST), site.create_key(EAST), site.create_user(EAST)
        kms.disable_key(KeyId=shared)
        site.wait_for_backups()
        site.kill(EAST, WEST)
        site.recover(EAST, WEST)
        kms.enable_key(KeyId=shared)
        site.rotate(shared, EAST)
        kms.create_grant(KeyId=shared, GranteePrincipal="arn:aws:iam::111122223333:root", Operations=["Decrypt"])
        site.client("iam", EAST).delete_access_key(UserName=name, AccessKeyId=user[0])
        site.create_user(EAST)
        kms.schedule_key_deletion(KeyId=deleted, PendingWindowInDays=7)
        site.kms(WEST).schedule_key_deletion(KeyId=shared, PendingWindowInDays=7)
        site.kill(EAST, WEST)

        later = Clock.starting_at(Clock().now() + datetime.timedelta(days=8), tmp_path)
        for variable, value in later.environment.items():
            monkeypatch.setenv(variable, value)
        site.binary = settings.BINARY
        site.start(*site.nodes)
        wait_until(lambda: sum(it["keys"] for it in site.views().values()) == 1, "both deletions are done")
        site.wait_for_backups()

        def sources():
            # A rehearsal's nodes get no environment, and so have the machine's clock.
            with monkeypatch.context() as patch:
                patch.setenv("CLOCK_SHIFT_S", "0")
                plan = site.json(*site.recover_command(), "--rehearse", "--timeout", "60s")["plan"]
            assert {kind for _, kind, _ in findings(plan)} <= {"changed"} and not plan["unused"]
            return {lost.get("authenticity") for lost in plan["lost"]}

        assert sources() == {"signed"}, "the release's kit verifies them"
        site.kill(EAST, WEST)
        site.recover(EAST, WEST)
        assert sum(it["keys"] for it in site.views().values()) == 1
