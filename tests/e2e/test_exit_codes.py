"""A query exits with 0 when all is well, and otherwise only if its facts are still the same."""

import contextlib
import dataclasses
import json
import os
import pathlib
import re
import shlex
from collections.abc import Callable
from typing import Any

import pytest

from compat.interface.command_line import completions
from harness import settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.production import EAST, WEST, WITNESS, Production
from harness.tokens import PIN, Tokens

HOME, SECOND, _ = settings.REGIONS
GOOD, BAD, MISUSE, UNCHECKED = range(4)
# None of the user's variables, which could select other credentials, and no way to AWS.
ENV = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:1"}

CHANGES = """
    audit import, backup create, backup key, cert api, cert api-authority, cert authority, cert issuer, cert node,
    cert operator, cert renew, cert revoke, decrypt, domain-key rotate, drill heal, encrypt, init, key bound,
    key promote, key rescue, key resume, key stop, key sync, kit create, kit operator, kit register, kit replace,
    kit unpack, local add-region, local clock advance, local delay, local disk-free, local disk-full, local disk-hang,
    local disk-slow, local down, local eventual-consistency, local fail-calls, local heal, local isolate, local kill,
    local latency, local loss, local partition, local pause, local rate, local remove-region, local reset, local resume,
    local skew, local slow-replication, local snapshot, local start, local stop, local up, migrate, node add,
    node pin, node prepare, node promote, node remove, node replace, node snapshot, node transfer-leader, recover,
    region accept-iam-loss, region acknowledge, region add, region evict, region failback, region found, region invite,
    region isolate, region link, region prepare, region promote, region readmit, region recovery-key, region rekey,
    region remove, region renew, region return, region upgrade, region withdraw, restore, root-key retire,
    root-key rotate, root-key seal, root-key unlock, theft, twin calls, twin read, twin up
"""
# Servers, experiments, helper processes, and commands that print what the program or one file has.
NEITHER = """
    agent, bench, bench operations, bench restore, completions, console, drill aws-outage, drill backup-restore,
    drill clock-jump, drill key-stop, drill leader-loss, drill list, drill majority-lost, drill node-replace,
    drill partition, drill primary-failover, drill region-loss, drill region-return, drill restore,
    drill rolling-restart, drill rotation-under-fault, drill run, drill show, drill split-promotion,
    drill stolen-node, drill unsafe-promotion, kubernetes-plugin, local clean-up, local emulate, local env, local hosts,
    local supervise, man, pkcs11-module, rehearsal-cleaner, server, test, test-helper enter, test-helper join,
    test-helper watchdog, twin policy, twin sample, version
"""


def whole(answer):
    return answer


def fields(*names):
    return lambda answer: [answer[name] for name in names]


def rows(member, *names):
    return lambda answer: [[row[name] for name in names] for row in (answer[member] if member else answer)]


def encryptions(answer):
    """The other queries add requests of their own, and so change the order."""
    return sorted((use["key"], use["caller"], use["done"].get("Encrypt", 0)) for use in answer["uses"])


@dataclasses.dataclass
class Query:
    arguments: str
    # Returns the answer without times and health.
    facts: Callable[[Any], Any] = whole
    # The exit codes with one node of three down, and with a Region down.
    node_down: int = GOOD
    region_down: int = GOOD
    # A file that it reads.
    file: str = "{data}/pki/operator.key"


ON = "--data-dir {data}"
REQUEST = f"--principal {settings.ACCOUNT} --action Decrypt --key {{key}} --in {SECOND} {ON}"
LOG = f"{{data}}/{HOME}/node-1"
PROOF = "{dir}/{event}.json {dir}/{event}.tlog-proof"
QUERIES = {
    "audit check": Query(f"{PROOF} --keys {{dir}}/keys", fields("log", "index"), file="{dir}/keys"),
    "audit denied": Query(ON, fields("events"), UNCHECKED, UNCHECKED),
    "audit keys": Query(ON, region_down=UNCHECKED),
    "audit prove": Query(f"{{event}} --out {{dir}} {ON}", file="{data}"),
    "audit tail": Query(f"--event Encrypt {ON}", fields("events"), UNCHECKED, UNCHECKED),
    "audit verify": Query(ON, rows("logs", "log", "problems"), file="{data}"),
    "audit watch": Query("--check --rules {dir}/rules.json", file="{dir}/rules.json"),
    "audit who": Query(f"{{key}} {ON}", encryptions, UNCHECKED, UNCHECKED),
    "authz explain": Query(REQUEST, region_down=UNCHECKED),
    "authz simulate": Query(
        f"{REQUEST} --key-policy {{dir}}/policy.json", region_down=UNCHECKED, file="{dir}/policy.json"
    ),
    "backup show": Query("{dir}/backups", file="{backup}"),
    "backup verify": Query("{dir}/backups --key {data}/pki/recovery.key", file="{data}/pki/ca.pem"),
    "cert status": Query("{data}/pki", rows(None, "file", "ends"), file="{data}/pki/ca.pem"),
    "drill trend": Query("ours --store {dir}/store", file="{dir}/store/ours/latest/report.json"),
    "key diff": Query(f"--all {ON}", region_down=UNCHECKED, file="{data}/cluster.json"),
    "key list": Query(ON, rows("keys", "region", "key_id"), region_down=UNCHECKED, file="{data}/cluster.json"),
    "key safe-to-delete": Query(f"{{unused}} --unused-for 1s {ON}", fields("verdict"), UNCHECKED, UNCHECKED),
    "key status": Query(f"{{key}} --timeout 3s {ON}", rows("regions", "region", "status"), region_down=UNCHECKED),
    "local calls": Query(f"--after 1000000 {ON}", file="{data}/cluster.json"),
    "local clock show": Query(ON, rows("regions", "region"), region_down=UNCHECKED),
    "local faults": Query(ON, fields("links", "calls"), file="{data}/cluster.json"),
    "local logs": Query(f"{HOME}/1 -n 1 {ON}", fields("node"), file=f"{LOG}/log/node.log"),
    "local status": Query(ON, rows("regions", "name", "endpoint")),
    "node compare": Query(f"--in {HOME} {ON}", fields("same"), UNCHECKED),
    "region clock": Query(f"--in {SECOND} {ON}", fields("region", "falls_due"), region_down=UNCHECKED),
    "region registers": Query(f"--key {{key}} --in {HOME} {ON}", fields("primary", "members")),
    "region status": Query(ON, rows(None, "region", "keys"), BAD, BAD),
    "rotation status": Query(ON, region_down=UNCHECKED),
    "secrets": Query(ON, region_down=UNCHECKED),
    "status": Query(ON, fields("health"), BAD, BAD),
    "status --if-lost": Query(f"{SECOND} {ON}", fields("verdict", "access_checked"), region_down=UNCHECKED),
    "twin lose": Query(
        f"{HOME} {{dir}}/twin --region-aware '*' --allow-unchecked quotas,organization", file="{dir}/twin"
    ),
}
# They need more than a local cluster, and have tests of their own below.
OTHER_QUERIES = ("hsm check", "kit check")
SAMPLE = ("audit keys", "audit who", "backup verify", "key list", "region status", "secrets", "status --if-lost")


def names(text: str) -> list[str]:
    return re.split(r",\s+", text.strip())


def test_every_command_is_a_query_a_change_or_neither(binary):
    tree = {name.removeprefix("meridian ") for name in completions(meridian("completions", "zsh").stdout)}
    tree = {name for name in tree - {"meridian"} if "help" not in name.split()}
    # `bench` also runs without a subcommand.
    commands = {name for name in tree if not any(other.startswith(f"{name} ") for other in tree)} | {"bench"}
    queries = [name for name in QUERIES if "--" not in name]
    assert sorted([*queries, *OTHER_QUERIES, *names(CHANGES), *names(NEITHER)]) == sorted(commands)


class Site:
    """A local cluster that has been used, and the files that the queries read."""

    def __init__(self, cluster: Cluster, folder: pathlib.Path):
        self.cluster, self.folder = cluster, folder
        self.values = {"data": cluster.data_dir, "dir": folder}
        self.healthy: dict[str, Any] = {}
        kms = gateway(cluster, HOME)
        key = kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        kms.replicate_key(KeyId=key, ReplicaRegion=SECOND)
        cluster.settle()
        for region in (HOME, SECOND):
            gateway(cluster, region).encrypt(KeyId=key, Plaintext=b"x")
        self.values |= {"key": key, "unused": kms.create_key()["KeyMetadata"]["KeyId"]}
        cluster.settle()
        [event] = json.loads(self.run(f"audit tail --event Encrypt --in {HOME} --json {ON}").stdout)["events"]
        self.values["event"] = event["eventID"]
        self.run(f"audit prove {{event}} --out {{dir}} {ON}")
        (folder / "keys").write_text(self.run(f"audit keys {ON}").stdout)
        (folder / "rules.json").write_text(self.run("audit watch --print-rules").stdout)
        (folder / "policy.json").write_text(kms.get_key_policy(KeyId=key)["Policy"])
        (folder / "backups").mkdir()
        self.run("backup key {data}/pki/recovery.key")
        self.run(f"backup create --recipient {{data}}/pki/recovery.key.pub --output {{dir}}/backups {ON}")
        [self.values["backup"]] = (folder / "backups").glob("*.backup")

    def prepare_all(self) -> None:
        """Adds the files of the queries that are not in the sample."""
        if (self.folder / "twin").exists():
            return
        env = ENV | self.cluster.env() | {"AWS_ENDPOINT_URL": self.cluster.gateway()}
        self.run(f"twin read --regions {HOME},{SECOND} -o {{dir}}/twin", env=env)
        self.run("twin calls {dir}/twin --lookup 1h", env=env)
        drill = self.folder / "drill.toml"
        drill.write_text('version = 1\nname = "ours"\ndescription = "A drill."\nsteps = [{ hold = "1s" }]\n')
        self.run(f"drill run {drill} --regions {HOME},{SECOND} --nodes 1 --keys 1 --store {{dir}}/store")

    def run(self, line: str, **options):
        return meridian(*(word.format(**self.values) for word in shlex.split(line)), **options)

    def ask(self, name: str):
        return self.run(f"{name} {QUERIES[name].arguments} --json", check=False, env=ENV)

    def facts(self, name: str, done) -> Any:
        return QUERIES[name].facts(json.loads(done.stdout))

    def check(self, name: str, expected: int) -> list[str]:
        done = self.ask(name)
        if done.returncode != expected:
            return [f"`{name}` exits with {done.returncode}, not {expected}:\n{done.stdout[-1500:]}{done.stderr}"]
        if expected == GOOD and self.facts(name, done) != self.healthy.setdefault(name, self.facts(name, done)):
            return [f"`{name}` exits with 0, but has {self.facts(name, done)} instead of {self.healthy[name]}"]
        return []


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("exit-codes") / "data", (HOME, SECOND), "3,1", witness=True))


@pytest.fixture(scope="module")
def site(cluster, tmp_path_factory):
    return Site(cluster, tmp_path_factory.mktemp("files"))


@pytest.fixture(scope="module", params=[SAMPLE, pytest.param(QUERIES, marks=pytest.mark.full)], ids=["sample", "all"])
def queries(site, request):
    """The names of queries that have exited with 0 while all was well."""
    if request.param is QUERIES:
        site.prepare_all()
    # The unused key must be older than its period.
    wait_until(lambda: site.ask("key safe-to-delete").returncode == GOOD, "the key is old enough", 10)
    assert_no([problem for name in request.param for problem in site.check(name, GOOD)])
    return list(request.param)


def assert_no(problems: list[str]) -> None:
    assert not problems, "\n".join(problems)


@contextlib.contextmanager
def down(cluster: Cluster, target: str):
    cluster.settle()
    cluster.kill(target)
    try:
        yield
    finally:
        cluster.local("heal", "--all")
        cluster.settle()


@contextlib.contextmanager
def unreadable(path: pathlib.Path):
    """A link to itself stops root too."""
    hidden = path.rename(path.with_name("hidden"))
    path.symlink_to(path.name)
    try:
        yield
    finally:
        path.unlink()
        hidden.rename(path)


def test_with_one_node_of_three_down(site, queries):
    follower = site.cluster.region(HOME)["leader"] % 3 + 1
    with down(site.cluster, f"{HOME}/{follower}"):
        assert_no([problem for name in queries for problem in site.check(name, QUERIES[name].node_down)])


def test_with_a_region_down(site, queries):
    with down(site.cluster, SECOND):
        assert_no([problem for name in queries for problem in site.check(name, QUERIES[name].region_down)])


def test_with_an_unreadable_file(site, queries):
    problems = []
    for name in queries:
        with unreadable(pathlib.Path(QUERIES[name].file.format(**site.values))):
            problems += site.check(name, UNCHECKED)
    assert_no(problems)


def test_a_backup_passes_only_if_its_authority_is_known(site, tmp_path):
    key = tmp_path / "backup.key"
    key.touch(0o600)
    key.write_bytes((site.cluster.data_dir / "pki" / "recovery.key").read_bytes())
    meridian("cert", "authority", "--output", tmp_path / "other")
    for flags, code in {
        "": UNCHECKED,
        "--ca {data}/pki/ca.pem": GOOD,
        f"--ca {tmp_path}/other/ca.pem": BAD,
        f"--ca {tmp_path}/other/ca.pem --accept-unknown-authority": GOOD,
    }.items():
        assert site.run(f"backup verify {{backup}} --key {key} {flags}", check=False, env=ENV).returncode == code, flags


def test_a_rule_that_cannot_match_fails_the_check(binary, tmp_path):
    (tmp_path / "rules.json").write_text('{"source": ["aws.kms"], "detail": {"eventName": ["Decrpyt"]}}')
    done = meridian("audit", "watch", "--check", "--rules", tmp_path / "rules.json", check=False)
    assert done.returncode == BAD and "cannot match" in done.stderr and "valid" not in done.stdout
    watching = meridian("audit", "watch", "--rules", tmp_path / "rules.json", check=False)
    assert watching.returncode == BAD and "--accept-ineffective-rules" in watching.stderr


def test_an_alias_that_no_region_has_is_bad(site):
    assert site.run("key status alias/none", check=False, env=ENV).returncode == BAD


@pytest.mark.parametrize(
    "line", ["status --no-such-flag", "local up --nodes 3,1", "test", f"key sync x --from {HOME} --to {HOME}"]
)
def test_an_invalid_command_line_is_misuse(binary, tmp_path, line):
    env = ENV | {"MERIDIAN_DATA_DIR": str(tmp_path / "data")}
    assert meridian(*line.split(), check=False, env=env).returncode == MISUSE


@pytest.mark.full
def test_kit_check_and_a_forecast_without_credentials(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1, WITNESS: 1}) as site:

        def code(*words):
            variables = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"), "")
            return site.run(*words, check=False, variables=variables).returncode

        site.create_key(EAST, WEST)
        assert code("status", "--if-lost", WEST) == GOOD
        wait_until(lambda: code("kit", "check") == GOOD, "each Region has a backup")
        healthy = site.json("kit", "check")
        with unreadable(site.operator / "kit.pub"):
            assert code("kit", "check") == UNCHECKED
        next(node for node in site.of(EAST) if node.number != site.view(EAST)["leader"]).kill()
        assert site.json("kit", "check") == healthy
        site.kill(WEST)
        assert code("kit", "check") == UNCHECKED


@pytest.mark.full
def test_hsm_check(binary, tmp_path):
    tokens = Tokens(tmp_path)
    tokens.add("keys")
    env = ENV | {"SOFTHSM2_CONF": str(tokens.configuration), "PIN": PIN}
    for module, code in ((tokens.module, GOOD), (tmp_path / "missing.so", UNCHECKED)):
        words = ("hsm", "check", "--module", module, "--label", "keys", "--pin-variable", "PIN")
        assert meridian(*words, check=False, env=env).returncode == code
