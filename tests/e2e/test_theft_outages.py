"""A theft is recorded while Regions are down, and stays open after the robbed Region is gone."""

import pytest

from harness.cluster import wait_until
from harness.production import EAST, WEST, WITNESS, Production

ALARM = "stolen secrets still work"


def listed(site):
    return {secret["kind"]: secret for secret in site.json("secrets", check=False)["exposed"]}


def wait_for_alarm(site, region):
    wait_until(lambda: ALARM in str(site.views().get(region, {}).get("alarms")), f"{region} knows of the theft")


def test_a_kit_that_cannot_be_replaced_yet_is_reported_and_the_witness_learns_it_later(tmp_path):
    with Production(tmp_path, {EAST: 1, WITNESS: 1}, scheduled_backups=False) as site:
        site.kill(WITNESS)
        said = site.fails("kit", "replace", "--kit", site.kit, "--output", site.path("authority"), "--stolen")
        assert f"The theft is recorded in {EAST}" in said
        assert {"authority", "domain-key", "credential"} <= listed(site).keys()
        assert site.run("secrets", "--acknowledge", "old-data", check=False).returncode == 3

        site.start(*site.of(WITNESS))
        wait_for_alarm(site, WITNESS)
        site.kill(EAST)
        kinds = listed(site).keys()
        assert "domain-key" in kinds and "old-data" not in kinds
        assert "old-data" in site.fails("secrets", "--stolen-kit")
        assert "old-data" in listed(site), "an acknowledgement covers no later theft"


def test_the_material_of_a_region_whose_only_machine_was_taken_is_listed_until_it_is_rotated(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        shared = site.create_key(EAST, WEST)
        site.create_key(EAST)
        _, (stolen_access_key, _) = site.create_user(EAST)
        site.kill(WEST)
        assert "not recorded" in site.fails("secrets", "--stolen-node", "sa-east-1")
        assert f"The theft is recorded in {WITNESS}, {EAST}" in site.fails("secrets", "--stolen-node", WEST)
        assert "The theft is recorded" in site.fails("region", "rekey", WEST, "--stolen")
        site.client("iam", EAST).create_access_key()
        secrets = listed(site)
        assert secrets["signing-key"]["regions"] == [WEST]
        assert secrets["access-key"]["ids"] == [stolen_access_key]

        site.run("region", "remove", WEST, "--in", EAST, "--confirm", WEST)

        def has_no_replica():
            metadata = site.kms(EAST).describe_key(KeyId=shared)["KeyMetadata"]
            return not metadata["MultiRegionConfiguration"]["ReplicaKeys"]

        wait_until(has_no_replica, "the key has dropped the Region")
        assert listed(site)["key-material"]["ids"] == [shared]
        site.kms(EAST).schedule_key_deletion(KeyId=shared)
        assert listed(site)["key-material"]["ids"] == [shared], "the deletion can be cancelled"
        site.kms(EAST).cancel_key_deletion(KeyId=shared)
        site.kms(EAST).enable_key(KeyId=shared)
        site.rotate(shared, EAST)
        secrets = listed(site)
        assert "key-material" not in secrets and secrets["old-data"]["regions"] == [WEST]


def test_a_foreign_or_replaced_kit_reports_no_theft(tmp_path):
    (other := tmp_path / "other").mkdir()
    foreign = Production(other, {EAST: 1}, scheduled_backups=False)
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        replaced = site.kit
        site.replace_authority()
        for kit in (foreign.kit, replaced):
            site.fails("kit", "replace", "--kit", kit, "--output", site.path("authority"), "--stolen")
            assert "No reported theft is open" in site.run("secrets").stdout


def test_a_report_that_only_the_witness_took_reaches_the_data_regions(tmp_path):
    with Production(tmp_path, {EAST: 1, WITNESS: 1}, scheduled_backups=False) as site:
        site.kill(EAST)
        said = site.fails("secrets", "--stolen-node", EAST)
        assert f"The theft is recorded in {WITNESS}" in said and f"Could not check {EAST}" in said
        site.start(*site.of(EAST))
        wait_for_alarm(site, EAST)
        assert {"credential", "key-material"} <= listed(site).keys()


@pytest.mark.full
def test_a_theft_from_level_7_stays_open_when_its_region_is_removed(tmp_path):
    site = Production(tmp_path, scheduled_backups=False)
    site.hold_at_level(7, *site.regions())
    with site:
        shared = site.create_key(EAST, WEST)
        # Its loss must be confirmed.
        site.create_key(WEST)
        site.fails("secrets", "--stolen-node", WEST)
        site.restart(*site.of(EAST))
        assert listed(site)["key-material"]["regions"] == [WEST]

        assert "reported again" not in site.fails("region", "remove", WEST, "--in", EAST, "--confirm", EAST)
        assert "reported again" in site.run("region", "remove", WEST, "--in", EAST, "--confirm", WEST).stderr
        assert listed(site)["key-material"]["ids"] == [shared]


@pytest.mark.full
def test_a_region_of_the_previous_release_gets_the_report_when_its_level_is_raised(tmp_path):
    site = Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False)
    site.hold_at_level(7, WEST)
    with site:
        site.kill(WEST)
        site.fails("secrets", "--stolen-node", WEST)
        site.start(*site.of(WEST))
        site.create_key(EAST, WEST)
        assert not site.view(WEST)["alarms"]
        assert listed(site)["domain-key"]["regions"] == [WEST]

        site.restart(*site.of(WEST))
        wait_for_alarm(site, WEST)
