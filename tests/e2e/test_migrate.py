"""`meridian migrate` on data that release 843016f wrote."""

import concurrent.futures
import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess

import pytest

from compat.migration import interrupted
from compat.stored import expiry, fixture
from compat.stored.calls import differences
from compat.stored.deployment import HOME, NODE, REPLICA, WITNESS, ProductionRegion
from harness import kill_points, releases, settings
from harness.clients import wait_primary, wait_state
from harness.cluster import wait_until

RELEASE = "843016f"
# Its tokens were encrypted under a key that every Region holds, and are no longer accepted.
SESSIONS = {"session"}
SECTOR_BYTES = 512


@pytest.fixture
def local(binary, tmp_path):
    with fixture.unpack(RELEASE, "local", tmp_path) as stored:
        yield stored


@pytest.fixture
def production(binary, tmp_path):
    with fixture.unpack(RELEASE, "production", tmp_path) as stored:
        yield stored


def run(stored, *arguments, clock=None):
    environment = stored.deployment(clock or stored.clock()).environment
    command = [settings.BINARY, *map(str, arguments)]
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 120}
    return subprocess.run(command, env=environment, check=False, **options)


def migrate(stored, *flags, clock=None):
    done = run(stored, "migrate", *flags, "--json", clock=clock)
    assert done.returncode == 0, done.stderr
    assert "--write-summary" in flags or "never start the old copy again" in done.stderr
    return json.loads(done.stdout)


def refused(stored, *arguments):
    """Returns the error of a command that must fail and change no file."""
    stored.clock()  # Compiles its library into the fixture.
    before = fingerprint(stored.root.parent)
    done = run(stored, *arguments)
    assert done.returncode == 1, done
    assert fingerprint(stored.root.parent) == before
    return done.stderr


def fingerprint(directory):
    """Names and modes of everything below `directory`, with the content and modification time of files."""

    def of(path):
        content = (hashlib.sha256(path.read_bytes()).digest(), path.stat().st_mtime_ns) if path.is_file() else None
        return path.stat().st_mode, content

    return {path.relative_to(directory): of(path) for path in directory.rglob("*")}


def states(report):
    return {region["region"]: region["state_sha256"] for region in report["regions"]}


def configs(stored, region):
    return [word for path in sorted(stored.directory.glob(f"{region}/*/meridian.toml")) for word in ("--config", path)]


def remove(directory, *patterns):
    for pattern in patterns:
        found = list(directory.glob(pattern))
        assert found, f"there is no {pattern}"
        for path in found:
            shutil.rmtree(path)


def cut_log(data_dir):
    """Leaves the node with the first half of its log, and no snapshot."""
    remove(data_dir, "snapshots")
    (segment,) = data_dir.glob("log/*.seg")
    os.truncate(segment, segment.stat().st_size // SECTOR_BYTES // 2 * SECTOR_BYTES)


def material(kms, key):
    return kms.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]


def rotate(cluster, key, primary, *replicas):
    kms = cluster.client(region=primary)
    before = material(kms, key)
    kms.rotate_key_on_demand(KeyId=key)
    clients = [cluster.client(region=region) for region in (primary, *replicas)]
    wait_until(lambda: before not in [material(client, key) for client in clients], f"{key} is rotated")


def replicate(cluster, key, region=REPLICA):
    cluster.client().replicate_key(KeyId=key, ReplicaRegion=region)
    wait_state(cluster.client(region=region), key)


def assert_decrypts(stored, cluster, name, region):
    for call in stored.recorded(name, "decrypt"):
        assert cluster.client(region=region).decrypt(**call.parameters)["Plaintext"] == call.response["Plaintext"]


def test_a_local_cluster_is_whole_and_its_keys_rotate_replicate_and_survive_a_promotion(local):
    before = fingerprint(local.directory)
    migrate(local, "--data-dir", local.directory)
    new = local.directory.with_name(f"{local.directory.name}-migrated")
    assert not [name for name, (mode, _) in fingerprint(new).items() if mode & 0o077]
    with local.deployment(local.clock(), new) as cluster:
        local.compare(cluster, without=SESSIONS)
        local.compare_audit(cluster)
        assert "Error" in local.recorded("session", "decrypt")[0].send(cluster)
        assert cluster.operator("node", "compare", "--in", HOME)["same"]

        keys, newcomer = local.keys, "ap-southeast-2"
        rotate(cluster, keys["multi-Region"], HOME, REPLICA)
        replicate(cluster, keys["unreplicated"])
        # A Region that comes in later believes the old records only with a majority's signatures.
        cluster.operator("local", "add-region", newcomer, "--nodes", 1)
        replicate(cluster, keys["multi-Region"], newcomer)
        assert_decrypts(local, cluster, "multi-Region", newcomer)

        cluster.operator("local", "kill", HOME)
        cluster.operator("region", "promote", HOME, "--in", REPLICA)
        replica = cluster.client(region=REPLICA)
        for name in ("multi-Region", "unreplicated", "multi-Region signing", "multi-Region import"):
            wait_primary(replica, keys[name], REPLICA)
        for name in ("multi-Region", "unreplicated", "multi-Region import"):
            assert_decrypts(local, cluster, name, REPLICA)
        cluster.operator("local", "start", HOME)
        wait_until(lambda: cluster.run("local", "status", *cluster.operator_flags(), check=False).returncode == 0, "up")
        rotate(cluster, keys["multi-Region"], REPLICA, newcomer)
        for call in local.recorded("reader", "get_caller_identity"):
            wait_until(lambda call=call: call.send(cluster) == call.response, f"{call} succeeds")
    assert fingerprint(local.directory) == before


@pytest.mark.slow
def test_a_local_cluster_is_migrated_five_years_later(local, tmp_path):
    clock = local.clock(expiry.FIVE_YEARS)
    migrate(local, "--data-dir", local.directory, "--to", tmp_path / "new", clock=clock)
    with local.deployment(clock, tmp_path / "new") as cluster:
        expiry.compare_after_five_years(local, cluster)
        local.compare_audit(cluster)


def test_regions_that_were_killed_at_different_moments_catch_up(binary, tmp_path):
    with fixture.unpack(RELEASE, interrupted.NAME, tmp_path) as stored:
        report = migrate(stored, "--data-dir", stored.directory, "--to", tmp_path / "new")
        learned = {region["region"]: region["learned_records"] for region in report["regions"]}
        assert learned[HOME] == 0 and learned[REPLICA] == 2 and learned[WITNESS] >= 1
        with stored.deployment(stored.clock(), tmp_path / "new") as cluster:
            keys, replica = stored.keys, cluster.client(region=REPLICA)
            wait_until(lambda: replica.list_key_rotations(KeyId=keys["rotating"])["Rotations"], "the rotation ends")

            def period():
                return replica.get_key_rotation_status(KeyId=keys["outstanding"]).get("RotationPeriodInDays")

            wait_until(lambda: period() == interrupted.ROTATION_DAYS, "the outstanding record is committed")
            rotate(cluster, keys["unannounced"], HOME)
            replicate(cluster, keys["unannounced"])
            for name in keys:
                assert_decrypts(stored, cluster, name, REPLICA)


def test_an_unfinished_eviction_is_refused(binary, tmp_path):
    with fixture.unpack(RELEASE, interrupted.NAME, tmp_path) as stored:
        error = refused(stored, "migrate", "--data-dir", stored.root / interrupted.EVICTING)
        assert "unfinished eviction" in error and "Start all Regions with release 843016f" in error


def migrate_production(stored, tmp_path, clock):
    """Puts the new data directory in the place of the old one, and returns the Region."""
    region = stored.deployment(clock)
    before = fingerprint(stored.directory)
    report = migrate(stored, "--config", region.config, "--to", tmp_path / "new", clock=clock)
    assert fingerprint(stored.directory) == before
    (stored.directory / NODE / "data").rename(tmp_path / "old")
    (tmp_path / "new" / report["regions"][0]["nodes"][0]["data_dir"]).rename(stored.directory / NODE / "data")
    return region


def test_a_production_region_is_whole_with_its_old_configuration(production, tmp_path):
    with migrate_production(production, tmp_path, production.clock()) as region:
        production.compare(region, without=SESSIONS)
        production.compare_audit(region)
        rotate(region, production.keys["unreplicated"], HOME)
        assert region.operator("region", "upgrade", "--in", HOME)["level"] >= 8
    with region:
        production.compare(region, without={*SESSIONS, fixture.USAGE, "unreplicated"})


def test_a_production_region_is_migrated_five_years_later(production, tmp_path):
    region = migrate_production(production, tmp_path, production.clock(expiry.FIVE_YEARS))
    expiry.renew_certificates(production, region, f"{NODE}/node.pem")
    expiry.renew_certificates(production, region, "operator/operator.pem")
    with region:
        region.operator("region", "clock", "--confirm", HOME)
        expiry.compare_after_five_years(production, region)
        production.compare_audit(region)


class Node(ProductionRegion):
    """One node of the local fixture, run by `meridian server` on a migrated data directory."""

    def __init__(self, stored, report, region, node):
        directory = stored.root.parent / f"{region}-{node['node']}"
        super().__init__(directory, settings.BINARY, stored.clock())
        text = (stored.directory / region / f"node-{node['node']}" / "meridian.toml").read_text()
        text = re.sub(r"(?m)^data_dir = .*$", f'data_dir = "{report["to"]}/{node["data_dir"]}"', text)
        self.config.parent.mkdir(parents=True)
        self.config.touch(0o600)
        # Without a supervisor, nodes connect directly.
        self.config.write_text(re.sub(r"(?m)^exit = .*$", "", text))

    def endpoint(self, region=HOME):
        return f"http://{self._settings()['listen']['api']}"


def test_regions_are_migrated_one_at_a_time_with_summaries(local, tmp_path):
    regions = (HOME, REPLICA, WITNESS)
    # As on a machine that has one configuration, and copies of the other nodes' data directories.
    directories = [word for path in local.directory.glob(f"{HOME}/*/data") for word in ("--node-data-dir", path)]
    inputs = {region: configs(local, region) for region in regions} | {HOME: configs(local, HOME)[:2] + directories}
    for region in regions:
        migrate(local, *inputs[region], "--write-summary", tmp_path / f"{region}.summary")
    nodes, found = {}, {}
    for region in regions:
        summaries = [word for peer in regions for word in ("--summary", tmp_path / f"{peer}.summary")]
        report = migrate(local, *inputs[region], *summaries, "--to", tmp_path / region)
        found |= states(report)
        nodes |= {(region, node["node"]): Node(local, report, region, node) for node in report["regions"][0]["nodes"]}
    assert found == states(migrate(local, "--data-dir", local.directory)) and len(nodes) == 5

    class Endpoints:
        @staticmethod
        def client(service="kms", region=HOME, credentials=None):
            return nodes[region, 3 if region == HOME else 1].client(service, region, credentials)

    try:
        for node in nodes.values():
            node.spawn()
        for node in nodes.values():
            node.wait_for("ready")
        rotate(Endpoints, local.keys["moved primary"], REPLICA, HOME)
        for call in local.recorded("shared", "decrypt") + local.recorded("reader", "get_caller_identity"):
            assert not list(differences(call.response, call.send(Endpoints))), call
    finally:
        with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(Node.stop, nodes.values()))


def test_entries_that_no_node_has_applied_give_the_same_state(local, tmp_path):
    def again(name):
        report = migrate(local, "--data-dir", local.directory, "--to", tmp_path / name)
        return states(report), [region["replayed_entries"] for region in report["regions"]], report["warnings"]

    expected, stored, warnings = again("stored")
    assert len(warnings) == 1, "a stored state or snapshot of the fixture is not readable"
    remove(local.directory, "*/node-*/data/state")
    found, after_snapshot, _ = again("snapshot")
    assert found == expected and all(a < b for a, b in zip(stored, after_snapshot, strict=True))
    # Only the node that is read in the middle has the newest entries.
    for node in (1, 3):
        cut_log(local.directory / HOME / f"node-{node}" / "data")
    for snapshot in local.directory.glob("*/node-*/data/snapshots/*.snap"):
        snapshot.write_bytes(snapshot.read_bytes()[:-1])
    found, whole_log, warnings = again("log")
    assert found == expected and all(a < b for a, b in zip(after_snapshot, whole_log, strict=True))
    assert sum("does not match its hash" in warning for warning in warnings) >= 3


def test_a_migration_that_is_killed_can_be_run_again(production, tmp_path):
    region = production.deployment(production.clock())
    before = fingerprint(production.directory)
    expected = states(migrate(production, "--config", region.config, "--to", tmp_path / "reference"))
    files = fingerprint(tmp_path / "reference").keys()
    parent = tmp_path / "killed"
    flags = ["--config", region.config, "--to", parent / "new"]

    def kill_and_repeat(point):
        parent.mkdir()
        point.run([settings.BINARY, "migrate", *flags], env=region.environment)
        was_published = (parent / "new").exists()
        report = migrate(production, *flags)
        assert (states(report), report["already_migrated"]) == (expected, was_published), point
        assert fingerprint(parent / "new").keys() == files and os.listdir(parent) == ["new"], point
        shutil.rmtree(parent)
        return was_published

    whole = kill_points.KillPoint(0)
    kill_and_repeat(whole)
    publish = whole.operations.index(kill_points.Operation("rename", str(parent / "new"))) + 1
    numbers = range(1, len(whole.operations) + 1, 1 if settings.FULL else 12)
    assert False in {kill_and_repeat(kill_points.KillPoint(number)) for number in numbers}
    # The number of operations varies with timing, so this run may publish later than the first.
    assert any(kill_and_repeat(kill_points.KillPoint(number)) for number in range(publish, publish + 50))
    assert fingerprint(production.directory) == before


@pytest.mark.parametrize("without", [None, "snapshots", "log"])
def test_a_node_names_the_release_and_the_command_and_touches_nothing(production, without):
    config = production.directory / NODE / "meridian.toml"
    data = config.with_name("data")
    if without:
        remove(data, without)
    for command in (["server"], ["restore", "--from-disk", data]):
        error = refused(production, *command, "--config", config)
        assert "release 843016f" in error and "`meridian migrate`" in error and "damaged" not in error


@pytest.mark.parametrize("command", [["up"], ["up", "--detach"], ["start", HOME]], ids=" ".join)
def test_a_local_cluster_names_the_release_and_the_command_and_touches_nothing(local, command):
    error = refused(local, "local", *command, "--data-dir", local.directory)
    assert "release 843016f" in error and f"meridian migrate --data-dir '{local.directory}'" in error


@pytest.mark.parametrize("release", releases.since("bde43bdd"))
def test_data_of_a_later_release_needs_no_migration(binary, release, tmp_path):
    with fixture.unpack(release, "production", tmp_path) as stored:
        command = ["migrate", "--config", stored.directory / NODE / "meridian.toml", "--to", tmp_path / "new"]
        assert "needs no migration" in refused(stored, *command)
        remove(stored.directory, f"{NODE}/data/snapshots")
        assert "needs no migration" in refused(stored, *command)


def test_incomplete_or_foreign_input_is_refused(local, tmp_path):
    def error(*flags):
        return refused(local, "migrate", *flags, "--to", tmp_path / "new")

    home, summary = configs(local, HOME), tmp_path / "replica.summary"
    assert f"node 3 of `{HOME}` is missing" in error(*home[:4])
    assert "are both node 1" in error(*home, *home[:2])
    assert "holds no data of a node" in error(*home, "--node-data-dir", tmp_path / "mistyped")
    assert "no --config names this Region" in error(*home, "--node-data-dir", local.directory / REPLICA / "node-1/data")

    witness = configs(local, WITNESS)
    assert f"needs the summary of `{HOME}`" in error(*witness, *configs(local, REPLICA))
    assert "is not a summary" in error(*witness, "--summary", home[1])
    migrate(local, *configs(local, REPLICA), "--write-summary", summary)
    summary.write_bytes(summary.read_bytes().replace(b"127.0.0.1", b"127.0.0.2", 1))
    assert "is not signed by another Region" in error(*witness, "--summary", summary)
    assert "is not an earlier summary" in refused(local, "migrate", *witness, "--write-summary", home[1])

    for name, what in (("signing.key", "signing key"), ("root.key", "root key")):
        shutil.copy(local.directory / HOME / name, local.directory / REPLICA / name)
        assert f"{what} does not belong to `{REPLICA}`" in error(*configs(local, REPLICA))


def test_a_damaged_or_outdated_region_is_refused(local, tmp_path):
    command = ["migrate", "--data-dir", local.directory, "--to", tmp_path / "new"]
    summary = tmp_path / "replica.summary"
    migrate(local, *configs(local, REPLICA), "--write-summary", summary)
    data = local.directory / REPLICA / "node-1" / "data"
    # Back to its snapshot, after which it acknowledged a rotation.
    remove(data, "state")
    (segment,) = data.glob("log/*.seg")
    log = segment.read_bytes()
    os.truncate(segment, len(log) // SECTOR_BYTES // 2 * SECTOR_BYTES)
    assert "it is an outdated copy" in refused(local, *command)
    everything = [word for region in (HOME, REPLICA, WITNESS) for word in configs(local, region)]
    assert "the Region has run since" in refused(local, "migrate", *everything, "--summary", summary, *command[-2:])
    middle = len(log) // 2
    segment.write_bytes(log[:middle] + bytes([log[middle] ^ 1]) + log[middle + 1 :])
    assert "a sector is corrupt" in refused(local, *command)


def test_a_running_node_and_an_unsuitable_target_are_refused(production, tmp_path):
    config = production.directory / NODE / "meridian.toml"
    data = config.with_name("data")

    def error(target):
        return refused(production, "migrate", "--config", config, "--to", target)

    with (data / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "is in use" in error(tmp_path / "new")
    assert "overlap" in error(data / "new")
    assert "overlap" in error(production.directory)
    assert "cannot find" in error(tmp_path / "mistyped" / "new")
    assert "already exists" in error(production.directory / "operator")
    shutil.copytree(production.directory / "operator", tmp_path / "new.migrating")
    assert "already exists" in error(tmp_path / "new")
