"""`meridian twin` as its user runs it, on accounts with planted faults (harness/planted.py). No account at AWS was at
hand: an emulator plays it, and the records are generated."""

import collections
import concurrent.futures
import copy
import dataclasses
import json
import os
import pathlib
import random
import shutil
import subprocess
import time
import xml.etree.ElementTree

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import aws_cli, clients, emulator, planted, settings, terraform
from harness.cluster import Cluster, meridian
from harness.seeded_account import DELETED, PARTNER, SeededAccount, Use, allow, policy



@pytest.fixture(scope="module")
def aws(binary, tmp_path_factory):
    played = emulator.Emulator(tmp_path_factory.mktemp("emulator"))
    try:
        played.wait()
        yield played
    finally:
        played.close()


class Twin:
    """The commands, on one account and in one folder."""

    def __init__(self, account: SeededAccount, folder: pathlib.Path):
        folder.mkdir(exist_ok=True)
        self.account, self.folder, self.file = account, folder, folder / "prod.twin"
        self.env = account.aws.env(account.id)

    def run(self, *words, **options):
        return meridian("twin", *words, env=self.env, timeout_s=900, **options)

    def read(self, *more_regions, **options):
        return self.run(
            "read", "--regions", ",".join([*self.account.regions, *more_regions]), "-o", self.file, **options
        )

    def lose(self, *flags) -> dict:
        ended = self.run("lose", self.account.lost, self.file, "--json", *flags, check=False)
        assert ended.stdout, ended.stderr
        report = json.loads(ended.stdout)
        assert ended.returncode == {"survives": 0, "fails": 1, "inconclusive": 3}[report["verdict"]], ended.stderr
        assert (report["verdict"] == "fails") == bool(report["causes"])
        return report

    def judge(self) -> "Twin":
        self.read()
        self.run("calls", self.file, self.account.write_trail(self.folder / "trail"))
        self.report = self.lose("--report", self.folder / "report")
        return self


def with_faults(aws, folder: pathlib.Path, seed: int, every_form: bool = True, **options) -> Twin:
    account = SeededAccount(aws, seed, **options)
    planted.plant(account, every_form)
    return Twin(account, folder)


def subject(call: dict) -> tuple:
    return call["principal"], call["operation"], call["key"].split("/")[-1]


def findings(report: dict) -> set[tuple]:
    return {(*subject(call), cause) for call in report["calls"] for cause in call["causes"]}


@pytest.fixture(scope="module")
def twin(aws, tmp_path_factory) -> Twin:
    """Every form of every cause, read once. `seen` is what the account has heard of it."""
    made = with_faults(aws, tmp_path_factory.mktemp("twin"), settings.SEED)
    role = made.account.role()
    made.account.iam.attach_role_policy(
        RoleName=role.split("/")[-1], PolicyArn="arn:aws:iam::aws:policy/PowerUserAccess"
    )
    made.account.use(role, made.account.key())
    made.judge()
    made.seen = [call for call in aws.seen if call.account == made.account.id]
    return made


def test_every_planted_fault_is_found_and_no_decoy(twin):
    assert findings(twin.report) == twin.account.planted()
    assert len(twin.report["causes"]) == 12
    totals = twin.report["totals"]
    recorded = sum(use.times for use in twin.account.uses if use.region == twin.account.lost)
    assert (totals["recorded"], totals["reproduced"], totals["not_judged"]) == (recorded, recorded, 0)
    assert twin.report["gaps"] == []


@pytest.mark.full
def test_twenty_seeds(aws, tmp_path):
    regions = ["us-east-1", "us-west-2", "eu-west-1", "eu-north-1", "ap-southeast-2"]
    seeds = range(settings.SEED + 100, settings.SEED + 120)
    twins = [with_faults(aws, tmp_path / str(s), s, False, regions=random.Random(s).sample(regions, 2)) for s in seeds]
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        found = set().union(*(findings(judged.report) for judged in pool.map(Twin.judge, twins)))
    wanted = set().union(*(each.account.planted() for each in twins))
    print(f"{len(wanted)} planted, {len(found & wanted)} found, {len(found - wanted)} invented")
    assert found == wanted
    assert [each.report["not_judged"] for each in twins] == [{}] * 20


def test_the_reader_keeps_to_its_policy_and_to_a_quarter_of_the_quota(twin):
    allowed = set(json.loads(twin.run("policy").stdout)["Statement"][0]["Action"])
    assert all(action.split(":")[1].startswith(("Get", "List", "Describe", "Lookup")) for action in allowed)
    assert {call.action for call in twin.seen} == allowed - {"cloudtrail:GetEventSelectors", "cloudtrail:LookupEvents"}
    # From a call that is answered before the first of them leaves: a slow machine only makes this longer.
    regional = [call for call in twin.seen if call.region == twin.account.lost]
    began = min(call.at for call in regional if call.action == "kms:GetKeyPolicy")
    times = [call.at for call in regional if call.action == "kms:ListGrants"]
    assert (len(times) - 1) / (max(times) - began) <= 25


def test_contexts_are_hashed_unless_asked_for(twin, tmp_path):
    assert not [path for path in [twin.file, *(twin.folder / "report").iterdir()] if "private-" in path.read_text()]
    kept = Twin(twin.account, tmp_path)
    shutil.copy(twin.file, kept.file)
    kept.run("calls", kept.file, twin.folder / "trail", "--keep-context")
    assert "shop/private-7" in kept.file.read_text()
    assert findings(kept.lose()) == findings(twin.report)


def test_the_report_in_its_forms(twin):
    stopped = {principal for principal, *_ in twin.account.planted()}
    roles = [sum(":role/" in arn for arn in arns) for arns in (stopped, twin.account.unique_ids)]
    assert twin.report["sentence"].startswith(
        "Lose us-east-1: {} of {} roles and 2 other callers would fail; ".format(*roles)
    )
    assert twin.run("lose", "us-east-1", twin.file, check=False).stdout.startswith(twin.report["sentence"])
    assert f"<h1>{twin.report['sentence']}</h1>" in (twin.folder / "report" / "report.html").read_text()
    cases = xml.etree.ElementTree.parse(twin.folder / "report" / "junit.xml").iter("testcase")
    assert {case.get("name") for case in cases if case.find("failure") is not None} == stopped
    weights = [cause["calls"] for cause in twin.report["causes"]]
    assert weights == sorted(weights, reverse=True)
    later = {cause["cause"] for cause in twin.report["causes"] if cause["can_be_mended_after_loss"]}
    assert later == {"alias", "key-policy", "grant", "key-state", "pinned-arn"}


def client(endpoint: str, region: str, access_key_id: str, service: str = "kms", headers: dict | None = None):
    keys = {"aws_access_key_id": access_key_id, "aws_secret_access_key": "test"}
    made = clients.client(service, endpoint, region, keys, Config(retries=clients.STANDARD))
    made.meta.events.register("before-call", lambda params, **_: params["headers"].update(headers or {}))
    return made


class Program:
    """A real client that does what a record says."""

    def __init__(self, account: SeededAccount, use: Use, endpoint: str):
        self.account, self.use, self.endpoint = account, use, endpoint
        if use.operation == "Decrypt":
            root = client(endpoint, account.lost, account.id)
            self.sealed = root.encrypt(KeyId=use.key, Plaintext=b"data", EncryptionContext=use.context)[
                "CiphertextBlob"
            ]

    def kms(self, region: str):
        a, use = self.account, self.use
        caller, headers = a.unique_ids.get(use.principal), {}
        if use.via:
            headers = {"x-meridian-caller": caller, "x-meridian-via-service": f"{use.via}.{region}.amazonaws.com"}
            caller = f"{use.via}.amazonaws.com"
        elif not caller:
            caller, headers = use.principal.replace(a.lost, region), {"x-meridian-source-account": a.id}
        elif use.through_endpoint:
            headers = {"x-twin-conditions": ",".join(map("=".join, a.endpoint(region).items()))}
        return client(self.endpoint, region, caller, headers=headers)

    def error(self, region: str) -> str | None:
        use, kms = self.use, self.kms(region)
        key_id = use.key_id_there if use.key_id_there and region != use.region else use.key_id
        named = {"KeyId": key_id} if key_id else {}
        context = {name: value.replace(use.region, region) for name, value in use.context.items()}
        try:
            match use.operation:
                case "Decrypt":
                    assert (
                        kms.decrypt(CiphertextBlob=self.sealed, EncryptionContext=context, **named)["Plaintext"]
                        == b"data"
                    )
                case "Encrypt":
                    kms.encrypt(Plaintext=b"data", EncryptionContext=context, **named)
                case "GenerateDataKey":
                    kms.generate_data_key(KeySpec="AES_256", EncryptionContext=context, **named)
                case "Sign":
                    kms.sign(Message=b"data", SigningAlgorithm="ECDSA_SHA_256", **named)
        except ClientError as error:
            return clients.code(error)


def add_what_only_aws_has(twin: Twin, path: pathlib.Path):
    """The emulator makes none of these."""
    content = json.loads(twin.file.read_text())
    a, account = twin.account, content["account"]
    linked = {"unique_id": "AROALINKED", "inline_policies": {"of-aws": json.loads(policy(allow()))}}
    account["identities"][f"arn:aws:iam::{a.id}:role/aws-service-role/rds.amazonaws.com/AWSServiceRoleForRDS"] = linked
    bounded = {**linked, "unique_id": "AROABOUNDED", "boundary": "arn:aws:iam::aws:policy/AmazonS3FullAccess"}
    account["identities"][f"arn:aws:iam::{a.id}:role/bounded"] = bounded | {"trust_policy": trust_in(PARTNER)}
    account["managed_policies"][bounded["boundary"]] = json.loads(policy(allow(Action="s3:*")))
    key = {"spec": "SYMMETRIC_DEFAULT", "usage": "ENCRYPT_DECRYPT", "origin": "EXTERNAL", "primary": a.lost}
    key["policy"] = json.loads(a.key_policy(allow(Principal={"AWS": [DELETED, PARTNER]})))
    for region, state in ((a.lost, "Enabled"), (a.to, "PendingImport")):
        account["regions"][region]["keys"]["mrk-" + "1" * 32] = key | {"state": state}
        account["regions"][region]["aliases"]["alias/aws/rds"] = "mrk-" + "1" * 32
    path.write_text(json.dumps(content))
    return account


def trust_in(principal: str) -> dict:
    return json.loads(policy({"Effect": "Allow", "Principal": {"AWS": principal}, "Action": "sts:AssumeRole"}))


@pytest.fixture(scope="module")
def up(twin):
    """The cluster, what `twin up` has said, and the account that it was given."""
    cluster = Cluster(twin.folder / "data")
    account = add_what_only_aws_has(twin, twin.folder / "more.twin")
    try:
        built = twin.run("up", twin.folder / "more.twin", "--data-dir", cluster.data_dir, "--json")
        yield cluster, json.loads(built.stdout), account
        assert not cluster.panics()
    finally:
        cluster.end()


def test_the_cluster_has_the_ids_of_the_account(twin, up):
    (cluster, built, account), a = up, twin.account
    assert [how for how in built["differences"] if "not AWS_CLOUDHSM" not in how] == []
    assert cluster.env()["AWS_ACCESS_KEY_ID"] == a.id
    assert built["access_key_ids"].items() >= a.unique_ids.items()
    for region, read in account["regions"].items():
        kms = client(cluster.gateway(), region, a.id)
        keys = [kms.describe_key(KeyId=key["KeyId"])["KeyMetadata"] for key in kms.list_keys()["Keys"]]
        assert {k["Arn"]: k["KeyState"] for k in keys} == {
            a.arn(i, region): k["state"] for i, k in read["keys"].items()
        }
        assert {alias["AliasName"]: alias["TargetKeyId"] for alias in kms.list_aliases()["Aliases"]} == read["aliases"]
        for key, was in read["keys"].items():
            assert json.loads(kms.get_key_policy(KeyId=key)["Policy"]) == was["policy"]
    request = {"KeyId": a.arn("alias/aws/rds"), "Plaintext": b"data"}
    for caller in ("AROALINKED:any-session", built["access_key_ids"][PARTNER]):
        client(cluster.gateway(), a.lost, caller).encrypt(**request)
    clients.refused(
        lambda: client(cluster.gateway(), a.lost, "AROABOUNDED").encrypt(**request), "AccessDeniedException"
    )


def test_real_clients_on_a_killed_region_agree_with_every_verdict(twin, up):
    cluster, a = up[0], twin.account
    programs = {
        (u.principal, u.operation, u.key): Program(a, u, cluster.gateway()) for u in a.uses if u.region == a.lost
    }
    judged = {subject(call): call for call in twin.report["calls"]}
    assert {s: program.error(a.lost) for s, program in programs.items()} == {
        s: c["recorded_error"] for s, c in judged.items()
    }
    cluster.kill(a.lost)
    # One call alone is not throttled.
    told = {s: None if c["causes"] == ["quota"] else c["error"] for s, c in judged.items() if not c["recorded_error"]}
    assert {s: programs[s].error(a.to) for s in told} == told
    print(f"{len(judged)} calls agree before the loss, and after it {collections.Counter(told.values())}")


def test_another_cluster_takes_nothing_that_a_twin_takes(cluster):
    def root(service, **options):
        return client(cluster.gateway(), "us-east-1", "121212121212", service, **options)

    iam = root("iam")
    iam.meta.events.register("before-call", lambda params, **_: params["body"].update(UniqueId="AIDAGIVEN"))
    user = iam.create_user(UserName="given")["User"]["UserId"]
    assert user != "AIDAGIVEN"
    clients.refused(client(cluster.gateway(), "us-east-1", user).list_keys, "UnrecognizedClientException")
    kms = root("kms", headers={"x-twin-conditions": "aws:SourceVpce=vpce-1"})
    inside = policy(allow(Principal="*", Condition={"StringEquals": {"aws:SourceVpce": "vpce-1"}}))
    key = kms.create_key(Policy=inside, BypassPolicyLockoutSafetyCheck=True)["KeyMetadata"]["KeyId"]
    clients.refused(lambda: kms.encrypt(KeyId=key, Plaintext=b"data"), "AccessDeniedException")


def test_reading_and_looking_up_go_on_where_they_were_interrupted(aws, tmp_path):
    a = SeededAccount(aws, settings.SEED + 1)
    role, small = a.role(allow()), Twin(a, tmp_path)
    for key in (a.key(), a.key(), a.single_key(Description=emulator.UNREADABLE)):
        a.use(role, key, times=20)
    aws.history[a.id] = list(a.records(span_s=600))
    cloudtrail = aws.client(a.id, "cloudtrail", a.lost)
    cloudtrail.create_trail(Name="thrifty", S3BucketName="trail")
    cloudtrail.put_event_selectors(
        TrailName="thrifty", EventSelectors=[{"ExcludeManagementEventSources": ["kms.amazonaws.com"]}]
    )

    def interrupted(command, action: str, answered: int) -> list[tuple]:
        """What the second run asks."""
        aws.expires_after = {action: answered}
        assert "run the same command again" in command(check=False).stderr
        aws.expires_after, aws.seen = {}, []
        command()
        return [(call.action, call.region) for call in aws.seen]

    asked = interrupted(lambda **o: small.read(emulator.NOT_ENABLED, **o), "kms:ListGrants", 3)
    assert ("kms:ListKeys", a.lost) not in asked
    asked = interrupted(lambda **o: small.run("calls", small.file, "--lookup", "1h", **o), "cloudtrail:LookupEvents", 2)
    assert asked[1:] == [("cloudtrail:LookupEvents", a.to)]
    assert list(tmp_path.iterdir()) == [small.file]
    report = small.lose("--to", a.to)
    assert (report["totals"]["survive"], report["totals"]["not_judged"]) == (40, 20)
    assert "The trail thrifty does not record" in " ".join(report["gaps"])
    assert [cause["cause"] for cause in small.lose("--to", emulator.NOT_ENABLED)["causes"]] == ["unavailable"]


@pytest.mark.parametrize("code", ["AccessDeniedException", pytest.param("ServerError", marks=pytest.mark.slow)])
def test_reading_continues_when_a_region_or_an_optional_service_fails(aws, tmp_path, code):
    a = SeededAccount(aws, settings.SEED + 10 + len(code))
    small, broken = Twin(a, tmp_path), "sa-east-1"
    a.use(a.role(allow()), a.key(), times=3)
    aws.history[a.id] = list(a.records(span_s=600))
    for region, service in [(broken, "kms"), (a.to, "servicequotas"), (a.to, "cloudtrail"), (a.lost, "organizations")]:
        aws.failures[a.id, region, service] = code
    output = small.read(broken).stdout
    assert f"{broken} could not be read" in output and f"Raised quotas in {a.to} could not be read ({code})" in output
    small.run("calls", small.file, a.write_trail(tmp_path / "trail"))
    assert small.lose("--to", a.to)["verdict"] == "inconclusive"
    assert small.lose("--to", a.to, "--allow-unchecked", "organization")["verdict"] == "survives"
    unread = small.run("lose", a.lost, small.file, "--to", broken, check=False)
    assert unread.returncode == 3 and f"{broken} could not be read" in unread.stderr
    assert f"Skipped the event history of {a.to}" in small.run("calls", small.file, "--lookup", "1h").stdout
    report = small.lose("--to", a.to, "--allow-unchecked", "organization")
    assert (report["verdict"], report["totals"]["survive"]) == ("inconclusive", 3)
    assert "no Region could be read" in small.run("read", "--regions", broken, "-o", small.file, check=False).stderr


def test_a_failed_vpc_endpoint_is_not_usable(aws, tmp_path):
    a = SeededAccount(aws, settings.SEED + 5)
    endpoints = [a.endpoint(region)["aws:SourceVpce"] for region in a.regions]
    confined = a.role(allow(Condition={"StringEquals": {"aws:SourceVpce": endpoints}}))
    free = a.role(allow())
    for role in (confined, free):
        a.use(role, a.key(), through_endpoint=True)
    aws.failed_endpoints.add((a.id, a.to))
    report = Twin(a, tmp_path).judge().report
    assert {call["principal"]: call["outcome"] for call in report["calls"]} == {confined: "stops", free: "not-judged"}
    assert "its state is `failed`" in " ".join(report["gaps"])


def test_mistakes_are_told_what_to_do(twin):
    report = twin.folder / "report"
    for words, code, advice in [
        (["lose", "sa-east-1", twin.file], 3, "add it to `meridian twin read --regions`"),
        (["lose", "us-east-1", "--to", "us-east-1", twin.file], 2, "--to REGION"),
        (["lose", "us-east-1", report / "report.json"], 1, "is not a valid twin file"),
        (["calls", twin.file, report / "report.html"], 1, "export the records as JSON"),
        (["read", "--regions", "cn-north-1", "-o", report / "x"], 1, "outside the `aws` partition"),
    ]:
        ended = twin.run(*words, check=False)
        assert ended.returncode == code and advice in ended.stderr, ended.stderr


def test_a_profile_wins_over_the_environment(twin, tmp_path):
    """Each is of another account than the file, which the refusal names. A script plays the AWS CLI, version 2."""
    (tmp_path / "credentials").write_text("[plain]\naws_access_key_id = 222222222222\naws_secret_access_key = test\n")
    exported = json.dumps({"AccessKeyId": "333333333333", "SecretAccessKey": "test"})
    (tmp_path / "aws").write_text(f"#!/bin/sh\n[ $3 = --profile=sso ] && echo '{exported}'")
    (tmp_path / "aws").chmod(0o700)
    env = twin.env | {"PATH": str(tmp_path), "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials")}
    for profile, said in [("plain", "to account 2222"), ("sso", "to account 3333"), ("nobody", "aws sso login")]:
        ended = meridian("twin", "calls", twin.file, "--lookup", "1h", "--profile", profile, env=env, check=False)
        assert ended.returncode == 1 and said in ended.stderr, ended.stderr


def nothing_is_found_again(mended: Twin, folder: pathlib.Path):
    """After the programs have done what the mends leave to them: taken the new key, or left the ARN."""
    a = copy.copy(mended.account)

    def changed(use: Use) -> Use:
        if {"single-region-key", "unavailable"} & set(use.causes):
            alias = f"alias/multi-region/{use.key}"
            return dataclasses.replace(
                use, key_id=alias, key=a.kms[a.lost].describe_key(KeyId=alias)["KeyMetadata"]["KeyId"]
            )
        return dataclasses.replace(use, key_id=use.key) if "pinned-arn" in use.causes else use

    a.uses = [changed(use) for use in a.uses]
    report = Twin(a, folder).judge().report
    print(f"{len(findings(mended.report))} findings, {len(mended.report['mends'])} mends; then: {report['sentence']}")
    a.uses = [use for use in a.uses if use.is_withheld]
    assert (findings(report), report["not_judged"]) == (a.planted(), {})


@pytest.mark.slow
def test_the_commands_mend_everything(aws, tmp_path):
    mended = with_faults(aws, tmp_path, settings.SEED + 2).judge()
    aws_cli.run_script(tmp_path / "report" / "mends.sh", mended.env, tmp_path)
    nothing_is_found_again(mended, tmp_path / "again")


@pytest.mark.full
def test_terraform_mends_everything_and_destroys_nothing(aws, tmp_path):
    mended = with_faults(aws, tmp_path, settings.SEED + 3).judge()
    tofu = terraform.in_folder(tmp_path / "report", mended.env)
    tofu("plan", "-out=plan")
    changes = json.loads(tofu("show", "-json", "plan"))["resource_changes"]
    actions = collections.Counter(action for change in changes for action in change["change"]["actions"])
    print(f"plan: {actions}")
    assert set(actions) == {"create"}
    tofu("apply", "plan")
    # The state of a key is no resource of its own.
    for mend in mended.report["mends"]:
        if mend["causes"] == ["key-state"]:
            subprocess.run(["sh", "-ec", "\n".join(mend["commands"])], env=mended.env, check=True, timeout=60)
    nothing_is_found_again(mended, tmp_path / "again")


@pytest.mark.full
def test_a_million_records(aws, tmp_path):
    """The time is demanded only of an optimised program: MERIDIAN_BINARY=target/release/meridian."""
    a = SeededAccount(aws, settings.SEED + 4)
    keys = [a.key() for _ in range(1_000)]
    for number in range(200):
        own = a.random.sample(keys, 25)
        causes = [] if number % 8 else ["identity-policy"]
        role = a.role(allow(Resource=[a.arn(key, a.lost if causes else "*") for key in own]))
        for key in own:
            for operation in ("Decrypt", "GenerateDataKey"):
                a.use(role, key, causes, operation, times=100)
    large = Twin(a, tmp_path)
    large.read()
    trail = a.write_trail(tmp_path / "trail")
    costs = [cost("calls", large.file, trail), cost("lose", a.lost, large.file, "--report", tmp_path / "report")]
    report = json.loads((tmp_path / "report" / "report.json").read_text())
    assert report["totals"]["reproduced"] == 1_000_000 and findings(report) == a.planted()
    assert max(megabytes for _, megabytes in costs) < 1_000
    assert sum(seconds for seconds, _ in costs) < 60 or settings.BINARY.parent.name == "debug"


def cost(*words) -> tuple[float, float]:
    """Seconds, and megabytes at most: the kernel counts those of this process too, from before the program began."""
    began = time.monotonic()
    process = subprocess.Popen([settings.BINARY, "twin", *words])
    _, process.returncode, used = os.wait4(process.pid, 0)
    seconds, megabytes = time.monotonic() - began, used.ru_maxrss / 1_000
    print(f"{words[0]}: {seconds:.1f} s, {used.ru_utime + used.ru_stime:.1f} s of processor, {megabytes:.0f} MB")
    return seconds, megabytes
