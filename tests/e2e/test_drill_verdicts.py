"""A drill says only what it has measured, and rehearses the user's own commands."""

import json
import signal
import time

import pytest

from harness import settings
from harness.cluster import Cluster, meridian
from harness.drills import Running, drill, measure, on, write_drill
from harness.fixtures import serve
from harness.judging import require, until_judged

HOME, OTHER, _ = settings.REGIONS
DECRYPT_OUTAGE = {"fail-calls": {"error": "KMSInternalException", "operations": ["Decrypt"]}}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("verdicts") / "data", settings.REGIONS, nodes=1))


def test_quick_does_not_judge_an_outage_that_it_shortened(cluster, tmp_path):
    targets = {"crypto-rto": "12s", "failed-calls": 300, "rpo": 0}
    file = write_drill(tmp_path, DECRYPT_OUTAGE, {"hold": "15s"}, {"heal": []}, targets=targets)
    report = drill(tmp_path / "store", file, "--quick", *on(cluster))
    assert {"crypto RTO", "failed calls"} <= set(report["not_judged"]) and "RPO" not in report["not_judged"]
    assert "reached" not in measure(report, "crypto RTO", "fault")
    requests = [json.loads(line) for line in (tmp_path / "store/ours/latest/requests.jsonl").read_text().splitlines()]
    failed = [it for it in requests if it["kind"] in ("encrypt", "decrypt", "decrypt-earlier") and not it["served_by"]]
    assert len(failed) == measure(report, "failed calls", "throughout")["value"] > 0


@pytest.mark.parametrize("fault", [DECRYPT_OUTAGE, {"fail-calls": {"silence": True}}], ids=["errors", "silence"])
def test_the_rto_of_an_outage_that_a_signal_interrupts_is_unknown(cluster, tmp_path, fault):
    hang = tmp_path / "hang"
    probe = f"sh -c 'while test -e {hang}; do sleep 1; done'"
    file = write_drill(tmp_path, {"hold": "500ms"}, fault, {"hold": "10m"})
    with Running(tmp_path / "store", file, "--probe-command", probe, *on(cluster)) as running:
        running.until("step 3 of 3")
        hang.touch()
        time.sleep(3)
        _, printed = running.interrupt(signal.SIGTERM)
    latest = tmp_path / "store/ours/latest"
    report = json.loads((latest / "report.json").read_text())
    assert (report["figures"]["crypto_rto_ms"], report["figures"]["crypto_rto_at_return_ms"]) == (None, None)
    assert report["application"]["rto_ms"] is None
    assert "unknown" in meridian("drill", "trend", "ours", "--store", tmp_path / "store").stdout
    assert "crypto RTO unknown" in " ".join(printed.split())
    assert "<b>unknown</b><strong>crypto RTO" in (latest / "report.html").read_text()
    assert 'name="crypto RTO" value="unknown"' in (latest / "junit.xml").read_text()


def test_a_load_that_is_too_low_for_the_target_gets_a_warning(cluster, tmp_path):
    file = write_drill(tmp_path, {"hold": "2s"}, load={"rate": 1}, targets={"crypto-rto": "100ms"})
    [warning] = drill(tmp_path / "store", file, "--seed", 22, *on(cluster), expect=1)["warnings"]
    assert "raise `rate`" in warning


def test_an_outage_before_the_first_fault_gets_a_warning(cluster, tmp_path):
    cluster.local("fail-calls", "--error", "KMSInternalException", "--operation", "Decrypt", "--times", 60)
    file = write_drill(tmp_path, {"hold": "4s"}, {"run": "true"})
    [warning] = drill(tmp_path / "store", file, "--allow-commands", *on(cluster))["warnings"]
    assert "failed before the first fault" in warning


def test_a_target_missed_while_the_machine_stalls_is_inconclusive(cluster, tmp_path):
    file = write_drill(tmp_path, {"hold": "500ms"}, {"hold": "3s"}, targets={"crypto-rto": "1.5s"})
    with Running(tmp_path / "store", file, *on(cluster)) as running:
        running.until("step 2 of 2")
        running.process.send_signal(signal.SIGSTOP)
        time.sleep(2)
        running.process.send_signal(signal.SIGCONT)
        code, printed = running.end()
    report = json.loads((tmp_path / "store/ours/latest/report.json").read_text())
    assert (code, report["verdict"]) == (3, "inconclusive"), printed
    assert "INCONCLUSIVE" in printed and "too slow to judge" in printed and "FAILED" not in printed


@pytest.mark.slow
def test_failed_requests_count_as_latency_and_earlier_faults_stay(cluster, tmp_path):
    cluster.local("delay", HOME, OTHER, "1ms")
    steps = [{"fail-calls": {"silence": True}}, {"run": "true"}, {"hold": "10s"}]
    file = write_drill(tmp_path, *steps, targets={"p99": "8s"})

    def case():
        report = drill(tmp_path / "store", file, "--allow-commands", "--rate", 5, *on(cluster), expect=1)
        assert measure(report, "p99 of calls", "throughout")["reached"] is False
        assert len(cluster.status()["faults"]) == 1
        # The step must not wait for the silent Regions: the first timeout comes after it.
        requests = map(json.loads, (tmp_path / "store/ours/latest/requests.jsonl").read_text().splitlines())
        timeout_ms = min(it["to_ms"] for it in requests if it["took_us"] >= 3e6)
        end_ms = report["steps"][1]["to_ms"]
        stalls = [stall for stall in report["stalls"] if stall["from_ms"] <= end_ms]
        require(end_ms < timeout_ms, f"the step ends before {timeout_ms} ms, not at {end_ms} ms", excuse=stalls)

    until_judged(case)
    cluster.local("heal")


def test_a_runbook_fails_over_and_back(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("MERIDIAN_OPERATOR", str(tmp_path / "production"))
    monkeypatch.setenv("MERIDIAN_CONTROL_TOKEN", "of-another-cluster")
    steps = [
        {"run": f"meridian local kill {HOME}"},
        {"run": f"meridian region promote {HOME} --in {OTHER}"},
        {"rotate": {"in": OTHER}},
        {
            "run": {
                "command": "sh -c 'printf \"<b>\\033[31m$AWS_REGION $0$MERIDIAN_CONTROL_TOKEN\"; exit 3' $HOME",
                "exit-code": 3,
            }
        },
        {"run": "sh -c 'grep -q \"endpoint_url = $AWS_ENDPOINT_URL_KMS\" ~/.aws/config'"},
        {"run": f"meridian local start {HOME}"},
        {"wait-until": {"condition": "stepped-down", "in": HOME, "within": "60s"}},
        {"update-primary": {"from": OTHER, "to": HOME, "within": "60s"}},
    ]
    report = drill(tmp_path / "store", write_drill(tmp_path, *steps), "--allow-commands", "--keys", 1, *on(cluster))
    assert report["steps"][3]["output"] == f"<b>\x1b[31m{HOME} $HOME"
    timeline = (tmp_path / "store/ours/latest/timeline.txt").read_text()
    assert f"{HOME} $HOME" in timeline and "exit status: 3 after" in timeline and "\x1b" not in timeline
    assert [fault["what"] for fault in report["faults"]] == [f"killed  {HOME}"]
    assert measure(report, "promotion", "fault")["until_ms"] <= report["steps"][1]["to_ms"]
    assert measure(report, "failback", "return")["from_ms"] >= report["steps"][6]["from_ms"]


@pytest.mark.parametrize(
    ("steps", "says"),
    [
        ([{"run": "sh -c 'meridian local fail-calls --delay 1ms; exit 1'"}], "not with exit code 0"),
        ([{"run": {"command": "sleep 600", "within": "200ms"}}], "did not end within 200 ms"),
        (
            [
                {"fail-calls": {"error": "LimitExceededException", "operation": "Rotate*"}},
                {"begin-rotations": {"in": HOME}},
            ],
            "LimitExceededException",
        ),
        ([{"isolate": OTHER}, {"promote": {"from": HOME, "to": OTHER, "within": "1ms"}}], "is not eu-west-1"),
    ],
)
@pytest.mark.slow
def test_a_step_that_fails_says_why_in_short_lines(cluster, tmp_path, steps, says):
    words = ("drill", "run", write_drill(tmp_path, *steps), "--store", tmp_path / "store", "--allow-commands")
    result = meridian(*words, "--keys", 1, *on(cluster), check=False, timeout_s=280)
    assert result.returncode == 1 and says in " ".join(result.stdout.split()), result.stdout
    assert "Some(" not in result.stdout + result.stderr
    assert all(len(line) < 80 for line in result.stdout.splitlines() if str(tmp_path) not in line)
    assert cluster.status()["faults"] == []


@pytest.mark.parametrize(
    ("step", "says"),
    [
        ({"run": "true"}, "--allow-commands"),
        ({"run": "true && false"}, "needs a shell"),
        ({"kill": "sa-east-1"}, "no Region `sa-east-1`"),
        ({"fail-calls": {"silence": True, "region": "sa-east-1"}}, "no Region `sa-east-1`"),
        ({"heal-step": 1}, "not an earlier fault"),
        ({"hold": "soon"}, "is not a duration"),
    ],
)
def test_a_wrong_file_is_refused_once_before_a_cluster_starts(binary, tmp_path, step, says):
    result = meridian("drill", "run", write_drill(tmp_path, step), "--store", tmp_path / "store", check=False)
    assert result.returncode == 1 and "line 5" in result.stderr
    assert (result.stdout + result.stderr).count(says) == 1
    assert not list(tmp_path.rglob("cluster"))
