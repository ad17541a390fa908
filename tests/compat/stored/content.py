"""Fills a running release with keys and identities, and records what it returns about them."""

import datetime
import os
import time
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec

from compat.stored.calls import Call
from compat.stored.deployment import HOME, REPLICA, Deployment
from compat.stored.fixture import LISTINGS, USAGE
from harness import identities, imports, key_stores, public_keys
from harness.clients import wait_primary, wait_state
from harness.cluster import wait_until
from harness.tokens import PIN

MESSAGE = b"stored by an earlier release"
CONTEXT = {"tenant": "blue", "purpose": "Prüfung"}
EXPIRING_MATERIAL = bytes(range(32))
RSA = ("RSA_2048", "RSA_3072", "RSA_4096")
SPECS = {
    "SIGN_VERIFY": tuple(public_keys.SIGNING),
    "ENCRYPT_DECRYPT": RSA,
    "KEY_AGREEMENT": ("ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"),
    "ENCAPSULATE_DECAPSULATE": ("ML_KEM_512", "ML_KEM_768", "ML_KEM_1024"),
    "GENERATE_VERIFY_MAC": ("HMAC_224", "HMAC_256", "HMAC_384", "HMAC_512"),
}


class Content:
    """Values of the same type differ wherever possible, so that two stored fields that trade places are noticed."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.kms, self.iam = deployment.client(), deployment.client("iam")
        self.account = deployment.client("sts").get_caller_identity()["Account"]
        self.keys: dict[str, str] = {}
        self.credentials: dict[str, dict[str, str]] = {}
        # Calls that use a key or a credential, and calls that only read. The first kind changes what the second reads.
        self.uses: list[Call] = []
        self.reads: list[Call] = []
        # Other expected values for the manifest, by topic.
        self.details: dict[str, Any] = {}

    def add_every_key_spec(self) -> None:
        for usage, specs in SPECS.items():
            for spec in specs:
                self.use(self.create_key(f"{spec} {usage}", KeySpec=spec, KeyUsage=usage))

    def add_identities(self) -> None:
        iam, path, policy = self.iam, "/finance/", identities.policy
        managed = iam.create_policy(
            PolicyName="describe",
            Path=path,
            Description="A managed policy",
            PolicyDocument=policy("kms:ListKeys"),
            Tags=tags(of="policy"),
        )["Policy"]["Arn"]
        limit = policy(["kms:De*", "sts:*"])
        boundary = iam.create_policy(PolicyName="boundary", PolicyDocument=limit)["Policy"]["Arn"]
        iam.create_group(GroupName="auditors", Path=path)
        iam.attach_group_policy(GroupName="auditors", PolicyArn=managed)
        iam.put_group_policy(GroupName="auditors", PolicyName="tags", PolicyDocument=policy("kms:ListResourceTags"))
        iam.create_user(UserName="reader", Path=path, PermissionsBoundary=boundary, Tags=tags(team="ledger"))
        iam.add_user_to_group(GroupName="auditors", UserName="reader")
        iam.put_user_policy(UserName="reader", PolicyName="decrypt", PolicyDocument=policy("kms:Decrypt"))
        for name in ("grantee", "deleted"):
            iam.create_user(UserName=name)
        iam.delete_user(UserName="deleted")
        for name, owner in (("reader", "reader"), ("inactive", "reader"), ("grantee", "grantee")):
            self.credentials[name] = identities.keys_of(iam.create_access_key(UserName=owner))
        iam.create_role(
            RoleName="ledger",
            Path=path,
            Description="A role",
            MaxSessionDuration=7200,
            AssumeRolePolicyDocument=identities.trust({"AWS": self.arn("user/finance/reader")}),
            Tags=tags(of="role"),
        )
        iam.put_role_policy(RoleName="ledger", PolicyName="decrypt", PolicyDocument=policy("kms:Decrypt"))
        iam.attach_role_policy(RoleName="ledger", PolicyArn="arn:aws:iam::aws:policy/ReadOnlyAccess")
        time.sleep(1)  # IAM's dates have whole seconds.
        iam.create_policy_version(PolicyArn=managed, PolicyDocument=policy("kms:DescribeKey"), SetAsDefault=True)
        inactive = self.credentials["inactive"]["aws_access_key_id"]
        iam.update_access_key(UserName="reader", AccessKeyId=inactive, Status="Inactive")
        sts = self.deployment.client("sts", credentials=self.credentials["reader"])
        session = sts.assume_role(RoleArn=self.arn("role/finance/ledger"), RoleSessionName="job", DurationSeconds=7200)
        self.credentials["session"] = identities.session_of(session)

        user, group, role = {"UserName": "reader"}, {"GroupName": "auditors"}, {"RoleName": "ledger"}
        reads: dict[str, dict[str, str]] = {
            **dict.fromkeys(("list_users", "list_groups", "list_roles"), {}),
            **dict.fromkeys(("get_user", "list_access_keys", "list_groups_for_user", "list_user_tags"), user),
            **dict.fromkeys(("get_group", "list_attached_group_policies"), group),
            **dict.fromkeys(("get_role", "list_attached_role_policies", "list_role_tags"), role),
            **dict.fromkeys(("get_policy", "list_policy_versions"), {"PolicyArn": managed}),
            "get_policy_version": {"PolicyArn": managed, "VersionId": "v1"},
            "get_user_policy": {**user, "PolicyName": "decrypt"},
            "get_group_policy": {**group, "PolicyName": "tags"},
            "get_role_policy": {**role, "PolicyName": "decrypt"},
        }
        self.reads += [Call("identities", operation, parameters, "iam") for operation, parameters in reads.items()]
        reader = {"AccessKeyId": self.credentials["reader"]["aws_access_key_id"]}
        self.reads.append(Call(USAGE, "get_access_key_last_used", reader, "iam"))

    def add_federation(self) -> None:
        """Adds an OpenID Connect provider and a service-linked role."""
        provider = self.iam.create_open_id_connect_provider(
            Url="https://issuer.example", ClientIDList=["audience"], ThumbprintList=["a" * 40], Tags=tags(of="provider")
        )
        arn = {"OpenIDConnectProviderArn": provider["OpenIDConnectProviderArn"]}
        self.reads.append(Call("identities", "get_open_id_connect_provider", arn, "iam"))
        self.iam.create_service_linked_role(AWSServiceName="autoscaling.amazonaws.com")

    def add_access_control(self) -> None:
        """Adds a key with a policy, tags, aliases and grants, and what each identity may and may not do with it."""
        kms = self.kms
        self.create_key("shared", Tags=[{"TagKey": tag, "TagValue": f"value of {tag}"} for tag in ("owner", "removed")])
        key = self.keys["shared"]
        kms.tag_resource(KeyId=key, Tags=[{"TagKey": "cost centre", "TagValue": "Zürich"}])
        kms.untag_resource(KeyId=key, TagKeys=["removed"])
        kms.update_key_description(KeyId=key, Description="Schlüssel 🔑")
        reader, grantee = self.arn("user/finance/reader"), self.arn("user/grantee")
        statements = [
            {"Sid": "Account", "Effect": "Allow", "Principal": {"AWS": self.arn("root")}, "Action": "kms:*"},
            {"Sid": "User", "Effect": "Allow", "Principal": {"AWS": grantee}, "Action": "kms:GetKeyRotationStatus"},
        ]
        kms.put_key_policy(KeyId=key, Policy=identities.document([{**one, "Resource": "*"} for one in statements]))
        for alias in ("alias/shared", "alias/moved", "alias/deleted"):
            kms.create_alias(AliasName=alias, TargetKeyId=key)
        kms.delete_alias(AliasName="alias/deleted")
        grant = {"KeyId": key, "GranteePrincipal": grantee, "RetiringPrincipal": reader}
        subset = {"EncryptionContextSubset": {"tenant": CONTEXT["tenant"]}}
        kms.create_grant(**grant, Name="by-tenant", Operations=["Decrypt"], Constraints=subset)
        kms.create_grant(**grant, Operations=["Encrypt"], Constraints={"EncryptionContextEquals": {"only": "this"}})
        kms.revoke_grant(KeyId=key, GrantId=kms.create_grant(**grant, Operations=["DescribeKey"])["GrantId"])
        retired = kms.create_grant(**grant, Operations=["DescribeKey", "RetireGrant"])["GrantId"]
        kms.retire_grant(KeyId=self.key_arn("shared"), GrantId=retired)
        self.reads.append(Call("shared", "list_retirable_grants", {"RetiringPrincipal": reader}))

        decrypt = self.use("shared").parameters
        data_key = kms.generate_data_key(KeyId="alias/shared", KeySpec="AES_256")["CiphertextBlob"]
        self.record(Call("shared", "decrypt", {"CiphertextBlob": data_key}))
        denied = "AccessDeniedException"
        for caller, operation, parameters, error in (
            ("reader", "decrypt", decrypt, None),  # By the user's policy.
            ("reader", "describe_key", {"KeyId": "alias/shared"}, None),  # By the group's managed policy.
            ("reader", "list_resource_tags", {"KeyId": key}, denied),  # By the permissions boundary.
            ("grantee", "decrypt", decrypt, None),  # By the grant.
            ("grantee", "decrypt", {"CiphertextBlob": data_key}, denied),  # By its constraint.
            ("grantee", "describe_key", {"KeyId": key}, denied),  # These grants have ended.
            ("grantee", "get_key_rotation_status", {"KeyId": key}, None),  # By the key policy.
            ("inactive", "decrypt", decrypt, "UnrecognizedClientException"),
            ("session", "decrypt", decrypt, None),
        ):
            self.record(Call(caller, operation, parameters, credentials=self.credentials[caller]), error)
        for region in self.deployment.regions:
            for caller in ("reader", "grantee", "session"):
                call = Call(caller, "get_caller_identity", {}, "sts", region, self.credentials[caller])
                wait_until(lambda call=call: "Arn" in call.send(self.deployment), f"{region} knows {caller}")
                self.record(call)

    def add_common_aws_policy(self) -> None:
        """Adds a user whose only permissions come from an AWS managed policy of feature level 5."""
        user, key = {"UserName": "secrets"}, {"KeyId": self.keys["shared"]}
        self.iam.create_user(**user)
        self.iam.attach_user_policy(**user, PolicyArn="arn:aws:iam::aws:policy/SecretsManagerReadWrite")
        credentials = self.credentials["secrets"] = identities.keys_of(self.iam.create_access_key(**user))
        self.reads.append(Call("identities", "list_attached_user_policies", user, "iam"))
        self.record(Call("secrets", "describe_key", key, credentials=credentials))
        self.record(Call("secrets", "list_grants", key, credentials=credentials), "AccessDeniedException")

    def add_key_states(self) -> None:
        kms, keys = self.kms, self.keys
        self.use(self.create_key("rotated"))
        self.rotate("rotated")
        self.use(self.create_key("automatic rotation"))
        kms.enable_key_rotation(KeyId=keys["automatic rotation"], RotationPeriodInDays=200)

        disabled = self.use(self.create_key("disabled"), record=False)
        kms.disable_key(KeyId=keys["disabled"])
        self.record(disabled, "DisabledException")

        pending = self.use(self.create_key("pending deletion"), record=False)
        kms.create_alias(AliasName="alias/pending-deletion", TargetKeyId=keys["pending deletion"])
        kms.schedule_key_deletion(KeyId=keys["pending deletion"], PendingWindowInDays=21)
        self.record(pending, "KMSInvalidStateException")

        self.use(self.create_key("cancelled deletion"))
        kms.schedule_key_deletion(KeyId=keys["cancelled deletion"], PendingWindowInDays=7)
        kms.cancel_key_deletion(KeyId=keys["cancelled deletion"])
        kms.enable_key(KeyId=keys["cancelled deletion"])

    def add_imported_material(self) -> None:
        kms, keys = self.kms, self.keys
        self.create_key("imported", Origin="EXTERNAL")
        imports.import_material(kms, keys["imported"], os.urandom(32), KeyMaterialDescription="first")
        self.use("imported")
        imports.import_material(kms, keys["imported"], os.urandom(32), ImportType="NEW_KEY_MATERIAL")
        self.rotate("imported")

        self.create_key("expiring import", Origin="EXTERNAL")
        valid_to = self.deployment.clock.now() + datetime.timedelta(days=300)
        expiry = {"ExpirationModel": "KEY_MATERIAL_EXPIRES", "ValidTo": valid_to}
        imports.import_material(kms, keys["expiring import"], EXPIRING_MATERIAL, **expiry)
        self.use("expiring import")

        self.create_key("imported signing", Origin="EXTERNAL", KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
        imports.import_material(kms, keys["imported signing"], imports.pkcs8(ec.generate_private_key(ec.SECP256R1())))
        self.use("imported signing")

        self.create_key("deleted import", Origin="EXTERNAL")
        imports.import_material(kms, keys["deleted import"], os.urandom(32))
        kms.delete_imported_key_material(KeyId=keys["deleted import"])

    def add_multi_region_keys(self) -> None:
        self.use(self.create_key("unreplicated", MultiRegion=True))
        self.rotate("unreplicated")
        if REPLICA not in self.deployment.regions:
            return
        self.use(self.create_key("multi-Region", MultiRegion=True))
        self.replicate("multi-Region")
        self.rotate("multi-Region", REPLICA)
        self.rotate("multi-Region", REPLICA)
        replica = self.deployment.client(region=REPLICA)
        replica.create_alias(AliasName="alias/replica", TargetKeyId=self.keys["multi-Region"])

        self.create_key("multi-Region signing", MultiRegion=True, KeySpec="ECC_NIST_P384", KeyUsage="SIGN_VERIFY")
        self.replicate("multi-Region signing")

        self.create_key("moved primary", MultiRegion=True)
        self.replicate("moved primary")
        self.kms.update_primary_region(KeyId=self.keys["moved primary"], PrimaryRegion=REPLICA)
        for client in (self.kms, replica):
            wait_primary(client, self.keys["moved primary"], REPLICA)
            wait_state(client, self.keys["moved primary"])

        material = os.urandom(32)
        self.create_key("multi-Region import", MultiRegion=True, Origin="EXTERNAL")
        imports.import_material(self.kms, self.keys["multi-Region import"], material)
        self.replicate("multi-Region import", material)

    def add_key_stores(self, hsm_cluster: str, trust_anchor: str) -> None:
        """Adds a connected custom key store of each type, with a key in it."""
        hsm = self.kms.create_custom_key_store(
            CustomKeyStoreName="hsm",
            CloudHsmClusterId=hsm_cluster,
            KeyStorePassword=PIN,
            TrustAnchorCertificate=trust_anchor,
        )["CustomKeyStoreId"]
        xks = self.kms.create_custom_key_store(**key_stores.external("xks"))["CustomKeyStoreId"]
        assert [key_stores.connect(self.kms, store) for store in (hsm, xks)] == ["CONNECTED"] * 2
        self.use(self.create_key("in a token", Origin="AWS_CLOUDHSM", CustomKeyStoreId=hsm))
        self.use(self.create_key("external", Origin="EXTERNAL_KEY_STORE", CustomKeyStoreId=xks, XksKeyId="key-1"))
        self.reads.append(Call("key stores", "describe_custom_key_stores", {}))

    def add_late_changes(self) -> None:
        """Changes for after the snapshot, which only the log and the stored state have."""
        self.use(self.create_key("after the snapshot"))
        self.kms.update_alias(AliasName="alias/moved", TargetKeyId=self.keys["after the snapshot"])
        self.iam.tag_user(UserName="reader", Tags=tags(added="after the snapshot"))
        if REPLICA in self.deployment.regions:
            self.rotate("multi-Region", REPLICA)

    def finish(self) -> None:
        """Records the responses to the reads."""
        self.reads = [call for call in self.reads if call.subject != LISTINGS]
        for region in self.deployment.regions:
            self.reads += [Call(LISTINGS, operation, {}, region=region) for operation in ("list_keys", "list_aliases")]

        def settled() -> bool:
            # Nodes store the uses of keys once a second, and other Regions learn of changes with a delay.
            time.sleep(3)
            before = [call.response for call in self.reads]
            for call in self.reads:
                call.response = call.send(self.deployment)
                assert "Error" not in call.response, f"{call}: {call.response}"
            return before == [call.response for call in self.reads]

        wait_until(settled, "the responses no longer change")

    def create_key(self, name: str, **parameters: Any) -> str:
        key = self.kms.create_key(Description=name, **parameters)["KeyMetadata"]["KeyId"]
        self.keys[name] = key
        self.add_reads(name, HOME)
        return name

    def add_reads(self, name: str, region: str) -> None:
        key = {"KeyId": self.keys[name]}
        metadata = self.deployment.client(region=region).describe_key(**key)["KeyMetadata"]
        reads = {"describe_key": key}
        if metadata["KeySpec"] == "SYMMETRIC_DEFAULT":
            reads |= dict.fromkeys(("get_key_policy", "list_resource_tags", "list_grants", "list_aliases"), key)
            self.reads.append(Call(USAGE, "get_key_last_usage", key, region=region))
            if metadata["Origin"] in ("AWS_KMS", "EXTERNAL"):
                reads["list_key_rotations"] = {**key, "IncludeKeyMaterial": "ALL_KEY_MATERIAL"}
            if metadata["Origin"] == "AWS_KMS":
                reads["get_key_rotation_status"] = key
        elif metadata["KeyUsage"] != "GENERATE_VERIFY_MAC":
            reads["get_public_key"] = key
        self.reads += [Call(name, operation, parameters, region=region) for operation, parameters in reads.items()]

    def use(self, name: str, region: str = HOME, record: bool = True) -> Call:
        """Makes a ciphertext, signature or the like in the home Region. Returns the call that checks it in `region`."""
        kms, key = self.kms, {"KeyId": self.keys[name]}
        metadata = kms.describe_key(**key)["KeyMetadata"]
        parameters: dict[str, Any]
        match metadata["KeyUsage"]:
            case "ENCRYPT_DECRYPT":
                parameters = {**key, "EncryptionAlgorithm": metadata["EncryptionAlgorithms"][-1]}
                if metadata["KeySpec"] == "SYMMETRIC_DEFAULT":
                    parameters["EncryptionContext"] = CONTEXT
                parameters["CiphertextBlob"] = kms.encrypt(**parameters, Plaintext=MESSAGE)["CiphertextBlob"]
                operation = "decrypt"
            case "SIGN_VERIFY":
                parameters = {**key, "Message": MESSAGE, "SigningAlgorithm": metadata["SigningAlgorithms"][0]}
                parameters["Signature"] = kms.sign(**parameters)["Signature"]
                operation = "verify"
            case "GENERATE_VERIFY_MAC":
                parameters = {**key, "Message": MESSAGE, "MacAlgorithm": metadata["MacAlgorithms"][0]}
                operation = "generate_mac"
            case "KEY_AGREEMENT":
                peer = public_keys.spki(public_keys.generate(metadata["KeySpec"]))
                parameters = {**key, "KeyAgreementAlgorithm": "ECDH", "PublicKey": peer}
                operation = "derive_shared_secret"
            case _:
                parameters = {**key, "EncapsulationAlgorithm": "ML_KEM"}
                parameters["SharedSecretCiphertextBlob"] = kms.encapsulate(**parameters)["SharedSecretCiphertextBlob"]
                operation = "decapsulate"
        call = Call(name, operation, parameters, region=region)
        if record:
            self.record(call)
        return call

    def record(self, call: Call, error: str | None = None) -> None:
        call.response = call.send(self.deployment)
        assert call.response.get("Error") == error, f"{call}: {call.response}"
        self.uses.append(call)

    def rotate(self, name: str, *replicas: str) -> None:
        """Rotates a key, and encrypts with its new material."""

        def material(region: str) -> str:
            metadata = self.deployment.client(region=region).describe_key(KeyId=self.keys[name])["KeyMetadata"]
            return metadata["CurrentKeyMaterialId"]

        before = material(HOME)
        self.kms.rotate_key_on_demand(KeyId=self.keys[name])
        wait_until(lambda: before not in map(material, (HOME, *replicas)), f"{name} is rotated")
        for region in (HOME, *replicas):
            self.use(name, region)

    def replicate(self, name: str, imported: bytes | None = None, record: bool = True) -> None:
        key, replica = self.keys[name], self.deployment.client(region=REPLICA)
        replica_tags = [{"TagKey": "role", "TagValue": "replica"}]
        self.kms.replicate_key(KeyId=key, ReplicaRegion=REPLICA, Description=f"replica of {name}", Tags=replica_tags)
        if imported:
            wait_state(replica, key, "PendingImport")
            imports.import_material(replica, key, imported)
        wait_state(replica, key)
        self.add_reads(name, REPLICA)
        self.use(name, REPLICA, record)

    def arn(self, resource: str) -> str:
        return f"arn:aws:iam::{self.account}:{resource}"

    def key_arn(self, name: str) -> str:
        return f"arn:aws:kms:{HOME}:{self.account}:key/{self.keys[name]}"


def tags(**values: str) -> list[dict[str, str]]:
    return [{"Key": key, "Value": value} for key, value in values.items()]
