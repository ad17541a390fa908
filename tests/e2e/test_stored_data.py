"""Data that an earlier release stored opens whole in this build.

The fixtures in tests/compat/data were written by the releases' own binaries. If a test here fails, a stored format
has changed: fix the code, not the fixture. Data of 843016f needs a migration, and is opened by the tests of that.
"""

import json
import shutil

import pytest

from compat.stored import expiry, fixture, key_stores, restrictions
from compat.stored.calls import differences
from compat.stored.clock import Clock
from compat.stored.content import CONTEXT
from compat.stored.deployment import HOME, NODE, REMOVED, REPLICA, WITNESS, assert_at_floor
from harness import releases, settings
from harness.clients import key_state
from harness.cluster import wait_until

RELEASES = releases.since("bde43bdd")
# For a run of pytest by hand. CI runs every case for every release.
older_releases_are_slow = pytest.mark.parametrize(
    "release", [pytest.param(name, marks=[pytest.mark.slow] * (name != releases.LATEST)) for name in RELEASES]
)
# Of two uses of a key within one second, bde43bdd kept the first by mistake. Replaying its log gives the second.
CORRECTED_IN_REPLAY = {"bde43bdd": {fixture.USAGE}}
# What each release's own `backup verify` read from the header of its newest backup.
BACKUP_HEADERS = {
    "bde43bdd": {"keys": 12, "log_index": 104, "identity_records": 13},
    "35d5bb8f": {"keys": 12, "log_index": 94, "identity_records": 15},
    "01c2dc39": {"keys": 18, "log_index": 131, "identity_records": 18},
    "33660dee": {"keys": 18, "log_index": 152, "identity_records": 19},
    "1b2fee98": {"keys": 18, "log_index": 140, "identity_records": 19},
    "57ab45ca": {"keys": 18, "log_index": 130, "identity_records": 19},
}


@pytest.fixture(params=RELEASES)
def release(request):
    return request.param


@pytest.fixture
def local(binary, release, tmp_path):
    with fixture.unpack(release, "local", tmp_path) as stored:
        yield stored


@pytest.fixture
def production(binary, release, tmp_path):
    with fixture.unpack(release, "production", tmp_path) as stored:
        yield stored


def remove(stored, *patterns):
    for pattern in patterns:
        folders = list(stored.directory.glob(pattern))
        assert folders, f"the fixture has no {pattern}"
        for folder in folders:
            shutil.rmtree(folder)


def assert_nothing_was_set_aside(stored):
    """A node that cannot decode its state or a snapshot sets it aside and uses the log, which would hide the error."""
    names = [str(path.relative_to(stored.directory)) for path in stored.directory.rglob("*")]
    assert not [name for name in names if "broken" in name or "damaged" in name]


def material(kms, key):
    return kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]


def verify_audit_logs(stored, cluster):
    removed = {f"--lost={log.name}" for log in stored.directory.glob(f"*/*/data/remembered/{REMOVED}-*")}

    def genuine():
        done = cluster.run("audit", "verify", *removed, *cluster.operator_flags(), "--json", check=False)
        assert done.returncode in (0, 3), done.stdout + done.stderr
        return done.returncode == 0 and sum(log["genuine"] for log in json.loads(done.stdout)["logs"])

    # The release stopped before other Regions had its last hashes. Until they do, those records are `notCovered`.
    wait_until(lambda: genuine() >= len(stored.audit_records), "the stored records are verified", timeout_s=15)


def decrypt_file(stored, cluster):
    key = f"arn:aws:kms:{REPLICA}:{settings.ACCOUNT}:key/{stored.keys['multi-Region']}"
    context = [f"--context={name}={value}" for name, value in CONTEXT.items()]
    decrypted = cluster.run("decrypt", stored.root / "file.encrypted", "--key", key, *context, "--output", "-")
    assert decrypted.stdout == (stored.root / "file").read_text() != ""


@pytest.mark.parametrize(
    ("found", "count"),
    [
        ({"Keys": [{"Id": "a", "New": 1}], "Added": 1}, 0),
        ({"Keys": [{"Id": "b"}]}, 1),
        ({"Keys": [{}]}, 1),
        ({"Keys": []}, 1),
        ({"Keys": [{"Id": "a"}, {"Id": "b"}]}, 1),
        ({"Error": "NotFoundException"}, 1),
    ],
)
def test_the_comparison_allows_new_fields_and_nothing_else(found, count):
    assert len(list(differences({"Keys": [{"Id": "a"}]}, found))) == count


@older_releases_are_slow
def test_a_cluster_opens_whole_at_the_floor_and_again_after_a_restart(local, release):
    with local.deployment(local.clock()) as cluster:
        local.compare(cluster)
        restrictions.compare(local, cluster)
        local.compare_audit(cluster)
        if release != "bde43bdd":  # Which had neither countersigned audit logs nor `meridian encrypt`.
            verify_audit_logs(local, cluster)
            decrypt_file(local, cluster)
        assert_at_floor(cluster, HOME, REPLICA, WITNESS)
    with cluster:
        local.compare(cluster, without={fixture.USAGE})
        restrictions.compare(local, cluster)
        local.compare_audit(cluster)
        assert cluster.operator("node", "compare", "--in", HOME)["same"]
        # The Regions still agree on changes to the old records.
        key, kms, replica = local.keys["multi-Region"], cluster.client(), cluster.client(region=REPLICA)
        before = material(kms, key)
        kms.rotate_key_on_demand(KeyId=key)
        wait_until(lambda: material(replica, key) != before, "it is rotated")
    assert_nothing_was_set_aside(local)


@pytest.mark.slow
def test_a_cluster_is_rebuilt_whole_from_its_logs(local, release):
    # Node 1 of each Region replays its whole log. The others start from their snapshots, and must agree with it.
    remove(local, "*/node-*/data/state", "*/node-1/data/snapshots")
    with local.deployment(local.clock()) as cluster:
        local.compare(cluster, without=CORRECTED_IN_REPLAY.get(release, ()))
        restrictions.compare(local, cluster)
        # The nodes store the uses of this comparison within a second, which replace the earlier ones.
        command = ["node", "compare", "--in", HOME, *cluster.operator_flags()]
        wait_until(lambda: cluster.run(*command, check=False).returncode == 0, "all nodes have the same state")
        assert all(node["ready"] for node in cluster.operator("local", "status")["regions"][0]["nodes"])
    assert_nothing_was_set_aside(local)


@older_releases_are_slow
def test_a_region_is_rebuilt_whole_from_its_snapshot(production, release):
    remove(production, f"{NODE}/data/state")
    with production.deployment(production.clock()) as region:
        production.compare(region, without=CORRECTED_IN_REPLAY.get(release, ()))
        restrictions.compare(production, region)
    assert_nothing_was_set_aside(production)


@pytest.mark.slow
def test_a_cluster_opens_five_years_later(local):
    cluster = local.deployment(local.clock(expiry.FIVE_YEARS))
    expiry.renew_certificates(local, cluster, "*/node-*/node.pem")
    expiry.renew_certificates(local, cluster, "pki/operator.pem")
    with cluster:
        # The Regions confirm each other's clocks, so no operator has to.
        expiry.compare_after_five_years(local, cluster)
        restrictions.compare(local, cluster)
        local.compare_audit(cluster)
    assert_nothing_was_set_aside(local)


def test_a_production_region_opens_whole_with_its_sealed_root_key(production):
    shutil.copy(production.root / "sealed-root.key", production.directory / NODE / "root.key")
    shares = [word for number in (1, 3) for word in ("--share", production.root / "shares" / f"{number}.share")]
    region = production.deployment(production.clock())
    try:
        unlock(region, "--passphrase-file", production.root / "passphrase")
        production.compare(region)
        restrictions.compare(production, region)
        production.compare_audit(region)
        assert_at_floor(region, HOME)
        region.stop()
        unlock(region, *shares)
        production.compare(region, without={fixture.USAGE})
    finally:
        region.stop()
    assert_nothing_was_set_aside(production)


def unlock(region, *flags):
    region.spawn()
    region.wait_for("health")

    def alarms():
        return region.run("region", "status", *region.operator_flags(), "--json", check=False).stdout

    wait_until(lambda: "the root key of this node is sealed" in alarms(), "the node waits for its root key")
    assert not region.probe("ready")
    region.operator("root-key", "unlock", *flags)
    region.wait_for("ready")


@older_releases_are_slow
def test_a_production_region_opens_five_years_later(production):
    region = production.deployment(production.clock(expiry.FIVE_YEARS))
    assert expiry.days_left(region, f"{NODE}/node.pem") == [0]
    with region:
        assert expiry.days_left(region, f"{NODE}/node.pem")[0] > 0, "the node renews its own certificate"
        assert region.run("region", "status", *region.operator_flags(), check=False).returncode == 1
        expiry.renew_certificates(production, region, "operator/operator.pem")
        # A Region on its own destroys nothing until an operator confirms its clock.
        assert region.operator("region", "clock")["falls_due_count"] == 3
        assert key_state(region.client(), production.keys["pending deletion"]) == "PendingDeletion"
        region.operator("region", "clock", "--confirm", HOME)
        expiry.compare_after_five_years(production, region)
        restrictions.compare(production, region)
        production.compare_audit(region)
    assert_nothing_was_set_aside(production)


@pytest.mark.parametrize("release", releases.since("35d5bb8f"))
@pytest.mark.parametrize("source", ["state", pytest.param("log", marks=pytest.mark.slow)])
def test_custom_key_stores_and_a_root_key_in_tokens_open(binary, release, source, tmp_path):
    with fixture.unpack(release, "key-stores", tmp_path) as stored:
        if source == "log":
            remove(stored, f"{NODE}/data/state")
        region = stored.deployment(stored.clock())
        with key_stores.attached(stored.root, region), region:
            assert_at_floor(region, HOME)
            stored.compare(region)
        assert_nothing_was_set_aside(stored)


def test_a_backup_restores_whole(production, release):
    region = production.deployment(production.clock())
    backups, key = production.directory / "backups", production.directory / "authority" / "backup.key"
    assert list(backups.glob("*.backup")) and list(backups.glob("*.changes"))
    verified = region.run("backup", "verify", backups, "--key", key, "--json", check=False)
    answer = json.loads(verified.stdout)
    assert verified.returncode == {"signed": 0, "unsigned": 3}[answer["authenticity"]], verified.stderr
    about = answer["about"]
    counts = {"generation": 1, "multi_region_keys": 1, **BACKUP_HEADERS[release]}
    assert {name: about[name] for name in counts} == counts
    assert_restores_whole(production, region, backups)


@pytest.mark.parametrize("release", releases.since("01c2dc39"))
def test_a_manual_backup_restores_whole(production):
    assert_restores_whole(production, production.deployment(production.clock()), production.root / "manual-backups")


@pytest.mark.full
def test_a_backup_is_recovered_with_a_kit_made_from_its_keys(production, release):
    region, kit = production.deployment(Clock()), production.root / "made.kit"
    region.run("kit", "create", "--from", production.directory, "--output", kit)
    rehearse = ["recover", production.directory / "backups", "--kit", kit, "--rehearse", "--timeout", "60s", "--json"]
    result = json.loads(region.run(*rehearse).stdout)
    assert result["decrypted"] > 1 and result["warnings"] == []
    expected = "signed" if release in releases.since("1b2fee98") else "unsigned"
    assert [lost["authenticity"] for lost in result["plan"]["lost"]] == [expected]


def assert_restores_whole(production, region, backups):
    key = production.directory / "authority" / "backup.key"
    remove(production, f"{NODE}/data")
    for name in ("root.key", "signing.key"):
        (production.directory / NODE / name).unlink()
    # With `--others`, the command gives the configuration a new incarnation itself.
    other = shutil.copy(region.config, region.config.with_name("other.toml"))
    restore = ["restore", backups, "--key", key, "--config", region.config, "--others", other]
    plan = json.loads(region.run(*restore, "--json", check=False).stdout)
    assert plan["level"] == 9
    restore += ["--confirm", HOME]
    if plan["authenticity"] == "unsigned":
        assert f"--plan {plan['plan']}" in region.run(*restore, "--unsealed", check=False).stderr
    restore += ["--plan", plan["plan"]]
    # The backup does not say whether the root key was sealed.
    assert "--unsealed" in region.run(*restore, check=False).stderr
    region.run(*restore, "--unsealed")
    # The level is in the restored files, and no raise at the start stands in for it.
    assert (production.directory / NODE / "data" / "level").read_text() == "9\n"
    with region:
        production.compare(region, without={"pending deletion", "session", fixture.USAGE})
        restrictions.compare(production, region)
        assert key_state(region.client(), production.keys["pending deletion"]) == "PendingDeletion"
