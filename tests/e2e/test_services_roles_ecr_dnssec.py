"""Functions act as their roles, and ECR and Route 53 obey their keys."""

import base64
import concurrent.futures
import contextlib
import io
import json
import zipfile

import dns.dnssec
import pytest
import urllib3
from cryptography.hazmat.primitives.serialization import load_der_public_key

from harness import network, programs, terraform
from harness.cluster import Cluster, wait_until
from harness.daemons import free_port
from harness.emulation import TOKEN, Emulation, caller
from harness.fixtures import serve
from harness.services import FAR, HOME, Caller, EmulatorProcess, allow, emulator_command, fails, policy, unique
from harness.stacks import assume, deploy, resource

ACCOUNTS = {"moto": "123456789012", "ministack": "000000000000"}
DNSSEC = "dnssec-route53.amazonaws.com"
CODE = """
import boto3, botocore.exceptions
def run(event, _):
    try:
        if event.get("bucket"):
            boto3.client("s3").put_object(Bucket=event["bucket"], Key="a", Body=b"x")
        if event.get("key"):
            boto3.client("kms").encrypt(KeyId=event["key"], Plaintext=b"x")
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return boto3.client("sts").get_caller_identity()["Arn"]
"""
MANIFEST = json.dumps(
    {
        "schemaVersion": 2,
        "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
        "config": {},
        "layers": [],
    }
)


def statement(effect, action, **members):
    return {"Effect": effect, "Action": action, **members}


class Account:
    def __init__(self, admin, number, cluster=None, emulator=None):
        self.admin, self.number, self.cluster, self.emulator = admin, number, cluster, emulator
        self.kms, self.iam = admin("kms"), admin("iam")

    def key(self, *statements, region=HOME, **options):
        document = policy(allow(self.number, "*"), *statements)
        return self.admin("kms", region).create_key(Policy=document, **options)["KeyMetadata"]["Arn"]

    def signing_key(self, *statements, **options):
        return self.key(*statements, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY", **options)

    def role(self, name, *permissions, service="lambda"):
        trust = statement("Allow", "sts:AssumeRole", Principal={"Service": f"{service}.amazonaws.com"})
        arn = self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=policy(trust))["Role"]["Arn"]
        if permissions:
            self.iam.put_role_policy(RoleName=name, PolicyName="keys", PolicyDocument=policy(*permissions))
        return arn

    def user(self, *actions):
        name = unique()
        arn = self.iam.create_user(UserName=name)["User"]["Arn"]
        document = policy(statement("Allow", ["sts:AssumeRole", *actions], Resource="*"))
        self.iam.put_user_policy(UserName=name, PolicyName="keys", PolicyDocument=document)
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        return Caller(self.admin.endpoint, key["AccessKeyId"], key["SecretAccessKey"], arn=arn)

    def function(self, role, **settings):
        archive, name = io.BytesIO(), unique()
        with zipfile.ZipFile(archive, "w") as files:
            files.writestr("main.py", CODE)
        settings = {"Runtime": "python3.12", "Handler": "main.run", "Timeout": 120} | settings
        self.admin("lambda").create_function(
            FunctionName=name, Role=role, Code={"ZipFile": archive.getvalue()}, **settings
        )
        return name

    def invoke(self, name, **event):
        return json.load(self.admin("lambda").invoke(FunctionName=name, Payload=json.dumps(event))["Payload"])

    def zone(self, name="Shop.example"):
        return self.admin("route53").create_hosted_zone(Name=name, CallerReference=unique())["HostedZone"]["Id"]

    def add_signing_key(self, zone, key, name="first", status="ACTIVE", by=None):
        request = {"HostedZoneId": zone, "KeyManagementServiceArn": key, "Name": name, "Status": status}
        return (by or self.admin)("route53").create_key_signing_key(CallerReference=unique(), **request)

    def repository(self, key=None, by=None):
        name, configuration = f"team/{unique()}", {"encryptionType": "KMS"} | ({"kmsKey": key} if key else {})
        (by or self.admin)("ecr").create_repository(repositoryName=name, encryptionConfiguration=configuration)
        return name

    def push(self, name):
        self.admin("ecr").put_image(repositoryName=name, imageManifest=MANIFEST, imageTag=unique())

    def pull(self, name):
        self.admin("ecr").batch_get_image(repositoryName=name, imageIds=[{"imageTag": "latest"}])

    def grants(self, key):
        return self.kms.list_grants(KeyId=key)["Grants"]

    def callers(self, key, operation):
        """Returns the identities in the audit records, once there are any."""

        def records():
            attribute = {"AttributeKey": "ResourceName", "AttributeValue": key}
            events = self.admin("cloudtrail").lookup_events(LookupAttributes=[attribute])["Events"]
            return [json.loads(it["CloudTrailEvent"])["userIdentity"] for it in events if it["EventName"] == operation]

        wait_until(records, f"{operation} is audited")
        return {it.get("arn") or it["invokedBy"] for it in records()}

    def unchecked(self):
        return self.cluster.status()["services"]["unchecked"]


@contextlib.contextmanager
def started(emulator, home):
    cluster = Cluster(home / "data", regions=[HOME, FAR], nodes=1)
    with contextlib.contextmanager(serve)(cluster, "--emulator", emulator_command(emulator, home)):
        yield Account(Caller(cluster.gateway(), "testing"), ACCOUNTS[emulator], cluster, emulator)


@pytest.fixture(scope="module")
def ministack(binary, tmp_path_factory):
    with started("ministack", tmp_path_factory.mktemp("ministack")) as account:
        yield account


@pytest.fixture(scope="module")
def moto(binary, tmp_path_factory):
    with started("moto", tmp_path_factory.mktemp("moto")) as account:
        yield account


@pytest.fixture(params=["ministack", pytest.param("moto", marks=pytest.mark.slow)])
def account(request):
    return request.getfixturevalue(request.param)


def test_a_function_acts_as_its_role_and_its_token_stays_hidden(ministack):
    account, role, key, bucket = ministack, unique(), ministack.key(), unique()
    lambdas, s3 = account.admin("lambda"), account.admin("s3")
    s3.create_bucket(Bucket=bucket)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    name = account.function(account.role(role, statement("Allow", "kms:*", Resource=key)), Publish=True)
    session = f"arn:aws:sts::{account.number}:assumed-role/{role}/{name}"
    assert account.invoke(name, key=key, bucket=bucket) == session
    assert account.callers(key, "Encrypt") == account.callers(key, "GenerateDataKey") == {session}
    assert "Environment" not in lambdas.get_function(FunctionName=name)["Configuration"]

    lambdas.update_function_configuration(FunctionName=name, Environment={"Variables": {"A": "1"}})
    denying = account.role(unique(), statement("Deny", "kms:*", Resource="*"))
    changed = lambdas.update_function_configuration(FunctionName=name, Role=denying)
    assert changed["Environment"] == {"Variables": {"A": "1"}}
    assert "SECURITY_TOKEN" not in str([lambdas.list_functions(), lambdas.list_versions_by_function(FunctionName=name)])
    assert (account.invoke(name, key=key), account.invoke(name, bucket=bucket)) == (
        "AccessDeniedException",
        "AccessDenied",
    )
    account.kms.disable_key(KeyId=key)
    assert account.invoke(f"{name}:1", key=key) == "DisabledException"
    assert not any("its role" in it for it in account.unchecked())

    with fails("InvalidParameterValueException", "cannot be assumed"):
        account.function(account.role(unique(), service="ec2"))
    assert account.invoke(account.function(f"arn:aws:iam::{account.number}:role/absent")).endswith(":root")
    direct = {"Variables": {"AWS_ENDPOINT_URL": account.cluster.status()["services"]["emulator"]}}
    account.invoke(account.function(denying, Environment=direct))
    assert [count for name, count in account.unchecked().items() if "its role" in name] == [2]


def test_a_condition_tells_the_functions_of_a_role_apart(ministack):
    account, key, role = ministack, ministack.key(), unique()
    arn = account.role(role)
    allowed, other = account.function(arn), account.function(arn)
    source = {"lambda:SourceFunctionArn": f"arn:aws:lambda:{HOME}:{account.number}:function:{allowed}"}
    document = policy(statement("Allow", "kms:Encrypt", Resource="*", Condition={"ArnEquals": source}))
    account.iam.put_role_policy(RoleName=role, PolicyName="keys", PolicyDocument=document)
    assert account.invoke(allowed, key=key).endswith(allowed)
    assert account.invoke(other, key=key) == "AccessDeniedException"


def test_a_private_zone_cannot_be_signed(account):
    private = {"HostedZoneConfig": {"PrivateZone": True}, "VPC": {"VPCRegion": HOME, "VPCId": "vpc-1"}}
    zone = account.admin("route53").create_hosted_zone(Name="in.example", CallerReference=unique(), **private)
    key = account.signing_key(allow(DNSSEC, "DescribeKey", "GetPublicKey", "Sign"))
    with fails("InvalidArgument", "private"):
        account.add_signing_key(zone["HostedZone"]["Id"], key)


@pytest.mark.slow
def test_an_unsigned_saml_login_gives_an_unchecked_session_of_the_role(moto):
    provider = f"arn:aws:iam::{moto.number}:saml-provider/idp"
    trust = policy(statement("Allow", "sts:AssumeRoleWithSAML", Principal={"Federated": provider}))
    role = moto.iam.create_role(RoleName=unique(), AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    attributes = "".join(
        f'<Attribute Name="https://aws.amazon.com/SAML/Attributes/{name}"><AttributeValue>{it}</AttributeValue></Attribute>'
        for name, it in [("RoleSessionName", "ann"), ("Role", f"{role},{provider}")]
    )
    assertion = (
        '<samlp:Response xmlns:samlp="urn:oasis:names:tc:SAML:2.0:protocol">'
        '<Assertion xmlns="urn:oasis:names:tc:SAML:2.0:assertion"><Subject><NameID>ann</NameID></Subject>'
        f"<AttributeStatement>{attributes}</AttributeStatement></Assertion></samlp:Response>"
    )
    login = {"RoleArn": role, "PrincipalArn": provider, "SAMLAssertion": base64.b64encode(assertion.encode()).decode()}
    issued = moto.admin("sts").assume_role_with_saml(**login)["Credentials"]
    session = Caller(moto.admin.endpoint, issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])
    session("kms").encrypt(KeyId=moto.key(allow(role, "Encrypt")), Plaintext=b"x")
    with fails("AccessDeniedException"):
        session("kms").encrypt(KeyId=moto.key(), Plaintext=b"x")
    assert moto.unchecked()["sts:AssumeRoleWithSAML"] == 1


def test_a_recreated_role_cannot_use_the_functions_grant_until_it_is_set_again(ministack):
    account, role, key = ministack, unique(), ministack.key()
    arn = account.role(role)
    name = account.function(arn, KMSKeyArn=key, Environment={"Variables": {"A": "1"}})
    session = account.invoke(name)
    assert [it["GranteePrincipal"] for it in account.grants(key)] == [session]
    assert session in account.callers(key, "Decrypt")
    account.iam.delete_role(RoleName=role)
    with fails("AccessDeniedException", "cannot be assumed", 403):
        account.invoke(name)
    account.role(role)
    with fails("KMSAccessDeniedException", status=502):
        account.invoke(name)
    for other in (account.role(unique(), statement("Deny", "kms:*", Resource="*")), arn):
        account.admin("lambda").update_function_configuration(FunctionName=name, Role=other)
    assert account.invoke(name) == session
    account.admin("lambda").delete_function(FunctionName=name)
    assert account.grants(key) == []


def test_a_repository_makes_uses_and_retires_its_grants(account):
    key, ecr = account.key(), account.admin("ecr")
    account.kms.create_alias(AliasName=(alias := f"alias/{unique()}"), TargetKeyId=key)
    creator = account.user("kms:DescribeKey", "kms:CreateGrant")
    name = account.repository(alias, by=creator)
    assert (
        ecr.describe_repositories(repositoryNames=[name])["repositories"][0]["encryptionConfiguration"]["kmsKey"] == key
    )
    with fails("RepositoryAlreadyExistsException"):
        ecr.create_repository(repositoryName=name, encryptionConfiguration={"encryptionType": "KMS", "kmsKey": key})
    service = f"ecr.{HOME}.amazonaws.com"
    assert [it["GranteePrincipal"] for it in account.grants(key)] == [service] * 2
    account.push(name)
    account.pull(name)
    assert creator.arn in account.callers(key, "CreateGrant")
    assert account.callers(key, "GenerateDataKey") == account.callers(key, "Decrypt") == {service}

    account.kms.disable_key(KeyId=key)
    for use in (account.push, account.pull, lambda it: ecr.initiate_layer_upload(repositoryName=it)):
        with fails("KmsException", "DisabledException"):
            use(name)
    for bad, by in [
        (key, None),
        (key[:-12] + "0" * 12, None),
        (account.key(region=FAR), None),
        (account.key(), account.user()),
    ]:
        with fails("KmsException"):
            account.repository(bad, by)
    account.kms.enable_key(KeyId=key)
    ecr.delete_repository(repositoryName=name, force=True)
    assert account.grants(key) == []

    name = account.repository(key)
    with fails("KmsException", "RetireGrant"):
        creator("ecr").delete_repository(repositoryName=name)
    name = account.repository(key)
    assert len(grants := account.grants(key)) == 4
    for grant in grants:
        account.kms.revoke_grant(KeyId=key, GrantId=grant["GrantId"])
    with fails("KmsException", "AccessDeniedException"):
        account.push(name)

    nobody = account.user()
    name = account.repository(by=nobody)
    account.push(name)
    managed = account.kms.describe_key(KeyId="alias/aws/ecr")["KeyMetadata"]["Arn"]
    assert len(account.grants(managed)) == 2
    nobody("ecr").delete_repository(repositoryName=name, force=True)
    assert account.grants(managed) == []


def test_other_repositories_are_adopted_or_counted(account):
    key, declared = account.key(), unique()
    direct = Caller(account.cluster.status()["services"]["emulator"], "testing")
    names = [account.repository(key, by=direct), declared]
    configuration = {"EncryptionType": "KMS", "KmsKey": key}
    template = {
        "Images": resource("AWS::ECR::Repository", RepositoryName=declared, EncryptionConfiguration=configuration)
    }
    deploy(account.admin, unique(), {"Resources": template})
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(account.pull, [names[0]] * 4))
    assert len(account.grants(key)) == 2
    account.kms.disable_key(KeyId=key)
    for name in names:
        with fails("KmsException", "DisabledException"):
            account.push(name)
    with fails("KmsException", "does not exist"):
        account.push(account.repository(key[:-12] + "0" * 12, by=direct))
    account.push(account.repository(direct("kms").create_key()["KeyMetadata"]["Arn"], by=direct))
    assert account.unchecked()["ecr:PutImage"] == 1
    if account.emulator == "ministack":
        urllib3.request("GET", f"{account.admin.endpoint}/v2/{names[0]}/manifests/latest")
        assert account.unchecked()["ecr:GET /v2/"] == 1


def test_a_zone_is_signed_with_its_key_until_route_53_loses_that(account):
    route53, zone = account.admin("route53"), account.zone()
    source = {
        "aws:SourceArn": f"arn:aws:route53:::hostedzone/{zone.rpartition('/')[2]}",
        "aws:SourceAccount": account.number,
    }
    permission = allow(DNSSEC, "DescribeKey", "GetPublicKey", "Sign", when=source)
    key, first = account.signing_key(permission), {"HostedZoneId": zone, "Name": "first"}

    def state():
        found = route53.get_dnssec(HostedZoneId=zone)
        return found["Status"]["ServeSignature"], [it["Status"] for it in found["KeySigningKeys"]]

    assert state() == ("NOT_SIGNING", [])
    with fails("KeySigningKeyWithActiveStatusNotFound"):
        route53.enable_hosted_zone_dnssec(HostedZoneId=zone)
    with fails("DNSSECNotFound"):
        route53.disable_hosted_zone_dnssec(HostedZoneId=zone)
    account.kms.disable_key(KeyId=(disabled := account.signing_key(permission)))
    unusable = [disabled, account.signing_key(), account.key(permission), account.signing_key(permission, region=FAR)]
    for bad, by in [*((it, None) for it in unusable), (key, account.user("kms:DescribeKey", "kms:GetPublicKey"))]:
        with fails("InvalidKMSArn"):
            account.add_signing_key(zone, bad, by=by)

    created = account.add_signing_key(zone, key)
    assert route53.get_change(Id=created["ChangeInfo"]["Id"])["ChangeInfo"] == created["ChangeInfo"]
    public_key = load_der_public_key(account.kms.get_public_key(KeyId=key)["PublicKey"])
    record = dns.dnssec.make_dnskey(public_key, "ECDSAP256SHA256", flags=257)
    described = created["KeySigningKey"]
    assert described["KeyTag"] == dns.dnssec.key_id(record) and described["DNSKEYRecord"] == record.to_text(chunksize=0)
    assert described["DSRecord"].lower() == dns.dnssec.make_ds("shop.example.", record, "SHA256").to_text()
    assert DNSSEC in account.callers(key, "Sign")
    with fails("KeySigningKeyAlreadyExists", status=409):
        account.add_signing_key(zone, key, "second")

    # Terraform does this for `signing_status = "NOT_SIGNING"`.
    route53.disable_hosted_zone_dnssec(HostedZoneId=zone)
    assert state() == ("NOT_SIGNING", ["ACTIVE"])
    route53.enable_hosted_zone_dnssec(HostedZoneId=zone)
    assert state() == ("SIGNING", ["ACTIVE"])
    with fails("KeySigningKeyInUse"):
        route53.deactivate_key_signing_key(**first)
    account.kms.disable_key(KeyId=key)
    assert state() == ("ACTION_NEEDED", ["ACTION_NEEDED"])
    with fails("InvalidKMSArn", "DisabledException"):
        route53.activate_key_signing_key(**first)
    account.kms.enable_key(KeyId=key)
    assert state() == ("ACTION_NEEDED", ["ACTION_NEEDED"])
    route53.activate_key_signing_key(**first)
    assert state() == ("SIGNING", ["ACTIVE"])

    with fails("HostedZoneNotEmpty"):
        route53.delete_hosted_zone(Id=zone)
    route53.disable_hosted_zone_dnssec(HostedZoneId=zone)
    route53.deactivate_key_signing_key(**first)
    route53.delete_key_signing_key(**first)
    with fails("NoSuchKeySigningKey", status=404):
        route53.activate_key_signing_key(**first)
    route53.delete_hosted_zone(Id=zone)
    with fails("NoSuchHostedZone", status=404):
        state()


def test_a_role_that_trusts_a_saml_provider_can_be_named_and_keeps_its_denial(account):
    known, later = account.user(), f"arn:aws:iam::{account.number}:user/{unique()}"
    provider = {"Federated": f"arn:aws:iam::{account.number}:saml-provider/idp"}
    trust = policy(
        statement("Allow", "sts:AssumeRoleWithSAML", Principal=provider, Condition={"StringEquals": {"SAML:aud": "a"}}),
        statement("Allow", "sts:AssumeRole", Principal={"AWS": account.number}),
        statement("Deny", "sts:AssumeRole", Principal={"AWS": later}),
    )
    declared = unique()
    template = {"Role": resource("AWS::IAM::Role", RoleName=declared, AssumeRolePolicyDocument=json.loads(trust))}
    trusting = policy(
        statement("Allow", "sts:AssumeRole", Principal={"AWS": f"arn:aws:iam::{account.number}:role/{declared}"})
    )
    template["Chained"] = resource(
        "AWS::IAM::Role", RoleName=f"a{declared}", AssumeRolePolicyDocument=json.loads(trusting)
    )
    deploy(account.admin, unique(), {"Resources": template})
    first = assume(known, f"arn:aws:iam::{account.number}:role/{declared}")
    assume(first, f"arn:aws:iam::{account.number}:role/a{declared}")
    created = account.iam.create_role(RoleName=unique(), AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    account.iam.create_user(UserName=later.rpartition("/")[2])
    account.iam.attach_user_policy(UserName=later.rpartition("/")[2], PolicyArn=assuming(account))
    key = account.iam.create_access_key(UserName=later.rpartition("/")[2])["AccessKey"]
    denied = Caller(account.admin.endpoint, key["AccessKeyId"], key["SecretAccessKey"])
    for role in (created, f"arn:aws:iam::{account.number}:role/{declared}"):
        account.kms.create_grant(
            KeyId=account.key(allow(role, "Encrypt")), GranteePrincipal=role, Operations=["Decrypt"]
        )
        known("sts").assume_role(RoleArn=role, RoleSessionName="known")
        with fails("AccessDenied", status=403):
            denied("sts").assume_role(RoleArn=role, RoleSessionName="later")


def assuming(account):
    document = policy(statement("Allow", "sts:AssumeRole", Resource="*"))
    return account.iam.create_policy(PolicyName=unique(), PolicyDocument=document)["Policy"]["Arn"]


def make_all(account):
    """Returns a function that checks a function, a repository and a signed zone."""
    key, zone = account.key(), account.zone()
    repository = account.repository(key)
    function = account.function(account.role(unique()), KMSKeyArn=key)
    account.add_signing_key(zone, account.signing_key(allow(DNSSEC, "*")))
    account.admin("route53").enable_hosted_zone_dnssec(HostedZoneId=zone)

    def check():
        account.push(repository)
        assert account.invoke(function, key=key) == "AccessDeniedException" and len(account.grants(key)) == 3
        assert account.admin("route53").get_dnssec(HostedZoneId=zone)["Status"]["ServeSignature"] == "SIGNING"

    return check


@pytest.mark.slow
def test_a_reset_restores_or_removes_the_new_state(binary, tmp_path):
    command = emulator_command("ministack", tmp_path)
    emulation = Emulation(tmp_path)
    variables = {"MERIDIAN_EMULATOR": command, "MERIDIAN_CONTROL_TOKEN": TOKEN, "MERIDIAN_REGIONS": HOME}
    with network.isolated(tmp_path), emulation.ready(**variables):
        account = Account(caller(), ACCOUNTS["ministack"])
        check = make_all(account)
        emulation.control("POST", "snapshot")
        make_all(account)
        assert emulation.control("POST", "reset") == {"reset": True}
        check()
        assert urllib3.request("POST", f"{account.admin.endpoint}/_ministack/reset").status == 200
        assert not list(tmp_path.glob("tmp/*/services/*.json"))


@pytest.mark.slow
def test_a_restart_keeps_the_new_state_also_without_drop_in(binary, tmp_path):
    cluster, port = Cluster(tmp_path / "data", regions=[HOME], nodes=1), free_port()
    with (
        contextlib.closing(EmulatorProcess("ministack", tmp_path, f"http://127.0.0.1:{port}")) as emulator,
        contextlib.contextmanager(serve)(cluster, "--services", emulator.url, "--gateway-port", port),
    ):
        wait_until(emulator.is_listening, "MiniStack listens", timeout_s=180)
        account = Account(Caller(cluster.gateway(), "test"), ACCOUNTS["ministack"])
        check, role = make_all(account), account.role(unique())
        cluster.down()
        cluster.up()
        check()
        token = f"meridian-function;arn:aws:lambda:{HOME}:{'0' * 12}:function:f;{role}"
        assert Caller(cluster.gateway(), "0" * 12, "test", token)("sts").get_caller_identity()["Arn"].endswith("/f_")
        with fails("SignatureDoesNotMatch", status=403):
            Caller(cluster.gateway(), "0" * 12, "wrong", token)("s3").list_buckets()
        with fails("InvalidClientTokenId", status=403):
            Caller(cluster.gateway(), "1" * 12, "test", token)("sts").get_caller_identity()


@pytest.mark.full
def test_opentofu_applies_a_repository_and_a_signed_zone(account, tmp_path):
    (tmp_path / "main.tf").write_text((programs.SAMPLES / "dnssec.tf").read_text())
    env = programs.environment(tmp_path) | json.loads(account.cluster.local("env", "--json").stdout)
    proxy = account.admin.endpoint
    tofu = terraform.in_folder(tmp_path, env | {"HTTP_PROXY": proxy, "HTTPS_PROXY": proxy})
    tofu("apply", "-auto-approve")
    assert "No changes" in tofu("plan", "-detailed-exitcode")
    assert "6 destroyed" in tofu("destroy", "-auto-approve")
