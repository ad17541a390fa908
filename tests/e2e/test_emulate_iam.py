"""Drawn IAM calls, restarts and resets of `meridian local emulate`: what IAM lists is what KMS enforces."""

import collections
import contextlib
import random

import pytest
import urllib3
from botocore.exceptions import ClientError

from harness import network, services, settings
from harness.emulation import TOKEN, Emulation, caller
from harness.services import ACCOUNT, HOME, Caller, fails, policy

pytestmark = pytest.mark.slow

USERS = ["ann", "bob"]
ALLOW, DENY = (policy({"Effect": it, "Action": "kms:*", "Resource": "*"}) for it in ("Allow", "Deny"))
# The emulators accept it, and AWS does not.
INVALID = DENY.replace('"*"', '["*", "arn:aws:s3:::\u20ac"]')
OWN = f"arn:aws:iam::{ACCOUNT}:policy/own"
ADMINISTRATOR = "arn:aws:iam::aws:policy/AdministratorAccess"


@pytest.fixture(params=[None, "moto", pytest.param("ministack", marks=pytest.mark.full)])
def account(request, binary, tmp_path):
    variables = {"MERIDIAN_CONTROL_TOKEN": TOKEN, "MERIDIAN_REGIONS": HOME, "MERIDIAN_PERSIST": "volume"}
    if request.param:
        variables["MERIDIAN_EMULATOR"] = services.emulator_command(request.param, tmp_path)
    with network.isolated(tmp_path), contextlib.ExitStack() as running:
        yield Account(
            Emulation(tmp_path), variables, running, "_ministack" if request.param == "ministack" else "moto-api"
        )


class Account:
    def __init__(self, emulation, variables, running, reset_path):
        self.emulation, self.variables, self.running, self.reset_path = emulation, variables, running, reset_path
        self.iam, self.secrets = caller()("iam"), {}
        self.restart()
        self.key = caller()("kms").create_key()["KeyMetadata"]["Arn"]

    def restart(self):
        self.running.close()
        self.running.enter_context(self.emulation.ready(**self.variables))

    def check_copy(self, user, effects):
        """Compares the user's inline policies in the emulator's own IAM."""
        if "MERIDIAN_EMULATOR" not in self.variables:
            return
        iam = self.emulation.past_the_front("iam")
        names = iam.list_user_policies(**user)["PolicyNames"]
        assert [effect(iam.get_user_policy(**user, PolicyName=it)["PolicyDocument"]) for it in names] == effects

    def snapshot(self):
        self.emulation.control("POST", "snapshot")

    def reset(self):
        self.emulation.control("POST", "reset")

    def emulators_reset(self):
        assert urllib3.request("POST", f"http://127.0.0.1:4566/{self.reset_path}/reset").status == 200

    def empty_emulator(self):
        """On its own port, which to Meridian is the same as a restart behind a URL."""
        if "MERIDIAN_EMULATOR" in self.variables:
            url = self.emulation.control("GET", "status")["services"]["emulator"]
            assert urllib3.request("POST", f"{url}/{self.reset_path}/reset").status == 200

    def create_access_key(self, **user):
        key = self.iam.create_access_key(**user)["AccessKey"]
        self.secrets[key["AccessKeyId"]] = Caller(caller().endpoint, key["AccessKeyId"], key["SecretAccessKey"])
        return key["AccessKeyId"]

    def is_served(self, key):
        try:
            return bool(self.secrets[key]("kms").encrypt(KeyId=self.key, Plaintext=b"x"))
        except ClientError as error:
            assert error.response["Error"]["Code"] in ("AccessDeniedException", "UnrecognizedClientException")
            return False

    def managed_effect(self, arn):
        if arn == ADMINISTRATOR:
            return "Allow"
        version = self.iam.get_policy(PolicyArn=arn)["Policy"]["DefaultVersionId"]
        return effect(self.iam.get_policy_version(PolicyArn=arn, VersionId=version)["PolicyVersion"]["Document"])

    def effects(self, kind, name):
        def call(operation, **more):
            return getattr(self.iam, operation.format(kind.lower()))(**{f"{kind}Name": name}, **more)

        inline = [call("get_{}_policy", PolicyName=it) for it in call("list_{}_policies")["PolicyNames"]]
        attached = call("list_attached_{}_policies")["AttachedPolicies"]
        return [effect(it["PolicyDocument"]) for it in inline] + [
            self.managed_effect(it["PolicyArn"]) for it in attached
        ]

    def listed(self):
        """Returns each user's active keys, the effects of its policies, and that of its boundary."""
        users = {}
        for name in (it["UserName"] for it in self.iam.list_users()["Users"]):
            keys = self.iam.list_access_keys(UserName=name)["AccessKeyMetadata"]
            effects = self.effects("User", name)
            for group in self.iam.list_groups_for_user(UserName=name)["Groups"]:
                effects += self.effects("Group", group["GroupName"])
            boundary = self.iam.get_user(UserName=name)["User"].get("PermissionsBoundary")
            limit = self.managed_effect(boundary["PermissionsBoundaryArn"]) if boundary else None
            users[name] = {it["AccessKeyId"]: it["Status"] for it in keys}, sorted(effects), limit
        return users


def effect(document):
    return document["Statement"][0]["Effect"]


def changes(account, draw, listed):
    """Returns weighted calls. Many are wrong, such as the deletion of a user who has a key."""
    iam, user, group = account.iam, {"UserName": draw.choice(USERS)}, {"GroupName": "team"}
    key = {"AccessKeyId": draw.choice(sorted(listed.get(user["UserName"], [{}])[0]) or ["AKIAIOSFODNN7EXAMPLE"])}
    document = {"PolicyDocument": draw.choice([ALLOW, ALLOW, ALLOW, DENY, INVALID])}
    inline, managed = {"PolicyName": "inline"}, {"PolicyArn": draw.choice([OWN, OWN, ADMINISTRATOR])}
    version = {"PolicyArn": OWN, "VersionId": f"v{draw.randint(1, 3)}"}
    return [
        (3, iam.create_user, user | draw.choice([{}, {}, {"PermissionsBoundary": OWN}])),
        (2, iam.delete_user, user),
        (3, account.create_access_key, user),
        (1, iam.update_access_key, user | key | {"Status": draw.choice(["Active", "Inactive"])}),
        (2, iam.delete_access_key, user | key),
        (3, iam.put_user_policy, user | inline | document),
        (2, iam.delete_user_policy, user | inline),
        (2, iam.create_policy, {"PolicyName": "own"} | document),
        (2, iam.create_policy_version, {"PolicyArn": OWN, "SetAsDefault": True} | document),
        (1, iam.set_default_policy_version, version),
        (1, iam.delete_policy, {"PolicyArn": OWN}),
        (2, iam.attach_user_policy, user | managed),
        (2, iam.detach_user_policy, user | managed),
        (1, iam.create_group, group),
        (1, iam.delete_group, group),
        (1, iam.put_group_policy, group | inline | document),
        (1, iam.add_user_to_group, group | user),
        (1, iam.remove_user_from_group, group | user),
    ]


def test_what_iam_lists_is_what_kms_enforces(account):
    draw, counts = random.Random(settings.SEED), collections.Counter()
    # So that every seed has a key that is served and one that is refused.
    for name in USERS:
        account.iam.create_user(UserName=name)
        account.create_access_key(UserName=name)
    account.iam.put_user_policy(UserName=USERS[0], PolicyName="inline", PolicyDocument=ALLOW)
    account.snapshot()
    listed = saved = account.listed()
    events = [account.empty_emulator, account.reset, account.snapshot, account.emulators_reset]
    events += [account.restart, account.reset]
    for event in events + draw.choices(events, k=settings.rounds("emulate_iam_events", 0, 40)):
        for step in [*[None] * 8, event]:
            expected = listed
            if step:
                print(step.__name__)
                step()
                if step != account.empty_emulator:
                    expected = saved = listed if step in (account.snapshot, account.restart) else saved
            else:
                calls = changes(account, draw, listed)
                [(_, call, parameters)] = draw.choices(calls, [it[0] for it in calls])
                print(call.__name__, str(parameters)[:200])
                try:
                    call(**parameters)
                    expected = None
                except ClientError as error:
                    print("   ", error)
                counts["refused" if expected is not None else "changed"] += 1
            listed = account.listed()
            assert expected in (None, listed)
            entitled = {
                key
                for keys, effects, limit in listed.values()
                for key, status in keys.items()
                if status == "Active" and set(effects) == {"Allow"} and limit != "Deny"
            }
            assert {key for key in account.secrets if account.is_served(key)} == entitled
            counts.update("served" if key in entitled else "denied" for key in account.secrets)
    assert len(counts) == 4, counts


def test_a_user_of_an_earlier_start_is_listed_and_loses_its_access_when_it_is_deleted(account):
    iam, user = account.iam, {"UserName": "ann"}
    iam.create_user(**user)
    iam.put_user_policy(**user, PolicyName="inline", PolicyDocument=ALLOW)
    key = account.create_access_key(**user)
    for name in ("inline", "other"):
        with fails("ValidationError"):
            iam.put_user_policy(**user, PolicyName=name, PolicyDocument=INVALID)
    account.check_copy(user, ["Allow"])
    account.restart()
    assert account.listed() == {"ann": ({key: "Active"}, ["Allow"], None)}
    account.check_copy(user, ["Allow"])
    with fails("EntityAlreadyExists", status=409):
        iam.create_user(**user)
    with fails("DeleteConflict", status=409):
        iam.delete_user(**user)
    assert account.is_served(key)
    iam.delete_access_key(**user, AccessKeyId=key)
    iam.delete_user_policy(**user, PolicyName="inline")
    iam.delete_user(**user)
    assert not account.listed() and not account.is_served(key)


@pytest.mark.parametrize("account", ["moto"], indirect=True)
def test_a_reset_repeats_the_deletion_of_access_keys(account):
    iam, user = account.iam, {"UserName": "ann"}
    iam.create_user(**user)
    # Some of moto's secrets have a `/` or a `+`.
    for _ in range(8):
        iam.delete_access_key(**user, AccessKeyId=account.create_access_key(**user))
    iam.delete_user(**user)
    account.snapshot()
    for _ in range(2):
        assert account.emulation.control("POST", "reset") == {"reset": True}
        assert account.emulation.past_the_front("iam").list_users()["Users"] == []


@pytest.mark.parametrize("account", ["moto"], indirect=True)
def test_a_reset_names_a_request_that_it_cannot_repeat(account):
    account.iam.list_users()
    account.emulation.past_the_front("iam").create_instance_profile(InstanceProfileName="unrecorded")
    account.iam.delete_instance_profile(InstanceProfileName="unrecorded")
    account.snapshot()
    assert "first iam:DeleteInstanceProfile with 404 NoSuchEntity" in str(account.emulation.control("POST", "reset"))
