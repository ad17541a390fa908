"""IAM revocations survive a promotion, and a failback returns exactly what the promotion took."""

import json

import pytest

from harness import settled
from harness.cluster import wait_until
from harness.production import EAST, SOUTH, WEST, WITNESS, Production, outcome, until
from harness.revocations import REFUSALS, Revocations

THREE = {EAST: 1, WEST: 1, SOUTH: 1}
PROMOTE_WITH_LOSS = ["region", "promote", "--lost", EAST, "--to", WEST, "--accept-iam-loss"]


def replication(response):
    return response["ResponseMetadata"]["HTTPHeaders"]["x-meridian-replication"]


def tag(iam, user, value):
    """A tag can give access, so no home repeats a lost one."""
    return iam.tag_user(UserName=user, Tags=[{"Key": "team", "Value": value}])


def primary(site, key, region):
    described = site.kms(region).describe_key(KeyId=key)["KeyMetadata"]
    return described["MultiRegionConfiguration"]["PrimaryKey"]["Region"]


def revoke_without_west_and_lose_the_home(site, before=lambda: None):
    """Returns a deleted access key and one without permissions. Only SOUTH knows of either."""
    (ann, deleted), (bob, denied) = site.create_user(EAST), site.create_user(EAST)
    before()
    site.kill(WEST)
    iam = site.client("iam", EAST)
    iam.delete_access_key(UserName=ann, AccessKeyId=deleted[0])
    iam.delete_user_policy(UserName=bob, PolicyName="kms")
    iam.create_user(UserName="new")
    until("ok", site.client("iam", SOUTH).get_user, UserName="new")
    site.kill(EAST)
    site.start(*site.of(WEST))
    return deleted, denied


def assert_revoked(site, deleted, denied):
    until("ok", site.client("iam", WEST).create_user, UserName="later")
    until("ok", site.client("iam", SOUTH).get_user, UserName="later")
    for region in (WEST, SOUTH):
        assert outcome(site.kms(region, deleted).list_keys) == "UnrecognizedClientException"
        assert outcome(site.kms(region, denied).list_keys) == "AccessDeniedException"
        assert outcome(site.client("iam", region).get_user, UserName="new") == "ok"


def test_a_region_that_was_behind_is_promoted_with_the_revocations_of_a_survivor(binary, tmp_path):
    with Production(tmp_path, THREE, scheduled_backups=False) as site:
        revoked = revoke_without_west_and_lose_the_home(site)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        assert_revoked(site, *revoked)
        assert "never received" not in site.alarms()


def test_the_changes_of_an_isolated_home_are_declined_only_with_the_flag(binary, tmp_path):
    with Production(tmp_path, THREE, scheduled_backups=False) as site:
        key = site.create_key(EAST, WEST)
        deleted, _ = revoke_without_west_and_lose_the_home(
            site, before=lambda: site.run("region", "isolate", EAST, "--in", WEST)
        )
        promote = ["region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit]
        said = site.fails(*promote)
        assert f"{SOUTH} may have newer" in said and f"No response from {EAST}" in said and "--accept-iam-loss" in said
        assert primary(site, key, WEST) == WEST
        assert outcome(site.client("iam", WEST).create_user, UserName="early") == "ServiceUnavailable"

        site.run(*promote, "--accept-iam-loss")
        assert outcome(site.kms(WEST, deleted).list_keys) == "ok"
        wait_until(lambda: "never received" in str(site.view(SOUTH)["alarms"]), "the loss is an alarm")


@pytest.mark.full
@pytest.mark.parametrize("limited", [[SOUTH], [EAST, WEST, SOUTH]], ids=["responder", "all"])
def test_below_level_8_the_identity_key_stays_until_the_region_that_is_ahead_is_promoted(binary, tmp_path, limited):
    site = Production(tmp_path, THREE, scheduled_backups=False)
    site.hold_at_level(7, *limited)
    with site:
        key = site.create_key(EAST, WEST)
        assert replication(site.client("iam", EAST).create_user(UserName="first")) == "unconfirmed"
        deleted, denied = revoke_without_west_and_lose_the_home(site)
        assert f"{SOUTH} may have newer" in site.fails("region", "promote", "--lost", EAST, "--to", WEST)
        assert primary(site, key, WEST) == WEST, "only the identity key stays"
        site.run("region", "promote", "--lost", EAST, "--to", SOUTH, "--kit", site.kit)
        until("UnrecognizedClientException", site.kms(WEST, deleted).list_keys)
        assert outcome(site.kms(WEST, denied).list_keys) == "AccessDeniedException"

        site.start(*site.of(EAST))
        assert "To fail back by hand" in site.fails("region", "failback", "--to", EAST)


@pytest.fixture
def site(binary, tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        yield site


def test_the_header_the_status_and_the_metric_show_changes_that_are_not_safe(site):
    iam, [home] = site.client("iam", EAST), site.of(EAST)

    def unconfirmed():
        metrics = settled.scrape(settled.WatchedNode(EAST, f"{home.host}:8102", home.directory))
        return site.view(EAST)["identity"]["unconfirmed"], metrics["meridian_iam_changes_unconfirmed"]

    names = (f"user-{n}" for n in range(1000))
    wait_until(lambda: replication(iam.create_user(UserName=next(names))) == "safe", "a change is safe")
    assert "x-meridian-replication" not in iam.list_users()["ResponseMetadata"]["HTTPHeaders"]
    site.kill(WEST)
    for _ in range(2):
        assert replication(iam.create_user(UserName=next(names))) == "unconfirmed"
    assert unconfirmed() == (2, 2)
    assert "unconfirmed IAM changes (2)" in site.run("status", check=False).stdout
    site.start(*site.of(WEST))
    wait_until(lambda: unconfirmed() == (0, 0), "the Region that returned has confirmed them")


def test_a_failback_returns_the_taken_keys_and_the_home_and_names_what_it_skips(site):
    taken, evicted, own = site.create_key(EAST, WEST), site.create_key(EAST, WEST), site.create_key(WEST, EAST)
    user, access_key = site.create_user(EAST)
    failback = ["region", "failback", "--to", EAST, "--kit", site.kit]
    assert "To fail back by hand" in site.fails(*failback)
    site.kill(EAST)
    site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
    site.run("region", "evict", EAST, "--key", evicted, "--in", WEST, "--confirm", EAST)
    site.client("iam", WEST).delete_access_key(UserName=user, AccessKeyId=access_key[0])
    assert "does not serve" in site.fails(*failback, "--wait", "1s")

    site.start(*site.of(EAST), wait=False)
    assert f"{evicted} skipped: {EAST} has no replica" in site.fails(*failback)
    assert [primary(site, key, WEST) for key in (taken, evicted, own)] == [EAST, WEST, WEST]
    assert outcome(site.kms(EAST, access_key).list_keys) == "UnrecognizedClientException"
    site.create_user(EAST)

    site.replicate(evicted, WEST, EAST)
    assert site.json(*failback)["returned"] == [{"key": evicted, "from": WEST}]
    assert site.run(*failback).stdout.startswith("0 keys returned")
    assert "To fail back by hand" in site.fails("region", "failback", "--to", WEST)
    assert "not a data Region" in site.fails("region", "failback", "--to", WITNESS)


def test_a_deposed_home_is_not_named_and_its_lost_change_is_an_alarm_until_it_is_repeated(site):
    key, (user, access_key) = site.create_key(EAST, WEST), site.create_user(EAST)
    site.run("region", "isolate", EAST)
    assert replication(site.client("iam", EAST).delete_user_policy(UserName=user, PolicyName="kms")) == "unconfirmed"
    tag(site.client("iam", EAST), user, "lost")
    site.run(*PROMOTE_WITH_LOSS, "--kit", site.kit)
    site.client("iam", WEST).tag_user(UserName=user, Tags=[{"Key": "before", "Value": "the return"}])
    failback = ["region", "failback", "--to", EAST, "--kit", site.kit]
    early = site.json(*failback, "--wait", "1s", check=False)
    assert (early["identity_home"], early["access_keys"], len(early["skipped"])) == (None, "", 2)
    for command in (["key", "promote", key], ["region", "promote", "--lost", WEST]):
        assert f"has not learned that {WEST} became" in site.fails(*command, "--in", EAST)

    site.run("region", "return", EAST)
    said = site.fails(*failback)
    assert f"The identity home is {EAST}" in said and user in said and "1 IAM changes" in said
    iam = site.client("iam", EAST)
    iam.tag_user(UserName=user, Tags=[{"Key": "after", "Value": "the return"}])
    assert outcome(site.kms(EAST, access_key).list_keys) == "AccessDeniedException"
    assert "(tag team)" in str(site.view(EAST)["alarms"])
    tag(iam, user, "lost")
    assert "never received" not in site.run(*failback).stderr


@pytest.mark.parametrize("lost", [[EAST], [EAST, WEST, WITNESS]], ids="+".join)
def test_a_recovery_repeats_lost_revocations_and_names_the_other_changes(binary, tmp_path, lost):
    with Production(tmp_path) as site:
        (ann, ann_key), (bob, bob_key), (_, kept) = (site.create_user(EAST) for _ in range(3))
        site.run("region", "isolate", EAST)
        iam = site.client("iam", EAST)
        iam.delete_user_policy(UserName=ann, PolicyName="kms")
        iam.delete_access_key(UserName=bob, AccessKeyId=bob_key[0])
        tag(iam, bob, "lost")
        site.back_up(EAST)
        site.kill(EAST)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        tag(site.client("iam", WEST), ann, "later")
        site.back_up(WEST)
        site.kill(*lost)
        plan = json.dumps(site.recover(*lost))
        assert "its revocation (inline policy kms) is repeated" in plan
        assert "never received its last change (tag team)" in plan
        for region in (EAST, WEST):
            until("ok", site.kms(region, kept).list_keys)
            until("AccessDeniedException", site.kms(region, ann_key).list_keys)
            until("UnrecognizedClientException", site.kms(region, bob_key).list_keys)
        site.create_user(WEST)


def test_another_edit_of_a_lost_tag_keeps_the_alarm_until_the_loss_is_accepted(site):
    (ann, _), (bob, _) = site.create_user(EAST), site.create_user(EAST)
    site.run("region", "isolate", EAST)
    for user in (ann, bob):
        tag(site.client("iam", EAST), user, "lost")
    site.run(*PROMOTE_WITH_LOSS, "--kit", site.kit)
    site.run("region", "return", EAST)
    wait_until(lambda: len(site.view(EAST)["identity"]["lost_changes"]) == 2, "both are named")
    iam = site.client("iam", WEST)
    tag(iam, ann, "another")
    tag(iam, bob, "lost")
    site.create_user(WEST)

    accept = ["region", "accept-iam-loss", "--in", EAST]
    asked = site.fails(*accept)
    assert f"user {ann} " in asked and f"user {bob} " not in asked
    assert "never received" in site.alarms()
    site.run(*accept, "--confirm", EAST)
    assert "never received" not in site.alarms()
    assert "no lost IAM change" in site.run(*accept).stdout


def test_the_revocations_of_a_returning_home_are_repeated_unless_they_conflict(site):
    revocations = Revocations(site)
    users = {how: site.create_user(EAST) for how in REFUSALS}
    kept, kept_key = site.create_user(EAST)
    site.run("region", "isolate", EAST)
    for how, user in users.items():
        revocations.revoke(EAST, user, how)
    status = {"UserName": kept, "AccessKeyId": kept_key[0]}
    site.client("iam", EAST).update_access_key(**status, Status="Inactive")
    site.run(*PROMOTE_WITH_LOSS, "--kit", site.kit)
    site.client("iam", WEST).update_access_key(**status, Status="Active")
    site.run("region", "return", EAST)

    for revoked in revocations.all:
        until(revoked.refusal, site.kms(WEST, revoked.credential).list_keys)
    revocations.check(WEST)
    assert site.view(EAST)["identity"]["lost_changes"] == [f"access key {kept_key[0]} (status)"]
    assert outcome(site.kms(WEST, kept_key).list_keys) == "ok"


def test_of_two_regions_one_alone_calls_no_change_safe(binary, tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        iam, (user, access_key) = site.client("iam", EAST), site.create_user(EAST)
        wait_until(lambda: replication(tag(iam, user, "a")) == "safe", "a change is safe")
        site.kill(WEST)
        assert replication(iam.delete_access_key(UserName=user, AccessKeyId=access_key[0])) == "unconfirmed"


def test_the_alarm_of_an_unsafe_promotion_lasts_until_it_is_acknowledged(binary, tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        key = site.create_key(EAST, WEST)
        site.kill(EAST)
        site.run("key", "promote", key, "--in", WEST, "--unsafe", "--confirm", WEST)
        site.kill(WEST)
        site.start(*site.nodes)
        [alarm] = [alarm for alarm in site.view(WEST)["alarms"] if "without a majority" in alarm]
        assert key in alarm and f"meridian region acknowledge --in {WEST}" in alarm
        assert key in site.run("region", "acknowledge", "--in", WEST).stdout
        site.kill(WEST)
        site.start(*site.of(WEST))
        assert "without a majority" not in site.alarms()


def test_the_removal_of_a_region_asks_about_its_alarm(site):
    user, _ = site.create_user(EAST)
    site.run("region", "isolate", EAST)
    tag(site.client("iam", EAST), user, "lost")
    site.run(*PROMOTE_WITH_LOSS, "--kit", site.kit)
    site.run("region", "return", EAST)
    wait_until(lambda: "never received" in site.alarms(), "the alarm")
    assert f"user {user} " in site.fails("region", "remove", EAST, "--in", WEST)
    assert f"user {user} " in site.run("region", "remove", EAST, "--in", WEST, "--confirm", EAST).stderr


@pytest.mark.full
def test_a_region_of_the_previous_release_follows_a_new_home_and_can_replace_it(binary, tmp_path):
    site = Production(tmp_path, THREE, scheduled_backups=False)
    site.hold_at_level(7, *THREE)
    with site:
        previous, (user, access_key) = site.binaries[SOUTH], site.create_user(EAST)
        site.restart(*site.of(EAST, WEST))
        site.kill(EAST)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        site.client("iam", WEST).delete_access_key(UserName=user, AccessKeyId=access_key[0])
        until("UnrecognizedClientException", site.kms(SOUTH, access_key).list_keys)
        assert site.of(SOUTH)[0].process.args[0] == previous

        site.start(*site.of(EAST))
        site.create_user(WEST)
        site.kill(WEST)
        site.run("region", "promote", "--lost", WEST, "--to", SOUTH, "--kit", site.kit)
        site.start(*site.of(WEST))
        site.create_user(SOUTH)
        for region in THREE:
            assert outcome(site.kms(region, access_key).list_keys) == "UnrecognizedClientException"
        assert site.client("iam", SOUTH).list_groups()["Groups"] == []
        assert "never received" not in site.alarms()


def test_a_recovery_of_both_homes_repeats_a_revocation_in_a_survivors_later_records(binary, tmp_path):
    with Production(tmp_path, THREE, scheduled_backups=False) as site:
        user, access_key = site.create_user(EAST)
        site.run("region", "isolate", EAST)
        site.client("iam", EAST).delete_access_key(UserName=user, AccessKeyId=access_key[0])
        site.back_up(EAST)
        site.kill(EAST)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        site.back_up(WEST)
        site.create_user(WEST, [SOUTH])
        site.kill(WEST)
        site.recover(EAST, WEST, flags=["--unsafe", SOUTH], can_back_up=False)
        for region in THREE:
            until("UnrecognizedClientException", site.kms(region, access_key).list_keys)
