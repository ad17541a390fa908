"""A release's kits and backups recover its deployment, and its orders about the deployment stay in force.

tests/compat/stored/recovery.py describes the fixture. If a test here fails, fix the code, not the fixture.
"""

import contextlib
import shutil

import pytest

from compat.stored import agent, expiry, fixture, recovery, restrictions
from compat.stored.deployment import HOME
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
        assert result.returncode == 1 and reason in result.stderr, result.stderr


def wait_until_kit_covers(site):
    command = ["kit", "check", *site.operator_flags()]
    wait_until(lambda: site.run(*command, check=False).returncode == 0, "the kit covers every Region", every_s=0.5)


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
