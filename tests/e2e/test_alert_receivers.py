"""The alerts of `meridian audit watch` reach the receivers that people use."""

import json
import os
import time

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding

from harness import alertmanager, identities, settings
from harness.clients import gateway, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.key_stop import confirmed
from harness.watch import Watcher, Webhook

HOME, OTHER = settings.REGIONS[:2]


@pytest.fixture(scope="module")
def regions(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("receivers") / "data", (HOME, OTHER), nodes=1))


@pytest.fixture
def kms(regions):
    return gateway(regions, HOME)


def imported_key(kms) -> str:
    key = kms.create_key(Origin="EXTERNAL")["KeyMetadata"]["Arn"]
    given = kms.get_parameters_for_import(KeyId=key, WrappingAlgorithm="RSAES_OAEP_SHA_256", WrappingKeySpec="RSA_2048")
    oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
    wrapped = serialization.load_der_public_key(given["PublicKey"]).encrypt(os.urandom(32), oaep)
    expiry = time.time() + 20 * 86_400
    kms.import_key_material(KeyId=key, ImportToken=given["ImportToken"], EncryptedKeyMaterial=wrapped, ValidTo=expiry)
    return key


def rule_flags(folder, **patterns) -> list:
    (folder / "rules.json").write_text(json.dumps([{"Name": k, "EventPattern": v} for k, v in patterns.items()]))
    return ["--rules", folder / "rules.json", "--since", "1h"]


@pytest.mark.slow
def test_a_real_alertmanager_shows_an_alert_for_each_built_in_rule(regions, kms, tmp_path):
    key = kms.create_key(MultiRegion=True, Tags=[{"TagKey": "sensitive", "TagValue": "true"}])["KeyMetadata"]["KeyId"]
    kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"c": "<!channel>\u202e"})
    kms.replicate_key(KeyId=key, ReplicaRegion=OTHER)
    confirmed(regions, "stop", key)
    confirmed(regions, "resume", key)
    other = imported_key(kms)
    kms.untag_resource(KeyId=other, TagKeys=["sensitive"])
    allow = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "NotAction": "kms:Encrypt", "Resource": "*"}
    kms.put_key_policy(KeyId=other, Policy=identities.document([allow]))
    for _ in range(10):
        refused(lambda: kms.encrypt(KeyId=other, Plaintext=b"x"), "AccessDeniedException")
    kms.disable_key(KeyId=other)
    kms.delete_imported_key_material(KeyId=other)
    kms.schedule_key_deletion(KeyId=other)
    rules = set(json.loads(meridian("audit", "watch", "--check", "--json").stdout)["rules"])
    assert rules >= {"sensitive-key-replicated", "key-resumed", "key-material-deleted"}
    # These need a deployment with a recovery kit.
    rules -= {"key-rescued", "kit-changed", "region-readmitted", "theft-reported", "exposure-acknowledged"}
    with (
        alertmanager.running(tmp_path) as url,
        Watcher(regions, tmp_path, "--since", "1h", "--webhook", url, "--webhook-format", "alertmanager"),
    ):
        wait_until(lambda: alertmanager.firing(url) >= rules, "an alert for each rule")


def test_slack_and_pagerduty_get_their_own_formats(regions, kms, tmp_path):
    key = kms.create_key()["KeyMetadata"]["Arn"]
    flags = rule_flags(tmp_path, **{"<new>": {"meridian.keys.arn": [key]}})
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text("\ufeff" + "k" * 32 + "\r\n")

    def first_alert(name, *more):
        (tmp_path / name).mkdir()
        words = [*flags, *more, "--webhook-format", name]
        with Webhook() as hook, Watcher(regions, tmp_path / name, *words, "--webhook", hook.url):
            return wait_until(lambda: hook.alerts, "an alert")[0]

    assert first_alert("slack")["text"].startswith(f"&lt;new&gt;: CreateKey in {HOME}, node 1, key {key}")
    page = first_alert("pagerduty", "--routing-key-file", tmp_path / "key")
    assert (page["routing_key"], page["event_action"]) == ("k" * 32, "trigger")
    assert page["dedup_key"] == page["payload"]["custom_details"]["detail"]["eventID"]
    assert key in page["payload"]["summary"] and page["payload"]["source"] and page["payload"]["severity"] == "critical"


def test_a_refused_alert_is_kept_and_does_not_block_the_next(regions, kms, tmp_path):
    keys = [kms.create_key()["KeyMetadata"]["Arn"] for _ in range(2)]
    flags = rule_flags(tmp_path, new={"meridian.keys.arn": keys})
    with Webhook() as hook:
        hook.script = [(429, {"Retry-After": "1"}, "slow down"), (400, {}, "bad field in \\/hook?token=secret\x1b")]
        with Watcher(regions, tmp_path, *flags, "--webhook", hook.url) as watcher:
            wait_until(lambda: keys[1] in str(hook.alerts), "the second alert")
    letter = json.loads((tmp_path / "checkpoint.json.dead-letters").read_text())
    assert keys[0] in str(letter["alert"]) and "400 Bad Request: bad field" in letter["reason"]
    assert hook.alerts[0]["detail-type"] == "Alert Refused" and letter["alert"]["id"] in str(hook.alerts[0])
    log = watcher.stderr.read_text()
    assert "slow down. Retrying in 1s" in log and letter["reason"] in log
    assert "secret" not in log and "\x1b" not in log


def test_a_firewall_blocks_one_alert_and_a_wrong_format_makes_alerts_wait(regions, kms, tmp_path):
    keys = [kms.create_key()["KeyMetadata"]["Arn"] for _ in range(22)]
    flags = rule_flags(tmp_path, new={"meridian.keys.arn": keys})
    forbidden = [(403, {}, "blocked")] * 5
    with Webhook() as hook:
        hook.script = [*forbidden, (200, {}, ""), *forbidden, *[(400, {}, "wrong format")] * 42]
        with Watcher(regions, tmp_path, *flags, "--webhook", hook.url) as watcher:
            wait_until(lambda: "refuses every alert" in watcher.stderr.read_text(), "the alerts wait")
    letters = (tmp_path / "checkpoint.json.dead-letters").read_text().splitlines()
    assert len(letters) == 21 and "403 Forbidden" in letters[0]


def test_rules_on_the_events_of_kms_fire(regions, kms, tmp_path):
    rotated, deleted = (kms.create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    expected = {
        "KMS CMK Rotation": rotated,
        "KMS CMK Deletion": deleted,
        "KMS Imported Key Material Expiration": imported_key(kms),
    }
    kms.rotate_key_on_demand(KeyId=rotated)
    kms.schedule_key_deletion(KeyId=deleted, PendingWindowInDays=7)
    flags = rule_flags(tmp_path, own={"detail-type": list(expected)}, every={"source": ["aws.kms"]})
    with Watcher(regions, tmp_path, *flags) as watcher:

        def own():
            return [alert for alert in watcher.alerts() if alert["detail-type"] in expected]

        regions.advance_clock("21d")
        wait_until(lambda: {it["detail-type"]: it["resources"][0] for it in own()} == expected, "the three events")
        for alert in own():
            assert alert["detail"] == {"key-id": alert["resources"][0].split("/")[1]}
            assert alert["meridian"]["rules"] == ["own"]
            assert {it["detail-type"] for it in watcher.alerts() if it["id"] == alert["id"]} == {alert["detail-type"]}
        seen = {f"detail.{name}": [{"exists": True}] for it in watcher.alerts() for name in it["detail"]}
    # No field of a real event is reported as misspelt.
    flags = rule_flags(tmp_path, real={"$or": [{k: v} for k, v in seen.items()]}, typo={"meridian.calller": ["a"]})
    [warning, _] = meridian("audit", "watch", *flags, "--check", check=False).stderr.splitlines()
    assert "rule `typo`: it cannot match" in warning
