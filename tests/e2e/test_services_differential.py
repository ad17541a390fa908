"""What passes on an emulator passes behind Meridian, unless AWS would refuse it.

A seed draws requests, and each goes to the front and to a second, bare emulator. Names come from small pools, so many
requests must fail. At the end each key is disabled, and every read under it must be refused or counted.
"""

import collections
import contextlib
import dataclasses
import json
import random
import uuid

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.parsers import ResponseParserError

from harness import clients, settings
from harness.cluster import Cluster, wait_until
from harness.encrypted_resources import KINDS, Bucket, LogGroup
from harness.fixtures import serve
from harness.services import HOME, Caller, EmulatorProcess, unique
from harness.stacks import USE_KEYS, assume, deploy, destroy, key_policy, resource, trust

# All permitted differences: AWS's behavior, and the errors that show it. The scenario says when one applies.
UNUSABLE_KEY = "a service cannot use a key that is absent, disabled or pending deletion"
NO_PERMISSION = "a role cannot use a key without a policy, and an absent role cannot be assumed"
NO_ROLE = "the instance profiles of an absent role cannot be listed"
HAS_PASSWORD = "a user with a login profile cannot be deleted"
DIFFERENCES = {
    HAS_PASSWORD: ("DeleteConflict",),
    NO_ROLE: ("NoSuchEntity",),
    UNUSABLE_KEY: (
        "KMS",
        "AccessDeniedException",
        "DecryptionFailure",
        "DisabledException",
        "EncryptionFailure",
        "InvalidKeyId",
        "InvalidParameterException",
        "NotFoundException",
        "ValidationException",
    ),
    NO_PERMISSION: ("AccessDenied",),
}
STEPS = 120


@dataclasses.dataclass
class Refusal:
    code: str
    message: str = dataclasses.field(compare=False)


CRASH = "the emulator crashed"


class EmulatorCrashedError(Exception):
    """Both emulators failed in the middle of a stack's change, so the scenario no longer knows their state."""


def outcome(action, *arguments):
    try:
        return action(*arguments)
    except ClientError as error:
        return Refusal(error.response["Error"].get("Code"), str(error)[:300])
    except ResponseParserError as error:
        return Refusal(CRASH, str(error))


class PlainCaller(Caller):
    """Does not check that responses have Meridian's form."""

    def __call__(self, service):
        if service not in self.clients:
            options = {"endpoint_url": self.endpoint, "config": Config(retries=clients.NONE)}
            self.clients[service] = clients.SESSION.client(service, HOME, **options, **self.credentials)
        return self.clients[service]


class Side:
    """`direct` calls the emulator's own port. `keys` has this side's ARN for each of the scenario's names."""

    def __init__(self, endpoint, emulator, access_key):
        self.caller, self.direct = PlainCaller(endpoint, access_key), PlainCaller(emulator, access_key)
        self.account = self.caller("sts").get_caller_identity()["Account"]
        self.keys = {"": "", "absent": f"arn:aws:kms:{HOME}:{self.account}:key/{uuid.uuid4()}"}


class Scenario:
    def __init__(self, seed, cluster, front, bare, counts, emulator, is_drop_in):
        self.random, self.cluster, self.front, self.bare = random.Random(seed), cluster, front, bare
        self.counts, self.emulator, self.is_drop_in = counts, emulator, is_drop_in
        self.log, self.prefix = [f"seed {seed}"], unique()
        self.root = f"arn:aws:iam::{front.account}:root"
        self.keys, self.unusable = [], {"absent"}
        # The keys that each existing resource has had, the current one last.
        self.resources = {}
        self.stack, self.removed, self.stack_count = None, [], 0
        self.entitled, self.logical_ids = set(), {}

    def both(self, what, action, reason=None):
        """Returns whether the request succeeded. What only AWS refuses is not repeated, so the sides stay equal."""
        ours = outcome(action, self.front)
        self.log.append(f"{what}: {ours}")
        if isinstance(ours, Refusal) and reason and ours.code.startswith(DIFFERENCES[reason]):
            self.counts[reason] += 1
            return False
        theirs = outcome(action, self.bare)
        assert ours == theirs, "\n".join([*self.log, f"the bare emulator: {theirs}"])
        self.counts["refused by both" if isinstance(ours, Refusal) else "served by both"] += 1
        return not isinstance(ours, Refusal)

    def name(self):
        return f"{self.prefix}-{self.random.randrange(2)}"

    def if_unusable(self, *keys):
        return UNUSABLE_KEY if self.unusable.intersection(keys) else None

    def create_key(self):
        name = f"key{len(self.keys)}"

        def create(side):
            tags = [{"TagKey": self.prefix, "TagValue": name}]
            side.keys[name] = side.caller("kms").create_key(Policy=key_policy(side.account), Tags=tags)["KeyMetadata"][
                "Arn"
            ]

        assert self.both(f"create {name}", create)
        self.keys.append(name)

    def toggle_key(self):
        self.set_enabled("key1", "key1" in self.unusable)

    def set_enabled(self, key, is_enabled):
        kms = self.front.caller("kms")
        (kms.enable_key if is_enabled else kms.disable_key)(KeyId=self.front.keys[key])
        (self.unusable.discard if is_enabled else self.unusable.add)(key)
        self.log.append(f"{key} is enabled: {is_enabled}")

    def use_alias(self):
        key, alias = self.random.choice(self.keys), f"alias/{self.name()}"

        def create(side):
            side.caller("kms").create_alias(AliasName=alias, TargetKeyId=side.keys[key].split("/")[1])

        def delete(side):
            side.caller("kms").delete_alias(AliasName=alias)

        def resolve(side):
            return side.caller("kms").describe_key(KeyId=alias)["KeyMetadata"]["Arn"] == side.keys[key]

        def find_by_tag(side):
            found = side.caller("resourcegroupstaggingapi").get_resources(TagFilters=[{"Key": self.prefix}])
            return side.keys[key] in [it["ResourceARN"] for it in found["ResourceTagMappingList"]]

        action = self.random.choice([create, delete, resolve, find_by_tag])
        if key.startswith("key"):
            self.both(f"{action.__name__} {alias} {key}", action)

    def use_resource(self):
        which = kind, name = self.random.choice(KINDS), self.name()
        verbs = ["write", "read"] if which in (self.stack or ()) else ["write", "read", "delete", "change_key"]
        verb = self.random.choice(verbs + ["create"] * (0 if which in self.resources else 8))
        key = self.random.choice([*self.keys * 3, "absent", *[""] * 3 * (verb == "create")])
        # Neither emulator keeps AssociateKmsKey.
        if (kind, verb) == (LogGroup, "change_key"):
            return
        is_direct = verb in ("create", "delete") and key != "absent" and self.random.random() < 0.2
        has_key, text = verb in ("create", "change_key"), f"text{len(self.log)}"

        def action(side):
            arguments = [side.keys[key]] if has_key else [text] * (verb == "write")
            return getattr(kind(side.direct if is_direct else side.caller, name), verb)(*arguments)

        reason = self.if_unusable(*self.resources.get(which, []), *[key] * has_key)
        if self.both(f"{verb} {kind.__name__} {name} {key * has_key} {'directly' * is_direct}", action, reason):
            if has_key:
                self.resources.setdefault(which, []).append(key)
            elif verb == "delete":
                self.resources.pop(which, None)

    def use_iam(self):
        role, user, profile = ({member: self.name()} for member in ("RoleName", "UserName", "InstanceProfileName"))
        verb, parameters = self.random.choice(
            [
                *[("create_role", role | {"AssumeRolePolicyDocument": trust(self.root)})] * 2,
                *[("put_role_policy", role | {"PolicyName": "kms", "PolicyDocument": USE_KEYS})] * 2,
                ("delete_role_policy", role | {"PolicyName": "kms"}),
                *[(verb, role) for verb in ("delete_role", "list_role_policies", "list_instance_profiles_for_role")],
                *[(f"{verb}_instance_profile", profile) for verb in ("create", "get", "delete")],
                *[(f"{verb}_instance_profile", role | profile) for verb in ("add_role_to", "remove_role_from")],
                *[(f"{verb}_user", user) for verb in ("create", "get", "delete")],
                ("create_login_profile", user | {"Password": "Secret-1234"}),
                ("delete_login_profile", user),
            ]
        )

        def action(side):
            response = getattr(side.caller("iam"), verb)(**parameters)
            return {name: len(value) for name, value in response.items() if isinstance(value, list)}

        lacks_role = verb.endswith("for_role") and isinstance(
            outcome(lambda: self.bare.caller("iam").get_role(**role)), Refusal
        )
        has_password = verb == "delete_user" and not isinstance(
            outcome(lambda: self.bare.caller("iam").get_login_profile(**user)), Refusal
        )
        reason = NO_ROLE if lacks_role else HAS_PASSWORD if has_password else None
        if self.both(f"{verb} {list(parameters.values())[:2]}", action, reason):
            if verb == "put_role_policy":
                self.entitled.add(role["RoleName"])
            elif verb in ("delete_role_policy", "delete_role"):
                self.entitled.discard(role["RoleName"])

    def use_role(self):
        role = self.random.choice([self.name(), self.stack_name()])

        def encrypt(side):
            session = assume(side.caller, f"arn:aws:iam::{side.account}:role/{role}")
            session("kms").encrypt(KeyId=side.keys["key0"], Plaintext=b"x")

        # Without `--drop-in`, the caller is the account's root.
        if self.is_drop_in:
            is_served = self.both(f"encrypt as {role}", encrypt, None if role in self.entitled else NO_PERMISSION)
            assert is_served == (role in self.entitled), "\n".join(self.log)

    def stack_name(self):
        return f"{self.prefix}-stack{self.stack_count}"

    def change_stack(self):
        if self.stack is not None and self.random.random() < 0.4:
            self.delete_stack()
            return
        verb, name = "create" if self.stack is None else "update", self.stack_name()
        members = {which: key for which, key in (self.stack or {}).items() if self.random.random() < 0.8}
        if members:
            members[self.random.choice(list(members))] = self.random.choice([name, "key0"])
        for kind in KINDS:
            which = kind, self.name()
            is_supported = kind.stack_type and (self.emulator, kind.service) != ("moto", "secretsmanager")
            if is_supported and which not in self.resources:
                # moto does not create a resource whose logical id it has seen before.
                self.logical_ids[which] = unique()
                members[which] = self.random.choice([name, name, "key0", ""])
        self.remove_members(members)
        description = f"step {len(self.log)}"

        def action(side):
            outputs = deploy(side.caller, name, self.template(side, members) | {"Description": description}, verb)
            side.keys[name] = outputs["Key"]
            return outputs["Status"]

        is_served = self.both(f"{verb} {name} {members}", action)
        if verb == "update" and not is_served and CRASH in self.log[-1]:
            raise EmulatorCrashedError
        assert is_served, "\n".join(self.log)
        self.counts[f"{verb} stack"] += 1
        self.keys += [name] * (verb == "create")
        self.entitled.add(name)
        self.stack = members
        self.resources |= {which: [*self.resources.get(which, []), key] for which, key in members.items()}
        self.remove_leftovers()

    def template(self, side, members):
        name, own_key = self.stack_name(), {"Fn::GetAtt": ["Key", "Arn"]}
        resources = {
            "Key": resource("AWS::KMS::Key", KeyPolicy=json.loads(key_policy(side.account))),
            "Role": resource(
                "AWS::IAM::Role",
                RoleName=name,
                AssumeRolePolicyDocument=json.loads(trust(self.root)),
                Policies=[{"PolicyName": "kms", "PolicyDocument": json.loads(USE_KEYS)}],
            ),
        }
        for (kind, member), key in members.items():
            properties = kind(side.caller, member).properties(own_key if key == name else side.keys[key])
            resources[self.logical_ids[kind, member]] = resource(kind.stack_type, **properties)
        return {"Resources": resources, "Outputs": {"Key": {"Value": own_key}}}

    def remove_members(self, kept):
        self.removed = [which for which in self.stack or () if which not in kept]
        for kind, name in self.removed:
            del self.resources[kind, name]
            if kind is Bucket:
                self.both(f"empty {name}", lambda side, name=name: Bucket(side.caller, name).empty())

    def remove_leftovers(self):
        """An emulator's stack does not delete every kind of resource."""
        for kind, name in self.removed:
            for side in (self.front, self.bare):
                outcome(kind(side.direct, name).delete)

    def delete_stack(self):
        name = self.stack_name()
        self.remove_members({})
        self.both(f"delete {name}", lambda side: destroy(side.caller, name))
        self.remove_leftovers()
        self.both("get its role", lambda side: bool(side.caller("iam").get_role(RoleName=name)))
        self.keys.remove(name)
        self.unusable.add(name)
        self.stack, self.stack_count = None, self.stack_count + 1

    def run(self):
        self.create_key()
        self.create_key()
        weights = {self.use_resource: 24, self.use_iam: 10, self.use_alias: 3, self.use_role: 3}
        weights |= {self.change_stack: 1.5, self.toggle_key: 1}
        for step in [self.change_stack, *self.random.choices(list(weights), list(weights.values()), k=STEPS)]:
            step()
        self.set_enabled("key1", True)
        for key in self.keys:
            self.check_reads_under(key)

    def check_reads_under(self, key):
        under = [
            kind(self.front.caller, name)
            for (kind, name), keys in self.resources.items()
            if keys[-1] == key and not self.if_unusable(*keys)
        ]
        for it in under:
            assert not (refusal := outcome(it.write, "last")), "\n".join([*self.log, f"{it} {it.name}: {refusal}"])
        self.set_enabled(key, False)
        # As on AWS, some services cache a data key for five minutes.
        self.cluster.advance_clock("6m")
        for it in under:
            before, read = self.unchecked(), outcome(it.read)
            is_refused = isinstance(read, Refusal) and read.code.startswith(DIFFERENCES[UNUSABLE_KEY])
            assert is_refused or self.unchecked() != before, "\n".join([*self.log, f"{it} {it.name} gave {read}"])
            self.counts["read refused" if is_refused else f"read counted in {it.service}"] += 1
        self.set_enabled(key, True)

    def unchecked(self):
        return self.cluster.status()["services"]["unchecked"]


@pytest.mark.parametrize(
    ("emulator", "is_drop_in"),
    [
        ("ministack", True),
        pytest.param("moto", True, marks=pytest.mark.slow),
        pytest.param("ministack", False, marks=pytest.mark.full),
        pytest.param("moto", False, marks=pytest.mark.full),
    ],
)
def test_the_front_differs_from_the_emulator_only_as_aws_does(binary, tmp_path_factory, emulator, is_drop_in):
    with contextlib.ExitStack() as stack:
        behind, bare = (
            stack.enter_context(contextlib.closing(EmulatorProcess(emulator, tmp_path_factory.mktemp(name))))
            for name in ("behind", "bare")
        )
        wait_until(lambda: behind.is_listening() and bare.is_listening(), "the emulators listen", timeout_s=180)
        cluster = Cluster(tmp_path_factory.mktemp("differential") / "data", regions=[HOME], nodes=1)
        flags = ["--services", behind.url, *["--drop-in"] * is_drop_in]
        stack.enter_context(contextlib.contextmanager(serve)(cluster, *flags, settle=False))
        key, counts = "testing" if is_drop_in else "123456789012", collections.Counter()
        sides = Side(cluster.gateway(), behind.url, key), Side(bare.url, bare.url, key)
        rounds = settings.rounds("differential", 2, 20)
        for seed in range(settings.SEED, settings.SEED + rounds + 3):
            # moto crashes, also alone, when a stack drops a table whose key an earlier update has changed.
            with contextlib.suppress(EmulatorCrashedError):
                Scenario(seed, cluster, *sides, counts, emulator, is_drop_in).run()
                counts["finished"] += 1
            if counts["finished"] == rounds:
                break
        assert counts["finished"] == rounds, counts
        print(counts)
        assert all(counts[name] for name in ("served by both", "refused by both", "read refused")), counts
        assert not [name for name in cluster.status()["services"]["unchecked"] if "not shared" in name]
