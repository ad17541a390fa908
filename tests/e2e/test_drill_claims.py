"""A drill shows a claim only by what the service itself did, and says what it has not checked."""

import json
import shlex
import subprocess
import sys
import uuid

import boto3
import pytest

from harness import drills, programs, settings
from harness.cluster import Cluster, wait_until
from harness.daemons import free_ports
from harness.fixtures import serve
from harness.judging import until_judged

HOME, SPARE, _ = settings.REGIONS
STEPS = [{"hold": "1.2s"}, {"fail-calls": {"region": HOME, "error": "KMSInternalException"}}, {"hold": "2.5s"}]
LOAD = {"keys": 1, "rate": 3, "changes": 1}
TARGETS = {"app-recovery": True, "app-rto": "4s", "app-unreadable": 0}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("claims") / "data", [HOME, SPARE], nodes=1))


class Ledger:
    """The sample service with a key of its own, and drills of it."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory
        self.name, [self.port] = uuid.uuid4().hex, free_ports(1)
        self.env = programs.environment(directory)
        self.check = ["--check", f"curl -fsS http://127.0.0.1:{self.port}/old"]

    def command(self, kind):
        return programs.python("ledger.py", kind, self.name, self.port)

    def started(self, kind, path="/new"):
        probe = [] if kind == "worker" else ["--probe", f"http://127.0.0.1:{self.port}{path}"]
        return ["--setup", shlex.join(self.command("setup")), *probe, "--", *self.command(kind)]

    def role(self, **statement):
        """Selects a profile whose role has this permission, and whose other settings would lead to AWS."""
        env = self.cluster.env()
        keys = env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]
        iam = boto3.Session(*keys).client("iam", HOME, endpoint_url=env["AWS_ENDPOINT_URL_KMS"])
        trust = {"Principal": {"AWS": settings.ACCOUNT}, "Action": "sts:AssumeRole"}
        iam.create_role(RoleName=self.name, AssumeRolePolicyDocument=allowing(trust))
        permission = allowing({"Action": "kms:*", **statement})
        iam.put_role_policy(RoleName=self.name, PolicyName="keys", PolicyDocument=permission)
        profile = f"[profile app]\nrole_arn = arn:aws:iam::123456789012:role/{self.name}\ncredential_process = false\n"
        (self.directory / "config").write_text(profile)
        self.env |= {"AWS_CONFIG_FILE": str(self.directory / "config"), "AWS_PROFILE": "app"}

    def drill(self, outcome, *flags, built_in=False, rto="4s", waive=""):
        """Returns each claim's state."""
        flags = (f"--waive={waive}", *flags) if waive else flags
        tables = {"aws-rules": True, "load": LOAD, "targets": TARGETS | {"app-rto": rto}}
        own = [drills.write_drill(self.directory, *STEPS, **tables), *drills.on(self.cluster)]
        first_name = self.name

        def case():
            # A repeated setup needs another alias.
            self.name = uuid.uuid4().hex if "--setup" in flags else first_name
            words = ["drill", "run", *(["aws-outage"] if built_in else own), *flags]
            words = [str(word).replace(f"{first_name} {self.port}", f"{self.name} {self.port}") for word in words]
            words = [self.name if word == first_name else word for word in words]
            done = subprocess.run(
                [settings.BINARY, *words], cwd=self.directory, env=self.env, capture_output=True, text=True, timeout=280
            )
            print(done.stderr[-3000:], done.stdout)
            [self.latest] = self.directory.glob("store/*/latest")
            self.report, self.printed = json.loads((self.latest / "report.json").read_text()), done.stdout
            assert programs.left_behind(self.directory) == []
            drills.require_outcome(self.report, outcome)
            assert done.returncode == {"passed": 0, "failed": 1, "inconclusive": 3}[outcome]

        until_judged(case)
        self.name = first_name
        self.application = self.report["application"] or {"claims": [], "findings": []}
        self.causes = {finding["cause"] for finding in self.application["findings"]}
        return {it["claim"]: it["state"] for it in self.application["claims"]}


def allowing(statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


@pytest.fixture
def ledger(cluster, tmp_path):
    return Ledger(cluster, tmp_path)


both_drills = pytest.mark.parametrize("built_in", [False, pytest.param(True, marks=pytest.mark.full)])


@both_drills
def test_data_that_only_kms_could_read_is_not_checked_and_a_check_refutes_it(ledger, built_in):
    claims = ledger.drill("inconclusive", *ledger.started("pinned"), built_in=built_in, rto="20s")
    assert (claims["serving"], claims["writes"], claims["earlier-data"]) == ("shown", "shown", "not-checked")
    assert "not checked: earlier-data" in ledger.printed.strip().splitlines()[0]
    assert any(it.startswith("earlier-data is not checked") and "--check" in it for it in ledger.report["warnings"])
    assert "stay readable" not in ledger.printed and "Meridian itself" not in ledger.printed

    claims = ledger.drill("failed", *ledger.check, *ledger.started("pinned"), built_in=built_in)
    assert (claims["earlier-data"], ledger.causes) == ("refuted", {"partial-failover"})


@both_drills
def test_a_worker_whose_writes_need_both_regions_fails(ledger, built_in):
    claims = ledger.drill("failed", *ledger.started("worker"), built_in=built_in)
    assert claims["writes"] == "refuted" and claims["serving"] != "shown"
    assert ledger.causes == {"partial-failover"} and "kept serving during" not in ledger.printed


@both_drills
def test_a_standby_that_reads_the_lost_regions_data_passes(ledger, built_in):
    flags = ledger.started("standby", "/old")
    assert ledger.drill("passed", *flags, built_in=built_in, rto="20s", waive="permissions")["earlier-data"] == "shown"


def test_a_service_with_the_role_of_its_profile_is_proved_and_its_requests_are_charted(ledger):
    ledger.role(Resource="*", Condition={"StringLike": {"kms:RequestAlias": "alias/*"}})
    claims = ledger.drill("passed", *ledger.check, *ledger.started("correct"), rto="20s")
    assert set(claims.values()) == {"shown"}
    assert ledger.application["identities"] == [f"arn:aws:sts::{settings.ACCOUNT}:assumed-role/{ledger.name}"]
    page = drills.Page((ledger.latest / "report.html").read_text())
    assert page.count("svg", "requests") == 1 and page.count("rect", "succeeded") and page.count("rect", "failed")


def test_a_cached_session_of_the_aws_cli_does_not_outlast_a_restart(ledger):
    start = f"mkdir -p ~/.aws/cli; mkdir ~/.aws/cli/cache && exec {shlex.join(ledger.command('correct'))}"
    flags = ["--prove", "--waive=earlier-data,permissions", *ledger.started("correct")[:5], "sh", "-c", start]
    assert ledger.drill("passed", *flags, rto="20s")["starts"] == "shown"


def test_a_role_that_may_use_only_the_primary_is_refuted(ledger):
    ledger.role(Resource=f"arn:aws:kms:{HOME}:*:key/*")
    assert ledger.drill("failed", *ledger.started("correct"))["permissions"] == "refuted"
    assert ledger.causes == {"identity-policy"}


def test_what_is_not_checked_proves_nothing_unless_it_is_waived(ledger):
    """The check only asks for a web identity, whose Region cannot be told."""
    ask = "import boto3; boto3.client('sts').assume_role_with_web_identity(RoleArn=30*'r', RoleSessionName='ab', "
    ask = shlex.join([sys.executable, "-c", ask + "WebIdentityToken='none')"])
    flags = ["--prove", "--check", shlex.join(["sh", "-c", f"{ask} 2>&1 | grep -q AssumeRoleWithWebIdentity"])]
    ledger.drill("inconclusive", *flags, "--waive", "permissions", *ledger.started("correct"), rto="20s")
    failed = [check["name"] for check in ledger.report["checks"] if not check["held"]]
    assert failed == ["claim: earlier-data", "claim: starts"] and "web identity" in ledger.printed


def test_a_check_that_fails_before_the_fault_stops_the_drill(ledger):
    check = "sh -c 'echo Error: no such order; echo bye; exit 3'"
    ledger.drill("failed", "--check", check, *ledger.started("correct"))
    assert "the check ended with exit status: 3: Error: no such order | bye" in ledger.report["stopped"]
    assert ledger.report["faults"] == []


def replacing(command):
    """Returns a command that ends the process in the file `pid`, and starts `command` in its place."""
    wait = "while grep -qs 'State:.[^Z]' /proc/$(cat pid)/status; do sleep 0.05; done"
    return shlex.join(["sh", "-c", f"kill $(cat pid); {wait}; {shlex.join(command)} & echo $! > pid"])


@pytest.mark.parametrize("starts", [True, False])
def test_a_service_that_the_drill_did_not_start_is_restarted_by_the_users_command(ledger, starts):
    env = ledger.cluster.env()
    subprocess.run(ledger.command("setup"), cwd=ledger.directory, env=env, check=True)
    with subprocess.Popen(ledger.command("correct"), cwd=ledger.directory, env=env) as service:
        try:
            (ledger.directory / "pid").write_text(str(service.pid))
            wait_until(lambda: not subprocess.run(shlex.split(ledger.check[1]), check=False).returncode, "it serves")
            flags = ["--restart", replacing(ledger.command("correct" if starts else "primary"))]
            flags += ["--start-within", "20s" if starts else "5s", "--probe", f"http://127.0.0.1:{ledger.port}/new"]
            claims = ledger.drill("passed" if starts else "failed", *flags, waive="earlier-data,permissions")
        finally:
            service.kill()
    assert claims["starts"] == ("shown" if starts else "refuted")
    assert ("cannot see whether that restarts" in " ".join(ledger.printed.split())) == starts


def test_a_failover_command_switches_to_the_standby_and_counts_towards_the_rto(ledger):
    flags = ledger.started("primary")[:4]
    primary = ["sh", "-c", f"echo $$ > pid; exec {shlex.join(ledger.command('primary'))}"]
    failover = shlex.join(["sh", "-c", f"sleep 1; {replacing(ledger.command('standby'))}"])
    flags = [*ledger.check, "--failover", failover, *flags, "--", *primary]
    claims = ledger.drill("passed", *flags, rto="30s", waive="starts,permissions")
    assert (claims["serving"], claims["earlier-data"], claims["starts"]) == ("shown", "shown", "not-checked")
    assert ledger.application["rto_ms"] >= 1000 and ledger.causes == set()


def test_a_failover_command_that_fails_fails_the_drill(ledger):
    ledger.drill("failed", "--failover", "sh -c 'echo no standby; exit 2'", *ledger.started("correct"), rto="20s")
    [failed] = [check for check in ledger.report["checks"] if check["outcome"] == "failed"]
    assert failed["name"] == "the failover command succeeds" and "no standby" in failed["detail"]


@pytest.mark.parametrize("is_vacuous", [True, False])
def test_a_read_at_the_start_counts_only_with_a_check_that_needs_the_service(ledger, is_vacuous):
    check = ["--check", "true"] if is_vacuous else ledger.check
    flags = ["--waive=serving,permissions", *check, *ledger.started("unsealing")]
    claims = ledger.drill("inconclusive" if is_vacuous else "passed", *flags, rto="20s")
    assert claims["earlier-data"] == ("not-checked" if is_vacuous else "shown")


def test_the_global_sts_endpoint_is_noticed_in_the_profile_that_the_setup_writes(ledger):
    ledger.role(Resource="*")
    flags = ledger.started("correct")
    edit = "sed -i '/^.profile app/a STS_Regional_Endpoints = Legacy' $AWS_CONFIG_FILE"
    # The sample's SDK would refuse that spelling.
    start = ["sh", "-c", f"sed -i /Legacy/d $AWS_CONFIG_FILE; exec {shlex.join(ledger.command('correct'))}"]
    flags[1] = shlex.join(["sh", "-c", f"{flags[1]} && {edit}"])
    assert ledger.drill("inconclusive", *flags[:5], *start, rto="20s")["permissions"] == "not-checked"
    assert "sts_regional_endpoints" in ledger.printed


def test_a_start_is_not_shown_by_a_probe_command_that_needs_no_service(ledger):
    probe = shlex.join(programs.python("ledger.py", "probe", ledger.name, ledger.port))
    flags = ["--prove", "--waive=earlier-data,permissions", *ledger.started("correct")[:2], "--probe-command", probe]
    assert ledger.drill("inconclusive", *flags, "--", "sleep", "600", rto="20s")["starts"] == "not-checked"
    assert "its command is stopped" in " ".join(ledger.printed.split())
