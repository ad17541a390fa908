"""Backups that a Region makes by itself, to a folder and to S3; what is had back is seconds old."""

import json
import os
import time

import pytest
from harness import settings
from harness.clients import gateway, key_state, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.production import Production
from harness.restored import Restored
from harness.s3 import S3

REGION = "us-east-1"
# What a status takes on its way here, at most.
SLACK_S = 0.5


@pytest.fixture
def key(binary, tmp_path):
    path = tmp_path / "backup.key"
    meridian("backup", "key", path)
    return path


@pytest.fixture
def folder(tmp_path):
    path = tmp_path / "backups"
    path.mkdir()
    return path


@pytest.fixture
def cluster(key, folder, tmp_path, monkeypatch):
    """One Region of three nodes that was told to make backups, by the environment of its nodes."""
    monkeypatch.setenv("MERIDIAN_BACKUP_TO", str(folder))
    monkeypatch.setenv("MERIDIAN_BACKUP_RECIPIENTS", f"{key}.pub")
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3))


@pytest.fixture
def restored(cluster):
    region = Restored(cluster, REGION)
    yield region
    region.stop()


def leader(cluster) -> dict:
    return json.loads(meridian("region", "status", "--data-dir", cluster.data_dir, "--json", check=False).stdout)[0]


def wait_saved(status):
    """Until a backup has a state from after this call."""
    called = time.monotonic()

    def is_newer():
        backup = status()["backup"]
        return backup and backup["age_ms"] / 1000 + SLACK_S < time.monotonic() - called

    wait_until(is_newer, "what was changed is in a backup", timeout_s=30)


def test_a_region_that_is_lost_loses_seconds(cluster, restored, key, folder):
    """Also when its leader was lost before, and what was forbidden last stays forbidden."""
    kms = gateway(cluster, REGION)
    made = [kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(3)]
    sealed = [kms.encrypt(KeyId=name, Plaintext=b"x")["CiphertextBlob"] for name in made]
    wait_saved(lambda: leader(cluster))
    first = leader(cluster)["node"]
    cluster.kill(f"{REGION}/{first}")
    wait_until(lambda: leader(cluster)["role"] == "leader", "another node leads")
    wait_saved(lambda: leader(cluster))
    kms.disable_key(KeyId=made[1])
    kms.create_alias(AliasName="alias/late", TargetKeyId=made[2])
    wait_saved(lambda: leader(cluster))
    names = [stored["name"] for stored in json.loads(meridian("backup", "show", folder, "--json").stdout)]
    assert any(name.endswith(".changes") for name in names), names
    assert sum(name.endswith(".backup") for name in names) == 1, "that of the last leader has gone with its hour"

    cluster.down()
    restored.lose_disks(1, 2, 3)
    restored.by_themselves(1)
    ca = cluster.data_dir / "pki" / "ca.pem"
    verified = json.loads(meridian("backup", "verify", folder, "--key", key, "--ca", ca, "--json").stdout)
    assert verified["left_out"] == [] and verified["about"]["keys"] == 3
    arguments = [folder, "--key", key]
    restored.renew_identity(*arguments)
    restored.restore(*arguments, "--confirm", REGION)
    restored.start(1)
    restored.wait_ready(1)
    kms = restored.client()
    assert kms.decrypt(CiphertextBlob=sealed[0])["Plaintext"] == b"x"
    assert key_state(kms, made[1]) == "Disabled"
    refused(lambda: kms.decrypt(CiphertextBlob=sealed[1]), "DisabledException")
    assert kms.describe_key(KeyId="alias/late")["KeyMetadata"]["KeyId"] == made[2]
    # It goes on as a new history, and its backups with it.
    wait_saved(restored.status)


def test_backups_are_kept_in_s3_and_read_from_there(cluster, restored, key, monkeypatch):
    name = gateway(cluster, REGION).create_key()["KeyMetadata"]["KeyId"]
    with S3() as s3:
        env = {**os.environ, **s3.environment()}
        place = "s3://backups/kms"
        create = ["create", "--in", REGION, "--recipient", f"{key}.pub", "--output", place, "--keep", 1]

        def backup(*arguments):
            return meridian("backup", *arguments, "--json", env=env)

        for _ in range(2):
            # Of one state there is one backup.
            gateway(cluster, REGION).tag_resource(KeyId=name, Tags=[{"TagKey": "t", "TagValue": str(time.time())}])
            taken = json.loads(backup(*create, "--data-dir", cluster.data_dir).stdout)
        assert taken["removed"] == 1 and taken["file"].startswith(f"{place}/{REGION}-")
        assert s3.names() == [taken["file"].removeprefix("s3://backups/")]
        assert json.loads(backup("show", taken["file"]).stdout) == taken["about"]
        ca = cluster.data_dir / "pki" / "ca.pem"
        assert json.loads(backup("verify", place, "--key", key, "--ca", ca).stdout)["about"] == taken["about"]
        cluster.down()
        restored.lose_disks(1)
        restored.by_themselves(1)
        restored.renew_identity(place, "--key", key, env=env)
        restored.restore(place, "--key", key, "--confirm", REGION, env=env)
        # The node that goes on keeps its own there.
        for variable, value in {**s3.environment(), "MERIDIAN_BACKUP_TO": place}.items():
            monkeypatch.setenv(variable, value)
        restored.start(1)
        restored.wait_ready(1)
        assert key_state(restored.client(), name) == "Enabled"
        # The first one is whole, and would hold a change that came before it.
        wait_saved(restored.status)
        restored.client().disable_key(KeyId=name)
        wait_saved(restored.status)
        assert any(stored.endswith(".changes") for stored in s3.names())
        assert s3.refused == []
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
        wrong = meridian("backup", "show", place, check=False)
        assert wrong.returncode == 3 and "SignatureDoesNotMatch" in wrong.stderr


@pytest.mark.full
def test_the_leader_reports_and_replaces_a_damaged_full_backup(tmp_path):
    with Production(tmp_path, {REGION: 1}) as site:
        site.create_key(REGION)
        site.wait_for_backups()
        [damaged] = site.backups.glob("*.backup")
        with damaged.open("r+b") as file:
            file.seek(-40, os.SEEK_END)
            file.write(bytes(8))
        verify = ["backup", "verify", site.backups, "--key", site.authority / "backup.key"]
        site.fails(*verify)
        wait_until(lambda: set(site.backups.glob("*.backup")) - {damaged}, "a new full backup", timeout_s=90)
        site.wait_for_backups()
        assert site.json(*verify)["about"]["keys"] == 1
        wait_until(lambda: damaged.name in site.alarms(), "the alarm names the file", timeout_s=90)
        [log] = tmp_path.glob("*.log")
        assert f"`{damaged.name}` failed verification" in log.read_text()
