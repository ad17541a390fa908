"""The alerting rules for Prometheus: each fires for what it is meant for, and not when all is well."""

import json
import os
import re
import subprocess

import pytest
import yaml
from harness import settings
from harness.prometheus import program
from reference import metrics

RULES = settings.ROOT / "deploy" / "prometheus" / "alerts.yml"
CALLS = "meridian_api_calls_total"
BUCKETS = 'meridian_api_call_seconds_bucket{operation="Encrypt",le="%s"}'
# The longest that an alert waits is a day. Values come every five minutes; `a+bxN` begins at a and grows by b.
LONG, LATER = "x320", "26h"
WELL = {
    CALLS + '{error=""}': "0+3000",
    CALLS + '{error="KMSInternalException"}': "0+3",
    CALLS + '{error="ThrottlingException",operation="Encrypt"}': "0+30",
    BUCKETS % "0.25": "0+3000",
    BUCKETS % "0.5": "0+3000",
    BUCKETS % "+Inf": "0+3000",
    "meridian_node_ready": "1+0",
    "up": "1+0",
    "meridian_node_admitted": "1+0",
    "meridian_disk_free_bytes": "9e9+0",
    "meridian_disk_reserve_bytes": "1e9+0",
    "meridian_certificate_end_seconds": "9e9+0",
    "meridian_backup_overdue": "0+0",
    "meridian_region_excluded": "0+0",
    "meridian_region_peer_canary_age_seconds": "2+0",
    "meridian_region_rotation_wait_seconds": "0+0",
    'meridian_region_peer_messages_refused_total{reason="removed"}': "7+0",
    "meridian_region_alarms_total": "1+0",
    "meridian_region_alarms_unacknowledged": "0+0",
    "meridian_region_time_held_back_seconds": "3+0",
    "meridian_region_directory_proposed": "0+0",
    "meridian_access_key_days_left": "88+0",
    "meridian_audit_lag_seconds": "1+0",
    "meridian_audit_files_damaged": "0+0",
    "meridian_node_foreign_nodes": "0+0",
    "meridian_node_differing_members": "0+0",
    "meridian_backup_foreign_files": "0+0",
    "meridian_backup_unreadable_files": "0+0",
    "meridian_keys_lease_expired": "0+0",
    "meridian_root_keys": "1+0",
    "meridian_root_key_tokens_failing": "0+0",
    'meridian_failover_risks{kind="iam_cannot_move"}': "1+0",
    'meridian_failover_risks{kind="no_majority"}': "1+0",
}
ILL = {
    "MeridianIamCannotFailOver": {'meridian_failover_risks{kind="no_majority"}': "0+0"},
    "MeridianCallsFail": {CALLS + '{error="KMSInternalException"}': "0+300"},
    "MeridianCallsSlow": {BUCKETS % "0.25": "0+2900"},
    "MeridianCallsThrottled": {CALLS + '{error="ThrottlingException",operation="Encrypt"}': "0+3000"},
    "MeridianNodeNotReady": {"meridian_node_ready": "0+0"},
    "MeridianNodeNotAdmitted": {"meridian_node_admitted": "0+0"},
    "MeridianDiskNearlyFull": {"meridian_disk_free_bytes": "1.5e9+0"},
    "MeridianCertificateEnds": {"meridian_certificate_end_seconds": "5e6+0"},
    "MeridianBackupOverdue": {"meridian_backup_overdue": "1+0"},
    "MeridianRegionExcluded": {"meridian_region_excluded": "1+0"},
    "MeridianRegionBehind": {"meridian_region_peer_canary_age_seconds": "61+0"},
    "MeridianRotationWaits": {"meridian_region_rotation_wait_seconds": "3601+0"},
    "MeridianMessagesRefused": {'meridian_region_peer_messages_refused_total{reason="removed"}': "0+1"},
    "MeridianProtocolAlarm": {"meridian_region_alarms_total": "0+1"},
    "MeridianClocksDisagree": {"meridian_region_time_held_back_seconds": "3601+0"},
    "MeridianDirectoryUndecided": {"meridian_region_directory_proposed": "1+0"},
    "MeridianAuditNotRemembered": {"meridian_audit_lag_seconds": "3601+0"},
    "MeridianAuditFileDamaged": {"meridian_audit_files_damaged": "1+0"},
    "MeridianAccessKeysAge": {"meridian_access_key_days_left": "59+0"},
    "MeridianTokenFails": {"meridian_root_key_tokens_failing": "1+0"},
    "MeridianSecondHistory": {"meridian_node_foreign_nodes": "1+0"},
    "MeridianStatesDiffer": {"meridian_node_differing_members": "1+0"},
    "MeridianBackupForeignFiles": {"meridian_backup_foreign_files": "1+0"},
    "MeridianBackupUnreadableFiles": {"meridian_backup_unreadable_files": "1+0"},
    "MeridianKeyLeaseExpired": {"meridian_keys_lease_expired": "1+0"},
    "MeridianRootKeysOpen": {"meridian_root_keys": "2+0"},
    "MeridianAlarm": {"meridian_node_alarms": "1+0"},
    "MeridianMemberNotPinned": {"meridian_node_members_unpinned": "1+0"},
    "MeridianRewrapStuck": {"meridian_domain_key_materials_waiting": "1+0"},
}

ABSENCE = {"MeridianNodeDown", "MeridianRegionDown", "MeridianNoNodes", "MeridianNoBackup"}


@pytest.fixture(scope="module")
def promtool(tmp_path_factory):
    return program("promtool", tmp_path_factory.mktemp("alerts"))


def rules() -> list[dict]:
    return [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]


def labels(series: dict[str, str]) -> dict[str, str]:
    """Those that an alert keeps."""
    found = re.findall(r'(\w+)="([^"]*)"', next(iter(series)))
    return {name: value for name, value in found if name in ("operation", "reason")}


def case(trouble: str) -> dict:
    """With one trouble, one alert."""
    ill = ILL[trouble]
    series = [{"series": name, "values": value + LONG} for name, value in (WELL | ill).items()]
    expected = []
    for rule in rules():
        alert = {"exp_labels": rule["labels"] | labels(ill), "exp_annotations": rule["annotations"]}
        fires = [alert] if rule["alert"] == trouble else []
        expected.append({"eval_time": LATER, "alertname": rule["alert"], "exp_alerts": fires})
    return {"interval": "5m", "input_series": series, "alert_rule_test": expected}


def run(promtool, tmp_path, cases: list[dict], interval: str):
    # JSON is YAML.
    file = tmp_path / "cases.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": interval, "tests": cases}))
    # promtool evaluates one rule at a time, so further threads only spin and collect garbage.
    env = os.environ | {"GOMAXPROCS": "1", "GOGC": "400"}
    for command in (["check", "rules", RULES], ["test", "rules", file]):
        done = subprocess.run([promtool, *command], env=env, capture_output=True, text=True, timeout=280, check=False)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]


@pytest.mark.slow
def test_every_alert_fires_for_its_own_trouble_alone(promtool, tmp_path):
    assert {rule["alert"] for rule in rules()} == set(ILL) | ABSENCE
    run(promtool, tmp_path, [case(trouble) for trouble in ILL], "5m")


def node(number: int, region: str = "us-east-1", role: str = "data", **values: str) -> list[dict]:
    """The series of one node, a value each minute. It runs for an hour unless `values` say otherwise."""
    target = f'job="kms",instance="{region}/{number}"'
    values = {"up": "1x60", "meridian_node_ready": "1x60", "meridian_node_info": "1x60"} | values
    info = {"meridian_node_info": f',kms_deployment="d",kms_region="{region}",kms_role="{role}"'}
    return [{"series": f"{name}{{{target}{info.get(name, '')}}}", "values": value} for name, value in values.items()]


def expect(series: list[dict], at: str, *firing: tuple[str, str]) -> dict:
    """Exactly these alerts fire, each given by its name and its instance or Region."""
    query = 'count by (alertname, instance, kms_region) (ALERTS{alertstate="firing"})'
    samples = []
    for name, subject in firing:
        label = "instance" if "/" in subject else "kms_region"
        about = f',{label}="{subject}"' if subject else ""
        samples.append({"labels": f'{{alertname="{name}"{about}}}', "value": 1})
    test = {"expr": query, "eval_time": at, "exp_samples": samples}
    return {"interval": "1m", "input_series": series, "promql_expr_test": [test]}


BACKED_UP = {"meridian_backup_age_seconds": "3x60"}
# After ten minutes the scrapes fail, or service discovery drops the target.
DIES = {"up": "1x10 0x50", "meridian_node_ready": "1x10 stale", "meridian_node_info": "1x10 stale"}
DROPPED = DIES | {"up": "1x10 stale"}


def test_dead_nodes_raise_alerts(promtool, tmp_path):
    down = [("MeridianNodeDown", f"us-east-1/{number}") for number in (1, 2, 3)]
    region = ("MeridianRegionDown", "us-east-1")
    dead = node(1, **DIES, meridian_backup_age_seconds="3x10 stale") + node(2, **DIES) + node(3, **DIES)
    other_job = [{"series": 'up{job="database",instance="db/1"}', "values": "0x60"}]
    cases = [
        expect(dead, "9m"),
        expect(dead, "20m", *down, region, ("MeridianNoNodes", "")),
        expect(node(1, **BACKED_UP) + node(2, **DIES) + other_job, "50m", down[1]),
        expect(node(1, **DROPPED) + node(1, "eu-west-1", **BACKED_UP), "14m", region),
        expect(node(1, **BACKED_UP) + node(2, **DROPPED), "50m"),
        expect(other_job, "5m", ("MeridianNoNodes", "")),
    ]
    run(promtool, tmp_path, cases, "1m")


def test_a_region_without_any_backup_raises_an_alert_whoever_leads(promtool, tmp_path):
    alert = ("MeridianNoBackup", "us-east-1")
    others = node(1, "eu-west-1", **BACKED_UP) + node(1, "eu-central-1", "witness")
    # Each leader starts its own wait for `meridian_backup_overdue`.
    failing = node(1, meridian_backup_overdue="0x4 1x4 stale") + node(2, meridian_backup_overdue="_x10 0x4 1x4")
    handed_over = node(1, meridian_backup_age_seconds="3x20 stale") + node(2, meridian_backup_age_seconds="_x23 3x37")
    cases = [expect(node(1) + others, "18m", alert), expect(failing, "18m", alert), expect(handed_over, "40m")]
    run(promtool, tmp_path, cases, "1m")


def test_a_pending_alert_stays_while_its_node_is_down_and_ends_when_the_node_recovers(promtool, tmp_path):
    overdue = {"meridian_backup_overdue": "0x7 1x2 stale _x18 0x30", "up": "1x10 0x18 1x30"}
    series = node(1, **overdue) + node(2, **BACKED_UP)
    firing = [(name, "us-east-1/1") for name in ("MeridianNodeDown", "MeridianBackupOverdue")]
    run(promtool, tmp_path, [expect(series, "25m", *firing), expect(series, "35m")], "1m")


def test_the_rules_ask_for_metrics_that_exist():
    asked = {re.sub("_bucket$", "", name) for rule in rules() for name in re.findall(r"meridian_\w+", rule["expr"])}
    assert asked <= set(metrics.families())
