"""The printed fixes run against drawn accounts. Real requests before and after show what they open and close."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import random
import tempfile

import pytest
from botocore.exceptions import ClientError

from harness import aws_cli, clients, identities, settings
from harness.cluster import Cluster, meridian
from harness.identities import document

HOME, OTHER, THIRD = settings.REGIONS
ACCOUNTS = settings.rounds("fixed_accounts", 6, 200)
PER_CLUSTER = 20
ALIAS = f"alias/{HOME}-orders"
CALLERS = ["user/ann", f"user/{HOME}-job", "role/shop"]
OPERATIONS = ["encrypt", "decrypt", "generate_data_key"]
TABLE = f"arn:aws:dynamodb:{HOME}:111122223333:table/a"
CONTEXTS = [
    {},
    {"class": "secret"},
    {"class": "eu/secret"},
    {"class": "eu/open"},
    {"tenant": "42"},
    {"tenant": "43", "flag": "true"},
    {"table": TABLE},
    {"table": TABLE.replace(HOME, OTHER)},
]
CONDITIONS = [
    {"StringEquals": {"kms:EncryptionContext:class": "secret"}},
    {"StringNotEquals": {"kms:EncryptionContext:class": ["secret", "eu/open"]}},
    {"StringLike": {"kms:EncryptionContext:class": "eu/*"}},
    {"StringLike": {"kms:EncryptionContext:class": "*secret"}},
    {"StringEquals": {"kms:EncryptionContext:tenant": 42}},
    {"NumericGreaterThan": {"kms:EncryptionContext:tenant": 42}},
    {"StringEquals": {"kms:EncryptionContext:flag": True}},
    {"StringEquals": {"kms:EncryptionContext:table": TABLE}},
    {"ArnLike": {"aws:PrincipalArn": f"arn:aws:iam::*:user/{HOME}-*"}},
]
# Key policies cannot test these.
OF_KEY = [
    {"StringEquals": {"aws:ResourceTag/data": "restricted"}},
    {"ForAnyValue:StringEquals": {"kms:ResourceAliases": ALIAS}},
]


class Account:
    """One multi-Region key, and callers whose policies and grants are drawn."""

    def __init__(self, cluster, number):
        self.cluster, self.id = cluster, str(100_000_000_000 + number)
        self.random = draw = random.Random(f"{settings.SEED} {number}")
        self.folder = cluster.data_dir.parent / self.id
        self.folder.mkdir()
        root = {"aws_access_key_id": self.id, "aws_secret_access_key": "test"}
        self.root = {region: identities.kms(cluster, region, root) for region in settings.REGIONS}
        self.key = self.root[HOME].create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        encrypted = (self.root[HOME].encrypt(KeyId=self.key, Plaintext=b"x", EncryptionContext=it) for it in CONTEXTS)
        self.ciphertexts = [it["CiphertextBlob"] for it in encrypted]
        self.clients = {}
        for caller, credentials in self.create_callers(root).items():
            self.clients |= {(caller, region): identities.kms(cluster, region, credentials) for region in self.root}
        self.replicas = draw.choice([[], [], [OTHER], [OTHER], [OTHER], [OTHER, THIRD]])
        for region in self.replicas:
            self.root[HOME].replicate_key(KeyId=self.key, ReplicaRegion=region)
            clients.wait_state(self.root[region], self.key, "Enabled")
        for region in [HOME, *self.replicas]:
            self.set_up(region)

    def arn(self, caller):
        return f"arn:aws:iam::{self.id}:{caller}"

    def statement(self, effect, is_iam):
        draw = self.random
        actions = ["kms:*crypt", "kms:Decrypt", ["kms:Encrypt", "kms:GenerateDataKey"], *["kms:*"] * is_iam]
        regions = [HOME, "us-*", "eu-*", "*", "*"]
        resource = f"arn:aws:kms:{draw.choice(regions)}:{self.id}:key/*" if is_iam else "*"
        statement = {"Effect": effect, "Action": draw.choice(actions), "Resource": resource}
        condition = {}
        if effect == "Deny" or draw.random() < 0.5:
            condition |= draw.choice(CONDITIONS + OF_KEY * is_iam)
        if draw.random() < 0.15:
            condition["StringLikeIfExists"] = {"aws:RequestedRegion": draw.choice([HOME, "us-*"])}
        if not is_iam:
            is_for_all = effect == "Deny" and draw.random() < 0.5
            statement["Principal"] = {"AWS": "*" if is_for_all else self.arn(draw.choice(CALLERS))}
        return statement | ({"Condition": condition} if condition else {})

    def policy(self, first, is_iam):
        chances = [("Allow", 0.5), ("Allow", 0.5), ("Deny", 0.3), ("Deny", 0.3)]
        more = [self.statement(effect, is_iam) for effect, chance in chances if self.random.random() < chance]
        return document([first, *more])

    def create_callers(self, root):
        iam = identities.iam(self.cluster, root)
        starter = iam.create_user(UserName="starter")["User"]["Arn"]
        keys = identities.keys_of(iam.create_access_key(UserName="starter"))
        found = {}
        for caller in CALLERS:
            kind, name = caller.split("/")
            policy = {"PolicyName": "own", "PolicyDocument": self.policy(self.statement("Allow", True), True)}
            if kind == "user":
                iam.create_user(UserName=name)
                iam.put_user_policy(UserName=name, **policy)
                found[caller] = identities.keys_of(iam.create_access_key(UserName=name))
            else:
                iam.create_role(RoleName=name, AssumeRolePolicyDocument=identities.trust({"AWS": starter}))
                iam.put_role_policy(RoleName=name, **policy)
                sts = identities.sts(self.cluster, HOME, keys)
                found[caller] = identities.session_of(sts.assume_role(RoleArn=self.arn(caller), RoleSessionName="job"))
            if self.random.random() < 0.15:
                limit = identities.policy("kms:*", f"arn:aws:kms:{HOME}:{self.id}:key/*")
                boundary = iam.create_policy(PolicyName=f"{name}-limit", PolicyDocument=limit)["Policy"]["Arn"]
                put = getattr(iam, f"put_{kind}_permissions_boundary")
                put(**{f"{kind.title()}Name": name}, PermissionsBoundary=boundary)
        return found

    def set_up(self, region):
        draw, kms = self.random, self.root[region]
        managing = [f"kms:{it}*" for it in ("Create", "Describe", "Enable", "Disable", "Get", "List", "Put", "Tag")]
        actions = "kms:*" if region == HOME or draw.random() < 0.5 else managing
        root = {"Effect": "Allow", "Principal": {"AWS": self.arn("root")}, "Action": actions, "Resource": "*"}
        kms.put_key_policy(KeyId=self.key, Policy=self.policy(root, False))
        if tag := draw.choice([None, "restricted", "restricted", "open"]):
            kms.tag_resource(KeyId=self.key, Tags=[{"TagKey": "data", "TagValue": tag}])
        if draw.random() < 0.5:
            kms.create_alias(AliasName=ALIAS, TargetKeyId=self.key)
        if draw.random() < 0.25:
            grantee = self.arn(draw.choice(CALLERS))
            kms.create_grant(KeyId=self.key, GranteePrincipal=grantee, Operations=["Encrypt", "Decrypt"])
        if region != HOME and draw.random() < 0.2:
            kms.disable_key(KeyId=self.key)

    def ask(self, caller, operation, number, region):
        members = {
            "encrypt": {"Plaintext": b"x"},
            "decrypt": {"CiphertextBlob": self.ciphertexts[number]},
            "generate_data_key": {"NumberOfBytes": 1},
        }
        request = getattr(self.clients[caller, region], operation)
        try:
            request(KeyId=self.key, EncryptionContext=CONTEXTS[number], **members[operation])
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 400, error
            return "denied" if "explicit deny" in str(error) else "refused"
        return "served"

    def record(self):
        """Makes a few requests. The others are known to no audit log when the fixes are planned."""
        requests = self.random.sample(list(itertools.product(CALLERS, OPERATIONS, range(len(CONTEXTS)))), 12)
        self.recorded = [request for request in requests if self.ask(*request, HOME) == "served"]

    def survey(self):
        requests = itertools.product(CALLERS, OPERATIONS, range(len(CONTEXTS)), settings.REGIONS)
        return {request: self.ask(*request) for request in requests}

    def environment(self):
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "AWS_ENDPOINT_URL": self.cluster.gateway(),
            "AWS_ACCESS_KEY_ID": self.id,
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_DEFAULT_REGION": HOME,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def script_of_twin(self):
        file, env = self.folder / "account.twin", self.environment()
        meridian("twin", "read", "--regions", f"{HOME},{OTHER}", "-o", file, env=env)
        meridian("twin", "calls", file, "--lookup", "1h", env=env)
        meridian("twin", "lose", HOME, file, "--report-dir", self.folder, check=False, env=env)
        return (self.folder / "mends.sh").read_text()

    def script_of_forecast(self, findings):
        fixes = [it["fix"].replace("KEY", self.key) for it in findings if self.key in it["keys"]]
        return "".join(f"(\n{fix}\n) || exit\n" for fix in fixes if "aws " in fix and not fix.startswith("#"))

    def run(self, script):
        folder = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        (folder / "fix.sh").write_text(script)
        aws_cli.run_script(folder / "fix.sh", self.environment(), folder)

    def settings(self):
        """Returns what a script may change, with the ids of grants and of policy versions."""
        iam = identities.iam(self.cluster, {"aws_access_key_id": self.id, "aws_secret_access_key": "test"})
        details = iam.get_account_authorization_details(Filter=["User", "Role", "LocalManagedPolicy"])
        found = [details[name] for name in ("UserDetailList", "RoleDetailList", "Policies")]
        for kms in self.root.values():
            with contextlib.suppress(kms.exceptions.NotFoundException):
                found += [kms.get_key_policy(KeyId=self.key)["Policy"], kms.list_grants(KeyId=self.key)["Grants"]]
                found += [kms.list_resource_tags(KeyId=self.key)["Tags"], kms.list_aliases(KeyId=self.key)["Aliases"]]
        return found


def each(work, items, threads=4):
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


@contextlib.contextmanager
def running(folder):
    folder.mkdir()
    cluster = Cluster(folder / "data", settings.REGIONS, nodes=1)
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


def forecast(cluster):
    words = ["status", "--if-lost", HOME, "--data-dir", cluster.data_dir, "--json"]
    return json.loads(meridian(*words, check=False).stdout)["if_lost"][HOME]["findings"]


def fix_accounts(cluster, numbers):
    """Returns whether each failing caller that no Deny stops has got a fix."""
    accounts = each(lambda number: Account(cluster, number), numbers)
    cluster.settle()
    each(Account.record, accounts)
    cluster.settle()
    findings = forecast(cluster)
    scripts = {it: it.script_of_forecast(findings) for it in accounts}
    scripts |= zip(accounts[::2], each(Account.script_of_twin, accounts[::2], threads=10), strict=True)
    surveys = each(Account.survey, accounts)
    for account in accounts:
        account.run(scripts[account])
    cluster.settle()

    fixed = []
    for account, before, after in zip(accounts, surveys, each(Account.survey, accounts), strict=True):
        was, now = ({request for request, it in survey.items() if it == "served"} for survey in (before, after))
        opened = {request for request in now - was if request[3] == HOME or (*request[:3], HOME) not in was}
        assert not was - now and not opened, f"{account.id} closed {was - now}, opened {opened}:\n{scripts[account]}"
        for caller in CALLERS:
            own = [it for it in account.recorded if it[0] == caller]
            failing = [it for it in own if not {(*it, OTHER), (*it, THIRD)} & was]
            if failing and not any(before[*it, at] == "denied" for it in failing for at in account.replicas):
                fixed.append(all({(*it, OTHER), (*it, THIRD)} & now for it in failing))
                assert fixed[-1] or "No " in scripts[account] + str(findings), f"{account.id}: {caller} {failing}"
        unchanged = account.settings()
        account.run(scripts[account])
        assert account.settings() == unchanged
    return fixed


def test_no_fix_opens_or_closes_anything_else_and_a_repetition_changes_nothing(binary, tmp_path):
    fixed = []
    for first in range(0, ACCOUNTS, PER_CLUSTER):
        with running(tmp_path / str(first)) as cluster:
            fixed += fix_accounts(cluster, range(first, min(first + PER_CLUSTER, ACCOUNTS)))
    print(f"{ACCOUNTS} accounts: {sum(fixed)} of {len(fixed)} failing callers got a fix")
    # A small sample cannot show the share.
    assert len(fixed) < 100 or sum(fixed) >= 0.9 * len(fixed)


def test_a_script_stops_at_a_policy_that_has_changed_since_it_was_read(binary, tmp_path):
    with running(tmp_path / "cluster") as cluster:
        account = Account(cluster, 0)
        caller, home = account.arn(CALLERS[0]), account.root[HOME]
        if OTHER not in account.replicas:
            home.replicate_key(KeyId=account.key, ReplicaRegion=OTHER)
            clients.wait_state(account.root[OTHER], account.key, "Enabled")
        iam = identities.iam(cluster, {"aws_access_key_id": account.id, "aws_secret_access_key": "test"})
        iam.delete_user_policy(UserName="ann", PolicyName="own")

        def put(region, *statements, **more):
            root = {"Effect": "Allow", "Principal": {"AWS": account.arn("root")}, "Action": "kms:*", "Resource": "*"}
            account.root[region].put_key_policy(KeyId=account.key, Policy=document([root | more, *statements]))

        put(HOME, {"Effect": "Allow", "Principal": {"AWS": caller}, "Action": "kms:GenerateDataKey", "Resource": "*"})
        put(OTHER)
        cluster.settle()
        assert account.ask(CALLERS[0], "generate_data_key", 0, HOME) == "served"
        cluster.settle()
        script = account.script_of_twin()
        put(OTHER, Sid="Changed")
        with pytest.raises(AssertionError, match="failed"):
            account.run(script)
        assert "Changed" in account.root[OTHER].get_key_policy(KeyId=account.key)["Policy"]
        put(OTHER)
        account.run(script)
        assert account.ask(CALLERS[0], "generate_data_key", 0, OTHER) == "served"
