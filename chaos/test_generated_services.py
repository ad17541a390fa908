"""`aws-outage` passes every correct service, fails every broken one, and names each cause.

The expected result follows from the drawn design alone, as the service's author would explain it.
"""

import json
import random
import shlex
import subprocess

import pytest
from samples.generated_service import BROKEN, CORRECT, KINDS, draw

from harness import drills, programs, settings
from harness.daemons import free_ports
from harness.judging import require, until_judged

# A report must name one of the causes of each defect.
CAUSES = {
    "twin-alias": {"single-region-key"},
    "single-region-key": {"single-region-key"},
    "no-replica": {"no-replica"},
    "alias-missing": {"alias"},
    "pinned-arn": {"pinned-arn"},
    "policy-missing": {"key-policy", "identity-policy"},
    "grant-missing": {"grant"},
    "home-sts": {"sts-dependency"},
    "no-timeout": {"hang"},
    "no-failover": {"no-failover"},
    # The drill may end before it sees the failover.
    "too-late": {"slow-failover", "no-failover"},
    "only-writes-fail-over": {"partial-failover"},
    "some-requests-fail-over": {"partial-failover"},
    "writes-need-both": {"no-failover"},
}
LOSES_DATA = {"twin-alias", "single-region-key", "no-replica", "policy-missing", "grant-missing"}
SEEDS = [settings.SEED * len(KINDS) + number for number in range(len(KINDS))]


def defects(kind):
    return set(kind.split("+")) - {"worker"}


def consequences(design):
    """Returns what else is true of a broken service, so that a report may name it beside the cause."""
    found = set()
    if design.warms_up:
        found.add("crash")
    if design.key in ("single-region", "unreplicated") and design.naming == "alias":
        found.add("alias")
    return found


def chosen_seeds():
    if settings.FULL:
        return SEEDS
    dice = random.Random(settings.SEED)
    return [dice.choice([seed for seed in SEEDS if draw(seed).kind in kinds]) for kinds in (CORRECT, BROKEN)]


def run_drill(directory, seed):
    [port] = free_ports(1)
    service = programs.python("generated_service.py", seed)
    # A correct service waits for up to three timeouts of a second in one request.
    flags = ["--app-rto", "8s", "--probe-timeout", "6s"]
    flags += [] if draw(seed).is_worker else ["--probe", f"http://127.0.0.1:{port}/"]
    # These services have no check, may be root, and never renew a session or a data key.
    flags += ["--waive", "earlier-data,permissions,return"] + ["--waive=serving"] * ("cached" in draw(seed).plaintext)
    flags += ["--setup", shlex.join([*service, "setup"])]
    return subprocess.run(
        [settings.BINARY, "drill", "run", "aws-outage", "--json", *flags, "--", *service, str(port)],
        cwd=directory,
        env=programs.environment(directory),
        capture_output=True,
        text=True,
        timeout=600,
    )


def test_a_full_run_has_every_defect_and_enough_correct_services():
    kinds = [draw(seed).kind for seed in SEEDS]
    assert len(kinds) == 40 and sum(kind in CORRECT for kind in kinds) >= 15
    assert set(kinds) == {*CORRECT, *BROKEN} and set().union(*map(defects, BROKEN)) == set(CAUSES)


@pytest.mark.parametrize("seed", chosen_seeds(), ids=lambda seed: f"{seed % len(KINDS):02}-{draw(seed).kind}")
def test_the_verdict_and_its_cause_follow_from_the_design(binary, tmp_path_factory, seed):
    design = draw(seed)
    print(f"service {seed}: {design}")

    def case():
        directory = tmp_path_factory.mktemp(f"service-{seed}-")
        done = run_drill(directory, seed)
        assert done.stdout, done.stderr[-3000:]
        report = json.loads(done.stdout)
        print(drills.why(done))
        assert programs.left_behind(directory) == []
        require(report["verdict"] != "inconclusive", "the drill reaches a verdict", excuse=drills.why(done))
        assert report["faults"], f"the service did not work before the outage: {report['stopped']}"

        findings, data = report["application"]["findings"], report["application"]["data"]
        print(json.dumps({"findings": findings, "data": data}, indent=2))
        named = {finding["cause"] for finding in findings}
        if design.kind in CORRECT:
            assert (report["verdict"], done.returncode, named) == ("passed", 0, set())
        else:
            assert (report["verdict"], done.returncode) == ("failed", 1)
            causes = [CAUSES[defect] for defect in defects(design.kind)]
            assert all(named & it for it in causes), "a cause is not named"
            assert named <= consequences(design).union(*causes), "a wrong cause is named"
            assert all(finding["detail"] and finding["fix"] for finding in findings)
        assert any(check["unreadable"] for check in data) == bool(defects(design.kind) & LOSES_DATA)
        claims = {it["claim"]: it["state"] for it in report["application"]["claims"]}
        assert ("refuted" in claims.values()) == (design.kind in BROKEN)
        assert design.permission != "root" or claims["permissions"] != "shown"
        assert design.reads == "nothing" or any(check["ciphertexts"] for check in data)

    until_judged(case)
