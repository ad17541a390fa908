"""`meridian key stop`, `resume`, `bound` and `status`."""

import concurrent.futures
import json
import pathlib
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from harness import audit, settings
from harness.clients import gateway, key_state, multi_region_key, node, refused, wait_state
from harness.cluster import Cluster, meridian, wait_until
from harness.drills import drill, held
from harness.fixtures import serve
from harness.guest import Guest
from harness.judging import require, until_judged
from harness.key_stop import SERVED, admin_addresses, confirmed, key_command, operator_folder, try_key
from harness.production import Production

HOME, FAR = settings.REGIONS[:2]
DISABLED, UNAVAILABLE = "DisabledException", "KeyUnavailableException"


@pytest.fixture(scope="module")
def regions(binary: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from serve(Cluster(tmp_path_factory.mktemp("key-stop") / "data", (HOME, FAR), nodes=1, witness=True))


@pytest.fixture
def own_regions(binary: pathlib.Path, tmp_path: pathlib.Path) -> Iterator[Cluster]:
    yield from serve(Cluster(tmp_path / "data", (HOME, FAR), nodes=1, witness=True))


def wait_response(cluster: Cluster, region: str, key: str, expected: str) -> None:
    client = node(cluster, region, 1)
    wait_until(lambda: try_key(client, key) == expected, f"{region} responds with {expected}")


def test_a_stop_overlays_the_state_in_every_region_and_is_audited(regions: Cluster) -> None:
    key, other = multi_region_key(regions, HOME, FAR), multi_region_key(regions, HOME)
    home, far = gateway(regions, HOME), gateway(regions, FAR)
    home.create_alias(AliasName="alias/payments", TargetKeyId=key)
    blob = home.encrypt(KeyId=key, Plaintext=b"data")["CiphertextBlob"]
    other_blob = home.encrypt(KeyId=other, Plaintext=b"data")["CiphertextBlob"]

    report = confirmed(regions, "stop", "alias/payments")
    assert (report["key"], report["deadline_ms"]) == (key, None)
    assert [region["status"] for region in report["regions"].values()] == ["stopped"] * 3
    assert report["regions"][HOME]["last_used_s"] and report["regions"][HOME]["last_use_complete"]
    far.enable_key(KeyId=key)
    refused(lambda: far.decrypt(CiphertextBlob=blob), DISABLED)
    refused(lambda: home.re_encrypt(CiphertextBlob=blob, DestinationKeyId=other), DISABLED)
    refused(lambda: home.re_encrypt(CiphertextBlob=other_blob, DestinationKeyId=key), DISABLED)
    assert (key_state(far, key), try_key(home, other)) == ("Enabled", SERVED)
    lines = meridian("key", "status", key, "--data-dir", regions.data_dir).stdout.splitlines()
    far_line = next(line.split() for line in lines if line.startswith(FAR))
    assert (far_line[1], far_line[-1]) == ("stopped", "never"), "a refused request is no use"

    home.disable_key(KeyId=key)
    confirmed(regions, "stop", key)
    confirmed(regions, "resume", key)
    assert far.decrypt(CiphertextBlob=blob)["Plaintext"] == b"data"
    assert try_key(home, key) == DISABLED

    def recorded() -> set[tuple[str, str]]:
        return {(r["awsRegion"], r["eventName"]) for r in audit.records(regions) if key in str(r)}

    names = ("StopKey", "KeyStopped", "ResumeKey", "KeyResumed")
    wait_until(lambda: recorded() >= {(region, name) for region in (HOME, FAR) for name in names}, "audit records")


def shown_by_tools(cluster: Cluster, region: str, key: str) -> str:
    """Returns the key's effective state, after checking that the tools agree on it."""

    def output(*words: object) -> Any:
        return json.loads(meridian(*words, "--json", env=cluster.env(), check=False).stdout)

    access = ("--in", region, "--data-dir", cluster.data_dir)
    state: str = {it["key_id"]: it["effective_state"] for it in output("key", "list", *access)["keys"]}[key]
    assert output("key", "diff", key, "--from", region)["keys"][0]["state"] == state
    stopped = [it["key_id"] for it in output("key", "list", "--stopped", *access)["keys"]]
    status = output("status", *access)["regions"][region]
    assert (key in stopped) == (key in str(status["warnings"])) == (state == "Stopped")
    assert status["stopped_keys"] == len(stopped)
    with urllib.request.urlopen(f"{cluster.api(region, 1)}/metrics", timeout=30) as response:
        metrics = response.read().decode().splitlines()
    assert f"meridian_keys_stopped {len(stopped)}" in metrics
    if state == "LeaseExpired":
        assert "lack of a lease" in str(status["alarms"]) and "meridian_keys_lease_expired 1" in metrics
    return state


def test_every_tool_shows_a_stop_and_a_repeated_command_says_so(regions: Cluster) -> None:
    key = multi_region_key(regions, HOME, FAR)
    for command, state, remark in (("stop", "Stopped", "already stopped"), ("resume", "Enabled", "was not stopped")):
        assert [confirmed(regions, command, key)["changed"] for _ in range(2)] == [True, False]
        assert remark in meridian("key", command, key, "--data-dir", regions.data_dir).stdout
        assert shown_by_tools(regions, FAR, key) == state


def test_an_alias_of_another_key_in_a_late_region_is_not_confirmed(regions: Cluster) -> None:
    keys = {region: gateway(regions, region).create_key()["KeyMetadata"]["KeyId"] for region in (HOME, FAR)}
    for region, key in keys.items():
        gateway(regions, region).create_alias(AliasName="alias/late", TargetKeyId=key)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        regions.local("pause", FAR)
        try:
            stop = pool.submit(key_command, "stop", "alias/late", "--data-dir", regions.data_dir, "--timeout", "60s")
            wait_response(regions, HOME, keys[HOME], DISABLED)
        finally:
            regions.local("resume", FAR)
    assert not stop.result()["confirmed"] and keys[FAR] in stop.result()["regions"][FAR]["error"]
    only_home = regions.operator_access(admin_addresses(regions, HOME)[0])
    assert "nothing was changed" in meridian("key", "resume", "alias/late", *only_home, check=False).stderr
    assert [try_key(gateway(regions, region), "alias/late") for region in keys] == [DISABLED, SERVED]


def test_one_address_is_enough_and_a_new_replica_is_stopped(regions: Cluster) -> None:
    home, far = gateway(regions, HOME), gateway(regions, FAR)
    key = home.create_key(MultiRegion=True, KeyUsage="SIGN_VERIFY", KeySpec="ECC_NIST_P256")["KeyMetadata"]["KeyId"]
    report = key_command("stop", key, *regions.operator_access(admin_addresses(regions, FAR)[0]))
    assert report["confirmed"] and len(report["regions"]) == 3
    home.replicate_key(KeyId=key, ReplicaRegion=FAR)
    wait_state(far, key)
    refused(lambda: far.sign(KeyId=key, Message=b"m", SigningAlgorithm="ECDSA_SHA_256"), DISABLED)
    assert far.get_public_key(KeyId=key)["PublicKey"]


def test_a_partitioned_region_stops_by_its_bound_or_on_contact(regions: Cluster, tmp_path: pathlib.Path) -> None:
    plain, bounded, long = (multi_region_key(regions, HOME, FAR) for _ in range(3))
    confirmed(regions, "bound", bounded, "1h")
    shown = confirmed(regions, "bound", bounded, "3s")["regions"][FAR]
    assert (shown["bound_ms"], shown["bound_guaranteed"]) == (3_000, True)
    confirmed(regions, "bound", long, "1h")
    wait_response(regions, FAR, bounded, SERVED)
    far = node(regions, FAR, 1)
    access = [*operator_folder(regions, tmp_path / "operator", unreachable=FAR), "--timeout", "3s"]
    regions.local("isolate", FAR)
    try:
        deadline_ms = wait_until(lambda: key_command("stop", bounded, *access)["deadline_ms"], "a majority confirms")
        time.sleep(max(0, deadline_ms / 1000 - time.time()))
        assert (try_key(far, bounded), try_key(far, long)) == (UNAVAILABLE, SERVED)
        assert shown_by_tools(regions, FAR, bounded) == "LeaseExpired"
        report = key_command("stop", plain, *access)
        assert (report["regions"][FAR]["status"], report["deadline_ms"]) == ("not confirmed", None)
        regions.kill(FAR)
        regions.start(FAR)
        wait_response(regions, FAR, plain, SERVED)
        assert try_key(far, long) == UNAVAILABLE, "a restart ends the lease"
    finally:
        regions.local("heal")
    for key, expected in ((plain, DISABLED), (bounded, DISABLED), (long, SERVED)):
        wait_response(regions, FAR, key, expected)
    assert confirmed(regions, "bound", bounded, "OFF")["regions"][FAR]["bound_ms"] is None
    assert try_key(far, bounded) == DISABLED


def test_a_region_that_was_down_during_a_stop_waits_for_it(regions: Cluster, tmp_path: pathlib.Path) -> None:
    far = node(regions, FAR, 1)
    access = [*operator_folder(regions, tmp_path / "operator", unreachable=FAR), "--timeout", "2s"]
    timed_out = "serves without some"

    def case() -> None:
        key = multi_region_key(regions, HOME, FAR)
        earlier = regions.logged(timed_out)
        regions.kill(FAR)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            try:
                assert key_command("stop", key, *access)["regions"][HOME]["confirmed_at_ms"]
            finally:
                started = pool.submit(regions.start, FAR)
            deadline = time.monotonic() + 60
            while (response := try_key(far, key)) not in (SERVED, DISABLED) and time.monotonic() < deadline:
                time.sleep(0.01)
            started.result()
        assert response in (SERVED, DISABLED)
        # On a starved machine the order can miss the node's time limit.
        timeouts = [line for line in regions.logged(timed_out) if line not in earlier]
        require(response == DISABLED, "the stopped key is refused from the start", excuse=timeouts)

    until_judged(case)


def test_mistakes_change_nothing(regions: Cluster) -> None:
    keys = {region: gateway(regions, region).create_key()["KeyMetadata"] for region in (HOME, FAR)}
    for region, key in keys.items():
        gateway(regions, region).create_alias(AliasName="alias/twice", TargetKeyId=key["KeyId"])
    for arguments, exit_code, message in [
        (["stop", "alias/twice"], 1, "different keys"),
        (["stop", "alias/missing"], 1, "cannot find the key"),
        (["stop", "mrk-" + "0" * 32], 1, "no Region has key"),
        (["stop", "payments"], 2, "is not a key id"),
        (["bound", keys[HOME]["KeyId"], "1s"], 2, "between 2s and 24h"),
    ]:
        result = meridian("key", *arguments, "--data-dir", regions.data_dir, check=False)
        assert result.returncode == exit_code and message in result.stderr, result.stderr
    confirmed(regions, "stop", keys[FAR]["Arn"].split("key/")[0] + "alias/twice")
    assert [try_key(gateway(regions, region), "alias/twice") for region in keys] == [SERVED, DISABLED]


def test_a_region_restored_from_an_earlier_backup_is_stopped(own_regions: Cluster, tmp_path: pathlib.Path) -> None:
    cluster = own_regions
    single = gateway(cluster, HOME).create_key()["KeyMetadata"]["KeyId"]
    shared = multi_region_key(cluster, FAR, HOME)
    recipient, backup = cluster.data_dir / "pki" / "recovery.key", tmp_path / "backup"
    meridian("backup", "key", recipient)
    flags = ["--recipient", f"{recipient}.pub", "--output", backup, "--data-dir", cluster.data_dir]
    meridian("backup", "create", "--in", HOME, *flags)
    confirmed(cluster, "stop", single)
    confirmed(cluster, "stop", shared)
    cluster.kill(HOME)
    cluster.region_promote(HOME, FAR)
    others = [region["name"] for region in cluster.status()["regions"] if region["name"] != HOME]
    guest = Guest(cluster, HOME, tmp_path / "restored")
    try:
        guest.prepare()
        guest.invite("--in", FAR, "--confirm", HOME, verb="renew")
        meridian("restore", backup, "--key", recipient, "--config", guest.configure(), "--confirm", HOME)
        for region in others:
            cluster.pause(region)
        guest.start()
        guest.wait_ready()
        assert try_key(guest.client(), single) == DISABLED, "before any contact with other Regions"
        for region in others:
            cluster.resume(region)
        wait_until(guest.votes, "the restored Region votes")
        wait_state(guest.client(), shared)
        assert try_key(guest.client(), shared) == DISABLED
    finally:
        guest.stop()


@pytest.mark.slow
def test_a_new_region_gets_the_stop(own_regions: Cluster) -> None:
    key = multi_region_key(own_regions, HOME)
    confirmed(own_regions, "bound", key, "10s")
    confirmed(own_regions, "stop", key)
    own_regions.local("add-region", "sa-east-1")
    gateway(own_regions, HOME).replicate_key(KeyId=key, ReplicaRegion="sa-east-1")
    wait_state(gateway(own_regions, "sa-east-1"), key)
    assert try_key(gateway(own_regions, "sa-east-1"), key) == DISABLED
    assert confirmed(own_regions, "resume", key)["regions"]["sa-east-1"]["bound_ms"] == 10_000
    wait_response(own_regions, "sa-east-1", key, SERVED)


@pytest.mark.full
def test_a_region_at_an_earlier_level_stops_once_it_is_upgraded(binary: pathlib.Path, tmp_path: pathlib.Path) -> None:
    site = Production(tmp_path, {HOME: 1, FAR: 1}, scheduled_backups=False)
    site.hold_at_level(4, FAR)
    with site:
        key = site.create_key(FAR)
        assert "needs every Region" in site.fails("key", "bound", key, "10s")
        assert "feature level 4" in site.fails("key", "stop", key)
        assert try_key(site.kms(FAR), key) == SERVED
        site.restart(*site.of(FAR))
        wait_until(lambda: try_key(site.kms(FAR), key) == DISABLED, "the stop arrives")


@pytest.mark.slow
def test_the_drill_passes(own_regions: Cluster, tmp_path: pathlib.Path) -> None:
    report = drill(tmp_path / "store", "key-stop", "--use-running", "--data-dir", own_regions.data_dir)
    assert held(report, "confirmed the stop") and held(report, "after its bound") and held(report, "in contact again")
