"""`aws-outage` agrees with what Vault, sops and programs on three AWS SDKs really do without us-east-1.

Each configuration declares the claims that it breaks. One test confirms them in a real outage, without a drill, and the
others hold the drill to them. With MERIDIAN_RECORDINGS, each accepted run leaves the judge's input in that directory.
"""

import dataclasses
import gzip
import json
import os
import pathlib
import shlex
import subprocess

import pytest

from harness import drills, network, programs, real_outage, settings
from harness.judging import until_judged
from harness.real_programs import (
    ROLE_PROFILE,
    Deployment,
    encryption_sdk,
    encryption_sdk_worker,
    java,
    node,
    sops,
    vault,
)

pytestmark = pytest.mark.full

CLAIMS = {"serving", "writes", "earlier-data", "starts", "permissions", "return"}
EVERY_USE = CLAIMS - {"permissions", "return"}
ONLY_PRESENCE = {"ciphertext", "access_key_id", "error", "command", "probe-command", "check", "restart", "failover"}
RECORDINGS = os.environ.get("MERIDIAN_RECORDINGS")


@dataclasses.dataclass(frozen=True)
class Configuration:
    deployment: Deployment
    broken: set[str] = dataclasses.field(default_factory=set)
    # A report must name one of the causes. It may also name what else is true of the program.
    causes: set[str] = dataclasses.field(default_factory=set)
    also_true: set[str] = dataclasses.field(default_factory=set)
    # What holds, but leaves no evidence in KMS.
    waivers: tuple[str, ...] = ()
    # Only a check can tell its fallback outside KMS from lost data, so a plain drill rightly fails it.
    has_offline_fallback: bool = False


CONFIGURATIONS = {
    # A running Vault needs no KMS, and one that starts without it exits.
    "vault-pinned": Configuration(
        Deployment(vault("us-east-1"), "replicated", "user"),
        broken={"starts"},
        causes={"no-failover"},
        also_true={"crash"},
    ),
    "vault-single-region-key": Configuration(
        Deployment(vault("us-east-1"), "single-region"),
        broken={"starts"},
        causes={"single-region-key"},
        also_true={"no-failover", "crash"},
    ),
    # Its first start in eu-west-1 encrypts its root key anew there, so only that start reads earlier data.
    "vault-standby": Configuration(Deployment(vault("eu-west-1"), "replicated", "user"), waivers=("serving",)),
    "vault-switched": Configuration(
        Deployment(vault("us-east-1", failover="switch"), "replicated", "user"), waivers=("serving",)
    ),
    "vault-replaced": Configuration(
        Deployment(vault("us-east-1", failover="replace"), "replicated"), waivers=("serving", "permissions")
    ),
    "sops-one-key": Configuration(
        Deployment(sops("one-key"), "single-region"),
        broken=EVERY_USE,
        causes={"single-region-key"},
        also_true={"no-failover", "hang"},
    ),
    # sops tries the keys in the file's order, and has no timeout.
    "sops-home-first": Configuration(Deployment(sops("home-first"), "two-keys"), broken=EVERY_USE, causes={"hang"}),
    "sops-spare-first": Configuration(Deployment(sops("spare-first"), "two-keys", "user")),
    "sops-age-fallback": Configuration(
        Deployment(sops("age-fallback"), "single-region"),
        waivers=("serving", "earlier-data", "starts", "permissions"),
        has_offline_fallback=True,
    ),
    "sops-encrypts-to-both": Configuration(
        Deployment(sops("spare-first", creates_files=True), "two-keys"),
        broken={"serving", "writes", "starts"},
        causes={"no-failover", "partial-failover"},
        also_true={"hang"},
    ),
    # The plain keyring decrypts only if the message has its own ARN, so it never asks the replica.
    "esdk-plain-keyring": Configuration(
        Deployment(encryption_sdk("plain"), "replicated"),
        broken={"earlier-data"},
        causes={"pinned-arn", "partial-failover"},
    ),
    "esdk-mrk-aware": Configuration(Deployment(encryption_sdk("mrk-aware"), "replicated", "role")),
    "esdk-worker-wraps-in-both": Configuration(
        Deployment(encryption_sdk_worker("multi"), "two-keys"),
        broken={"writes"},
        causes={"no-failover", "partial-failover"},
    ),
    "node-no-timeout": Configuration(Deployment(node("no-timeout"), "replicated"), broken=EVERY_USE, causes={"hang"}),
    "node-role-for-primary-key": Configuration(
        Deployment(node(), "replicated", "role-for-primary-key"), broken=CLAIMS - {"return"}, causes={"identity-policy"}
    ),
    "node-default-sts": Configuration(
        Deployment(node("default-sts"), "replicated", "role"), broken={"starts"}, causes={"sts-dependency"}
    ),
    "node-unreplicated-mac": Configuration(
        Deployment(node("mac"), "unreplicated-mac"),
        broken=EVERY_USE,
        causes={"no-replica"},
        also_true={"alias"},
    ),
    "node-role-and-mac": Configuration(Deployment(node("mac"), "replicated-mac", "role")),
    "node-request-alias": Configuration(Deployment(node(), "replicated", "user-by-alias")),
    "java-alias-missing": Configuration(
        Deployment(java("alias-for-writes"), "home-alias", "user"),
        broken={"serving", "writes", "starts"},
        causes={"alias"},
    ),
    "java-pinned-arn": Configuration(
        Deployment(java("home-arn"), "replicated"), broken=EVERY_USE, causes={"pinned-arn"}
    ),
    "java-user": Configuration(Deployment(java("alias"), "replicated", "user")),
}
each_configuration = pytest.mark.parametrize("name", CONFIGURATIONS)


def drill_flags(configuration, proves):
    deployment = configuration.deployment
    program = deployment.program
    flags = ["--app-rto", f"{real_outage.RTO_S}s", "--start-within", f"{real_outage.START_LIMIT_S}s"]
    flags += ["--setup", shlex.join(deployment.setup())]
    commands = {"--failover": program.failover, "--restart": program.restart}
    if isinstance(program.probe, str):
        flags += ["--probe", program.probe]
    else:
        commands["--probe-command"] = program.probe
    if proves:
        flags += [f"--waive={claim}" for claim in configuration.waivers]
        commands["--check"] = program.check or program.read
    flags += [f"{flag}={shlex.join(deployment.with_identity(words))}" for flag, words in commands.items() if words]
    if RECORDINGS:
        flags += ["--save-evidence", "evidence.json"]
    return flags + (["--", *deployment.with_identity(program.server)] if program.server else [])


def run_drill(configuration, directory, proves):
    environment = configuration.deployment.prepare(directory)
    if configuration.deployment.has_role:
        (directory / "config").write_text(ROLE_PROFILE)
        environment |= {"AWS_CONFIG_FILE": str(directory / "config"), "AWS_PROFILE": "service"}
    command = [settings.BINARY, "drill", "run", "aws-outage", "--json", *drill_flags(configuration, proves)]
    with network.isolated(directory):
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=900)
    assert done.stdout, done.stderr[-3000:]
    report = json.loads(done.stdout)
    print(directory / "store/aws-outage/latest/report.json", drills.why(done), sep="\n")
    assert programs.left_behind(directory) == []
    assert report["faults"], f"the program did not work before the outage: {report['stopped']}"
    print(json.dumps({part: report["application"][part] for part in ("claims", "findings")}, indent=2))
    assert (done.returncode == 0) == (report["verdict"] == "passed")
    return report


def states(report):
    return {claim["claim"]: claim["state"] for claim in report["application"]["claims"]}


def claims_in(report, state):
    assert states(report).keys() == CLAIMS
    return {claim for claim, found in states(report).items() if found == state}


def named_causes(report):
    return {finding["cause"] for finding in report["application"]["findings"]}


def assert_right_causes(configuration, report):
    named = named_causes(report)
    assert named <= configuration.causes | configuration.also_true, "a wrong cause is named"
    assert named & configuration.causes or report["verdict"] != "failed", "the cause is not named"


def without_details(members):
    """Empties what the judge never reads, so that a recording is small and has no session token."""
    for name in members.keys() & {"session_token", "parameters", "fingerprint"}:
        members[name] = None
    # The names in a context tell jobs and libraries apart.
    if isinstance(members.get("context"), dict):
        members["context"] = dict.fromkeys(members["context"])
    for name in members.keys() & ONLY_PRESENCE:
        if isinstance(members[name], str):
            members[name] = "-"
    if "restarts" in members:
        return {name: members[name] for name in ("restarts", "checks", "failover", "ended", "returned")}
    return members


def record(name, directory, report, proves):
    if not RECORDINGS:
        return
    waivers = CONFIGURATIONS[name].waivers if proves else ()
    recording = {
        "evidence": json.loads((directory / "evidence.json").read_text(), object_hook=without_details),
        "flags": {"waive": waivers, "app_rto_ms": real_outage.RTO_S * 1000},
        "expected": {"outcome": report["verdict"], "claims": states(report), "causes": sorted(named_causes(report))},
    }
    folder = pathlib.Path(RECORDINGS)
    folder.mkdir(parents=True, exist_ok=True)
    text = json.dumps(recording)
    (folder / f"{name}-{'proved' if proves else 'plain'}.json.gz").write_bytes(gzip.compress(text.encode(), mtime=0))


@each_configuration
def test_a_real_outage_breaks_exactly_the_declared_claims(binary, tmp_path_factory, name):
    configuration, broken = CONFIGURATIONS[name], set()
    for outage in real_outage.OUTAGES:
        directory = tmp_path_factory.mktemp(f"{name}-{outage}-")
        errors = real_outage.broken_claims(configuration.deployment, outage, directory)
        print(outage, json.dumps(errors, indent=2))
        assert programs.left_behind(directory) == []
        broken |= errors.keys()
    assert broken == configuration.broken


@each_configuration
def test_a_proof_passes_a_correct_program_and_refutes_a_broken_one(binary, tmp_path_factory, name):
    configuration = CONFIGURATIONS[name]

    def case():
        directory = tmp_path_factory.mktemp(f"{name}-proved-")
        report = run_drill(configuration, directory, proves=True)
        assert not claims_in(report, "shown") & configuration.broken, "a broken claim is shown"
        drills.require_outcome(report, "failed" if configuration.broken else "passed")
        assert_right_causes(configuration, report)
        if configuration.broken:
            assert claims_in(report, "refuted") & configuration.broken, "no broken claim is refuted"
        else:
            assert claims_in(report, "not-checked") <= set(configuration.waivers)
            assert not claims_in(report, "refuted")
        if configuration.deployment.identity != "root":
            callers = report["application"]["identities"]
            kind = ":assumed-role/service" if configuration.deployment.has_role else ":user/service"
            assert any(kind in caller for caller in callers), callers
        record(name, directory, report, proves=True)

    until_judged(case)


@pytest.mark.parametrize("name", [name for name, it in CONFIGURATIONS.items() if not it.has_offline_fallback])
def test_a_drill_without_a_check_never_passes_a_broken_program(binary, tmp_path_factory, name):
    configuration = CONFIGURATIONS[name]

    def case():
        directory = tmp_path_factory.mktemp(f"{name}-plain-")
        report = run_drill(configuration, directory, proves=False)
        assert not claims_in(report, "shown") & configuration.broken, "a broken claim is shown"
        assert report["verdict"] != ("passed" if configuration.broken else "failed")
        assert_right_causes(configuration, report)
        record(name, directory, report, proves=False)

    until_judged(case)
