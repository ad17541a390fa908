"""The barrier waits for each kind of background work, and never takes silence for settled."""

import pytest

from harness import settled

CANARY = 'meridian_region_peer_canary_age_seconds{peer="eu-west-1"}'
METRICS = {
    "meridian_node_ready": 1,
    "meridian_node_leader": 1,
    "meridian_node_members_unpinned": 0,
    "meridian_audit_lag_seconds": 0.5,
    CANARY: 0.5,
}
STATUS = {
    "role": "leader",
    "last_log": 9,
    "applied": 9,
    "members": [{"matched": 9}],
    "unsettled_keys": 0,
    "domain_keys": [{}],
    "identity": {"lag": 0, "ready": True},
}


def test_an_idle_region_is_settled():
    assert not [*settled.pending_on_node(METRICS, 1, 1), *settled.pending_in_region(STATUS)]


@pytest.mark.parametrize(
    "name, value",
    [
        ("meridian_node_ready", None),
        ("meridian_node_members_unpinned", 1),
        ("meridian_audit_lag_seconds", 2),
        ("meridian_audit_lag_seconds", None),
        (CANARY, 2),
        (CANARY, None),
    ],
)
def test_a_node_with_late_or_missing_evidence_is_not_settled(name, value):
    metrics = {name: value for name, value in (METRICS | {name: value}).items() if value is not None}
    assert len(list(settled.pending_on_node(metrics, 1, 1))) == 1


@pytest.mark.parametrize(
    "change",
    [
        {"role": "follower"},
        {"applied": 8},
        {"members": [{"matched": 9}, {"matched": None}]},
        {"unsettled_keys": 1},
        {"identity": {"lag": 1, "ready": True}},
        {"identity": {"lag": 0, "ready": False}},
        None,
    ],
)
def test_a_busy_or_silent_region_is_not_settled(change):
    assert len(list(settled.pending_in_region(change and STATUS | change))) == 1


def test_a_closed_audit_file_needs_its_index(tmp_path):
    (tmp_path / "audit").mkdir()
    for name in ("audit-1.jsonl", "audit-1-1.jsonl.zst", "audit-1-1.index", "audit-1-2.jsonl"):
        (tmp_path / "audit" / name).touch()
    assert list(settled.unindexed_audit_files(tmp_path)) == ["audit-1-2.jsonl has no index"]
