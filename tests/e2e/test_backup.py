"""A Region is backed up while it serves, and comes back from that on empty disks; or from what is left of one node."""

import json
import os
import re
import shlex
import shutil

import pytest
from botocore.exceptions import ClientError
from harness.clients import NONE, gateway, key_state, multi_region_key, refused, rotate, wait_state
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import Guest, views
from harness.identities import client, document, iam, keys_of, policy
from harness.imports import imported_key
from harness.load import Load
from harness.restored import Restored

REGION, OTHER = "us-east-1", "eu-west-1"
SIGNING = {"KeyUsage": "SIGN_VERIFY", "KeySpec": "ECC_NIST_P256"}


@pytest.fixture
def cluster(binary, tmp_path):
    """One Region of three nodes."""
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3))


@pytest.fixture
def restored(cluster):
    region = Restored(cluster, REGION)
    yield region
    region.stop()


@pytest.fixture
def key(cluster, tmp_path):
    """The private half of a recipient; the nodes of a local cluster know its recovery key as one."""
    recipient = cluster.data_dir / "pki" / "recovery.key"
    answer = json.loads(meridian("backup", "key", recipient, "--json").stdout)
    assert answer["public"] == f"{recipient}.pub"
    return recipient


def take(cluster, key, output, **options):
    public = f"{key}.pub"
    return meridian(
        "backup", "create", "--in", REGION, "--recipient", public, "--output", output,
        "--data-dir", cluster.data_dir, "--json", **options,
    )  # fmt: skip


def filled(cluster) -> dict:
    """Keys of every kind, what belongs to them, and who may use them."""
    kms = gateway(cluster, REGION)
    made = {"single": kms.create_key(Description="single", Tags=[{"TagKey": "of", "TagValue": "x"}])}
    made["multi"] = kms.create_key(MultiRegion=True)
    made["signing"] = kms.create_key(**SIGNING)
    made["mac"] = kms.create_key(KeyUsage="GENERATE_VERIFY_MAC", KeySpec="HMAC_256")
    ids = {name: answer["KeyMetadata"]["KeyId"] for name, answer in made.items()}
    ids["imported"] = imported_key(kms, os.urandom(32))
    kms.create_alias(AliasName="alias/single", TargetKeyId=ids["single"])
    kms.rotate_key_on_demand(KeyId=ids["single"])
    user = iam(cluster).create_user(UserName="ann")["User"]
    iam(cluster).put_user_policy(
        UserName="ann", PolicyName="describe", PolicyDocument=policy("kms:DescribeKey")
    )
    kms.create_grant(KeyId=ids["single"], GranteePrincipal=user["Arn"], Operations=["Decrypt"])
    ids["scheduled"] = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.schedule_key_deletion(KeyId=ids["scheduled"], PendingWindowInDays=7)
    sealed = {
        name: kms.encrypt(KeyId=ids[name], Plaintext=name.encode())["CiphertextBlob"]
        for name in ("single", "multi", "imported")
    }
    return {
        "ids": ids,
        "sealed": sealed,
        "signature": kms.sign(KeyId=ids["signing"], Message=b"m", SigningAlgorithm="ECDSA_SHA_256")["Signature"],
        "mac": kms.generate_mac(KeyId=ids["mac"], Message=b"m", MacAlgorithm="HMAC_SHA_256")["Mac"],
        "ann": keys_of(iam(cluster).create_access_key(UserName="ann")),
        "policy": kms.get_key_policy(KeyId=ids["single"])["Policy"],
    }


def check(kms, endpoint: str, before: dict):
    """Everything is there again."""
    ids = before["ids"]
    for name, blob in before["sealed"].items():
        assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == name.encode()
    assert kms.verify(
        KeyId=ids["signing"], Message=b"m", Signature=before["signature"], SigningAlgorithm="ECDSA_SHA_256"
    )["SignatureValid"]
    assert kms.verify_mac(KeyId=ids["mac"], Message=b"m", Mac=before["mac"], MacAlgorithm="HMAC_SHA_256")["MacValid"]
    single = kms.describe_key(KeyId="alias/single")["KeyMetadata"]
    assert (single["KeyId"], single["Description"]) == (ids["single"], "single")
    assert kms.list_resource_tags(KeyId=ids["single"])["Tags"] == [{"TagKey": "of", "TagValue": "x"}]
    assert kms.get_key_policy(KeyId=ids["single"])["Policy"] == before["policy"]
    assert key_state(kms, ids["scheduled"]) == "PendingDeletion"
    # Ann signs in with her own access key; her policy lets her describe, her grant decrypt, and nothing else.
    ann = client("kms", endpoint, REGION, before["ann"])
    wait_until(lambda: can(ann.describe_key, KeyId=ids["multi"]), "ann is known")
    assert ann.decrypt(CiphertextBlob=before["sealed"]["single"])["Plaintext"] == b"single"
    refused(lambda: ann.decrypt(CiphertextBlob=before["sealed"]["multi"]), "AccessDeniedException")


def can(call, **parameters) -> bool:
    """Whether it succeeds by now: a restored Region seals access keys anew first, and may fetch material."""
    try:
        call(**parameters)
    except ClientError:
        return False
    return True


def test_a_region_comes_back_from_a_backup_that_was_taken_while_it_served(cluster, restored, key, tmp_path):
    before = filled(cluster)
    kms = gateway(cluster, REGION)

    def create(*_):
        return kms.create_key()["KeyMetadata"]["KeyId"]

    with Load(create, workers=2) as load:
        wait_until(lambda: len(load.noted) > 5, "keys are made")
        acknowledged = list(load.noted)
        taken = json.loads(take(cluster, key, tmp_path).stdout)
    assert not load.failures, load.failures[0]
    backup = tmp_path / taken["file"]
    assert backup.name.startswith(f"{REGION}-") and backup.stat().st_size == taken["bytes"]
    assert backup.stat().st_mode & 0o077 == 0
    shown = json.loads(meridian("backup", "show", backup, "--json").stdout)
    ca = cluster.data_dir / "pki" / "ca.pem"
    verified = json.loads(meridian("backup", "verify", backup, "--key", key, "--ca", ca, "--json").stdout)
    assert shown == taken["about"] == verified["about"]
    assert shown["keys"] >= len(before["ids"]) + len(acknowledged)
    assert verified["materials"] > shown["keys"], "a rotated key has two"

    # All disks are gone, and the keys that lay beside them.
    cluster.down()
    restored.lose_disks(1, 2, 3)
    restored.by_themselves(1, 2, 3)
    arguments = [backup, "--key", key]
    restored.renew_identity(*arguments, nodes=(1, 2, 3))
    unconfirmed = restored.restore(*arguments, check=False)
    assert unconfirmed.returncode == 1 and f"--confirm {REGION}" in unconfirmed.stderr
    assert "deletions and revocations" in unconfirmed.stdout
    assert not (restored.home / "node-1" / "data").exists(), "nothing is written before it is confirmed"
    done = restored.restore(*arguments, "--confirm", REGION)
    assert "root.key` was missing" in done.stdout and "scheduled for deletion" in done.stdout

    restored.start(1)
    restored.wait_ready(1)
    check(restored.client(), f"http://{restored.address(1)}", before)
    found = {key["KeyId"] for page in pages(restored.client()) for key in page["Keys"]}
    assert found >= set(acknowledged), "what was acknowledged before the command is in the backup"

    # The others join it, and it bears the loss of one again.
    restored.add(2)
    restored.add(3)
    made = restored.client(2).create_key()["KeyMetadata"]["KeyId"]
    restored.processes.pop(1).kill()
    wait_until(lambda: can(restored.client(3).describe_key, KeyId=made), "two nodes serve")
    check(restored.client(3), f"http://{restored.address(3)}", before)


def pages(kms):
    return kms.get_paginator("list_keys").paginate()


def test_keys_can_come_back_disabled(cluster, restored, key, tmp_path):
    kms = gateway(cluster, REGION)
    name = kms.create_key()["KeyMetadata"]["KeyId"]
    backup = tmp_path / "one.backup"
    take(cluster, key, backup)
    cluster.down()
    restored.lose_disks(1)
    restored.by_themselves(1)
    arguments = [backup, "--key", key]
    restored.renew_identity(*arguments)
    assert "will be restored as disabled" in restored.restore(*arguments, "--keys-disabled", "--confirm", REGION).stdout
    restored.start(1)
    restored.wait_ready(1)
    assert key_state(restored.client(), name) == "Disabled"
    restored.client().enable_key(KeyId=name)
    assert restored.client().encrypt(KeyId=name, Plaintext=b"x")


def test_one_node_that_is_left_takes_the_region_over(cluster, restored):
    """Two of three disks are gone for good: no majority, and the survivor has everything."""
    before = filled(cluster)
    cluster.down()
    restored.lose_disks(1, 3, keys=False)
    restored.by_themselves(1, 2)
    # The node says itself that it finds no majority, whom it has looked for, and what helps.
    restored.start(2)
    log = restored.home / "node-2" / "log" / "restored.log"
    wait_until(lambda: "meridian restore --from-disk" in log.read_text(), "it asks for help")
    assert f"node 3 at {restored.option(3, 'cluster')}" in log.read_text()
    restored.stop()
    survivor = restored.home / "node-2" / "data"
    kept = survivor.rename(restored.home / "node-2" / "data.old")
    restored.renew_identity("--from-disk", kept, nodes=(1, 2))
    restored.restore("--from-disk", kept, "--confirm", REGION)
    restored.start(1)
    restored.wait_ready(1)
    check(restored.client(), f"http://{restored.address(1)}", before)
    restored.add(2)
    check(restored.client(2), f"http://{restored.address(2)}", before)


@pytest.mark.slow
def test_a_region_whose_nodes_all_moved_says_what_helps_and_goes_on(cluster, restored):
    """Everything is there, and no node finds another where it was."""
    before = filled(cluster)
    cluster.down()
    nodes = (1, 2, 3)
    restored.by_themselves(*nodes)
    restored.move(*nodes)
    for number in nodes:
        restored.start(number)
    for number in nodes:
        log = restored.home / f"node-{number}" / "log" / "restored.log"
        wait_until(lambda log=log: "meridian restore --from-disk" in log.read_text(), "it asks for help")
    restored.stop()
    kept = {number: (restored.home / f"node-{number}" / "data").rename(restored.home / f"old-{number}") for number in nodes}
    restored.renew_identity("--from-disk", kept[1], nodes=nodes)
    restored.restore("--from-disk", kept[1], "--confirm", REGION)
    restored.start(1)
    restored.wait_ready(1)
    check(restored.client(), f"http://{restored.address(1)}", before)
    restored.add(2)
    restored.add(3)
    check(restored.client(3), f"http://{restored.address(3)}", before)


@pytest.fixture
def two_regions(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (REGION, OTHER), nodes=1, witness=True))


def test_a_region_comes_back_among_others_and_follows_what_they_know(two_regions, tmp_path):
    """Nothing that only it held is lost, and nothing that happened meanwhile is undone."""
    cluster = two_regions
    kms, other = gateway(cluster, REGION), gateway(cluster, OTHER)
    single = kms.create_key()["KeyMetadata"]["KeyId"]
    shared = multi_region_key(cluster, REGION, OTHER)
    evicted = multi_region_key(cluster, REGION, OTHER)
    sealed = [kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"] for key in (single, shared)]
    key = cluster.data_dir / "pki" / "recovery.key"
    meridian("backup", "key", key)
    backup = tmp_path / "us.backup"
    take(cluster, key, backup)
    rotate(cluster, REGION, shared, (REGION, OTHER))
    sealed.append(other.encrypt(KeyId=shared, Plaintext=b"x")["CiphertextBlob"])

    # Its disks are gone. Another Region leads, and takes a key from it.
    cluster.kill(REGION)
    shutil.rmtree(cluster.data_dir / REGION / "node-1" / "data")
    cluster.region_promote(REGION, OTHER)
    evict = ["region", "evict", REGION, "--key", evicted, "--in", OTHER, "--confirm", REGION]
    meridian(*evict, "--data-dir", cluster.data_dir)

    guest = Guest(cluster, REGION, tmp_path / "renewed")
    try:
        guest.prepare()
        unconfirmed = guest.invite("--in", OTHER, verb="renew", check=False)
        assert unconfirmed.returncode == 1 and f"`{REGION}` was last seen" in unconfirmed.stderr
        guest.invite("--in", OTHER, "--confirm", REGION, verb="renew")
        meridian("restore", backup, "--key", key, "--config", guest.configure(), "--confirm", REGION)
        guest.start()
        guest.wait_ready()
        assert guest.client().decrypt(CiphertextBlob=sealed[0])["Plaintext"] == b"x"
        wait_until(guest.votes, "it has read what the others agreed on")
        wait_state(guest.client(), shared)
        for blob in sealed:
            wait_until(lambda blob=blob: can(guest.client().decrypt, CiphertextBlob=blob), "material is here")
            assert guest.client().decrypt(CiphertextBlob=blob)["Plaintext"] == b"x"
        assert key_state(guest.client(), evicted) == "Unavailable"
        assert {key_state(other, shared), key_state(other, evicted)} == {"Enabled"}
        # It counts again: a rotation waits for it, and ends.
        before = guest.client().describe_key(KeyId=shared)["KeyMetadata"]["CurrentKeyMaterialId"]
        other.rotate_key_on_demand(KeyId=shared)
        current = lambda: guest.client().describe_key(KeyId=shared)["KeyMetadata"]["CurrentKeyMaterialId"]  # noqa: E731
        wait_until(lambda: current() != before, "the rotation is complete")
    finally:
        guest.stop()


def test_an_old_copy_of_a_regions_disk_is_refused_by_the_others_and_is_as_good_as_a_backup(two_regions, tmp_path):
    cluster = two_regions
    kms, other = gateway(cluster, REGION), gateway(cluster, OTHER)
    single, shared = kms.create_key()["KeyMetadata"]["KeyId"], multi_region_key(cluster, REGION, OTHER)
    kms.create_alias(AliasName="alias/ours", TargetKeyId=single)
    sealed = [kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"] for key in (single, shared)]
    disk = cluster.data_dir / REGION / "node-1" / "data"
    cluster.local("stop", REGION)
    copy = shutil.copytree(disk, tmp_path / "copy")
    cluster.start(REGION)
    cluster.wait_ready(REGION)
    rotate(cluster, REGION, shared, (REGION, OTHER))
    sealed.append(kms.encrypt(KeyId=shared, Plaintext=b"x")["CiphertextBlob"])

    cluster.local("stop", REGION)
    shutil.rmtree(disk)
    shutil.copytree(copy, disk)
    cluster.local("start", REGION, check=False, timeout_s=60)
    found = lambda: (views(cluster).get(REGION, {}).get("directory") or {}).get("rolled_back_by")  # noqa: E731
    assert wait_until(found, "the others remember more")
    refused(lambda: gateway(cluster, REGION, retries=NONE).encrypt(KeyId=single, Plaintext=b"x"), "ServiceUnavailableException")
    key = cluster.data_dir / "pki" / "recovery.key"
    meridian("backup", "key", key)
    excluded = take(cluster, key, tmp_path / "excluded.backup", check=False)
    assert excluded.returncode == 1 and "writes no backups" in excluded.stderr

    cluster.kill(REGION)
    cluster.region_promote(REGION, OTHER)
    guest = Guest(cluster, REGION, tmp_path / "renewed")
    try:
        guest.prepare()
        guest.invite("--in", OTHER, "--confirm", REGION, verb="renew")
        shutil.copy(cluster.data_dir / REGION / "root.key", guest.home / "root.key")
        meridian("restore", "--from-disk", copy, "--config", guest.configure(), "--confirm", REGION)
        guest.start()
        guest.wait_ready()
        assert guest.client().describe_key(KeyId="alias/ours")["KeyMetadata"]["KeyId"] == single
        wait_until(guest.votes, "it has read what the others agreed on")
        for blob in sealed:
            wait_until(lambda blob=blob: can(guest.client().decrypt, CiphertextBlob=blob), "material is here")
        assert key_state(other, shared) == "Enabled"
    finally:
        guest.stop()


@pytest.fixture
def cluster_with_a_space(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "my data", (REGION,), nodes=1))


def test_the_advice_about_recipients_backs_up_a_local_cluster_without_a_restart(cluster_with_a_space, tmp_path):
    cluster = cluster_with_a_space
    gateway(cluster, REGION).create_key()
    unknown = json.loads(meridian("backup", "key", tmp_path / "unknown.key", "--json").stdout)
    for flags, problem in ([], "needs a --recipient"), (["--recipient", unknown["public"]], unknown["recipient"]):
        output = tmp_path / f"{len(flags)}.backup"
        create = ["backup", "create", "--output", output, "--data-dir", cluster.data_dir]
        failed = meridian(*create, *flags, check=False)
        assert failed.returncode == 1 and problem in failed.stderr
        [command] = map(shlex.split, re.findall(r"`meridian (.*?)`", failed.stderr))
        [recipient] = map(shlex.split, re.findall(r"`(--recipient .*?)`", failed.stderr))
        meridian(*command)
        meridian(*create, *recipient)
        verified = meridian("backup", "verify", output, "--key", command[-1]).stdout
        assert ": 1 keys," in verified and "intact and complete" in verified
    os.remove(command[-1])
    assert "put it back" in meridian(*create, check=False).stderr
    assert "This key is new" in meridian(*command).stdout
    assert "This key is new" not in meridian(*command).stdout
    assert "put the original back" in meridian(*create, *recipient, check=False).stderr


def test_what_a_backup_is_refused_for(cluster, restored, key, tmp_path):
    backup = tmp_path / "one.backup"
    take(cluster, key, backup)

    # Nobody opens it but its recipient.
    stranger = tmp_path / "stranger.key"
    meridian("backup", "key", stranger)
    other = meridian("backup", "verify", backup, "--key", stranger, check=False)
    assert other.returncode == 1 and "encrypted for" in other.stderr
    # An operator cannot make somebody a recipient whom the nodes do not know.
    unknown = take(cluster, stranger, tmp_path / "two.backup", check=False)
    assert unknown.returncode == 1 and "backup_recipients" in unknown.stderr
    without = meridian("backup", "create", "--output", tmp_path, "--data-dir", cluster.data_dir, check=False)
    assert without.returncode == 1 and "meridian backup key" in without.stderr
    assert sorted(path.name for path in tmp_path.glob("*.backup*")) == [backup.name], "nothing is left behind"

    # A byte that is flipped anywhere, and an end that is missing.
    whole = backup.read_bytes()
    changed = tmp_path / "changed.backup"
    for at in (3, 40, len(whole) // 2, len(whole) - 1):
        changed.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        result = meridian("backup", "verify", changed, "--key", key, check=False)
        assert result.returncode == 1, f"byte {at}"
    changed.write_bytes(whole[:-100])
    assert meridian("backup", "verify", changed, "--key", key, check=False).returncode == 1

    # A directory that holds something is not written to, and nothing stands in the backup in the clear.
    restored.renew_identity(backup, "--key", key)
    full = restored.restore(backup, "--key", key, "--confirm", REGION, check=False)
    assert full.returncode == 1 and "is not empty" in full.stderr and "mv " in full.stderr
    assert document([]).encode() not in whole and b"kms:" not in whole
