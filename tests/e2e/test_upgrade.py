"""Feature levels, and a rolling upgrade from the previous release to this build and back.

The test of feature levels runs this build alone, and limits the level that a node knows (`[local] knows_level`).
The rolling upgrade runs two real binaries. The previous one is what MERIDIAN_PREVIOUS names or, with `--full`, each
release in `PREVIOUS`, built from git history."""

import filecmp
import itertools
import json
import os
import pathlib
import re

import pytest

from harness import prediction, releases, settings
from harness.clients import refused, wait_primary, wait_state
from harness.cluster import wait_until
from harness.key_stores import external
from harness.load import Load
from harness.machines import Machines
from harness.production import SOUTH, Production, outcome
from harness.revocations import Revocations, is_safe

REGION, OTHER = "us-east-1", "eu-west-1"
NODES = [f"{REGION}-node-{number}" for number in (1, 2, 3)]
OTHER_NODE = f"{OTHER}-node-1"
SITE = f"{REGION}=127.0.79.1,127.0.79.2,127.0.79.3"
# The latest release may have the feature level of this build. An upgrade from this one always raises the level.
LOWER_LEVEL_RELEASE = "35d5bb8f"
NAMED_BINARY = os.environ.get("MERIDIAN_PREVIOUS")
PREVIOUS = [pytest.param(release, marks=pytest.mark.full) for release in releases.since(LOWER_LEVEL_RELEASE)]

# The releases that record thefts.
WITH_THEFTS = [pytest.param(release, marks=pytest.mark.full) for release in releases.since("1b2fee98")]


@pytest.fixture
def machines(binary, tmp_path, monkeypatch):
    """A Region of three nodes that know level 1 alone."""
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    machines = Machines(tmp_path / "deployment", "--region", SITE)
    for node in NODES:
        machines.configure(node, "[local]\nknows_level = 1")
        machines.start(node)
    try:
        machines.wait_ready()
        yield machines
    finally:
        machines.end()


@pytest.fixture
def previous(release) -> pathlib.Path:
    path = pathlib.Path(NAMED_BINARY).resolve() if NAMED_BINARY else releases.binary(release)
    assert not filecmp.cmp(path, settings.BINARY, shallow=False), f"{path} is the build under test"
    return path


@pytest.fixture
def previous_deployment(binary, previous, tmp_path):
    """Two Regions that the previous release has configured and runs."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(settings, "BINARY", previous)
        machines = Machines(tmp_path / "deployment", "--region", SITE, "--region", f"{OTHER}=127.0.79.4")
    try:
        for node in machines.hosts:
            machines.start(node, previous)
        machines.wait_ready()
        wait_until(lambda: machines.knows_root(OTHER_NODE), "the second Region has received the root credential")
        yield machines
    finally:
        machines.end()


def levels(machines, *arguments, region: str = REGION) -> dict:
    return json.loads(machines.operator("region", "upgrade", "--in", region, "--json", *arguments).stdout)


def known_levels(machines) -> list[int]:
    return sorted(node["knows_level"] for node in levels(machines)["nodes"])


def assert_same_state(machines):
    compared = json.loads(machines.operator("node", "compare", "--in", REGION, "--json").stdout)
    assert compared["same"] and len(compared["hashes"]) == len(NODES), compared


def assert_refuses_to_start(machines, node: str, level: int, knows: int):
    # Releases differ in the words between the two levels.
    said = f"the Region is at feature level {level}, .* levels up to {knows}"
    wait_until(lambda: re.search(said, machines.log(node)), "it says why")
    assert machines.running.pop(node).wait(timeout=30) != 0


def start_limited(machines, node: str, limited: bool):
    """Starts a node that knows level 1 alone, or every level of this build."""
    path = machines.configuration(node)
    line = "knows_level = 1" if limited else "# knows_level = 1"
    path.write_text(re.sub(r"(# )?knows_level = 1", line, path.read_text()))
    machines.start(node)


def restart(machines, nodes: list[str], limited: bool):
    for node in nodes:
        assert machines.stop(node) == 0
        start_limited(machines, node, limited)
        machines.wait_ready(node)


def test_a_feature_level_is_used_only_after_every_node_knows_it_and_an_operator_has_raised_it(machines):
    clients = [machines.kms(node, attempts=10) for node in NODES]
    key = clients[0].create_key()["KeyMetadata"]["KeyId"]

    def work(worker: int, number: int):
        kms = clients[worker]
        sealed = kms.encrypt(KeyId=key, Plaintext=str(number).encode())["CiphertextBlob"]
        assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == str(number).encode()
        kms.update_key_description(KeyId=key, Description=f"{worker} {number}")

    with Load(work, workers=len(clients)) as load:
        restart(machines, NODES[2:], limited=False)
        machines.wait_ready()
        some = levels(machines)
        assert (some["level"], some["next_level"]) == (1, 1), "one of three knows more"
        *others, newest = known_levels(machines)
        assert others == [1, 1] and newest >= 4
        restart(machines, NODES[2:], limited=True)
        restart(machines, NODES, limited=False)
        assert_same_state(machines)
    assert not load.failures, load.failures[:3]
    assert load.calls > 0

    ready = levels(machines)
    assert (ready["level"], ready["next_level"]) == (1, newest)
    wrong = machines.operator("region", "upgrade", "--confirm", "eu-west-1", check=False)
    assert wrong.returncode == 1 and "typing the name" in wrong.stderr
    # Nothing is written that a node of level 1 could not read.
    create_store = lambda: machines.kms(NODES[0]).create_custom_key_store(**external("new"))  # noqa: E731
    assert "region upgrade" in str(refused(create_store, "LimitExceededException"))
    for _ in range(200):
        clients[0].encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"order": "x" * 5_000})
    found = lambda pattern: list(machines.output.glob(f"*/data/{pattern}"))  # noqa: E731
    wait_until(lambda: found("audit-copies/*/*.jsonl"), "a full audit file is looked after")
    assert not found("audit/*.zst")
    assert levels(machines, "--confirm", REGION)["level"] == newest
    wait_until(lambda: found("audit/*.zst"), "it is compressed")
    refused(create_store, "XksProxyUriUnreachableException")
    # There is no way back from here: a node that knows less says why it does not start, and touches nothing.
    assert machines.stop(NODES[0]) == 0
    start_limited(machines, NODES[0], limited=True)
    assert_refuses_to_start(machines, NODES[0], level=newest, knows=1)
    start_limited(machines, NODES[0], limited=False)
    machines.wait_ready()
    assert_same_state(machines)


@pytest.mark.full
@pytest.mark.parametrize("release", ["01c2dc39"])
def test_what_an_old_node_does_not_check_is_not_reported_as_fine(previous_deployment):
    key = previous_deployment.kms(NODES[0], attempts=10).create_key()["KeyMetadata"]["KeyId"]
    question = ("key", "safe-to-delete", key, "--json")
    answer = json.loads(previous_deployment.operator(*question, check=False).stdout)
    assert answer["verdict"] == "unknown" and "restored" in answer["unknown"][0]
    assert json.loads(previous_deployment.operator(*question, "--ignore-former-nodes").stdout)["verdict"] == "safe"
    uses = json.loads(previous_deployment.operator("audit", "who", key, "--json").stdout)
    assert not uses["complete"] and "restored" in uses["unseen"][0]["why"]
    regions = json.loads(previous_deployment.operator("key", "status", key, "--json").stdout)["regions"]
    assert [region["last_use_complete"] for region in regions if region["has_key"]] == [False]

    for node in NODES:
        previous_deployment.kill(node)
    promote = ("region", "promote", "--lost", REGION, "--to", OTHER, "--unsafe", "--confirm", OTHER, "--json")
    promoted = previous_deployment.operator(*promote)
    assert json.loads(promoted.stdout)["keys_elsewhere"] is None and "does not check" in promoted.stderr


@pytest.mark.parametrize("release", ["MERIDIAN_PREVIOUS"] if NAMED_BINARY else PREVIOUS)
def test_a_deployment_is_upgraded_node_by_node_under_load_and_goes_back(previous_deployment, previous, release):
    machines = previous_deployment
    clients = [machines.kms(node, attempts=10) for node in NODES]
    other = machines.kms(OTHER_NODE, attempts=10)
    level = levels(machines)["level"]
    # Ciphertexts of multi-Region keys, each with its plaintext.
    shared: list[tuple[bytes, bytes]] = []

    def work(worker: int, number: int):
        kms, text = clients[worker], f"{worker} {number}"
        key = kms.create_key(Description=text)["KeyMetadata"]["KeyId"]
        return key, text, kms.encrypt(KeyId=key, Plaintext=text.encode())["CiphertextBlob"]

    def change_shared(_: int, number: int):
        """Is in flight when nodes stop. It may fail while the other Region's only node is down."""
        kms = clients[number % len(clients)]
        key = kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        kms.replicate_key(KeyId=key, ReplicaRegion=OTHER)
        kms.rotate_key_on_demand(KeyId=key)
        return key, kms.encrypt(KeyId=key, Plaintext=key.encode())["CiphertextBlob"]

    def replicate_rotate_and_move():
        kms = clients[len(shared) % len(clients)]
        metadata = kms.create_key(MultiRegion=True)["KeyMetadata"]
        key, text = metadata["KeyId"], os.urandom(8)
        kms.replicate_key(KeyId=key, ReplicaRegion=OTHER)
        wait_state(other, key)
        kms.rotate_key_on_demand(KeyId=key)

        def rotated():
            current = other.describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]
            return current != metadata["CurrentKeyMaterialId"]

        wait_until(rotated, f"{key} is rotated in {OTHER}")
        shared.append((other.encrypt(KeyId=key, Plaintext=text)["CiphertextBlob"], text))
        kms.update_primary_region(KeyId=key, PrimaryRegion=OTHER)
        wait_primary(other, key, OTHER)

    def roll(binary: pathlib.Path):
        """Every mix of the two releases serves the load, and agrees on changes between the Regions."""
        for node in (*NODES, OTHER_NODE):
            assert machines.stop(node) == 0
            machines.start(node, binary)
            machines.wait_ready()
            calls = load.calls
            # Every ordered pair of nodes, so from each release to the other.
            for leader in (1, 2, 3, 1, 3, 2, 1):
                machines.operator("node", "transfer-leader", leader, "--in", REGION)
            replicate_rotate_and_move()
            wait_until(lambda: machines.operator("status", check=False).returncode == 0, "the mix is healthy")
            wait_until(lambda calls=calls: load.calls > calls + len(clients), "the load continues")

    def assert_nothing_is_lost():
        assert not load.failures, load.failures[:3]
        for number, (key, text, ciphertext) in enumerate(list(load.noted)):
            kms = clients[number % len(clients)]
            assert kms.describe_key(KeyId=key)["KeyMetadata"]["Description"] == text
            assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == text.encode()
        for ciphertext, text in shared:
            assert all(kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == text for kms in (*clients, other))
        assert shared_load.calls > shared_load.failed
        for key, ciphertext in list(shared_load.noted):
            wait_state(other, key)
            wait_until(lambda key=key: other.list_key_rotations(KeyId=key)["Rotations"], f"{key} is rotated")
            assert other.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == key.encode()
        assert_same_state(machines)

    with (
        Load(work, workers=len(clients), pause_s=0.25) as load,
        Load(change_shared, workers=1, tolerate=True, pause_s=0.1) as shared_load,
    ):
        for _ in range(settings.rounds("upgrades", 1, 2)):
            roll(settings.BINARY)
            assert levels(machines)["level"] == level, "an upgrade does not raise the level by itself"
            roll(previous)
        assert_nothing_is_lost()
        roll(settings.BINARY)
        newest = known_levels(machines)[0]
        for region in (REGION, OTHER):
            assert levels(machines, "--confirm", region, region=region)["level"] == newest
        replicate_rotate_and_move()
    assert_nothing_is_lost()

    assert newest > level or release != LOWER_LEVEL_RELEASE
    # The previous release refuses a raised level, and still serves if the confirmation had nothing to raise.
    assert machines.stop(NODES[0]) == 0
    machines.start(NODES[0], previous)
    if newest > level:
        assert_refuses_to_start(machines, NODES[0], level=newest, knows=level)
        machines.start(NODES[0])
    machines.wait_ready()
    assert_same_state(machines)


@pytest.mark.parametrize("release", ["MERIDIAN_PREVIOUS"] if NAMED_BINARY else WITH_THEFTS)
def test_an_upgrade_under_iam_changes_loses_none_and_keeps_an_open_theft(binary, previous, tmp_path):
    with Production(tmp_path, {REGION: 3, OTHER: 1, SOUTH: 1}, binary=previous, scheduled_backups=False) as site:
        revocations, (_, stolen) = Revocations(site), site.create_user(REGION)
        homes = [site.client("iam", node) for node in site.of(REGION)]
        site.fails("secrets", "--stolen-node", REGION)

        def exposed():
            answer = site.json("secrets", check=False)
            return {(it["kind"], name) for it in answer["exposed"] for name in it["ids"] or [""]}

        def replace_access_key(_: int, number: int):
            """Fails while its node is down. Only a user whose every change was acknowledged is noted."""
            iam, name = homes[number % len(homes)], f"load-{number}"
            iam.create_user(UserName=name)
            old, new = (iam.create_access_key(UserName=name)["AccessKey"] for _ in range(2))
            iam.delete_access_key(UserName=name, AccessKeyId=old["AccessKeyId"])
            return [(it["AccessKeyId"], it["SecretAccessKey"]) for it in (old, new)]

        def wait_for_changes():
            noted = len(load.noted)
            wait_until(lambda: len(load.noted) >= noted + 2, "IAM changes continue")

        def assert_nothing_is_lost(home: str, *regions: str):
            nodes = [site.of(region)[-1] for region in regions]
            revocations.check(home, *nodes)
            for node, (old, new) in itertools.product(nodes, load.noted):
                results = [outcome(site.kms(node, it).list_keys) for it in (old, new)]
                # The user has no policy, so a denial shows that the key is known.
                assert results == ["UnrecognizedClientException", "AccessDeniedException"], (node.region, old[0])

        theft = exposed()
        assert ("access-key", stolen[0]) in theft
        site.binary = settings.BINARY
        with Load(replace_access_key, workers=1, tolerate=True, pause_s=0.5) as load:
            # An old home serves a new Region, and then a new home an old Region.
            for node in site.of(OTHER) + site.of(REGION) + site.of(SOUTH):
                node.process.terminate()
                assert node.process.wait(timeout=30) == 0
                site.start(node)
                if node.region == REGION:
                    site.run("node", "transfer-leader", node.number, "--in", REGION)
                wait_for_changes()
                revocations.revoke(REGION, site.create_user(REGION))
                assert theft <= exposed(), f"after the upgrade of {node.directory.name}"
            for region in site.regions():
                site.run("region", "upgrade", "--in", region, "--confirm", region)
                wait_for_changes()
                assert theft <= exposed(), f"after the level of {region} was raised"
        assert_nothing_is_lost(REGION, *site.regions())
        assert "stolen secrets still work" in site.fails("status")

        # The upgraded deployment has the guarantee of a new one.
        prediction.wait_for_agreement(site)
        users = (site.create_user(REGION, [SOUTH]) for _ in itertools.count())
        last = site.create_user(REGION)
        site.kill(OTHER)
        revocations.revoke(REGION, last)
        wait_until(lambda: is_safe(revocations.revoke(REGION, next(users))), "a revocation is safe")
        site.kill(REGION)
        site.start(*site.of(OTHER))
        site.run("region", "promote", "--lost", REGION, "--to", OTHER, "--kit", site.kit)
        assert_nothing_is_lost(OTHER, OTHER, SOUTH)
        site.start(*site.of(REGION))
        assert theft <= exposed()
