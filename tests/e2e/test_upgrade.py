"""Rolling upgrades from the previous release and back, and the upgrade of older ones. test_levels.py needs no release.

The previous release is built from git history."""

import itertools
import json
import os
import pathlib
import shutil
import tomllib

import pytest

from harness import prediction, releases, settings
from harness.clients import wait_primary, wait_state
from harness.cluster import wait_until
from harness.load import Load
from harness.machines import Machines
from harness.production import SOUTH, WITNESS, Production, outcome
from harness.revocations import REFUSALS, Revocations, is_safe

REGION, OTHER = "us-east-1", "eu-west-1"
NODES = [f"{REGION}-node-{number}" for number in (1, 2, 3)]
OTHER_NODE = f"{OTHER}-node-1"
SITE = f"{REGION}=127.0.79.1,127.0.79.2,127.0.79.3"

pytestmark = pytest.mark.full


@pytest.fixture
def previous() -> pathlib.Path:
    return releases.binary(releases.LATEST)


@pytest.fixture(params=[8, 7])
def previous_deployment(request, binary, previous, tmp_path):
    """Two Regions that the previous release has configured and runs, at its newest level or below that."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(settings, "BINARY", previous)
        machines = Machines(tmp_path / "deployment", "--region", SITE, "--region", f"{OTHER}=127.0.79.4")
    limit = "[local]\nknows_level = 7"
    try:
        for node in machines.hosts:
            machines.configure(node, limit if request.param == 7 else "")
            machines.start(node, previous)
        machines.wait_ready()
        wait_until(lambda: machines.knows_root(OTHER_NODE), "the second Region has received the root credential")
        for node in machines.hosts if request.param == 7 else []:
            assert machines.stop(node) == 0
            machines.configuration(node).write_text(machines.configuration(node).read_text().replace(limit, "[local]"))
            machines.start(node, previous)
            machines.wait_ready()
        assert levels(machines)["level"] == request.param
        yield machines
    finally:
        machines.end()


def levels(machines, *arguments, region: str = REGION) -> dict:
    return json.loads(machines.operator("region", "upgrade", "--in", region, "--json", *arguments).stdout)


def assert_same_state(machines):
    compared = json.loads(machines.operator("node", "compare", "--in", REGION, "--json").stdout)
    assert compared["same"] and len(compared["hashes"]) == len(NODES), compared


def test_a_deployment_is_upgraded_node_by_node_under_load_and_goes_back(previous_deployment, previous):
    machines = previous_deployment
    clients = [machines.kms(node, attempts=10) for node in NODES]
    other = machines.kms(OTHER_NODE, attempts=10)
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
        # Helm restarts the last pod first, and the next one only when that is ready.
        for node in (*reversed(NODES), OTHER_NODE):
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
            assert [levels(machines, region=region)["level"] for region in (REGION, OTHER)] == [8, 8]
            roll(previous)
        assert_nothing_is_lost()
        roll(settings.BINARY)
        replicate_rotate_and_move()
    assert_nothing_is_lost()


def test_an_upgrade_under_iam_changes_loses_none_and_keeps_an_open_theft(binary, previous, tmp_path):
    site = Production(tmp_path, {REGION: 3, OTHER: 1, SOUTH: 1}, binary=previous, scheduled_backups=False)
    site.hold_at_level(7, *site.regions())
    with site:
        site.restart(*site.nodes, binary=previous)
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
                site.restart(node)
                if node.region == REGION:
                    site.run("node", "transfer-leader", node.number, "--in", REGION)
                wait_for_changes()
                revocations.revoke(REGION, site.create_user(REGION))
                assert theft <= exposed(), f"after the upgrade of {node.directory.name}"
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


@pytest.mark.parametrize("upgraded", [REGION, OTHER])
def test_beside_regions_at_level_7_a_revocation_reaches_all_and_survives_a_promotion(
    binary, previous, tmp_path, upgraded
):
    site = Production(tmp_path, {REGION: 1, OTHER: 1, WITNESS: 1}, binary=previous, scheduled_backups=False)
    site.hold_at_level(7, *site.regions())
    with site:
        site.restart(*site.nodes, binary=previous)
        site.restart(*site.of(upgraded))
        site.binary = binary
        assert {name: view["level"] for name, view in site.views().items()} == {
            REGION: 7,
            OTHER: 7,
            WITNESS: 7,
            upgraded: 8,
        }
        revocations = Revocations(site)
        for how in REFUSALS:
            revocations.revoke(REGION, site.create_user(REGION), how)
        revocations.check(REGION)
        site.kill(REGION)
        site.run("region", "promote", "--lost", REGION, "--to", OTHER, "--kit", site.kit)
        revocations.check(OTHER, *site.of(OTHER))
        site.start(*site.of(REGION))
        revocations.check(OTHER)


@pytest.mark.parametrize("release", releases.since("bde43bdd"))
def test_nodes_that_were_killed_at_different_positions_serve_with_one_dead(binary, tmp_path, release):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(settings, "BINARY", releases.binary(release))
        machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.79.11,127.0.79.12,127.0.79.13")
        ahead, dead, behind = NODES
        # Before level 8, each node of the home could have a root secret of its own.
        credentials = machines.output / "operator" / "credentials"
        secret = tomllib.loads(machines.configuration(behind).read_text())["credential"][0]["secret_access_key"]
        other_secret = secret[::-1]
        machines.configuration(behind).write_text(
            machines.configuration(behind).read_text().replace(secret, other_secret)
        )
        try:
            for node in NODES:
                machines.start(node, releases.binary(release))
            machines.wait_ready()
            machines.kill(behind)
            kms = machines.kms(ahead, attempts=10)

            def work(*_):
                key = kms.create_key()["KeyMetadata"]["KeyId"]
                return key, kms.encrypt(KeyId=key, Plaintext=key)["CiphertextBlob"]

            with Load(work, workers=4, tolerate=True) as load:
                wait_until(lambda: len(load.noted) > 50, "the other two nodes get ahead")
                machines.kill(ahead, dead)
        finally:
            machines.end()

    try:
        # Without its applied state, a node has only unapplied entries.
        shutil.rmtree(machines.output / ahead / "data" / "state")
        for node in (ahead, behind):
            machines.start(node)
        machines.wait_ready(ahead, behind)
        assert levels(machines)["level"] >= 8
        machines.start(dead)
        machines.wait_ready()
        accepted = []
        for candidate in (secret, other_secret):
            credentials.write_text(credentials.read_text().replace(secret, candidate))
            outcomes = {outcome(machines.kms(node, attempts=10).list_keys) for node in NODES}
            assert outcomes in ({"ok"}, {"InvalidSignatureException"}), "the nodes agree on the root secret"
            accepted += [machines.kms(node, attempts=10) for node in NODES] * (outcomes == {"ok"})
        assert len(accepted) == len(NODES)
        for client, (key, ciphertext) in itertools.product(accepted, load.noted):
            assert client.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == key.encode()
        assert_same_state(machines)
    finally:
        machines.end()
