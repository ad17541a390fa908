"""With only a setup, a probe, a check and a role, `aws-outage` fails each weak service and passes each correct one.

One test finds the truth about each design in a real outage, without a drill, and the other holds the drill to it.
"""

import contextlib
import json
import random
import shlex
import subprocess
import time

import pytest
from samples.outage_service import CORRECT, HOME, KINDS, LIBRARIES, NAME, REGIONS, TABLE, WEAK, draw

from harness import drills, emulator, network, programs, services, settings
from harness.cluster import Cluster
from harness.judging import until_judged
from harness.real_outage import RTO_S, START_LIMIT_S, Shell, end

# The claim that each defect refutes, and its cause.
DEFECTS = {
    "home-bucket": ("serving", "service-dependency"),
    "one-way-bucket": ("return", "one-way-replication"),
    "denied-replication": ("return", "failed-replication"),
    "secret-store": ("return", "one-way-replication"),
    "home-table": ("serving", "service-dependency"),
    "home-parameter": ("starts", "service-dependency"),
    "home-secret": ("starts", "service-dependency"),
    "region-at-start": ("serving", "no-failover"),
    "hidden-by-health-check": ("serving", "partial-failover"),
    "setting-region-at-start": ("serving", "service-dependency"),
    "stored-setting-region-at-start": ("serving", "partial-failover"),
    "second-data-key-region-at-start": ("serving", "partial-failover"),
    "renewal-at-home": ("permissions", "sts-dependency"),
    "stale-alias": ("return", "alias"),
    "legacy": ("earlier-data", "single-region-key"),
    "weak-hierarchical": ("serving", "service-dependency"),
    "weak-keyring": ("return", "partial-failover"),
    "weak-s3-client": ("earlier-data", "single-region-key"),
    "weak-dynamodb-client": ("earlier-data", "single-region-key"),
    "weak-mongodb": ("serving", "no-failover"),
}
CLIENTS = "amazon-s3-encryption-client-python==4.0.0 dynamodb-encryption-sdk==3.3.0"
SEEDS = {kind: settings.SEED * len(KINDS) + number for number, kind in enumerate(KINDS)}
URL = "http://127.0.0.1:8080"


def chosen_kinds():
    if settings.FULL:
        return KINDS
    dice = random.Random(settings.SEED)
    return [dice.choice([it for it in kinds if it.removeprefix("weak-") not in LIBRARIES]) for kinds in (CORRECT, WEAK)]


def prepare(directory, kind, **variables):
    """Returns the service's command without its last word, its environment, and the emulator's command."""
    print(draw(SEEDS[kind]))
    if kind.endswith("-client"):
        variables["PYTHONPATH"] = str(settings.ROOT / "target" / "encryption-clients")
        emulator.install(CLIENTS, settings.ROOT / "target" / "encryption-clients")
    environment = programs.environment(directory) | variables
    moto = services.emulator_command("moto", directory / "tmp")
    return programs.python("outage_service.py", SEEDS[kind]), environment, moto


def get(path):
    return ["curl", "-fsS", URL + path]


def run_drill(directory, kind, *flags, check="/old", **variables):
    service, environment, moto = prepare(directory, kind, **variables)
    command = [settings.BINARY, "drill", "aws-outage", "--json", "--emulator", moto, *flags]
    command += ["--setup", shlex.join([*service, "setup"]), "--probe", f"{URL}/work"]
    command += ["--check", shlex.join(get(check)), "--", *service, "8080"]
    with network.isolated(directory):
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=900)
    assert done.stdout, done.stderr[-3000:]
    report = json.loads(done.stdout)
    assert report["faults"], f"the service did not work before the outage: {report['stopped']}"
    print(f"{report['end_ms']} ms", drills.why(done), json.dumps(report["application"]["findings"], indent=2))
    assert done.returncode == {"passed": 0, "failed": 1, "inconclusive": 3}[report["verdict"]]
    assert programs.left_behind(directory) == []
    assert not list(directory.glob("*.json")), "the setup has written to the real directory"
    return report, {it["claim"]: it for it in report["application"]["claims"]}


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
def test_a_real_outage_breaks_exactly_the_weak_services(binary, tmp_path, kind):
    service, environment, moto = prepare(tmp_path, kind, SESSION_S="8")
    with network.isolated(tmp_path), contextlib.ExitStack() as cleanup:
        cluster = Cluster(tmp_path / "cluster", REGIONS)
        cleanup.callback(cluster.end)
        cluster.up("--emulator", moto)
        environment |= {name: value for name, value in cluster.env().items() if name.startswith("AWS_")}
        shell = Shell(tmp_path, environment, cleanup)
        shell.run([*service, "setup"])
        server, _ = shell.start([*service, "8080"])
        assert not shell.lasting_error_of(get("/work"), START_LIMIT_S) and not shell.error_of(get("/all"), RTO_S)

        def use():
            return [shell.lasting_error_of(get(path), 2 * RTO_S) for path in ("/work", "/all")]

        cluster.kill(HOME)
        time.sleep(max(draw(SEEDS[kind]).cache_s, draw(SEEDS[kind]).setting_cache_s, 8) + 1)
        errors = use()
        for region_returns in (False, True):
            if region_returns:
                cluster.start(HOME)
                # S3 retries its replication twice a second.
                time.sleep(2)
            end(server)
            server, _ = shell.start([*service, "8080"])
            errors += [] if any(errors) else use()
    assert any(errors) == (kind in WEAK), errors


@pytest.mark.parametrize("kind", chosen_kinds())
def test_the_drill_finds_that_and_names_the_cause(binary, tmp_path_factory, kind):
    def case():
        check = "/some" if kind.endswith("keyring") else "/old"
        # Without this, a service that reads its setting once cannot be told from one that caches it.
        flags = [] if draw(SEEDS[kind]).setting_cache_s else ["--read-once", NAME]
        report, claims = run_drill(tmp_path_factory.mktemp(kind), kind, *flags, check=check)
        drills.require_outcome(report, "failed" if kind in WEAK else "passed")
        findings = report["application"]["findings"]
        if kind in CORRECT:
            assert {it["state"] for it in claims.values()} == {"shown"} and findings == []
            return
        claim, cause = DEFECTS[kind]
        assert claims[claim]["state"] == "refuted"
        # A service that lacks its setting exits.
        others = {"crash"}
        if kind == "stored-setting-region-at-start":
            # Its reads fail over until the setting expires, and none does during the check.
            others = {"service-dependency"}
            assert findings[0]["detail"].startswith(("s3:GetObject", "dynamodb:GetItem"))
        assert {cause} <= {it["cause"] for it in findings} <= {cause, *others}
        if cause == "service-dependency":
            [detail, *_] = [it["detail"] for it in findings if it["cause"] == cause]
            assert detail.partition(":")[0] in report["application"]["services"] and f" in {HOME}" in detail

    until_judged(case)


@pytest.mark.full
@pytest.mark.parametrize(("kind", "verdict"), [("cache", "passed"), ("region-at-start", "failed")])
def test_a_cache_that_outlasts_the_hold_needs_a_longer_one(binary, tmp_path_factory, kind, verdict):
    def case():
        report, claims = run_drill(tmp_path_factory.mktemp(kind), kind, "--hold", "10s", CACHE_S="100")
        drills.require_outcome(report, "inconclusive")
        assert "served from a cache" in claims["serving"]["evidence"] and "--hold" in claims["serving"]["evidence"]
        report, _ = run_drill(tmp_path_factory.mktemp(kind), kind, "--hold", "3m", "--read-once", NAME, CACHE_S="100")
        drills.require_outcome(report, verdict)

    until_judged(case)


@pytest.mark.full
@pytest.mark.parametrize("kind", ["table", *(it for it in WEAK if it.endswith("-region-at-start"))])
def test_a_setting_that_is_not_read_again_during_the_hold_shows_no_serving(binary, tmp_path_factory, kind):
    def case():
        report, claims = run_drill(tmp_path_factory.mktemp(kind), kind, "--hold", "10s", CACHE_S="0")
        drills.require_outcome(report, "inconclusive")
        name = {"bucket": HOME, "table": TABLE}[draw(SEEDS[kind]).store] if kind.startswith("stored") else NAME
        name = "GenerateDataKey" if kind.startswith("second") else name
        assert claims["serving"]["evidence"].endswith(f"--read-once {name}")

    until_judged(case)


@pytest.mark.full
@pytest.mark.parametrize("suite", ["", "AES_256_GCM_HKDF_SHA512_COMMIT_KEY"], ids=["signed", "unsigned"])
def test_a_strict_keyring_does_not_pass_with_a_check_of_old_data(binary, tmp_path_factory, suite):
    def case():
        report, claims = run_drill(tmp_path_factory.mktemp("keyring"), "weak-keyring", SUITE=suite)
        assert report["verdict"] != "passed"
        assert claims["return"]["state"] == "not-checked" and "keyring" in claims["return"]["evidence"]

    until_judged(case)
