"""An account in the emulator, made from a seed, and the records that CloudTrail would have of its calls."""

import dataclasses
import gzip
import json
import pathlib
import random
import time
import uuid

from harness.emulator import Emulator, iso

USE = ["kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey", "kms:Sign"]
DAY_S = 86_400
PARTNER = "arn:aws:iam::444455556666:role/partner"
DELETED = "AROADELETEDLONGAGO123"


def policy(*statements: dict) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(**elements) -> dict:
    return {"Effect": "Allow", "Action": USE, "Resource": "*", **elements}


def deny(**elements) -> dict:
    return allow(Effect="Deny", **elements)


@dataclasses.dataclass
class Use:
    """What a program does, and why it would stop."""

    principal: str
    operation: str
    key: str
    key_id: str | None
    causes: tuple[str, ...]
    region: str
    times: int
    context: dict = dataclasses.field(default_factory=dict)
    via: str | None = None
    through_endpoint: bool = False
    in_one_second: bool = False
    denied: bool = False
    # Its name for the key after the loss, if that is another.
    key_id_there: str | None = None
    # Whether the fix is a person's decision, and so gets no command.
    is_withheld: bool = False


class SeededAccount:
    def __init__(self, aws: Emulator, seed: int, regions=("us-east-1", "eu-west-1")):
        self.aws, self.random = aws, random.Random(seed)
        self.id = str(self.random.randrange(10**11, 10**12))
        self.lost, self.to = self.regions = regions
        self.kms = {region: aws.client(self.id, "kms", region) for region in regions}
        self.iam = aws.client(self.id, "iam", "us-east-1")
        self.unique_ids: dict[str, str] = {}
        self.uses: list[Use] = []
        self.endpoints: dict[str, dict] = {}
        self.controls: list[dict] = []

    def name(self) -> str:
        words = ["billing", "checkout", "ledger", "search", "reports", "payroll", "ingest", "mailer"]
        return f"{self.random.choice(words)}-{self.random.randrange(16**6):06x}"

    def arn(self, key: str, region: str | None = None) -> str:
        return f"arn:aws:kms:{region or self.lost}:{self.id}:{key if key.startswith('alias/') else 'key/' + key}"

    def key_policy(self, *statements: dict) -> str:
        """With some of what real policies have besides, and what changes nothing."""
        root = allow(Principal={"AWS": f"arn:aws:iam::{self.id}:root"}, Action="kms:*")
        others = [
            deny(Principal="*", Condition={"Bool": {"aws:SecureTransport": "false"}}),
            allow(Principal={"AWS": DELETED}),
            allow(Principal={"AWS": PARTNER}),
        ]
        return policy(root, *self.random.sample(others, self.random.randrange(4)), *statements)

    def single_key(self, *statements: dict, region: str | None = None, **options) -> str:
        made = self.kms[region or self.lost].create_key(Policy=self.key_policy(*statements), **options)
        return made["KeyMetadata"]["KeyId"]

    def key(self, here=(), there=(), **options) -> str:
        """A multi-Region key with these statements in its two policies; no replica if `there` is None."""
        key = self.single_key(*here, MultiRegion=True, **options)
        if there is not None:
            self.kms[self.lost].replicate_key(KeyId=key, ReplicaRegion=self.to, Policy=self.key_policy(*there))
        return key

    def alias(self, here: str, there: str | None) -> str:
        name = f"alias/{self.name()}"
        for region, key in zip(self.regions, (here, there)):
            if key:
                self.kms[region].create_alias(AliasName=name, TargetKeyId=key)
        return name

    def role(self, *statements: dict, managed: bool | None = None) -> str:
        name = self.name()
        provider = f"arn:aws:iam::{self.id}:oidc-provider/oidc.example.com/id/1"
        trust = {"Effect": "Allow", "Principal": {"Federated": provider}, "Action": "sts:AssumeRoleWithWebIdentity"}
        path = self.random.choice(["/", "/", "/apps/"])
        role = self.iam.create_role(RoleName=name, Path=path, AssumeRolePolicyDocument=policy(trust))["Role"]
        document = policy(allow(Action="s3:GetObject"), *statements)
        if managed or self.random.random() < 0.3:
            made = self.iam.create_policy(PolicyName=name, PolicyDocument=document, Description="ours")
            self.iam.attach_role_policy(RoleName=name, PolicyArn=made["Policy"]["Arn"])
        else:
            self.iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=document)
        self.unique_ids[role["Arn"]] = role["RoleId"]
        return role["Arn"]

    def user(self, *statements: dict) -> str:
        """Has them by its group."""
        name = self.name()
        user = self.iam.create_user(UserName=name)["User"]
        self.iam.create_group(GroupName=name)
        self.iam.put_group_policy(GroupName=name, PolicyName="own", PolicyDocument=policy(*statements))
        self.iam.add_user_to_group(GroupName=name, UserName=name)
        self.unique_ids[user["Arn"]] = user["UserId"]
        return user["Arn"]

    def endpoint(self, region: str) -> dict:
        if region not in self.endpoints:
            ec2 = self.aws.client(self.id, "ec2", region)
            vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
            made = ec2.create_vpc_endpoint(
                VpcId=vpc, ServiceName=f"com.amazonaws.{region}.kms", VpcEndpointType="Interface"
            )
            self.endpoints[region] = {"aws:SourceVpce": made["VpcEndpoint"]["VpcEndpointId"], "aws:SourceVpc": vpc}
        return self.endpoints[region]

    def attach_controls(self):
        if self.controls:
            organizations = self.aws.client(self.id, "organizations", "us-east-1")
            terms = {"Name": "regions", "Description": "ours", "Type": "SERVICE_CONTROL_POLICY"}
            made = organizations.create_policy(Content=policy(*self.controls), **terms)
            organizations.attach_policy(PolicyId=made["Policy"]["PolicySummary"]["Id"], TargetId=self.id)

    def use(self, principal: str, key: str, causes=(), operation: str | None = None, **options):
        """What is not said is drawn."""
        operation = operation or self.random.choice(["Decrypt", "Encrypt", "GenerateDataKey"])
        key_id = self.random.choice([key, None]) if operation == "Decrypt" else key
        drawn = {"key_id": key_id, "region": self.lost, "times": self.random.randrange(1, 40)}
        self.uses.append(Use(principal, operation, key, causes=tuple(causes), **drawn | options))

    def planted(self) -> set[tuple]:
        return {(use.principal, use.operation, use.key, cause) for use in self.uses for cause in use.causes}

    def records(self, span_s: int = DAY_S):
        now = time.time()
        for use in self.uses:
            for _ in range(use.times):
                yield self.record(use, now - 60 - (0 if use.in_one_second else self.random.randrange(span_s)))

    def record(self, use: Use, at: float) -> dict:
        """In the form that AWS documents. Session, address and a value of the context are new each time."""
        unique = str(uuid.UUID(int=self.random.getrandbits(128)))
        parameters = {"keyId": use.key_id} if use.key_id else {}
        if use.operation == "Sign":
            parameters |= {"signingAlgorithm": "ECDSA_SHA_256", "messageType": "RAW"}
        else:
            context = {"customer": f"private-{unique}", **use.context}
            parameters |= {"encryptionAlgorithm": "SYMMETRIC_DEFAULT", "encryptionContext": context}
        identity = self.identity(use, f"i-{unique[:8]}", at)
        arn = self.arn(use.key, use.region)
        record = {
            "eventVersion": "1.11",
            "userIdentity": identity,
            "eventTime": iso(at),
            "eventSource": "kms.amazonaws.com",
            "eventName": use.operation,
            "awsRegion": use.region,
            "sourceIPAddress": identity.get("invokedBy", f"198.51.100.{self.random.randrange(256)}"),
            "userAgent": "aws-sdk-java/2.31.0 Linux/6.1 OpenJDK_64-Bit_Server_VM/21.0.6 cfg/retry-mode/standard",
            "requestParameters": parameters,
            "responseElements": None,
            "requestID": unique,
            "eventID": unique,
            "readOnly": True,
            "resources": [{"accountId": self.id, "type": "AWS::KMS::Key", "ARN": arn}],
            "eventType": "AwsApiCall",
            "managementEvent": True,
            "recipientAccountId": self.id,
            "eventCategory": "Management",
            "tlsDetails": {"tlsVersion": "TLSv1.3", "cipherSuite": "TLS_AES_256_GCM_SHA384"},
        }
        if use.through_endpoint:
            record["vpcEndpointId"] = self.endpoint(use.region)["aws:SourceVpce"]
        if use.denied:
            message = f"User: {identity['arn']} is not authorized to perform: kms:{use.operation} on resource: {arn}"
            record |= {"errorCode": "AccessDenied", "errorMessage": message, "requestParameters": None, "resources": []}
        return record

    def identity(self, use: Use, session: str, at: float) -> dict:
        if not use.principal.startswith("arn:"):
            return {"type": "AWSService", "invokedBy": use.principal}
        name, unique_id = use.principal.split("/")[-1], self.unique_ids[use.principal]
        own = {"principalId": unique_id, "arn": use.principal, "accountId": self.id, "userName": name}
        if ":user/" in use.principal:
            return {"type": "IAMUser", **own}
        attributes = {"creationDate": iso(at), "mfaAuthenticated": "false"}
        return {
            "type": "AssumedRole",
            "principalId": f"{unique_id}:{session}",
            "arn": f"arn:aws:sts::{self.id}:assumed-role/{name}/{session}",
            "accountId": self.id,
            "sessionContext": {"sessionIssuer": {"type": "Role", **own}, "attributes": attributes},
            **({"invokedBy": f"{use.via}.amazonaws.com"} if use.via else {}),
        }

    def write_trail(self, folder: pathlib.Path) -> pathlib.Path:
        folder.mkdir(parents=True)
        records, number = self.records(), 0
        while some := [record for _, record in zip(range(2_000), records)]:
            text = json.dumps({"Records": some}, separators=(",", ":"))
            (folder / f"{self.id}_CloudTrail_{number}.json.gz").write_bytes(gzip.compress(text.encode(), 1))
            number += 1
        return folder
