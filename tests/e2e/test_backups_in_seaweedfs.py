"""Backups in a real S3 server, in a bucket with Object Lock."""

import base64
import json
import os

import pytest

from harness import seaweedfs
from harness.clients import gateway, refused
from harness.cluster import Cluster, meridian
from harness.fixtures import serve

REGION = "us-east-1"
# Enough incompressible key policies for a backup of more than one 8 MiB part.
LARGE_KEYS = 450


@pytest.fixture
def store(tmp_path):
    with seaweedfs.serve(tmp_path / "weed") as running:
        yield running


@pytest.fixture
def key(binary, tmp_path):
    meridian("backup", "key", tmp_path / "backup.key")
    return tmp_path / "backup.key"


@pytest.fixture
def cluster(store, key, tmp_path, monkeypatch):
    # Nodes accept only the recipients of their own backups.
    monkeypatch.setenv("MERIDIAN_BACKUP_TO", str(tmp_path))
    monkeypatch.setenv("MERIDIAN_BACKUP_RECIPIENTS", f"{key}.pub")
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=1))


@pytest.mark.full
def test_backups_of_one_part_and_of_several_are_locked_and_never_overwritten(store, cluster, key, tmp_path):
    s3, variables = store
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    s3.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )

    def backup(*words):
        return json.loads(meridian("backup", *words, "--json", env={"HOME": str(tmp_path)} | variables).stdout)

    create = ["create", "--in", REGION, "--data-dir", cluster.data_dir, "--recipient", f"{key}.pub"]
    taken = [backup(*create, "--output", "s3://locked/kms") for _ in range(2)]
    kms = gateway(cluster, REGION)
    for _ in range(LARGE_KEYS):
        statement = {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "kms:*", "Resource": "*"}
        padding = base64.b32encode(os.urandom(19_000)).decode()
        kms.create_key(Policy=json.dumps({"Version": "2012-10-17", "Id": padding, "Statement": [statement]}))
    taken.append(backup(*create, "--output", "s3://locked/kms"))

    versions = s3.list_object_versions(Bucket="locked")["Versions"]
    assert sorted(f"s3://locked/{version['Key']}" for version in versions) == sorted({one["file"] for one in taken})
    assert len(versions) == 3 and max(version["Size"] for version in versions) > 8 << 20
    for version in versions:
        where = {"Bucket": "locked", "Key": version["Key"], "VersionId": version["VersionId"]}
        refused(lambda where=where: s3.delete_object(**where), "AccessDenied")
    assert backup("verify", "s3://locked/kms", "--key", key)["about"]["keys"] == LARGE_KEYS
