"""What the files of one machine are good for against the others, which run on (invariants K1 to K4).

The example `thief` of the crate `kms-sim` opens them with the server's own code, and signs whatever it likes. It is
compiled in test builds alone. SECURITY.md has the table of what each file opens.
"""

import pathlib
import shutil
import subprocess

import pytest
from botocore.config import Config
from harness import settings
from harness.clients import STANDARD, client, gateway, multi_region_key, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import peer, views
from harness.production import EAST, WEST, Production, outcome, until

HOME, OTHER, THIRD = settings.REGIONS
WITNESS = "eu-central-1"
THIEF = settings.BINARY.parent / "examples" / "thief"

pytestmark = pytest.mark.skipif(not THIEF.exists(), reason="`tests/run --only build` was not run: there is no thief")


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("thief") / "data", settings.REGIONS, nodes="3,1,1", witness=True))


def steal(cluster: Cluster, region: str, node: int, to: pathlib.Path) -> pathlib.Path:
    """Copies a node's directory; its configuration, with everything that it names."""
    machine = cluster.data_dir / region / f"node-{node}"
    copy = shutil.copytree(machine, to / f"{region}-{node}", ignore=shutil.ignore_patterns("node.pid", "lock"))
    config = copy / "meridian.toml"
    config.write_text(config.read_text().replace(str(machine), str(copy)))
    return config


def thief(config: pathlib.Path, *words) -> str:
    command = [THIEF, config, *map(str, words)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def unproven(cluster: Cluster, liar: str) -> dict[str, int]:
    """How much of what a Region said each data Region has refused for want of proof."""
    others = [region for region in cluster.data_regions() if region != liar]
    return {region: peer(cluster, region, liar)["refused"].get("unproven", 0) for region in others}


@pytest.mark.parametrize("liar", [WITNESS, THIRD])
def test_one_region_deletes_and_takes_no_key_of_the_others(cluster, tmp_path, liar):
    """Of `liar` the thief has everything; it is no member of the key."""
    key = multi_region_key(cluster, HOME, OTHER)
    home, other = gateway(cluster, HOME), gateway(cluster, OTHER)
    sealed = home.encrypt(KeyId=key, Plaintext=b"ours")["CiphertextBlob"]
    before = home.describe_key(KeyId=key)["KeyMetadata"]["MultiRegionConfiguration"]
    voters = views(cluster)[HOME]["directory"]["voters"]
    cluster.kill(liar)
    told = int(thief(steal(cluster, liar, 1, tmp_path), "lies"))
    assert told > 30
    wait_until(lambda: all(count > 5 for count in unproven(cluster, liar).values()), "the lies are refused")
    # What was said of a joining Region had been heard when it asked for the material.
    denied = lambda: cluster.logged(f"`{liar}` requested material of key `{key}`")
    wait_until(lambda: {line.split("/")[0] for line in denied()} >= {HOME, OTHER}, "nobody hands out the material")
    for at in (home, other):
        seen = at.describe_key(KeyId=key)["KeyMetadata"]
        assert seen["KeyState"] == "Enabled"
        members = seen["MultiRegionConfiguration"]
        assert (members["PrimaryKey"], members["ReplicaKeys"]) == (before["PrimaryKey"], before["ReplicaKeys"])
        assert at.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"ours"
    assert views(cluster)[HOME]["directory"]["voters"] == voters
    # Identities hang on a key of their own.
    home.create_key()
    home.enable_key_rotation(KeyId=key, RotationPeriodInDays=100)
    cluster.start(liar)
    cluster.wait_ready(liar)
    assert home.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"


def test_a_session_that_one_region_forges_is_no_root_elsewhere(cluster, tmp_path):
    ours = gateway(cluster, HOME).create_key()["KeyMetadata"]["KeyId"]
    theirs = gateway(cluster, OTHER).create_key()["KeyMetadata"]["KeyId"]
    cluster.kill(OTHER)
    config = steal(cluster, OTHER, 1, tmp_path)
    cluster.start(OTHER)
    cluster.wait_ready(OTHER)
    # A token has a key for each of its days: no header has room for those of ten years.
    identity, secret, token = thief(config, "session", "000000000000", 10).split()
    stolen = {"aws_access_key_id": identity, "aws_secret_access_key": secret, "aws_session_token": token}
    as_thief = lambda region: client("kms", cluster.gateway(), region, stolen, Config(retries=STANDARD))
    refused(lambda: as_thief(HOME).encrypt(KeyId=ours, Plaintext=b"x"), "UnrecognizedClientException")
    # What was taken over is taken over (SECURITY.md): there the thief is everybody.
    assert as_thief(OTHER).encrypt(KeyId=theirs, Plaintext=b"x")["KeyId"].endswith(theirs)


def test_a_removed_node_replaces_no_key_policy(cluster, tmp_path):
    home = gateway(cluster, HOME)
    key = home.create_key()["KeyMetadata"]["KeyId"]
    before = home.get_key_policy(KeyId=key)["Policy"]
    leader = cluster.region(HOME)["leader"]
    gone, stays = [number for number in (1, 2, 3) if number != leader]
    cluster.kill(f"{HOME}/{gone}")
    config = steal(cluster, HOME, gone, tmp_path)
    meridian("node", "remove", gone, "--in", HOME, "--data-dir", cluster.data_dir)
    for to in (leader, stays):
        assert "NotAMember" in thief(config, "policy", to, key)
    assert home.get_key_policy(KeyId=key)["Policy"] == before


def test_a_delivery_needs_an_offline_key_and_is_good_for_one_node_and_one_use(binary, tmp_path):
    with Production(tmp_path, {EAST: 2}) as site:
        said = thief("deliver", site.operator, site.authority, *(node.address for node in site.nodes))
        accepted = [line for line in said.splitlines() if line.endswith(": accepted")]
        assert accepted == ["first use: accepted"] and len(said.splitlines()) == 6, said
        assert [path.parent.name for path in site.output.rglob("delivered/*/signing.key")] == [f"{EAST}-node-1"]


def test_after_the_theft_command_a_stolen_node_signs_nothing_that_counts(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1}) as site:
        key, node = site.create_key(EAST, WEST), site.nodes.pop(2)
        account = site.client("sts", EAST).get_caller_identity()["Account"]
        node.kill()

        def as_thief(*words):
            command = [THIEF, node.config, *map(str, words)]
            return subprocess.run(command, cwd=node.directory, capture_output=True, text=True, timeout=120, check=False)

        session = tuple(as_thief("session", account, 1).stdout.split())
        until("ok", site.kms(EAST, session).list_keys)
        theft = ["theft", "--node", 3, "--in", EAST, "--kit", site.kit, "--output", site.path("after")]
        site.run(*theft, "--confirm", f"{EAST}/3")
        for member in site.nodes:
            assert outcome(site.kms(member, session).list_keys) == "UnrecognizedClientException"
        before = site.kms(EAST).get_key_policy(KeyId=key)["Policy"]
        # The authority's certificate is public, and the refusal must be the members'.
        with (node.directory / "ca.pem").open("a") as trusted:
            trusted.write(next(site.root.glob("*after/operator/ca.pem")).read_text())
        said = as_thief("policy", 1, key).stdout
        assert "Err(" in said and "invalid peer certificate" not in said, said
        assert as_thief("lies").returncode != 0
        assert site.kms(EAST).get_key_policy(KeyId=key)["Policy"] == before
