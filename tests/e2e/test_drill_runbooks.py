"""A drill judges a failover runbook by every key of the lost Region."""

import contextlib
import subprocess
import sys

import pytest

from harness import settings
from harness.cluster import meridian
from harness.drills import drill, held, measure, write_drill

HOME, OTHER, THIRD = settings.REGIONS
EVERY_KEY = f"the runbook promotes every drill key of {HOME}"
HOLD = {"hold": "1s"}
# Moves one key and prints the others. After a HOLD, the longest rotation period marks the key that the
# drill's change prober follows, whose promotion hides the others from it.
MOVE_ONE = f"""
import boto3, subprocess, sys
kms = boto3.client("kms", region_name="{THIRD}")
keys = [kms.describe_key(KeyId=it["KeyId"])["KeyMetadata"] for it in kms.list_keys()["Keys"]]
keys = [it for it in keys if it["MultiRegion"] and it["MultiRegionConfiguration"]["PrimaryKey"]["Region"] == "{HOME}"]
keys.sort(key=lambda it: -kms.get_key_rotation_status(KeyId=it["KeyId"]).get("RotationPeriodInDays", 0))
first, *others = [it["KeyId"] for it in keys]
subprocess.run(["meridian", "key", "promote", first, "--in", "{THIRD}"], check=True, stdout=subprocess.DEVNULL)
print(*others)
"""


@pytest.fixture
def move_one(binary, tmp_path):
    (tmp_path / "move_one.py").write_text(MOVE_ONE)
    return {"run": f"{sys.executable} {tmp_path / 'move_one.py'}"}


def rehearse(tmp_path, *steps, expect=0):
    file = write_drill(tmp_path, *steps, topology={"nodes": 1}, load={"rate": 5, "keys": 2})
    return drill(tmp_path / "store", file, "--allow-commands", expect=expect)


@contextlib.contextmanager
def triggered_failover(tmp_path):
    """Yields a shell command. HOME fails over two seconds after it, outside the drill's processes."""
    wait = "for _ in $(seq 1200); do [ -s trigger ] && break; sleep 0.1; done; sleep 2"
    promote = f'{settings.BINARY} region promote --lost {HOME} --to {THIRD} --data-dir "$(cat trigger)"'
    with subprocess.Popen(["sh", "-c", f"{wait}; [ -s trigger ] && {promote}"], cwd=tmp_path):
        yield f"echo $MERIDIAN_DATA_DIR > {tmp_path}/trigger"


def failures(report):
    return {check["name"]: check["detail"] for check in report["checks"] if not check["held"]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        ({"kill": HOME}, [{"start": HOME}]),
        ({"isolate": HOME}, []),
        ({"fail-calls": {"error": "KMSInternalException", "region": HOME}}, []),
    ],
)
def test_a_key_left_in_the_lost_region_fails_the_drill(tmp_path, move_one, fault, repair):
    report = rehearse(tmp_path, HOLD, fault, move_one, HOLD, *repair, expect=1)
    left = report["steps"][2]["output"].split()[-1]
    assert failures(report) == {EVERY_KEY: f"1 key left behind: `{left}`"}
    assert report["figures"]["promotion_ms"] is None
    assert measure(report, "control RTO", "fault")["until_ms"] >= report["steps"][3]["to_ms"]


@pytest.mark.slow
@pytest.mark.parametrize("last", ["run", "promote"])
def test_a_failover_in_several_steps_lasts_until_its_last_key(tmp_path, move_one, last):
    finish = move_one if last == "run" else {"promote": {"from": HOME, "to": THIRD}}
    report = rehearse(tmp_path, HOLD, {"kill": HOME}, move_one, HOLD, finish)
    *_, first, _, second = report["steps"]
    promotion = measure(report, "promotion", "fault")
    assert measure(report, "control RTO", "fault")["until_ms"] > second["from_ms"]
    assert promotion["from_ms"] < first["to_ms"] and promotion["until_ms"] > second["from_ms"]
    assert held(report, EVERY_KEY)
    if last == "run":
        [warning] = report["warnings"]
        assert warning.startswith(f"the runbook left the identity home in {HOME}")
        for name in ("timeline.txt", "report.html"):
            assert "left the identity home" in (tmp_path / "store/ours/latest" / name).read_text()
    else:
        assert "warnings" not in report


@pytest.mark.slow
def test_a_failover_that_a_command_only_triggers_is_timed_until_its_last_key(tmp_path, move_one):
    with triggered_failover(tmp_path) as trigger:
        report = rehearse(tmp_path, HOLD, {"kill": HOME}, move_one, {"run": f"sh -c '{trigger}'"}, {"hold": "10s"})
    *_, command, hold = report["steps"]
    assert command["from_ms"] + 2000 < measure(report, "promotion", "fault")["until_ms"] < hold["from_ms"] + 10_000
    assert held(report, EVERY_KEY) and "warnings" not in report


@pytest.mark.slow
def test_a_failover_that_the_faults_own_command_triggers_counts_during_a_step_that_fails(binary, tmp_path):
    in_vain = {"wait-until": {"condition": "serving", "in": HOME, "within": "10s"}}
    with triggered_failover(tmp_path) as trigger:
        kill = {"run": f"sh -c 'meridian local kill {HOME} && {trigger}'"}
        report = rehearse(tmp_path, kill, HOLD, in_vain, expect=1)
    assert held(report, EVERY_KEY) and "warnings" not in report


@pytest.mark.slow
def test_the_identity_home_may_move_a_step_after_the_last_key(tmp_path, move_one):
    with triggered_failover(tmp_path) as trigger:
        steps = [HOLD, {"kill": HOME}, move_one, move_one, {"run": f"sh -c '{trigger}'"}, {"hold": "10s"}]
        report = rehearse(tmp_path, *steps)
    assert held(report, EVERY_KEY) and "warnings" not in report


@pytest.mark.slow
def test_a_runbook_may_fail_over_to_a_former_primary(binary, tmp_path):
    steps = [
        {"update-primary": {"from": HOME, "to": OTHER}},
        {"kill": OTHER},
        {"run": f"meridian region promote --lost {OTHER} --to {HOME}"},
        HOLD,
        {"rotate": {"in": HOME}},
        {"start": OTHER},
        {"run": "true"},
    ]
    assert held(rehearse(tmp_path, *steps), f"promotes every drill key of {OTHER}")


@pytest.mark.slow
def test_a_script_that_an_earlier_step_creates_may_move_one_key_of_a_healthy_region(tmp_path, move_one):
    create = {"run": f"ln -s /usr/bin/env {tmp_path / 'env'}"}
    report = rehearse(tmp_path, create, {"run": f"{tmp_path / 'env'} {move_one['run']}"})
    assert "warnings" not in report


@pytest.mark.slow
def test_a_promotion_to_the_wrong_region_is_named_and_timed_without_the_rest_of_its_script(binary, tmp_path):
    script = {"run": f"sh -c 'meridian region promote --lost {HOME} --to {OTHER} && sleep 3'"}
    report = rehearse(tmp_path, {"kill": HOME}, script, {"rotate": {"in": THIRD}}, expect=1)
    assert measure(report, "promotion", "fault")["until_ms"] < report["steps"][1]["to_ms"] - 1000
    assert list(failures(report).values()) == [f"{THIRD} is primary of no key; {OTHER} is primary of 3 keys"]
    assert "warnings" not in report
    timeline = (tmp_path / "store/ours/latest/timeline.txt").read_text()
    assert f'end of the fault "{HOME}/1: killed"' in timeline and " 1 nodes" not in timeline


@pytest.mark.parametrize("program", ["./failovr.sh", "failovr", "./ours.toml"])
def test_a_missing_program_is_refused_before_a_cluster_starts(binary, tmp_path, monkeypatch, program):
    monkeypatch.chdir(tmp_path)
    file = write_drill(tmp_path, {"kill": HOME}, {"run": f"{program} {HOME}"}, topology={"nodes": 1})
    result = meridian("drill", "run", file, "--allow-commands", check=False)
    assert result.returncode == 1 and f"line 6: `{program}` is missing or not executable" in result.stderr
    assert not (tmp_path / "store").exists()
