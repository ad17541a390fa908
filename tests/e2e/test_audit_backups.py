"""Audit records outlive their Region, and retention deletes none that is not stored elsewhere."""

import json
import random
import secrets
import shutil
import time

import pytest

from harness import settings
from harness.audit import files_in, whole_lines
from harness.cluster import wait_until
from harness.load import Load
from harness.production import EAST, WITNESS, Production

STORED_WITHIN_S = 10


def configure(site, settings):
    for node in site.of(EAST):
        node.config.write_text(f"{settings}\n{node.config.read_text()}")


def encrypt(kms, key, context_bytes=8):
    """Returns the request's id. With 2,500 bytes, some 180 records fill a file of 1 MiB."""
    response = kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"order": secrets.token_hex(context_bytes)})
    return response["ResponseMetadata"]["RequestId"]


def request_ids(directory, pattern="*audit-*"):
    return {json.loads(line).get("requestID") for path in files_in(directory, pattern) for line in whole_lines(path)}


def segments(site):
    return sorted((site.backups / "audit").glob("*.records"))


def lose_region(site):
    site.kill(EAST)
    for node in site.of(EAST):
        shutil.rmtree(node.directory / "data")


@pytest.mark.parametrize("deployment", range(settings.rounds("deployments", short=1, full=4)))
def test_a_region_that_is_killed_under_load_gets_its_records_back(binary, tmp_path, deployment):
    dice = random.Random(f"{settings.SEED}-{deployment}")
    site = Production(tmp_path, {EAST: 3, WITNESS: 1, "eu-west-1": 1})
    configure(site, "audit_file_mib = 1")
    with site:
        key, required = site.create_key(EAST), set()
        remembered = site.of(WITNESS)[0].directory / "data" / "remembered"
        for _ in range(settings.rounds("losses", short=1, full=5)):
            clients = [site.kms(node) for node in site.of(EAST)]

            def work(worker, _, clients=clients):
                return encrypt(clients[worker], key, 1_000), time.monotonic()

            with Load(work, workers=3, tolerate=True, pause_s=0.01) as load:
                time.sleep(STORED_WITHIN_S + dice.uniform(0, 2))
                # Between two segments, so that there is a tail which the other Regions have hashes of.
                stored = set(segments(site))
                wait_until(lambda stored=stored: set(segments(site)) - stored, "a segment is written")
                time.sleep(dice.uniform(2, 3))
                killed = time.monotonic()
                lose_region(site)
            due = {request for request, answered in load.noted if answered < killed - STORED_WITHIN_S}
            assert due
            required |= due
            assert not any(key.encode() in path.read_bytes() for path in segments(site))

            site.recover(EAST)
            found = site.json("audit", "tail", "-n", 100_000, "--key", key, "--region", EAST, check=False)
            assert required <= {record["requestID"] for record in found["events"]}

        data = site.of(EAST)[0].directory / "data"
        verify = ["audit", "verify", "--log", data / "audit", "--remembered", remembered]
        wait_until(lambda: site.run(*verify, check=False).returncode == 0, "the imports are countersigned")
        imported = [log for log in site.json(*verify)["logs"] if log["lostTail"] is not None]
        assert len(imported) >= 3 and sum(log["genuine"] for log in imported) >= len(required)
        assert any(log["lostTail"]["records"] for log in imported) and "lost with the node" in site.run(*verify).stdout

        newest = files_in(dice.choice(sorted(data.glob("audit-copies/*-*"))))[-1]
        lines = whole_lines(newest)
        newest.with_suffix(".jsonl.zst").unlink()
        for removed in {dice.randrange(len(lines)), len(lines) - 1}:
            newest.write_text("".join(f"{line}\n" for at, line in enumerate(lines) if at != removed))
            assert "gone" in site.fails(*verify)


def test_a_restored_region_imports_its_records_and_a_damaged_segment_costs_only_its_own(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        key, requests = site.create_key(EAST), []
        for _ in range(3):
            requests.append(encrypt(site.kms(EAST), key))
            stored = (node.directory / "data" / "audit" / "audit-1.jsonl").stat().st_size
            end = f"-{stored}."
            wait_until(lambda end=end: any(end in path.name for path in segments(site)), "the record is stored")
        lose_region(site)
        middle = sorted(segments(site), key=lambda path: path.stat().st_mtime)[-2]
        intact = middle.read_bytes()
        middle.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))

        restore = ["restore", site.backups, "--key", site.authority / "backup.key", "--confirm", EAST]
        site.run(*restore, "--config", node.config, "--others", node.config)
        site.start(node)
        command = ["audit", "import", site.backups, "--kit", site.kit, "--in", EAST]
        copies = node.directory / "data" / "audit-copies"
        assert middle.name in site.fails(*command)
        assert request_ids(copies, "*/audit-*") & set(requests) == {requests[0], requests[2]}
        middle.write_bytes(intact)
        site.run(*command)
        assert request_ids(copies, "*/audit-*") >= set(requests)


@pytest.mark.slow
def test_retention_waits_for_the_backups_which_raise_an_alarm_and_follow_it(binary, tmp_path):
    site = Production(tmp_path, {EAST: 1})
    configure(site, "audit_file_mib = 1\naudit_keep_mib = 1")
    with site:
        key, audit = site.create_key(EAST), site.nodes[0].directory / "data" / "audit"
        wait_until(lambda: segments(site), "the first records are stored")
        away = (site.backups / "audit").rename(tmp_path / "away")
        (site.backups / "audit").touch()
        requests = {encrypt(site.kms(EAST), key, 2_500) for _ in range(900)}
        wait_until(lambda: "write audit records to the backup location" in site.alarms(), "the alarm", every_s=1)
        assert requests <= request_ids(audit) and site.nodes[0].is_ready()

        (site.backups / "audit").unlink()
        away.rename(site.backups / "audit")
        wait_until(lambda: len(files_in(audit, "audit-1-*")) <= 2, "retention continues")
        wait_until(lambda: sum(path.stat().st_size for path in segments(site)) < 1.7e6, "the backups follow")
        wait_until(lambda: not site.alarms(), "the alarm ends", every_s=1)


def test_records_after_a_disk_rollback_are_archived_although_their_file_has_an_archived_name(binary, tmp_path):
    site = Production(tmp_path, {EAST: 1}, scheduled_backups=False)
    (archive := tmp_path / "archive").mkdir()
    configure(site, f'audit_file_mib = 1\naudit_keep_mib = 1\naudit_archive = {{ to = "{archive}" }}')
    with site:
        [node] = site.nodes
        key, data, requests = site.create_key(EAST), node.directory / "data", set()
        site.kill(EAST)
        snapshot = shutil.copytree(data, tmp_path / "snapshot")
        for _ in range(2):
            site.start(node)
            answered = [encrypt(site.kms(EAST), key, 2_500) for _ in range(750)]
            wait_until(lambda: len(files_in(data / "audit", "audit-1-*")) <= 2, "retention deletes files")
            site.kill(EAST)
            requests |= set(answered) - request_ids(data / "audit")
            shutil.rmtree(data)
            shutil.copytree(snapshot, data)
        assert len(requests) > 300 and requests <= request_ids(archive)


def test_the_records_of_nodes_that_were_replaced_in_turn_are_reported_missing_and_imported(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        key, requests = site.create_key(EAST), []
        for _ in range(2):
            old, new = site.nodes[0], site.grow(EAST)
            requests.append(encrypt(site.kms(old), key))
            site.run("node", "remove", old.number)
            old.process.terminate()
            old.process.wait()
            site.nodes = [new]
        early = site.client("cloudtrail", EAST)
        bodies = []
        early.meta.events.register("after-call", lambda http_response, **_: bodies.append(http_response.text))
        early.lookup_events(EndTime=time.time() - 3600)
        assert "may be missing" in bodies[0]

        site.run("audit", "import", site.backups, "--kit", site.kit, "--in", EAST)
        found = site.json("audit", "tail", "--key", key, check=False)["events"]
        assert sorted(it["requestID"] for it in found if it["eventName"] == "Encrypt") == sorted(requests)
