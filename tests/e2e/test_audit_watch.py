"""`meridian audit watch` delivers every matching record, or says what it cannot read."""

import json
import random
import re
import shutil
import time
import uuid

import pytest

from harness import audit, identities, settings
from harness.aws_mock import make_tls
from harness.clients import gateway, node, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.load import Load
from harness.watch import Watcher, Webhook

pytestmark = pytest.mark.cluster(3, 1)

HOME, OTHER = settings.REGIONS[:2]
NODES = (1, 2, 3)


@pytest.fixture
def own_cluster(binary, tmp_path, monkeypatch):
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    yield from serve(Cluster(tmp_path / "data", regions=[HOME], nodes=3), settle=False)


def watched_key(kms, folder, **rule):
    """A new key, and the flags for a rule that finds its Encrypt requests by its tag."""
    tag = uuid.uuid4().hex
    key = kms.create_key(Tags=[{"TagKey": "watch", "TagValue": tag}])["KeyMetadata"]["Arn"]
    pattern = {"detail": {"eventName": ["Encrypt"]}, "meridian.keys.tags.watch": [tag]}
    (folder / "rules.json").write_text(json.dumps([{"Name": "used", "EventPattern": pattern, **rule}]))
    return key, ["--rules", folder / "rules.json"]


def encrypt(kms, key, context="x") -> str:
    return kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"c": context})["ResponseMetadata"]["RequestId"]


def request_ids(alerts) -> list[str]:
    return [alert["detail"]["requestID"] for alert in alerts if alert["source"] == "aws.kms"]


def distinct(items) -> list:
    return list(dict.fromkeys(items))


def status_alerts(alerts, number) -> list[str]:
    own = [alert for alert in alerts if alert["source"] == "meridian.watch" and alert["meridian"]["node"] == number]
    return [alert["detail-type"].removeprefix("Audit Log ") for alert in own]


def test_the_built_in_rules_alert_on_misuse_only(cluster, tmp_path):
    iam = identities.iam(cluster)
    name = f"watch-{uuid.uuid4().hex}"
    trust = identities.trust({"AWS": f"arn:aws:iam::{settings.ACCOUNT}:root"})
    role = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName=name, PolicyName="use", PolicyDocument=identities.policy("kms:Encrypt"))
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="assume", PolicyDocument=identities.policy("sts:AssumeRole"))
    sts = identities.sts(cluster, HOME, identities.keys_of(iam.create_access_key(UserName=name)))
    session = identities.session_of(sts.assume_role(RoleArn=role, RoleSessionName="job"))
    # One node serves all requests, so that the order of the alerts is known.
    kms, listed = node(cluster, HOME, 1), identities.client("kms", cluster.api(HOME, 1), HOME, session)
    rules = meridian("audit", "watch", "--print-rules").stdout.replace("arn:aws:iam::111122223333:role/example", role)
    (tmp_path / "rules.json").write_text(rules)
    key = kms.create_key(Tags=[{"TagKey": "sensitive", "TagValue": "True"}])["KeyMetadata"]["Arn"]
    plain = kms.create_key()["KeyMetadata"]["Arn"]

    with Watcher(cluster, tmp_path, "--rules", tmp_path / "rules.json") as watcher:
        encrypt(listed, key)
        encrypt(kms, plain)
        used = encrypt(kms, key, "\u009b2J\u202e")
        for _ in range(12):
            refused(lambda: listed.disable_key(KeyId=key), "AccessDeniedException")
        for value in ("true", "no"):
            tags = [{"TagKey": "sensitive", "TagValue": value}, {"TagKey": "team", "TagValue": "a"}]
            kms.tag_resource(KeyId=key if value == "true" else plain, Tags=tags)
        kms.untag_resource(KeyId=plain, TagKeys=["sensitive"])
        kms.put_key_policy(KeyId=key, Policy=kms.get_key_policy(KeyId=key)["Policy"])
        kms.disable_key(KeyId=key)
        last = kms.schedule_key_deletion(KeyId=key)["ResponseMetadata"]["RequestId"]
        wait_until(lambda: last in str(watcher.alerts()), "the last alert")
        alerts = [alert for alert in watcher.alerts() if key in str(alert) or plain in str(alert)]

    assert [name for alert in alerts for name in alert["meridian"]["rules"]] == [
        "sensitive-key-used",
        "repeated-denials",
        "sensitive-tag-removed",
        "sensitive-tag-removed",
        "key-policy-changed",
        "key-disabled",
        "key-deletion-scheduled",
    ]
    assert alerts[1]["meridian"]["caller"] == role
    [record] = audit.by_request(cluster)[used]
    del alerts[0]["meridian"]
    assert alerts[0] == {
        "version": "0",
        "id": record["eventID"],
        "detail-type": "AWS API Call via CloudTrail",
        "source": "aws.kms",
        "account": settings.ACCOUNT,
        "time": record["eventTime"],
        "region": HOME,
        "resources": [],
        "detail": record,
    }
    assert not {"\u009b", "\u202e"} & set(watcher.stdout.read_text())


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", "\r\n")])
def test_an_invalid_pattern_is_rejected_with_its_position(binary, tmp_path, encoding, newline):
    rules = tmp_path / "rules.json"
    rules.write_text('{"detail": {\n  "eventName": [{"prefx": "De"}]\n}}', encoding=encoding, newline=newline)
    result = meridian("audit", "watch", "--rules", rules, "--data-dir", tmp_path, check=False)
    assert result.returncode == 1
    assert f"{rules}:2:17: /detail/eventName/0: unknown operator `prefx`" in result.stderr


def test_the_rules_in_the_manual_are_valid(binary, tmp_path):
    example = re.search(r"```json\n(.*?)```", (settings.ROOT / "docs/access/alerts.md").read_text(), re.DOTALL)
    (tmp_path / "rules.json").write_text(example[1])
    result = meridian("audit", "watch", "--rules", tmp_path / "rules.json", "--check", "--json")
    assert json.loads(result.stdout) == {"rules": ["bulk-decrypt"], "warnings": []}


def test_a_restart_resumes_from_the_checkpoint(cluster, tmp_path):
    kms = gateway(cluster, OTHER)
    key, flags = watched_key(kms, tmp_path)
    sent = [encrypt(kms, key)]
    with Watcher(cluster, tmp_path, *flags, "--since", "1m", "--region", OTHER) as watcher:
        wait_until(watcher.alerts, "the alert from before the start")
        assert "another watcher" in meridian(*watcher.arguments, check=False).stderr
        watcher.stop()
        sent.append(encrypt(kms, key))
        watcher.start()
        wait_until(lambda: sent[1] in request_ids(watcher.alerts()), "the alert from the downtime")
        assert request_ids(watcher.alerts()) == sent
    assert "no Region `us-west-9`" in meridian(*watcher.arguments, "--in", "us-west-9", check=False).stderr
    watcher.checkpoint.write_text("")
    assert "cannot resume" in meridian(*watcher.arguments, check=False).stderr


def test_a_failing_or_hanging_webhook_loses_nothing(cluster, tmp_path):
    kms = gateway(cluster, OTHER)
    key, flags = watched_key(kms, tmp_path)
    headers = tmp_path / "headers"
    headers.touch(0o600)
    headers.write_text("Authorization: Bearer secret\r\nTitle: Schlüssel\r\n")
    tls = make_tls(tmp_path / "ca.pem", tmp_path / "server.pem", "localhost")
    flags += ["--webhook-headers", headers, "--webhook-timeout", "1s", "--webhook-ca", tmp_path / "ca.pem"]
    with Webhook(tls) as hook, Watcher(cluster, tmp_path, *flags, "--webhook", hook.url) as watcher:
        hook.status = None
        sent = [encrypt(kms, key) for _ in range(20)]
        wait_until(lambda: hook.requests, "a request that hangs")
        hook.status = 403
        wait_until(lambda: "HTTP 403" in watcher.stderr.read_text(), "a request that is refused")
        hook.status = 200
        wait_until(lambda: distinct(request_ids(hook.alerts)) == sent, "all alerts, in order")
    assert set(hook.requests) == {("/hook?token=secret", "Bearer secret")}
    invalid = meridian(*watcher.arguments[:-1], hook.url.replace("http", "htp"), check=False)
    assert "the webhook must be" in invalid.stderr
    assert "secret" not in watcher.stderr.read_text() + invalid.stderr


def test_a_threshold_counts_across_nodes_and_its_alert_survives_a_restart(cluster, tmp_path):
    key, flags = watched_key(gateway(cluster, HOME), tmp_path, Threshold={"Count": 3, "Within": "1h"})
    with Webhook() as hook, Watcher(cluster, tmp_path, *flags, "--webhook", hook.url) as watcher:
        hook.status = 503
        sent = [encrypt(node(cluster, HOME, number), key) for number in NODES]
        wait_until(lambda: hook.requests, "the threshold is reached")
        watcher.stop()
        hook.status = 200
        watcher.start()
        [alerted] = wait_until(lambda: distinct(request_ids(hook.alerts)), "the alert")
    assert alerted in sent


def test_every_record_is_delivered_while_the_watcher_and_nodes_are_killed(own_cluster, tmp_path):
    chance = random.Random(settings.SEED)
    nodes = [node(own_cluster, HOME, number) for number in NODES]
    key, flags = watched_key(nodes[0], tmp_path)
    acknowledged = []

    def work(*_):
        acknowledged.append(encrypt(chance.choice(nodes), key, "x" * 6000))

    with Webhook() as hook, Watcher(own_cluster, tmp_path, *flags, "--webhook", hook.url) as watcher:
        with Load(work, workers=2, tolerate=True, pause_s=0.05):
            for _ in range(settings.rounds("watch_kills", 2, 25)):
                victim = f"{HOME}/{chance.choice(NODES)}"
                for step in (own_cluster.kill, own_cluster.start):
                    step(victim)
                    time.sleep(chance.uniform(0, 1.5))
                    watcher.kill()
                    watcher.start()
                own_cluster.wait_ready()
        last = {encrypt(kms, key) for kms in nodes}
        wait_until(lambda: last <= set(request_ids(hook.alerts)), "the last record of each node", 180)

    assert acknowledged and set(acknowledged) <= set(request_ids(hook.alerts))
    for number in NODES:
        files = audit.files_in(own_cluster.data_dir / HOME / f"node-{number}/data/audit")
        records = [json.loads(line) for path in files for line in audit.whole_lines(path)]
        expected = [r["requestID"] for r in records if r["eventName"] == "Encrypt" and key in str(r.get("resources"))]
        assert distinct(request_ids(a for a in hook.alerts if a["meridian"]["node"] == number)) == expected
        assert "Gap" not in status_alerts(hook.alerts, number)
    print(f"{len(acknowledged)} requests, {len(hook.alerts)} alerts, {len(audit.files(own_cluster))} files")


def test_a_lost_node_is_reported_and_its_records_come_from_the_copy(own_cluster, tmp_path):
    kms = node(own_cluster, HOME, 3)
    key, flags = watched_key(kms, tmp_path)
    with Watcher(own_cluster, tmp_path, *flags, "--unreadable-after", "1s") as watcher:
        sent = [encrypt(kms, key)]
        wait_until(lambda: request_ids(watcher.alerts()), "the first alert")
        watcher.stop()
        sent.append(encrypt(kms, key))
        copies = f"{HOME}/*/data/audit-copies/3/*.part"
        wait_until(lambda: any(sent[1] in p.read_text() for p in own_cluster.data_dir.glob(copies)), "a copy")
        own_cluster.kill(f"{HOME}/3")
        shutil.rmtree(own_cluster.data_dir / HOME / "node-3" / "data")
        watcher.start()
        wait_until(lambda: status_alerts(watcher.alerts(), 3)[-1:] == ["Unreadable"], "the node is reported")
        own_cluster.local("start", f"{HOME}/3", check=False)
        meridian("node", "replace", 3, "--in", HOME, "--data-dir", own_cluster.data_dir)
        own_cluster.wait_ready()
        sent.append(encrypt(kms, key))
        wait_until(lambda: set(request_ids(watcher.alerts())) == set(sent), "the records of both logs")
        assert set(status_alerts(watcher.alerts(), 3)) == {"Unreadable", "Readable", "Gap"}


@pytest.mark.slow
def test_a_watcher_that_restarts_during_an_outage_reports_the_region(own_cluster, tmp_path):
    with Watcher(own_cluster, tmp_path, "--unreadable-after", "1s") as watcher:
        watcher.kill()
        own_cluster.kill(HOME)
        watcher.start()
        wait_until(lambda: status_alerts(watcher.alerts(), None) == ["Unreadable"], "the Region is reported")
        own_cluster.start(HOME)
        wait_until(lambda: status_alerts(watcher.alerts(), None) == ["Unreadable", "Readable"], "it is back")


@pytest.mark.full
def test_a_backlog_does_not_grow_the_watchers_memory(own_cluster, tmp_path):
    kms = node(own_cluster, HOME, 1)
    key, flags = watched_key(kms, tmp_path)
    with Webhook() as hook, Watcher(own_cluster, tmp_path, *flags, "--webhook", hook.url) as watcher:
        hook.status = 503
        sent = [encrypt(kms, key)]
        wait_until(lambda: hook.requests, "the first attempt")
        before = watcher.heap_bytes()
        sent += [encrypt(kms, key, "x" * 6000) for _ in range(3000)]
        grown = watcher.heap_bytes() - before
        print(f"heap: {before} bytes, and {grown} more with the backlog")
        assert grown < 3000 * 6000 / 2
        hook.status = 200
        wait_until(lambda: request_ids(hook.alerts) == sent, "the whole backlog", 240, every_s=1)


@pytest.mark.parametrize("command", [["who", "root"], ["denied"], ["tail"]])
def test_queries_accept_region_for_in(cluster, command):
    kms = gateway(cluster, OTHER)
    key = kms.create_key()["KeyMetadata"]["Arn"]
    refused(lambda: kms.cancel_key_deletion(KeyId=key), "KMSInvalidStateException")
    for region in (HOME, OTHER):
        result = meridian("audit", *command, "--region", region, "--data-dir", cluster.data_dir, "--json")
        assert (key in result.stdout) == (region == OTHER)
