"""`meridian recover`, the recovery kit, and `restore` in the same situations."""

import json
import os
import re
import shutil
import subprocess
import time
import tomllib
import uuid

import pytest

from harness import releases, settings
from harness.cluster import wait_until
from harness.production import EAST, WEST, WITNESS, Production, findings, outcome, until


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def keep_only_the_kit(site):
    site.kill(*site.regions())
    site.kit = shutil.copy(site.kit, site.root / "kept.kit")
    shutil.rmtree(site.output)


def restore_by_hand(site, node):
    site.back_up(node.region)
    site.kill(node.region)
    shutil.rmtree(node.directory / "data")
    configuration = node.config.read_text()
    node.config.write_text(configuration.replace(tomllib.loads(configuration)["incarnation"], str(uuid.uuid4())))
    restore = ("restore", site.backups, "--key", site.authority / "backup.key", "--config", node.config)
    site.run(*restore, "--confirm", node.region)


def test_the_kit_and_backups_of_different_ages_rebuild_everything_on_new_addresses(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        shared, regional, disabled = site.create_key(EAST, WEST), site.create_key(EAST), site.create_key(EAST, WEST)
        site.back_up(EAST)
        site.rotate(shared, EAST)
        late, stopped = site.create_key(EAST, WEST), disabled
        blobs = {key: site.encrypt(EAST, key) for key in (shared, regional, late, stopped)}
        _, user = site.create_user(EAST)
        site.kms(WEST).disable_key(KeyId=disabled)
        site.run("key", "stop", stopped)
        site.back_up(WEST)
        assert "is running at" in site.fails(*site.recover_command(EAST))
        keep_only_the_kit(site)

        assert f"--lost {WEST}" in site.fails(*site.recover_command(EAST))
        lost = site.placed(EAST, 3), site.placed(WEST), site.placed(WITNESS)
        wrong = ["--output", tmp_path / "unused", "--confirm", "0123abcd"]
        assert "the plan is now" in site.fails(*site.recover_command(*lost), *wrong)
        assert not (tmp_path / "unused").exists()
        plan = site.recover(*lost, flags=["--backup-to", site.backups])

        assert {it for it in findings(plan) if "mrk-" in it[2]} >= {(EAST, "changed", late)}
        assert {it for it in findings(plan) if it[1] != "changed"} == {(EAST, "works_again", disabled)}
        assert any(user[0] in item for *_, item in findings(plan)), "only a replica reports this access key"
        for node in site.of(EAST, WEST):
            assert site.kms(node, user).decrypt(CiphertextBlob=blobs[shared])["Plaintext"] == shared.encode()
            assert outcome(site.kms(node).decrypt, CiphertextBlob=blobs[stopped]) == "DisabledException"
        assert outcome(site.kms(EAST).decrypt, CiphertextBlob=blobs[late]) == "DisabledException"
        site.kms(EAST).enable_key(KeyId=late)
        site.kms(EAST).decrypt(CiphertextBlob=blobs[late])
        assert site.root_key[1] in (site.operator / "credentials").read_text()

        # The records of its use were lost with the disks.
        assert site.json("key", "safe-to-delete", regional, "--accept-idle", check=False)["verdict"] == "unknown"
        assert not site.json("audit", "who", regional, check=False)["complete"]
        site.kms(EAST).decrypt(CiphertextBlob=blobs[regional])
        site.rotate(shared, EAST)
        wait_until(lambda: site.run("status", check=False).returncode == 0, "the deployment is healthy")


def test_a_key_disabled_elsewhere_is_named_although_that_regions_time_is_behind(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        key = site.create_key(EAST, WEST)
        site.kms(WEST).disable_key(KeyId=key)
        site.back_up(WEST)
        backed_up_ms = time.time() * 1000

        def has_ticked():
            site.encrypt(EAST, key)
            return site.views()[EAST]["region_time_ms"] > backed_up_ms

        wait_until(has_ticked, "Region time has passed that backup")
        site.back_up(EAST)
        site.kill(EAST, WEST)
        plan = site.json(*site.recover_command(EAST, WEST), check=False)["plan"]
        assert {it for it in findings(plan) if it[1] != "changed"} == {(EAST, "works_again", key)}


@pytest.mark.slow
def test_a_use_between_the_backup_and_the_loss_is_never_reported_as_none(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        key = site.create_key(EAST)
        # The restored node records this again, with a time before the use.
        site.kms(EAST).create_alias(AliasName="alias/late", TargetKeyId=key)
        site.back_up(EAST)
        time.sleep(8)
        used = time.time()
        site.encrypt(EAST, key)
        keep_only_the_kit(site)
        site.recover(site.placed(EAST))

        period = f"{round(time.time() - used) + 2}s"
        assert (
            site.json("key", "safe-to-delete", key, "--unused-for", period, "--accept-idle", check=False)["verdict"]
            == "unknown"
        )
        assert not site.json("audit", "who", key, "--since", period, check=False)["complete"]
        assert not site.json("key", "status", key)["regions"][0]["last_use_complete"]
        time.sleep(3)
        question = ("key", "safe-to-delete", key, "--unused-for", "1s")
        assert site.json(*question, check=False)["verdict"] == "unknown", "the record of its use is lost"
        assert site.json(*question, "--accept-idle")["verdict"] == "safe"
        trail, bodies = site.client("cloudtrail", EAST), []
        trail.meta.events.register("after-call", lambda http_response, **_: bodies.append(http_response.text))
        for start in (used, time.time()):
            trail.lookup_events(StartTime=start)
        assert ["This Region was restored" in body for body in bodies] == [True, False]
        site.encrypt(EAST, key)
        assert site.json("key", "status", key)["regions"][0]["last_use_complete"]
        # A node cannot tell a new multi-Region key from one that is replicated to it again.
        shared = site.kms(EAST).create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        assert not site.json("key", "status", shared)["regions"][0]["last_use_complete"]


@pytest.mark.full
def test_the_gap_of_a_restore_lasts_until_the_region_starts(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        key, [node] = site.create_key(EAST), site.nodes
        restore_by_hand(site, node)
        # The old Region could still be serving elsewhere.
        time.sleep(8)
        started = time.time()
        site.start(node)
        time.sleep(2)
        period = f"{round(time.time() - started) + 3}s"
        assert (
            site.json("key", "safe-to-delete", key, "--unused-for", period, "--accept-idle", check=False)["verdict"]
            == "unknown"
        )
        assert site.json("key", "status", site.create_key(EAST))["regions"][0]["last_use_complete"]


@pytest.mark.slow
def test_a_survivor_is_only_read_and_a_killed_recovery_continues(tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1}, scheduled_backups=False) as site:
        site.back_up(EAST)
        blob = site.encrypt(EAST, site.create_key(EAST))
        survivor = site.of(EAST)[2]
        site.kms(survivor).decrypt(CiphertextBlob=blob)
        assert "in use" in site.fails(*site.recover_command(EAST), "--disk", survivor.directory)
        site.kill(EAST)
        restore = ["restore", site.backups, "--key", site.authority / "backup.key", "--config", survivor.config]
        assert "would split" in (advice := site.fails(*restore)) and "sed" not in advice.split()

        before, output = contents(survivor.directory), tmp_path / "recovered"
        command = [*site.recover_command(EAST), "--disk", survivor.directory, "--output", output]
        command += ["--confirm", site.json(*command, check=False)["plan"]["id"]]
        assert f"--unsafe {WEST}" in site.fails(*command)
        command += ["--unsafe", WEST]
        for last_line in ("Admitting", "Writing", "Copy each"):
            options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True}
            with subprocess.Popen([site.binary, *command], **options) as process:
                assert any(line.startswith((last_line, "Copy each")) for line in process.stderr)
                process.kill()
        assert "not verified" in site.fails(*command, "--timeout", "1s")
        assert "planned without" in site.fails(*command, "--disk", site.of(EAST)[0].directory)
        site.adopt(output)
        assert site.json(*command, "--timeout", "90s")["decrypted"] == 2
        site.kms(EAST).decrypt(CiphertextBlob=blob)
        assert contents(survivor.directory) == before


@pytest.mark.slow
def test_a_rehearsal_touches_nothing_and_two_histories_need_a_choice(tmp_path):
    with Production(tmp_path, {EAST: 1}, "--new-shares", "2/3", scheduled_backups=False) as site:
        shares = [f"--kit-share={site.kit}.shares/{number}.share" for number in (1, 3)]
        key, [node] = site.create_key(EAST), site.nodes
        site.back_up(EAST)
        assert "--kit-share" in site.fails(*site.recover_command(), "--rehearse")
        assert "shares are missing" in site.fails(*site.recover_command(), "--rehearse", shares[0])
        site.kit.write_bytes(b"\xef\xbb\xbf" + site.kit.read_bytes().replace(b"\n", b"\r\n"))
        before = contents(site.backups)
        result = site.json(*site.recover_command(), *shares, "--rehearse", "--output", tmp_path / "scratch")
        assert (result["status"], result["decrypted"]) == ("verified", 2) and result["seconds"]["total"] > 0
        assert contents(site.backups) == before and not any((tmp_path / "scratch").iterdir())
        assert len(site.json("audit", "tail", "--event", "Backup")["events"]) == 1

        node.kill()
        snapshot = shutil.copytree(node.directory / "data", tmp_path / "snapshot")
        created = []
        for change in (site.kms(EAST).enable_key, site.kms(EAST).disable_key):
            shutil.rmtree(node.directory / "data")
            shutil.copytree(snapshot, node.directory / "data")
            site.start(node)
            until("ok", change, KeyId=key)
            created.append(site.create_key(EAST))
            site.back_up(EAST)
            node.kill()
        command = site.recover_command(EAST, flags=[*shares, "--backup-to", site.backups])
        names = re.findall(r"(?m)^  (\S+) \(backups", site.fails(*command))
        plans = [site.json(*command, "--history", name, check=False)["plan"] for name in names]
        later = {(EAST, "carried", key), (EAST, "missing", created[1])}
        assert sorted(map(findings, plans), key=len) == [{(EAST, "missing", created[0])}, later]
        assert sorted(keys for plan in plans for keys in plan["unused"].values()) == sorted([it] for it in created)


@pytest.mark.slow
def test_a_rehearsal_proves_only_the_named_locations(tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        empty, stale = tmp_path / "empty", tmp_path / "stale"
        empty.mkdir()
        stale.mkdir()
        site.run("backup", "create", "--output", stale)
        # The key is then in a second file of the chain.
        site.wait_for_backups()
        site.create_key(EAST)
        site.wait_for_backups()
        site.kill(EAST)
        rehearse = ["recover", "--kit", site.kit, "--rehearse"]
        for named in ([empty], [empty, site.backups]):
            assert f"`{empty}` has no readable backups" in site.fails(*rehearse, *named)
        done = site.run(*rehearse, stale)
        assert f"Read from `{stale}`" in done.stdout and done.stdout.endswith("passed.\n")
        assert "has no keys" in done.stderr and "Waiting for" not in done.stderr
        result = site.json(*rehearse)
        assert (result["plan"]["lost"][0]["locations"], result["warnings"]) == ([str(site.backups)], [])
        plan = site.fails("recover", empty, "--kit", site.kit, "--lost", EAST)
        assert f"`{empty}` has no readable backups" in plan and f"Read from `{site.backups}`" in plan
        plan = site.fails("recover", os.path.relpath(site.backups), "--kit", site.kit, "--lost", EAST)
        assert plan.count("Read from") == 1
        site.backups.rename(tmp_path / "away")
        site.backups.touch()
        assert "could not check the backups" in site.fails(*rehearse, "--disk", site.nodes[0].directory)


@pytest.mark.slow
def test_the_plan_names_a_later_incarnation_whose_backups_are_missing(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        for region in (EAST, WEST):
            site.back_up(region)
        site.kill(EAST, WEST)
        site.recover(EAST, WEST)
        site.back_up(WEST)
        site.kill(EAST, WEST)
        assert f"{WEST} knows a later incarnation of {EAST}" in site.fails(*site.recover_command(), "--rehearse")
        missing = {it for it in findings(site.recover(EAST, WEST)) if it[1] == "missing"}
        assert missing == {(EAST, "missing", "backups")}
        warnings = site.json(*site.recover_command(), "--output", site.operator.parent)["warnings"]
        assert ["makes no backups" in it for it in warnings] == [True, True]


@pytest.mark.slow
def test_a_recovery_fails_until_the_region_can_back_up(tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        site.wait_for_backups()
        site.kill(EAST)
        configured, site.backups = site.backups, site.backups.rename(tmp_path / "offsite")
        site.recover(EAST, can_back_up=False)
        check = [*site.recover_command(), "--output", site.operator.parent]
        done = site.run(*check, check=False)
        assert done.returncode == 1
        assert f"WARNING: {EAST} cannot back up" in done.stderr and str(configured) in done.stderr
        assert "secret keys. Keep any that a node runs from" in done.stdout
        configured.mkdir()
        site.wait_for_backups()
        assert site.json(*check)["warnings"] == []


@pytest.mark.slow
def test_restore_uses_a_sealed_root_key_and_looks_at_other_backups(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}) as site:
        key, [node] = site.create_key(EAST, WEST), site.of(EAST)
        site.run("backup", "create", "--in", EAST, "--output", old := tmp_path / "old.backup")
        site.rotate(key, EAST)
        blob = site.encrypt(EAST, key)
        until("ok", site.kms(WEST).decrypt, CiphertextBlob=blob)
        site.wait_for_backups()
        site.kill(EAST, WEST)
        restore = ["restore", old, "--key", site.authority / "backup.key", "--config"]
        said = site.run("init", "--output", tmp_path / "again", "--region", site.placed(EAST), "--no-backups").stdout
        assert "recovery.kit" in said and "root.key" not in said
        assert "meridian recover" in site.fails(*restore, tmp_path / "again" / node.directory.name / "meridian.toml")

        shutil.rmtree(node.directory / "data")
        site.run("root-key", "seal", "--file", node.directory / "root.key", "--new-passphrase-file", site.passphrase)
        restore += [node.config, "--others", node.config, "--passphrase-file", site.passphrase]
        assert "has a newer backup" in site.run(*restore, "--confirm", EAST).stdout
        site.start(node)
        until("ok", site.kms(EAST).decrypt, CiphertextBlob=blob)


def test_only_the_registered_kit_rescues_a_key_and_replaces_a_lost_operator(tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        kms, key = site.kms(EAST), site.create_key(EAST)
        deny = {"Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
        kms.put_key_policy(KeyId=key, Policy=policy, BypassPolicyLockoutSafetyCheck=True)
        credentials = (site.operator / "credentials").read_text()
        shutil.rmtree(site.operator)
        site.run("kit", "operator", "--kit", site.kit, "--output", site.operator, "--with-credentials")
        assert (site.operator / "credentials").read_text() == credentials
        site.wait_for_backups()
        site.run("kit", "check")
        unread = site.run("backup", "verify", site.backups, "--key", site.kit, check=False)
        assert unread.returncode == 3 and "kit unpack" in unread.stderr
        assert site.json("backup", "verify", site.backups, "--kit", site.kit)["about"]["keys"] == 1

        foreign, second = tmp_path / "foreign.kit", tmp_path / "second.kit"
        site.run("kit", "create", "--backup-key", site.authority / "backup.key", "--output", foreign)
        assert "neither the registered recovery kit" in site.fails("kit", "register", "--kit", foreign)
        site.run("kit", "create", "--from", site.output, "--output", second, "--new-passphrase-file", site.passphrase)
        sealed = ["--kit", second, "--kit-passphrase-file", site.passphrase]
        site.run("kit", "register", *sealed)
        assert "another kit" in site.fails("kit", "check", "--public", site.nodes[0].directory / "kit.pub")
        assert "not signed by" in site.fails("key", "rescue", key, "--kit", site.kit, "--confirm", key)
        assert "--confirm" in site.fails("key", "rescue", key, *sealed)
        assert outcome(kms.describe_key, KeyId=key) == "AccessDeniedException"
        assert "Deny" in site.json("key", "rescue", key, *sealed, "--confirm", key)["previous_policy"]
        site.encrypt(EAST, key)
        events = site.json("audit", "tail", "--event", "RescueKey")["events"]
        assert sorted(event.get("errorCode", "") for event in events) == ["", "", "Refused"]

        assert "seal the new one" in site.fails("kit", "replace", *sealed, "--output", tmp_path / "replaced")
        foreign.write_text(foreign.read_text().replace('"signing_seed":[', '"signing_seed":[1'))
        assert "damaged" in site.fails("kit", "unpack", "--kit", foreign, "--output", tmp_path / "unpacked")


@pytest.mark.full
@pytest.mark.parametrize("left", ["files", "backup key"])
def test_a_deployment_of_01c2dc39_is_recovered(tmp_path, left):
    with Production(tmp_path, binary=releases.binary("01c2dc39")) as site:
        blob = site.encrypt(EAST, site.create_key(EAST, WEST))
        _, user = site.create_user(EAST)
        site.wait_for_backups()
        site.binary = settings.BINARY
        source = ["--from", site.output] if left == "files" else ["--backup-key", site.authority / "backup.key"]
        notes = site.run("kit", "create", *source, "--output", site.kit).stdout
        keep_only_the_kit(site)
        # The command fails until clients have the wider API authority, which they get below.
        placed = [site.placed(region) for region in site.regions()]
        plan = site.recover(*placed, flags=["--unsealed"], can_back_up=False)
        assert (EAST, "changed", "api-ca.pem") in findings(plan) or "new API authority" in notes
        assert (WEST, "works_again", site.root_key[0]) in findings(plan)
        site.run("kit", "operator", "--kit", site.kit, "--peer", site.nodes[0].address, "--output", tmp_path / "new")
        site.bundle = (tmp_path / "new" if left == "files" else site.operator) / "api-ca.pem"
        for region in (EAST, WEST):
            for access_key in (user, site.root_key):
                site.kms(region, access_key).decrypt(CiphertextBlob=blob)
