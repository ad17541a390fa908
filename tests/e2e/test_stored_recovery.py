"""A release's kits and backups recover its deployment, and its orders about the deployment stay in force.

tests/compat/stored/recovery.py and theft.py describe the fixtures. If a test here fails, fix the code, not a fixture.
"""

import contextlib
import json
import shutil

import pytest

from compat.stored import agent, expiry, fixture, recovery, restrictions, theft
from compat.stored.calls import Call
from compat.stored.deployment import HOME, assert_at_floor
from harness import releases
from harness.clients import key_state
from harness.cluster import wait_until

# A recovery ends sessions and restarts waiting periods, and its own test requests use the keys.
CHANGED_BY_RECOVERY = {"session", "pending deletion", fixture.USAGE}


@pytest.fixture(params=releases.since("33660dee"))
def release(request):
    return request.param


@pytest.fixture
def stored(binary, release, tmp_path):
    with fixture.unpack(release, "recovery", tmp_path) as unpacked:
        yield unpacked


@pytest.fixture
def stolen(binary, release, tmp_path):
    with fixture.unpack(release, "theft", tmp_path) as unpacked:
        yield unpacked


@contextlib.contextmanager
def recovered(stored, release, clock, generation, *kit):
    """Loses every disk, and yields the deployment that one copy of the backups gives."""
    shutil.rmtree(stored.directory)
    stored.calls = stored.details["generations"][generation]
    site = stored.deployment(clock)
    try:
        site.recover(f"127.3.{list(releases.COMMITS).index(release)}", stored.root / "offsite" / generation, *kit)
        yield site
    finally:
        site.stop()


def assert_operator_is_refused(stored, site, name, reason):
    for node in site.nodes.values():
        files = stored.root / "operators" / name
        flags = ["--admin", node.admin_address(), "--ca", site.directory / "operator" / "ca.pem"]
        flags += ["--cert", files / "operator.pem", "--key-file", files / "operator.key"]
        result = site.run("region", "registers", *flags, check=False)
        assert result.returncode == 3 and reason in result.stderr, result.stderr


def wait_until_kit_covers(site):
    command = ["kit", "check", *site.operator_flags()]
    wait_until(lambda: site.run(*command, check=False).returncode == 0, "the kit covers every Region", every_s=0.5)


def assert_theft_is_open(stolen, site):
    def facts(exposed):
        return sorted((it["kind"], it["ids"], it["regions"], it["needs_acknowledgement"]) for it in exposed)

    assert facts(theft.exposed(site)) == facts(stolen.details["exposed"]) != []
    wait_until(lambda: "stolen secrets still work" in str(site.views()[HOME]["alarms"]), "the theft has its alarm")


def assert_only_the_new_root_secret_works(stolen, site):
    for region in site.regions:
        for name, error in (("root", None), (theft.STOLEN_ROOT, "InvalidSignatureException")):
            call = Call(name, "list_keys", {}, "kms", region, stolen.credentials[name])
            assert call.send(site).get("Error") == error, str(call)


def assert_backups_are_trusted(site, *locations):
    for region in site.regions:
        verified = site.run("backup", "verify", *locations, "--in", region, "--kit", recovery.KIT, "--json")
        assert json.loads(verified.stdout)["authenticity"] == "signed", region


@pytest.mark.parametrize("generation", [recovery.ORIGINAL, recovery.RECOVERED])
def test_the_kit_and_each_generation_of_backups_recover_everything(stored, release, generation):
    with recovered(stored, release, stored.clock(), generation, "--kit", recovery.KIT) as site:
        stored.compare(site, without=CHANGED_BY_RECOVERY)
        restrictions.compare(stored, site)
        assert key_state(site.client(), stored.keys["pending deletion"]) == "PendingDeletion"
        assert all(recovery.LATE_SETTING in site.nodes[region].config.read_text() for region in site.regions)
        assert_operator_is_refused(stored, site, "revoked", "revoked")
        wait_until_kit_covers(site)


@pytest.mark.slow
def test_the_shares_of_a_replaced_kit_recover_the_deployment_five_years_later(stored, release):
    shares = sorted((stored.root / "sealed").rglob("*.share"))
    kit = ["--kit", recovery.SEALED_KIT, "--kit-share", shares[0], "--kit-share", shares[2]]
    with recovered(stored, release, stored.clock(expiry.FIVE_YEARS), recovery.REPLACED_KIT, *kit) as site:
        stored.compare(site, without=CHANGED_BY_RECOVERY | {"expiring import", "automatic rotation"})
        restrictions.compare(stored, site)


@pytest.mark.parametrize("source", ["state", pytest.param("snapshot or log", marks=pytest.mark.slow)])
def test_a_recovered_deployment_opens_whole_and_obeys_its_orders(stored, source):
    site = stored.deployment(stored.clock())
    if source != "state":
        for region, node in site.nodes.items():
            data = node.config.parent / "data"
            shutil.rmtree(data / "state")
            # One Region starts from its newest snapshot. The others replay their logs since the recovery.
            if region != HOME:
                max(data.glob("snapshots/*.snap"), key=lambda file: int(file.stem.split("-")[1])).unlink()
    with site:
        stored.compare(site)
        restrictions.compare(stored, site)
        stored.compare_audit(site)
        agent.compare(stored, site)
        assert stored.credentials[recovery.UNDONE]["aws_access_key_id"] in str(site.views()[HOME]["alarms"])
        assert_operator_is_refused(stored, site, "revoked-later", "revoked")
        assert_operator_is_refused(stored, site, "retired", "")
        wait_until_kit_covers(site)
        key = stored.keys["rescued"]
        rescue = ["key", "rescue", key, "--in", HOME, "--confirm", key, *site.operator_flags(), "--kit"]
        assert site.run(*rescue, recovery.KIT, check=False).returncode == 1
        site.run(*rescue, recovery.SEALED_KIT, "--kit-passphrase-file", recovery.PASSPHRASE)
    # A node sets aside what it cannot decode, and uses its log instead.
    assert not [*stored.directory.rglob("*broken*"), *stored.directory.rglob("*damaged*")]


@pytest.mark.parametrize("release", releases.since("1b2fee98"))
@pytest.mark.parametrize("source", ["state", *(pytest.param(it, marks=pytest.mark.slow) for it in ("snapshot", "log"))])
def test_a_theft_a_new_root_secret_and_backup_signatures_hold_after_the_upgrade_and_a_restart(stolen, source):
    site = stolen.deployment(stolen.clock())
    for node in site.nodes.values():
        for folder in {"state": [], "snapshot": ["state"], "log": ["state", "snapshots"]}[source]:
            shutil.rmtree(node.config.parent / "data" / folder)
    assert_backups_are_trusted(site, theft.OFFSITE)
    with site:
        stolen.compare(site)
        assert_theft_is_open(stolen, site)
        assert_only_the_new_root_secret_works(stolen, site)
        assert_at_floor(site, *site.nodes)
    with site:
        stolen.compare(site, without={fixture.USAGE})
        assert_theft_is_open(stolen, site)
        assert_only_the_new_root_secret_works(stolen, site)
        recovery.wait_for_backups(site)
    # The new backups are trusted by themselves, and continue the history of the release's.
    assert_backups_are_trusted(site, recovery.BACKUPS)
    assert_backups_are_trusted(site, theft.OFFSITE, recovery.BACKUPS)
    assert not [*stolen.directory.rglob("*broken*"), *stolen.directory.rglob("*damaged*")]


@pytest.mark.slow
@pytest.mark.parametrize("release", ["1b2fee98"])
def test_a_region_with_a_theft_from_level_7_gets_a_report_that_it_missed(stolen):
    with stolen.deployment(stolen.clock()) as site:
        late = next(region for region in site.regions if region != HOME)

        def run(*arguments):
            return site.run("secrets", *arguments, *site.operator_flags(), check=False)

        def regions_listing(kind):
            return [region for it in theft.exposed(site) if it["kind"] == kind for region in it["regions"]]

        site.nodes[late].kill()
        running = ", ".join(sorted(site.nodes.keys() - {late}))
        assert f"The theft is recorded in {running}." in run("--stolen-kit").stderr
        site.nodes[late].start()
        wait_until(lambda: late in regions_listing("authority"), "the report arrives")
        assert run("--acknowledge", "access-key").returncode == 0
        assert not regions_listing("access-key"), "that covers the order and the release's notices"


@pytest.mark.slow
@pytest.mark.parametrize("release", releases.since("1b2fee98"))
def test_a_recovery_keeps_the_theft_open_and_the_old_root_secret_refused(stolen, release):
    shutil.rmtree(stolen.directory)
    site = stolen.deployment(stolen.clock())
    try:
        # The kit is older than the new secret, so only the backups have that.
        site.recover(f"127.5.{list(releases.COMMITS).index(release)}", theft.OFFSITE, "--kit", recovery.KIT)
        assert_only_the_new_root_secret_works(stolen, site)
        before = {it["kind"]: it["ids"] for it in stolen.details["exposed"]}
        after = {it["kind"]: it["ids"] for it in theft.exposed(site)}
        assert after["access-key"] == before["access-key"] != []
        assert after.keys() <= before.keys()
    finally:
        site.stop()
