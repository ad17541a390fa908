"""Accounts with drawn keys, callers and defects. Only real requests say which callers work in a Region."""

import dataclasses
import os
import random
from typing import Any

from botocore.exceptions import ClientError

from harness import clients, identities, imports, settings
from harness.cluster import Cluster
from harness.identities import document

HOME, OTHER, THIRD = settings.REGIONS
CONTEXT = {"table": "orders"}
DATA = b"data"
Json = dict[str, Any]

KEY_TYPES: dict[str, Json] = {
    "symmetric": {},
    "imported": {"Origin": "EXTERNAL"},
    "rsa": {"KeySpec": "RSA_2048", "KeyUsage": "ENCRYPT_DECRYPT"},
    "signing": {"KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY"},
    "mac": {"KeySpec": "HMAC_256", "KeyUsage": "GENERATE_VERIFY_MAC"},
}
OPERATIONS = {
    "symmetric": ["Encrypt", "Decrypt", "GenerateDataKey"],
    "imported": ["Encrypt", "Decrypt"],
    "rsa": ["Encrypt", "Decrypt"],
    "signing": ["Sign", "Verify", "GetPublicKey"],
    "mac": ["GenerateMac", "VerifyMac"],
}
CONDITIONS = ["none", "none", "context", "region", "tag", "request-alias", "resource-alias", "principal-tag", "account"]
KEY_TRAITS = {"type": [*KEY_TYPES, *["symmetric"] * 4], "primary": [HOME, HOME, OTHER]}
CALLER_TRAITS = {
    "kind": ["user", "member", "role", "role", "foreign"],
    "access": ["iam", "iam", "key-policy", "grant"],
    "name": ["id", "arn", "alias", "alias-arn"],
    "condition": CONDITIONS,
    "boundary": ["no", "no", "yes"],
    "policy": ["inline", "managed"],
}


@dataclasses.dataclass(frozen=True)
class Defect:
    cause: str
    # The traits without which it would do no harm.
    needs: dict[str, str] = dataclasses.field(default_factory=dict)
    has_fix: bool = True


DEFECTS = {
    "single-region": Defect("single-region-key", {"primary": HOME}, has_fix=False),
    "no-replica": Defect("no-replica", {"primary": HOME}),
    "disabled": Defect("key-state"),
    "pending-deletion": Defect("key-state"),
    "pending-import": Defect("key-state", {"type": "imported", "primary": HOME}),
    "alias-missing": Defect("alias", {"name": "alias"}),
    "alias-elsewhere": Defect("alias", {"name": "alias-arn"}, has_fix=False),
    "alias-unlisted": Defect("alias", {"name": "arn", "condition": "resource-alias", "access": "iam"}),
    "iam-home-arn": Defect("identity-policy", {"access": "iam"}),
    "boundary-home-arn": Defect("identity-policy", {"access": "iam", "boundary": "yes"}),
    "iam-primary-only": Defect("identity-policy", {"access": "iam", "condition": "key-type", "primary": HOME}),
    "iam-home-region": Defect("region-or-network", {"access": "iam", "condition": "region"}),
    "iam-denies": Defect("region-or-network", has_fix=False),
    "policy-missing": Defect("key-policy", {"access": "key-policy"}),
    "policy-home-region": Defect("region-or-network", {"access": "key-policy", "condition": "region"}),
    "policy-denies": Defect("key-policy", has_fix=False),
    "tag-missing": Defect("key-policy", {"access": "iam", "condition": "tag"}),
    "grant-missing": Defect("grant", {"access": "grant"}),
    "grant-for-another": Defect("grant", {"access": "grant"}),
    "grant-for-less": Defect("grant", {"access": "grant"}),
    "grant-other-context": Defect("grant", {"access": "grant", "type": "symmetric", "condition": "context"}),
}


def allow(**members: Any) -> Json:
    return {"Effect": "Allow", "Resource": "*", **members}


def draw(choices: dict[str, list[str]], required: dict[str, str], source: random.Random) -> dict[str, str]:
    return {name: required.get(name) or source.choice(values) for name, values in choices.items()}


class Key:
    """A key with its callers. The defects that concern a caller apply to the first."""

    def __init__(self, account: "Account", number: int, defects: list[str]) -> None:
        required = {name: value for defect in defects for name, value in DEFECTS[defect].needs.items()}
        self.account = account
        self.defects = defects
        self.traits = draw(KEY_TRAITS, required, account.random)
        self.alias = f"alias/key-{number}"
        self.material = os.urandom(32)
        self.regions = [HOME] if {"single-region", "no-replica"} & set(defects) else [HOME, OTHER]
        # A second replica can make up for a defect of the first.
        if len(self.regions) == 2 and account.random.random() < 0.2:
            self.regions.append(THIRD)
        self.id = self.create()
        self.callers = [Caller(self, f"first-{number}", required, defects)]
        if account.random.random() < 0.5:
            self.callers.append(Caller(self, f"second-{number}", {}, []))
        for region in self.regions:
            self.set_up(region, defects if region == OTHER else [])

    def arn(self, region: str, name: str = "") -> str:
        return f"arn:aws:kms:{region}:{self.account.id}:{name or f'key/{self.id}'}"

    def create(self) -> str:
        primary = self.account.kms(self.traits["primary"])
        members = KEY_TYPES[self.traits["type"]] | {"MultiRegion": "single-region" not in self.defects}
        key: str = primary.create_key(**members)["KeyMetadata"]["KeyId"]
        is_imported = self.traits["type"] == "imported"
        if is_imported:
            imports.import_material(primary, key, self.material)
        for region in self.regions:
            if region != self.traits["primary"]:
                primary.replicate_key(KeyId=key, ReplicaRegion=region)
                clients.wait_state(self.account.kms(region), key, "PendingImport" if is_imported else "Enabled")
                if is_imported:
                    imports.import_material(self.account.kms(region), key, self.material)
        return key

    def set_up(self, region: str, defects: list[str]) -> None:
        kms = self.account.kms(region)
        statements = [allow(Principal={"AWS": f"arn:aws:iam::{self.account.id}:root"}, Action="kms:*")]
        for caller in self.callers:
            own = defects if caller is self.callers[0] else []
            statements += caller.key_statements(own)
            if caller.traits["access"] == "grant" and "grant-missing" not in own:
                kms.create_grant(KeyId=self.id, **caller.grant(own))
        kms.put_key_policy(KeyId=self.id, Policy=document(statements))
        if "tag-missing" not in defects:
            kms.tag_resource(KeyId=self.id, Tags=[{"TagKey": "team", "TagValue": "shop"}])
        if "alias-elsewhere" in defects:
            members = {} if self.traits["type"] == "imported" else KEY_TYPES[self.traits["type"]]
            kms.create_alias(AliasName=self.alias, TargetKeyId=kms.create_key(**members)["KeyMetadata"]["KeyId"])
        elif not {"alias-missing", "alias-unlisted"} & set(defects):
            kms.create_alias(AliasName=self.alias, TargetKeyId=self.id)
        if "pending-import" in defects:
            kms.delete_imported_key_material(KeyId=self.id)
        elif "disabled" in defects:
            kms.disable_key(KeyId=self.id)
        if "pending-deletion" in defects:
            kms.schedule_key_deletion(KeyId=self.id)

    def request(self, operation: str) -> Json:
        """Returns the members of a request besides the key's name. The account's root makes what it presents."""
        kms = self.account.kms(HOME)
        by_type: dict[str, Json] = {
            "rsa": {"EncryptionAlgorithm": "RSAES_OAEP_SHA_256"},
            "signing": {"SigningAlgorithm": "ECDSA_SHA_256", "Message": DATA},
            "mac": {"MacAlgorithm": "HMAC_SHA_256", "Message": DATA},
        }
        members = by_type.get(self.traits["type"], {"EncryptionContext": CONTEXT})
        match operation:
            case "Encrypt":
                return members | {"Plaintext": DATA}
            case "GenerateDataKey":
                return members | {"KeySpec": "AES_256"}
            case "Decrypt":
                encrypted = kms.encrypt(KeyId=self.id, Plaintext=DATA, **members)
                return members | {"CiphertextBlob": encrypted["CiphertextBlob"]}
            case "Verify":
                return members | {"Signature": kms.sign(KeyId=self.id, **members)["Signature"]}
            case "VerifyMac":
                return members | {"Mac": kms.generate_mac(KeyId=self.id, **members)["Mac"]}
            case "GetPublicKey":
                return {}
        return members


class Caller:
    """A user or role that fails over correctly."""

    def __init__(self, key: Key, name: str, required: dict[str, str], defects: list[str]) -> None:
        source = key.account.random
        self.key = key
        self.defects = defects
        self.traits = self.consistent(draw(CALLER_TRAITS, required, source), required)
        self.is_foreign = self.traits["kind"] == "foreign"
        self.owner = key.account.partner if self.is_foreign else key.account.id
        possible = OPERATIONS[key.traits["type"]]
        self.operations = source.sample(possible, source.randint(1, len(possible)))
        self.actions = [f"kms:{operation}" for operation in self.operations]
        self.requests: dict[str, Json] = {}
        self.arn, self.credentials = self.create(name)

    def consistent(self, traits: dict[str, str], required: dict[str, str]) -> dict[str, str]:
        """Changes the drawn traits that would fail at home."""
        if traits["condition"] == "context" and self.key.traits["type"] not in ("symmetric", "imported"):
            traits["condition"] = "none"
        if traits["condition"] == "request-alias" and not traits["name"].startswith("alias"):
            traits["condition"] = "none"
        # As on AWS, key policies cannot test a key's aliases or tags.
        if traits["condition"] in ("resource-alias", "tag") and traits["access"] != "iam":
            traits["condition"] = "none"
        if traits["kind"] == "foreign" and not traits["name"].endswith("arn"):
            if "name" in required:
                traits["kind"] = "role"
            else:
                traits["name"] = "alias-arn" if traits["name"] == "alias" else "arn"
        return traits

    def condition(self, place: str) -> Json:
        """Returns the Condition member of the statement that gives access, if that is in `place`."""
        is_home_only = {"iam-home-region", "policy-home-region"} & set(self.defects)
        conditions: dict[str, Json] = {
            "context": {"StringEquals": {"kms:EncryptionContext:table": CONTEXT["table"]}},
            "region": {"StringEquals": {"aws:RequestedRegion": [HOME] if is_home_only else settings.REGIONS}},
            "tag": {"StringEquals": {"aws:ResourceTag/team": "shop"}},
            "request-alias": {"StringEquals": {"kms:RequestAlias": self.key.alias}},
            "resource-alias": {"ForAnyValue:StringLike": {"kms:ResourceAliases": "alias/key-*"}},
            "principal-tag": {"StringEquals": {"aws:PrincipalTag/team": "shop"}},
            "account": {"StringEquals": {"kms:CallerAccount": self.owner}},
            "key-type": {"StringEquals": {"kms:MultiRegionKeyType": "PRIMARY"}},
        }
        found = conditions.get(self.traits["condition"])
        if "single-region" in self.defects and self.traits["condition"] == "key-type":
            found = None
        return {"Condition": found} if found and self.traits["access"] == place else {}

    def iam_statements(self) -> list[Json]:
        statements = [allow(Action="sts:GetCallerIdentity")]
        if self.traits["access"] == "iam" or self.is_foreign:
            sound = self.key.account.random.choice([["*"], settings.REGIONS])
            arns = [self.key.arn(region) for region in ([HOME] if "iam-home-arn" in self.defects else sound)]
            statements.append(allow(Action=self.actions, Resource=arns, **self.condition("iam")))
        # Without the defect, it is a Deny that does not apply.
        denied = [OTHER, THIRD] if "iam-denies" in self.defects else ["sa-east-1"]
        elsewhere = {"StringEquals": {"aws:RequestedRegion": denied}}
        return [*statements, allow(Effect="Deny", Action=self.actions[0], Condition=elsewhere)]

    def key_statements(self, defects: list[str]) -> list[Json]:
        statements = []
        if self.traits["access"] == "key-policy" and "policy-missing" not in defects:
            statements.append(allow(Principal={"AWS": self.arn}, Action=self.actions, **self.condition("key-policy")))
        if self.traits["access"] == "iam" and self.is_foreign:
            statements.append(allow(Principal={"AWS": f"arn:aws:iam::{self.owner}:root"}, Action=self.actions))
        if "policy-denies" in defects:
            statements.append(allow(Effect="Deny", Principal={"AWS": self.arn}, Action=self.actions[0]))
        return statements

    def grant(self, defects: list[str]) -> Json:
        is_less = "grant-for-less" in defects
        terms: Json = {
            "GranteePrincipal": self.key.account.bystander if "grant-for-another" in defects else self.arn,
            "Operations": [*self.operations[1:], "DescribeKey"] if is_less else self.operations,
        }
        if self.traits["condition"] == "context":
            context = {"table": "users"} if "grant-other-context" in defects else CONTEXT
            terms["Constraints"] = {"EncryptionContextSubset": context}
        return terms

    def create(self, name: str) -> tuple[str, dict[str, str]]:
        account = self.key.account
        iam = account.client("iam", HOME, self.owner)
        path = account.random.choice(["/", "/shop/"])
        members: Json = {"Path": path, "Tags": [{"Key": "team", "Value": "shop"}]}
        if self.traits["boundary"] == "yes":
            arn = self.key.arn(HOME if "boundary-home-arn" in self.defects else "*")
            limit = document([allow(Action="kms:*", Resource=arn)])
            members["PermissionsBoundary"] = iam.create_policy(PolicyName=f"{name}-limit", PolicyDocument=limit)[
                "Policy"
            ]["Arn"]
        kind = {"user": "user", "member": "group"}.get(self.traits["kind"], "role")
        if kind == "role":
            trust = identities.trust({"AWS": account.bystander})
            arn = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust, **members)["Role"]["Arn"]
            credentials = identities.session_of(account.sts.assume_role(RoleArn=arn, RoleSessionName="job"))
        else:
            arn = iam.create_user(UserName=name, **members)["User"]["Arn"]
            credentials = identities.keys_of(iam.create_access_key(UserName=name))
        if kind == "group":
            iam.create_group(GroupName=name)
            iam.add_user_to_group(GroupName=name, UserName=name)
        holder = {f"{kind.title()}Name": name}
        policy = {"PolicyName": name, "PolicyDocument": document(self.iam_statements())}
        if self.traits["policy"] == "inline":
            getattr(iam, f"put_{kind}_policy")(**holder, **policy)
        else:
            getattr(iam, f"attach_{kind}_policy")(**holder, PolicyArn=iam.create_policy(**policy)["Policy"]["Arn"])
        return arn, credentials

    def key_name(self, operation: str, region: str) -> str | None:
        key = self.key
        if (operation, self.traits["name"], key.traits["type"]) == ("Decrypt", "id", "symmetric"):
            return None
        names = {"id": key.id, "arn": key.arn(region), "alias": key.alias, "alias-arn": key.arn(region, key.alias)}
        return names[self.traits["name"]]

    def works(self, operation: str, region: str) -> bool:
        """Returns whether `region` serves the request, and with the right key."""
        key = self.key
        if operation not in self.requests:
            self.requests[operation] = key.request(operation)
        name = self.key_name(operation, region)
        request = self.requests[operation] | ({"KeyId": name} if name else {})
        kms = identities.kms(key.account.cluster, region, self.credentials)
        method = next(name for name, known in kms.meta.method_to_api_mapping.items() if known == operation)
        try:
            used = getattr(kms, method)(**request)["KeyId"]
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 400, error
            return False
        # New data may be encrypted under any key, but a signature or MAC of another key is useless.
        return used == key.arn(region) or operation in ("Encrypt", "GenerateDataKey")


class Account:
    """In a local cluster, an account's id is the access key id of its root."""

    def __init__(self, cluster: Cluster, number: int, defects: list[str]) -> None:
        self.cluster = cluster
        self.random = random.Random(f"{settings.SEED} {number}")
        self.id = str(100_000_000_000 + number)
        self.partner = str(200_000_000_000 + number)
        self.defects = defects
        self.clients: dict[tuple[str, str, str], Any] = {}
        iam = self.client("iam", HOME)
        self.bystander: str = iam.create_user(UserName="bystander")["User"]["Arn"]
        iam.put_user_policy(UserName="bystander", PolicyName="a", PolicyDocument=identities.policy("sts:*"))
        credentials = identities.keys_of(iam.create_access_key(UserName="bystander"))
        self.sts = identities.sts(cluster, HOME, credentials)
        self.keys = [Key(self, at, own) for at, own in enumerate(self.spread(defects))]

    def spread(self, defects: list[str]) -> list[list[str]]:
        """Returns the defects of each key. Two may share a key and a caller if their traits allow that."""
        if len(defects) == 2:
            first, second = (DEFECTS[defect].needs for defect in defects)
            if any(first.get(name, value) != value for name, value in second.items()) or self.random.random() < 0.3:
                return [[defect] for defect in defects]
        return [defects, []] if self.random.random() < 0.3 else [defects]

    def client(self, service: str, region: str, account: str = "") -> Any:
        name = (service, region, account or self.id)
        if name not in self.clients:
            root = {"aws_access_key_id": account or self.id, "aws_secret_access_key": "test"}
            self.clients[name] = identities.client(service, self.cluster.gateway(), region, root)
        return self.clients[name]

    def kms(self, region: str) -> Any:
        return self.client("kms", region)

    def uses(self) -> list[tuple[Caller, str]]:
        return [(caller, operation) for key in self.keys for caller in key.callers for operation in caller.operations]

    def import_again(self, key_id: str, region: str) -> None:
        (key,) = (key for key in self.keys if key.id == key_id)
        if clients.key_state(self.kms(region), key.id) == "PendingImport":
            imports.import_material(self.kms(region), key.id, key.material)


def draw_defects(count: int) -> list[list[str]]:
    """Returns the defects of each account: none for a third or more, and each defect about equally often."""
    source = random.Random(settings.SEED)
    unused: list[str] = []

    def next_defect() -> str:
        if not unused:
            unused.extend(source.sample(list(DEFECTS), len(DEFECTS)))
        return unused.pop()

    return [sorted({next_defect() for _ in range(number % 3)}) for number in range(count)]
