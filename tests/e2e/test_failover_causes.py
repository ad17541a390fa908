"""A program fails over correctly, but its set-up has a defect. All four commands must name that cause."""

import json
import shlex
import subprocess

import pytest

from harness import drills, programs, settings
from harness.cluster import Cluster, meridian
from harness.fixtures import serve
from harness.judging import until_judged

HOME, OTHER, _ = settings.REGIONS
CAUSES = {
    "iam-home-arn": "identity-policy",
    "replica-disabled": "key-state",
    "grant-for-another": "grant",
    "replica-denies-encrypt": "key-policy",
    "signing-replica-disabled": "key-state",
}
# The finding of `meridian test` on 0.3.0, which users may have waived.
RELEASED_NAMES = {
    "iam-home-arn": "policy-missing",
    "replica-disabled": "no-replica",
    "grant-for-another": "policy-missing",
    "replica-denies-encrypt": "no-failover",
    "signing-replica-disabled": "no-failover",
}
ONCE = programs.python("fails_over.py", "once")
FOREVER = programs.python("fails_over.py", "forever")
each_defect = pytest.mark.parametrize("defect", CAUSES)


def setup_command(defect):
    return programs.python("fails_over.py", "setup", defect)


def run(directory, *words):
    command = [settings.BINARY, *map(str, words)]
    env = programs.environment(directory)
    done = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=600)
    assert programs.left_behind(directory) == []
    return done


@pytest.fixture
def used_cluster(binary, tmp_path, defect):
    for cluster in serve(Cluster(tmp_path / "data", [HOME, OTHER], witness=True)):
        subprocess.run(setup_command(defect), env=cluster.env(), cwd=tmp_path, check=True)
        cluster.settle()
        subprocess.run(ONCE, env=cluster.env(), cwd=tmp_path, check=True)
        yield cluster


def drill_causes(report):
    return {finding["cause"] for finding in report["application"]["findings"]}


@each_defect
def test_the_forecast_the_twin_and_a_drill_name_the_cause(used_cluster, tmp_path, defect):
    cause, env = CAUSES[defect], used_cluster.env()
    words = ["status", "--if-lost", HOME, "--data-dir", used_cluster.data_dir]
    answer = json.loads(meridian(*words, "--json", env=env, check=False).stdout)
    findings = [finding for finding in answer["if_lost"][HOME]["findings"] if finding["fails"]]
    assert (answer["verdict"], answer["callers_checked"]) == ("fails", True)
    assert {finding["precise_cause"] for finding in findings} - {None} == {cause}
    text = meridian(*words, env=env, check=False).stdout
    assert "user/orders, 1 " in text and f"cause: {cause}" in text and "replicate-key" not in text

    file = tmp_path / "local.twin"
    meridian("twin", "read", "--regions", f"{HOME},{OTHER}", "-o", file, env=env)
    meridian("twin", "calls", file, "--lookup", "1h", env=env)
    report = json.loads(meridian("twin", "lose", HOME, file, "--region-aware", "*", "--json", check=False).stdout)
    assert [finding["cause"] for finding in report["causes"]] == [cause]

    # Without a probe, a failure counts only after two seconds without a success.
    steps = {"hold": "1s"}, {"kill": HOME}, {"hold": "4s"}, {"start": HOME}
    targets = {"app-recovery": True, "app-unreadable": 0}
    definition = drills.write_drill(tmp_path, *steps, load={"keys": 1, "rate": 5}, targets=targets)

    def case():
        done = run(tmp_path, "drill", "run", definition, *drills.on(used_cluster), "--", *FOREVER)
        report = json.loads((tmp_path / "store/ours/latest/report.json").read_text())
        drills.require_outcome(report, "failed")
        assert drill_causes(report) == {cause}, done.stdout
        assert f"Cause: {cause}:" in done.stdout and "ReplicateKey" not in done.stdout

    until_judged(case)


@each_defect
def test_meridian_test_names_the_cause_and_released_waivers_cover_it(binary, tmp_path, defect):
    flags = ["--setup", shlex.join(setup_command(defect)), "--only", "region-down"]
    done = run(tmp_path, "test", *flags, "--json", "--", *ONCE)
    assert done.returncode == 1, done.stdout + done.stderr
    findings = json.loads(done.stdout)["findings"]
    assert {finding["cause"] for finding in findings} == {CAUSES[defect]}
    assert not any("ReplicateKey" in finding["fix"] for finding in findings)
    waived = run(tmp_path, "test", *flags, "--waive", RELEASED_NAMES[defect], "--", *ONCE)
    assert waived.returncode == 0 and CAUSES[defect] in waived.stdout, waived.stdout + waived.stderr


@pytest.mark.full
@pytest.mark.parametrize("defect", [*CAUSES, "none"])
def test_aws_outage_names_the_cause(binary, tmp_path, defect):
    def case():
        flags = ["--json", "--waive", "earlier-data", "--setup", shlex.join(setup_command(defect))]
        report = json.loads(run(tmp_path, "drill", "run", "aws-outage", *flags, "--", *FOREVER).stdout)
        drills.require_outcome(report, "failed" if defect in CAUSES else "passed")
        assert drill_causes(report) == ({CAUSES[defect]} if defect in CAUSES else set())

    until_judged(case)
