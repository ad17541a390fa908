"""A drill on the running cluster is refused before its first change, or leaves the cluster as it was."""

import json
import pathlib
import random
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError

from harness import drills, identities, settings
from harness.clients import gateway, key_state, multi_region_key, node, wait_primary
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views

HOME, OTHER, THIRD = settings.REGIONS
BUILT_IN = sorted(it.stem for it in (settings.ROOT / "crates/lab/meridian-drill/src/built_in").glob("*.toml"))
REFUSED = {
    "aws-outage": "--probe",
    "leader-loss": "needs 3 nodes",
    "unsafe-promotion": "two Regions and no witness",
} | dict.fromkeys(["node-replace", "stolen-node", "restore", "backup-restore", "majority-lost"], "destroy data")
RUNNABLE = [name for name in BUILT_IN if name not in REFUSED]
# In a drawn order, because each drill meets what the earlier ones have left.
SAMPLE = random.Random(settings.SEED).sample(RUNNABLE, len(RUNNABLE) if settings.FULL else 2)
LOSS = [{"kill": HOME}, {"promote": {"from": HOME, "to": OTHER, "within": "60s"}}]
LOAD = {"rate": 5, "keys": 1}


class User:
    """The owner of a cluster, with keys whose primaries are in every Region."""

    def __init__(self, cluster: Cluster, store: pathlib.Path) -> None:
        self.cluster = cluster
        self.store = store
        for primary in settings.REGIONS:
            kms = gateway(cluster, primary)
            key = multi_region_key(cluster, primary, *(it for it in settings.REGIONS if it != primary))
            kms.create_alias(AliasName="alias/orders", TargetKeyId=key)
            kms.disable_key(KeyId=kms.create_key(Description="drill")["KeyMetadata"]["KeyId"])
        # A failback after the drill must not undo this earlier promotion.
        promoted = multi_region_key(cluster, HOME, THIRD)
        meridian("key", "promote", promoted, "--in", THIRD, "--data-dir", cluster.data_dir)
        wait_primary(gateway(cluster, HOME), promoted, THIRD)
        iam = identities.iam(cluster)
        iam.create_user(UserName="orders")
        self.credentials = identities.keys_of(iam.create_access_key(UserName="orders"))
        cluster.local("delay", HOME, OTHER, "1ms")
        cluster.settle()
        self.keys = self.all_keys()

    def all_keys(self) -> set[tuple[str, str]]:
        found = set()
        for region in settings.REGIONS:
            pages = gateway(self.cluster, region).get_paginator("list_keys").paginate()
            found |= {(region, key["KeyId"]) for page in pages for key in page["Keys"]}
        return found

    def state(self) -> dict[str, Any]:
        """Everything but the drills' keys that are pending deletion."""
        keys = {it: gateway(self.cluster, it[0]).describe_key(KeyId=it[1])["KeyMetadata"] for it in self.all_keys()}
        iam = identities.iam(self.cluster)
        for region in settings.REGIONS:
            identities.sts(self.cluster, region, self.credentials).get_caller_identity()
        return {
            "keys": {it: key for it, key in keys.items() if it in self.keys or key["KeyState"] != "PendingDeletion"},
            "aliases": [gateway(self.cluster, it).list_aliases(Limit=100)["Aliases"] for it in settings.REGIONS],
            "iam": [iam.list_users()["Users"], iam.list_roles()["Roles"]],
            "regions": {name: (view["identity"]["home"], view["alarms"]) for name, view in views(self.cluster).items()},
            "faults": self.cluster.status()["faults"],
        }

    def assert_restored(self, before: dict[str, Any]) -> None:
        try:
            # A third Region learns of a change a moment after the two that made it.
            wait_until(lambda: self.state() == before, "the cluster is as it was", 10)
        finally:
            assert self.state() == before
        identities.iam(self.cluster).create_user(UserName="new")
        identities.iam(self.cluster).delete_user(UserName="new")
        drill_keys = {key for _, key in self.all_keys() - self.keys}
        for region in settings.REGIONS:
            words = ["status", "--if-lost", region, "--json", "--data-dir", self.cluster.data_dir]
            findings = json.loads(meridian(*words, env=self.cluster.env(), check=False).stdout)["if_lost"][region]
            words = ["key", "sync", "--all", "--from", region, "--plan", "--json", "--data-dir", self.cluster.data_dir]
            assert json.loads(meridian(*words, env=self.cluster.env(), check=False).stdout)["unchecked"] == {}
            assert drill_keys and not [key for key in drill_keys if key in json.dumps(findings)]

    def drill(self, name: object, *flags: str) -> subprocess.CompletedProcess[str]:
        words = ["drill", "run", name, "--quick", *drills.on(self.cluster), "--store", self.store, *flags]
        return meridian(*words, "--seed", settings.SEED, check=False, timeout_s=280)


@pytest.fixture(scope="module")
def user(binary: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("cleanup")
    for cluster in serve(Cluster(folder / "data", settings.REGIONS, nodes=1)):
        yield User(cluster, folder / "store")


@pytest.mark.parametrize("name", REFUSED)
def test_a_drill_that_does_not_fit_is_refused_and_not_recorded(user: User, name: str) -> None:
    before = user.state(), user.all_keys()
    for flags in (["--dry-run", "--json"], []):
        done = user.drill(name, *flags)
        assert (done.returncode, done.stdout) == (1, "") and REFUSED[name] in done.stderr, done.stderr
    assert (user.state(), user.all_keys()) == before and not (user.store / name).exists()


@pytest.mark.parametrize("name", SAMPLE)
def test_a_drill_says_what_it_will_change_passes_and_restores_the_cluster(user: User, name: str) -> None:
    before = user.state()
    keys = user.all_keys()
    changes = json.loads(user.drill(name, "--dry-run", "--json").stdout)["changes"]
    assert user.all_keys() == keys and not (user.store / name).exists()
    done = user.drill(name, "--json")
    assert done.returncode == 0, drills.why(done) + done.stderr[-2000:]
    assert changes and all(change in done.stderr.partition("using the cluster")[0] for change in changes)
    user.assert_restored(before)


def test_a_drill_is_refused_while_a_region_is_down(user: User) -> None:
    user.cluster.kill(THIRD)
    try:
        for flags in (["--dry-run"], []):
            done = user.drill(drills.write_drill(user.store.parent, {"hold": "1s"}), *flags)
            assert done.returncode == 1 and f"{THIRD}/1 is not serving" in done.stderr, done.stderr
    finally:
        user.cluster.local("start", THIRD)
        user.cluster.wait_ready()
        user.cluster.settle()
    assert not (user.store / "ours").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "event"),
    [
        ([*LOSS, {"hold": "10m"}], "step 3 of 3"),
        ([{"stop-key": {"cut-off": OTHER, "bound": "20s"}}], "was stopped in"),
    ],
    ids=["promoted", "stopped"],
)
def test_an_interrupted_drill_restores_the_cluster(user: User, tmp_path: pathlib.Path, steps: list, event: str) -> None:
    before = user.state()
    file = drills.write_drill(tmp_path, *steps, load=LOAD)
    with drills.Running(tmp_path / "store", file, *drills.on(user.cluster)) as running:
        running.until(event)
        code, printed = running.interrupt(signal.SIGINT, 200)
    assert code == 3 and "could not" not in printed.lower(), printed
    user.assert_restored(before)


@pytest.mark.slow
def test_a_failed_drill_restores_the_cluster_and_its_keys_do_not_hinder_a_promotion(user: User) -> None:
    before = user.state()
    promote = {"run": f"meridian region promote --lost {HOME} --to {OTHER}"}
    file = drills.write_drill(user.store.parent, {"kill": HOME}, promote, {"run": "false"}, load=LOAD)
    for _ in range(2):
        done = user.drill(file, "--allow-commands", "--json")
        assert [step["outcome"] for step in json.loads(done.stdout)["steps"]] == ["done", "done", "failed"]
        user.assert_restored(before)


@pytest.mark.slow
def test_an_application_that_does_not_start_leaves_no_iam_user(
    user: User, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    trust = identities.trust({"AWS": "*"})
    role = identities.iam(user.cluster).create_role(RoleName="orders", AssumeRolePolicyDocument=trust)["Role"]
    before = user.state()
    (tmp_path / "config").write_text(f"[profile orders]\nrole_arn = {role['Arn']}\nsource_profile = default\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    probe = f"""sh -c 'cat "$AWS_CONFIG_FILE" > {tmp_path}/seen; exit 1'"""
    done = user.drill("aws-outage", "--probe-command", probe, "--start-within", "1s")
    assert done.returncode == 1 and role["Arn"] in (tmp_path / "seen").read_text(), done.stderr
    assert user.state() == before


@pytest.mark.slow
def test_the_key_of_an_unanswered_request_is_found(user: User) -> None:
    before = user.state()
    keys = user.all_keys()
    lost = {"probe": {"at": f"{THIRD}/1", "call": "create-key", "expect": "not-served"}}
    file = drills.write_drill(user.store.parent, {"disk-hang": THIRD}, lost, {"disk-free": THIRD}, load=LOAD)
    done = user.drill(file, "--json")
    assert done.returncode == 0, drills.why(done)
    new = [gateway(user.cluster, region).describe_key(KeyId=key) for region, key in user.all_keys() - keys]
    assert "probe of a drill" in [it["KeyMetadata"]["Description"] for it in new]
    user.assert_restored(before)


def assert_closed(cluster: Cluster, region: str, key: str) -> None:
    blob = gateway(cluster, region).encrypt(KeyId="alias/orders", Plaintext=b"x")["CiphertextBlob"]
    policy = json.dumps({"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}]})
    requests = {
        "encrypt": {"KeyId": key, "Plaintext": b"x"},
        "generate_data_key": {"KeyId": key, "NumberOfBytes": 32},
        "generate_data_key_pair_without_plaintext": {"KeyId": key, "KeyPairSpec": "ECC_NIST_P256"},
        "re_encrypt": {"CiphertextBlob": blob, "DestinationKeyId": key},
        "create_alias": {"AliasName": "alias/adopted", "TargetKeyId": key},
        "update_alias": {"AliasName": "alias/orders", "TargetKeyId": key},
        "put_key_policy": {"KeyId": key, "Policy": policy},
    }
    for kms in (gateway(cluster, region), node(cluster, region, 1)):
        for operation, parameters in requests.items():
            with pytest.raises(ClientError, match="explicit deny"):
                getattr(kms, operation)(**parameters)


@pytest.mark.slow
def test_no_other_client_uses_its_keys_and_an_incomplete_failback_fails(user: User, tmp_path: pathlib.Path) -> None:
    cluster = user.cluster
    pinned = multi_region_key(cluster, HOME, OTHER)
    earlier = user.all_keys()
    wait = {"run": f"sh -c 'until test -e {tmp_path}/go; do sleep 0.1; done'"}
    back = [{"start": HOME}, {"wait-until": {"condition": "stepped-down", "in": HOME, "within": "60s"}}]
    file = drills.write_drill(tmp_path, *LOSS, *back, wait, load=LOAD)
    with drills.Running(tmp_path / "store", file, "--allow-commands", *drills.on(cluster)) as running:
        running.until("step 5 of 5")
        own = user.all_keys() - earlier
        assert len(own) > len(settings.REGIONS)
        for region, key in own:
            assert_closed(cluster, region, key)
        # A replica that is pending deletion cannot become the primary.
        wait_primary(gateway(cluster, HOME), pinned, OTHER)
        gateway(cluster, HOME).schedule_key_deletion(KeyId=pinned)
        (tmp_path / "go").touch()
        code, printed = running.end()
    assert code == 1 and "PASSED" in printed, printed
    assert {key_state(gateway(cluster, region), key) for region, key in own & user.all_keys()} == {"PendingDeletion"}
    [command] = [line for line in printed.splitlines() if line.startswith("  meridian key promote")]
    gateway(cluster, HOME).cancel_key_deletion(KeyId=pinned)
    meridian(*command.partition("#")[0].split()[1:])
    wait_primary(gateway(cluster, OTHER), pinned, HOME)


def test_a_promotion_that_would_begin_a_deletion_is_refused(user: User) -> None:
    key = multi_region_key(user.cluster, HOME, OTHER)
    gateway(user.cluster, HOME).schedule_key_deletion(KeyId=key)
    done = user.drill("region-loss", "--dry-run")
    gateway(user.cluster, HOME).cancel_key_deletion(KeyId=key)
    assert done.returncode == 1 and key in done.stderr


@pytest.mark.slow
def test_a_drill_runs_on_a_cluster_of_another_account(binary: pathlib.Path, tmp_path: pathlib.Path) -> None:
    file = drills.write_drill(tmp_path, {"hold": "1s"}, load=LOAD)
    for cluster in serve(Cluster(tmp_path / "data", [HOME, OTHER]), "--account", "111122223333"):
        done = meridian("drill", "run", file, *drills.on(cluster), "--store", tmp_path, "--json", check=False)
        assert done.returncode == 0, drills.why(done) + done.stderr
