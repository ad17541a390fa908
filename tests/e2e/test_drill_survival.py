"""A drill's verdict is about the user's service: its recovery, its data, its restart and its runbook."""

import json
import shlex
import subprocess
import sys

import pytest

from harness import drills, programs, settings
from harness.clients import gateway
from harness.cluster import Cluster
from harness.daemons import free_ports
from harness.fixtures import serve
from harness.judging import until_judged

HOME, OTHER, _ = settings.REGIONS
OUTAGE = {"fail-calls": {"region": HOME, "error": "KMSInternalException"}}
HOLD = {"hold": "1.5s"}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """`alias/notes` is missing on its key's replica, and `alias/twins` names an unrelated key in each Region."""
    for cluster in serve(Cluster(tmp_path_factory.mktemp("survival") / "data", [HOME, OTHER])):
        home, other = (gateway(cluster, it) for it in (HOME, OTHER))
        for kms in (home, other):
            kms.create_alias(AliasName="alias/twins", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
        key = home.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        home.create_alias(AliasName="alias/notes", TargetKeyId=key)
        home.replicate_key(KeyId=key, ReplicaRegion=OTHER)
        cluster.settle()
        yield cluster


def service(*regions, port=None, **variables):
    port = port or free_ports(1)[0]
    command = ["env", *(f"{name}={value}" for name, value in variables.items())]
    return ["--probe", f"http://127.0.0.1:{port}/", "--", *command, *programs.python("service.py", port, *regions)]


def drill(cluster, directory, steps, flags, outcome, **tables):
    """Returns the report and the printed summary of a run that was judged, and had this outcome."""
    file = drills.write_drill(directory, *steps, load={"keys": 1, "rate": 5, "changes": 2}, **tables)
    command = [settings.BINARY, "drill", "run", file, "--allow-commands", *drills.on(cluster), *flags]
    results = []

    def case():
        env = programs.environment(directory)
        done = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=280)
        print(done.stderr[-3000:], done.stdout)
        report = json.loads((directory / "store/ours/latest/report.json").read_text())
        assert programs.left_behind(directory) == [] and cluster.status()["faults"] == []
        drills.require_outcome(report, outcome)
        assert done.returncode == int(outcome != "passed")
        results.extend([report, " ".join(done.stdout.split())])

    until_judged(case)
    return results


def causes(report):
    return {finding["cause"] for finding in report["application"]["findings"]}


def test_the_target_prolongs_the_fault_until_the_rto_and_the_report_names_the_missing_alias(cluster, tmp_path):
    targets = {"app-recovery": True, "app-rto": "3s"}
    flags = ["--waive=starts", *service(HOME, OTHER)]
    report, printed = drill(cluster, tmp_path, [OUTAGE, HOLD], flags, "failed", targets=targets)
    [fault] = report["faults"]
    assert fault["to_ms"] - fault["from_ms"] > 3000 and not drills.held(report, "app recovery")
    assert causes(report) == {"alias"}
    page = " ".join(drills.Page((tmp_path / "store/ours/latest/report.html").read_text()).text)
    order = ["never recovered", f"alias/notes in {OTHER} got NotFoundException", "Fix:"]
    for text in (printed, page):
        assert sorted(order, key=text.index) == order


def test_without_the_targets_unreadable_data_fails_a_drill_unless_its_key_is_accepted(cluster, tmp_path):
    steps = [HOLD, {"kill": HOME}, {"run": "true"}, HOLD, {"start": HOME}]
    flags = ["--waive=serving,writes,starts,permissions", *service(HOME, ALIAS="alias/twins")]
    targets = {"app-rto": "60s", "rto": "60s", "app-recovery": False}
    report, printed = drill(cluster, tmp_path, steps, flags, "failed", targets=targets)
    assert not any("continues" in event["event"] for event in report["timeline"])
    [data] = report["application"]["data"]
    assert data["unreadable"] > 0 and f"earlier-data refuted {data['unreadable']} of your" in printed
    assert "(alias/twins:" in printed and "serving waived During the fault" in printed
    for name in ("app RTO", "control RTO"):
        assert report["not_judged_because"][name] == "the runbook changed nothing"
    drill(cluster, tmp_path, steps, ["--accept-unreadable=alias/twins", *flags], "passed", targets=targets)


def test_a_service_that_lives_on_a_cached_key_cannot_restart(cluster, tmp_path):
    steps = [OUTAGE, {"restart-app": {}}]
    flags = ["--hold=2s", *service(HOME, CACHED=1)]
    report, _ = drill(cluster, tmp_path, steps, flags, "failed", targets={"app-rto": "60s"})
    failed = [check["name"] for check in report["checks"] if check["outcome"] == "failed"]
    assert failed == ["the application restarts", "claim: writes", "claim: starts"]
    assert "served from a cache" in report["application"]["claims"][0]["evidence"]
    assert causes(report) == {"no-failover"}


def test_a_runbook_may_restart_the_service_in_another_region(cluster, tmp_path):
    [port] = free_ports(1)
    old, new = (shlex.join(service(it, port=port, ALIAS="alias/twins")[3:]) for it in (HOME, OTHER))
    script = f"kill $(cat pid); while kill -0 $(cat pid); do sleep 0.1; done; {new} &"
    steps = [OUTAGE, {"run": shlex.join(["sh", "-c", script])}, HOLD]
    flags = ["--app-rto", "60s", "--accept-unreadable=alias/twins", "--waive=starts,permissions"]
    flags += [*service(port=port)[:3], "sh", "-c", f"echo $$ > pid; exec {old}"]
    report, _ = drill(cluster, tmp_path, steps, flags, "passed")
    assert [it["state"] for it in report["application"]["recovery"]] == ["recovered"] and report["not_judged"] == []


def test_a_service_that_suffers_stops_the_drill_and_what_it_could_not_decrypt_is_counted(cluster, tmp_path):
    old = gateway(cluster, HOME).encrypt(KeyId="alias/twins", Plaintext=b"old")["CiphertextBlob"]
    flags = service(HOME, OLD=old.hex())
    report, _ = drill(cluster, tmp_path, [OUTAGE, {"hold": "10m"}], flags, "failed", stop={"app-errors": 3})
    assert "probes of the application failed, and the drill stops at 3" in report["stopped"]
    assert report["application"]["data"][0]["unreadable"] == 1


def test_a_restart_that_hangs_stops_the_drill_and_the_service_is_started_again(cluster, tmp_path):
    steps = [OUTAGE, {"restart-app": {"within": "2m"}}]
    report, _ = drill(cluster, tmp_path, steps, ["--waive=serving", *service(HOME)], "failed", stop={"app-rto": "2s"})
    assert "restart-app" in report["stopped"] and "no successful probe for 2 s" in report["stopped"]
    assert "the application has restarted" in [event["event"] for event in report["timeline"]]


def test_under_aws_rules_a_runbook_can_neither_promote_nor_use_iam_or_the_lost_sts(cluster, tmp_path):
    (tmp_path / "runbook.py").write_text(
        "import boto3, botocore.exceptions, contextlib, subprocess\n"
        f"assert subprocess.run('meridian region promote --lost {HOME} --to {OTHER}'.split()).returncode\n"
        "with contextlib.suppress(botocore.exceptions.ClientError): boto3.client('iam').create_user(UserName='a')\n"
        "with contextlib.suppress(botocore.exceptions.ClientError): boto3.client('sts').get_session_token()\n"
        f"boto3.client('sts', '{OTHER}').get_caller_identity()\n"
    )
    steps = [OUTAGE, {"run": f"env AWS_MAX_ATTEMPTS=1 {sys.executable} runbook.py"}, {"restart-app": {}}]
    report, printed = drill(cluster, tmp_path, steps, [], "failed", **{"aws-rules": True})
    failed = [check["name"] for check in report["checks"] if not check["held"]]
    assert failed == ["the runbook promotes no key", "no request depends on a lost Region"]
    unmet = [(it["source"], it["operation"], it["region"]) for it in report["unmet_requests"]]
    assert unmet == [("runbook", "CreateUser", HOME), ("runbook", "GetSessionToken", HOME)]
    assert "Not checked, because the drill did not start the application: app restart" in printed
