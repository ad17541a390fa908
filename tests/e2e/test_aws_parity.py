"""Responses of IAM, STS and KMS that scripts written for AWS rely on, and `meridian twin` as one such client."""

import base64
import functools
import json
import pathlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

from harness import identities, settings
from harness.clients import multi_region_key, refused, wait_primary
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.identities import document, keys_of, policy, session_of, trust

# Without us-east-1, where clients of AWS expect IAM.
HOME, SECOND = "eu-west-1", "eu-north-1"
PROVIDER = "token.example"
PROVIDER_KEY = ec.generate_private_key(ec.SECP521R1())
AWS_POLICY = "arn:aws:iam::aws:policy/"
TRUST = trust({"AWS": settings.ACCOUNT}, Action="sts:*")
ALLOW_ACCOUNT = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}


def base64url(value: bytes) -> str:
    return base64.urlsafe_b64encode(value).rstrip(b"=").decode()


@pytest.fixture(scope="module")
def pair(binary: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder, point = tmp_path_factory.mktemp("parity"), PROVIDER_KEY.public_key().public_numbers()
    x, y = (base64url(number.to_bytes(66)) for number in (point.x, point.y))
    key = {"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "1", "x": x, "y": y}
    (folder / "keys.json").write_text(json.dumps({"keys": [key]}))

    class WithProvider(Cluster):
        def up(self, *flags: Any, timeout_s: float = 180) -> Any:
            return super().up(
                "--oidc-issuer", f"https://{PROVIDER}={folder / 'keys.json'}", *flags, timeout_s=timeout_s
            )

    yield from serve(WithProvider(folder / "data", regions=(HOME, SECOND), nodes=1))


@pytest.fixture(scope="module")
def iam(pair: Cluster) -> Any:
    return identities.client("iam", pair.gateway(), HOME)


@pytest.fixture(scope="module")
def user(iam: Any) -> dict[str, str]:
    """The credentials of a user who may call only STS."""
    iam.create_user(UserName="caller")
    iam.put_user_policy(UserName="caller", PolicyName="sts", PolicyDocument=policy("sts:*"))
    return keys_of(iam.create_access_key(UserName="caller"))


@pytest.fixture(scope="module")
def sts(pair: Cluster, user: dict[str, str]) -> Any:
    return identities.sts(pair, HOME, user)


def new_role(iam: Any, name: str, trust_policy: str = TRUST) -> dict[str, str]:
    """Returns the parameters that assume it."""
    role = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust_policy)["Role"]
    return {"RoleArn": role["Arn"], "RoleSessionName": "job"}


def test_common_aws_policies_attach_and_take_effect(pair: Cluster, iam: Any, sts: Any) -> None:
    kms = identities.kms(pair, HOME, session_of(sts.assume_role(**new_role(iam, "managed"))))

    def attach(name: str) -> None:
        iam.attach_role_policy(RoleName="managed", PolicyArn=AWS_POLICY + name)

    attach("service-role/AWSLambdaBasicExecutionRole")
    attach("AmazonS3ReadOnlyAccess")
    refused(kms.list_keys, "AccessDeniedException")
    attach("SecretsManagerReadWrite")
    kms.list_keys()
    attach("AWSDenyAll")
    refused(kms.list_keys, "AccessDeniedException")
    refused(lambda: attach("AWSLambdaBasicExecutionRole"), "NoSuchEntity")
    [listed] = iam.list_policies(PathPrefix="/service-role/", OnlyAttached=True)["Policies"]
    assert (listed["Path"], listed["AttachmentCount"]) == ("/service-role/", 1)
    arns = list(iam.get_paginator("list_policies").paginate().search("Policies[].Arn"))
    assert len(set(arns)) == len(arns) > 140


def test_roles_and_policies_have_the_members_that_aws_returns(iam: Any) -> None:
    created = iam.create_role(RoleName="shown", AssumeRolePolicyDocument=TRUST, Description="text")["Role"]
    assert not {"MaxSessionDuration", "Description"} & set(created)
    more = {"MaxSessionDuration": 3600, "Description": "text", "RoleLastUsed": {}}
    assert iam.get_role(RoleName="shown")["Role"] == created | more
    own = iam.create_policy(PolicyName="shown", PolicyDocument=policy("kms:Sign"))["Policy"]["Arn"]
    for arn in (own, AWS_POLICY + "ReadOnlyAccess"):
        assert iam.get_policy(PolicyArn=arn)["Policy"]["Tags"] == []
    assert own in [listed["Arn"] for listed in iam.list_policies()["Policies"]]


def test_sts_validates_and_responds_as_aws_does(iam: Any, sts: Any) -> None:
    role, tags = new_role(iam, "assumed"), [{"Key": key, "Value": "v"} for key in ("team", "TEAM")]
    assumed = sts.assume_role(**role, SourceIdentity="a" * 256)
    assert assumed["SourceIdentity"] == "a" * 256 and "PackedPolicySize" not in assumed
    assert assumed["SessionTokenSize"] == len(assumed["Credentials"]["SessionToken"])
    refused(lambda: sts.assume_role(**role, SourceIdentity="a" * 257), "ValidationError")
    refused(lambda: sts.assume_role(**role, Tags=tags), "InvalidParameterValue")
    refused(lambda: sts.get_federation_token(Name="job", Tags=tags), "InvalidParameterValue")
    refused(lambda: sts.assume_role(**role | {"RoleArn": "this-is-not-the-arn-of-a-role"}), "ValidationError")
    refused(lambda: sts.assume_role(**role | {"RoleArn": role["RoleArn"] + "-absent"}), "AccessDenied")
    absent = role | {"RoleArn": role["RoleArn"] + "-absent"}
    refused(lambda: sts.assume_role(**absent, DurationSeconds=999_999), "ValidationError")
    refused(lambda: sts.assume_role(**absent, DurationSeconds=43_200), "AccessDenied")
    assert sts.get_federation_token(Name="job")["PackedPolicySize"] == 0
    for response in (sts.assume_role(**role, Tags=tags[:1]), sts.get_federation_token(Name="job", Tags=tags[:1])):
        assert 0 < response["PackedPolicySize"] == response["SessionTokenUtilization"] <= 100


def test_iam_rejects_what_is_not_an_arn(iam: Any, user: dict[str, str]) -> None:
    text = "a-long-name-that-is-no-arn"
    for request in (
        lambda: iam.attach_user_policy(UserName="caller", PolicyArn=text),
        lambda: iam.detach_user_policy(UserName="caller", PolicyArn=text),
        lambda: iam.get_policy(PolicyArn=text),
        lambda: iam.list_policy_tags(PolicyArn=text),
        lambda: iam.create_user(UserName="bounded", PermissionsBoundary=text),
    ):
        assert refused(request, "ValidationError").response["ResponseMetadata"]["HTTPStatusCode"] == 400


def test_kms_checks_parameters_then_usage_then_state_then_the_algorithm(cluster: Cluster) -> None:
    kms = identities.kms(cluster)
    key = kms.create_key(KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC")["KeyMetadata"]["KeyId"]
    kms.disable_key(KeyId=key)
    refused(lambda: kms.describe_key(KeyId="schlüssel"), "ValidationException")
    refused(lambda: kms.generate_data_key(KeyId=key), "ValidationException")
    refused(lambda: kms.generate_data_key_without_plaintext(KeyId=key), "ValidationException")
    refused(lambda: kms.encrypt(KeyId=key, Plaintext=b"a", EncryptionContext={"a": ""}), "ValidationException")
    refused(lambda: kms.encrypt(KeyId=key, Plaintext=b"a"), "InvalidKeyUsageException")
    refused(lambda: kms.sign(KeyId=key, Message=b"a", SigningAlgorithm="ECDSA_SHA_256"), "InvalidKeyUsageException")
    refused(lambda: kms.generate_mac(KeyId=key, Message=b"a", MacAlgorithm="HMAC_SHA_512"), "DisabledException")


def test_authorization_details_are_complete_and_paged(pair: Cluster, iam: Any, user: dict[str, str]) -> None:
    boundary = iam.create_policy(PolicyName="limit", PolicyDocument=policy("kms:Sign"))["Policy"]["Arn"]
    iam.create_policy_version(PolicyArn=boundary, PolicyDocument=policy("kms:Verify"), SetAsDefault=True)
    iam.create_user(UserName="auditor", PermissionsBoundary=boundary, Tags=[{"Key": "k", "Value": "v"}])
    iam.create_group(GroupName="Auditors")
    iam.add_user_to_group(GroupName="Auditors", UserName="auditor")
    iam.attach_group_policy(GroupName="Auditors", PolicyArn=AWS_POLICY + "SecurityAudit")
    details = iam.get_account_authorization_details()
    pages = iam.get_paginator("get_account_authorization_details").paginate(PaginationConfig={"PageSize": 2})
    lists = pages.build_full_result()
    assert iam.get_account_authorization_details(MaxItems=2)["IsTruncated"]
    assert lists == {name: details[name] for name in lists}
    found = {entity["Arn"].rpartition("/")[2]: entity for entities in lists.values() for entity in entities}
    assert (found["auditor"]["GroupList"], found["auditor"]["Tags"]) == (["Auditors"], [{"Key": "k", "Value": "v"}])
    assert found["auditor"]["PermissionsBoundary"]["PermissionsBoundaryArn"] == boundary
    assert found["caller"]["UserPolicyList"] == [{"PolicyName": "sts", "PolicyDocument": json.loads(policy("sts:*"))}]
    assert found["Auditors"]["AttachedManagedPolicies"][0]["PolicyArn"] == found["SecurityAudit"]["Arn"]
    assert [version["IsDefaultVersion"] for version in found["limit"]["PolicyVersionList"]] == [True, False]
    groups = iam.get_account_authorization_details(Filter=["Group"])
    assert [name for name in lists if groups[name]] == ["GroupDetailList"]
    refused(lambda: iam.get_account_authorization_details(Filter=["Key"]), "ValidationError")
    refused(identities.client("iam", pair.gateway(), HOME, user).get_account_authorization_details, "AccessDenied")


def test_an_es512_token_is_accepted_and_azp_is_its_audience(iam: Any, sts: Any) -> None:
    provider = iam.create_open_id_connect_provider(Url=f"https://{PROVIDER}", ClientIDList=["client"])
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": provider["OpenIDConnectProviderArn"]},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{PROVIDER}:aud": "client", f"{PROVIDER}:oaud": ["client", "api"]}},
    }
    role = new_role(iam, "federated", document([statement]))

    def assume(key: ec.EllipticCurvePrivateKey = PROVIDER_KEY, **claims: Any) -> str:
        claims = {"iss": f"https://{PROVIDER}", "sub": "subject", "exp": time.time() + 600} | claims
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "ES512", "kid": "1"}, claims))
        r, s = utils.decode_dss_signature(key.sign(signed.encode(), ec.ECDSA(hashes.SHA512())))
        token = f"{signed}.{base64url(r.to_bytes(66) + s.to_bytes(66))}"
        return sts.assume_role_with_web_identity(**role, WebIdentityToken=token)["Audience"]

    assert assume(aud="client") == assume(aud="api", azp="client") == "client"
    refused(lambda: assume(aud="client", azp="other"), "InvalidIdentityToken")
    refused(lambda: assume(aud="other", azp="client"), "AccessDenied")
    refused(lambda: assume(aud="client", exp=1), "ExpiredTokenException")
    refused(lambda: assume(ec.generate_private_key(ec.SECP521R1()), aud="client"), "InvalidIdentityToken")


def test_a_replica_can_be_managed_as_soon_as_replicate_key_returns(pair: Cluster) -> None:
    here, there = identities.kms(pair, HOME), identities.kms(pair, SECOND)
    first_requests: list[Callable[[str], Any]] = [
        lambda key: there.create_alias(AliasName=f"alias/{key}", TargetKeyId=key),
        lambda key: there.tag_resource(KeyId=key, Tags=[{"TagKey": "team", "TagValue": "ledger"}]),
        lambda key: there.put_key_policy(KeyId=key, Policy=document([ALLOW_ACCOUNT])),
        lambda key: key in [listed["KeyId"] for listed in there.list_keys()["Keys"]],
        lambda key: there.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] in ("Creating", "Enabled"),
    ]
    pair.local("delay", HOME, SECOND, "100ms")
    try:
        for request in first_requests:
            key = multi_region_key(pair, HOME)
            refused(lambda key=key: there.describe_key(KeyId=key), "NotFoundException")
            here.replicate_key(KeyId=key, ReplicaRegion=SECOND)
            assert request(key)
    finally:
        pair.local("heal")


def test_update_primary_region_fails_while_the_replica_is_silent(binary: pathlib.Path, tmp_path: pathlib.Path) -> None:
    for cluster in serve(Cluster(tmp_path / "data", (HOME, SECOND), witness=True)):
        key, kms = multi_region_key(cluster, HOME, SECOND), identities.kms(cluster, HOME)
        move = functools.partial(kms.update_primary_region, KeyId=key, PrimaryRegion=SECOND)
        cluster.local("partition", HOME, SECOND)
        refused(move, "DependencyTimeoutException")
        assert kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"
        cluster.local("heal")
        cluster.settle()
        move()
        wait_primary(kms, key, SECOND)


def test_a_role_for_every_github_repository_is_refused(iam: Any) -> None:
    github = "token.actions.githubusercontent.com"
    made = iam.create_open_id_connect_provider(Url=f"https://{github}", ClientIDList=["sts.amazonaws.com"])

    def create(claim: str, value: str) -> None:
        condition = {"StringLike": {f"{github}:{claim}": value}}
        principal = {"Federated": made["OpenIDConnectProviderArn"]}
        text = trust(principal, Action="sts:AssumeRoleWithWebIdentity", Condition=condition)
        iam.create_role(RoleName="github", AssumeRolePolicyDocument=text)

    assert f"{github}:sub" in str(refused(lambda: create("aud", "sts.amazonaws.com"), "MalformedPolicyDocument"))
    create("sub", "repo:octo/app:*")
    iam.delete_role(RoleName="github")
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=made["OpenIDConnectProviderArn"])


def test_update_primary_region_needs_permission_on_the_replica(pair: Cluster, iam: Any, sts: Any) -> None:
    role = new_role(iam, "mover")
    iam.put_role_policy(RoleName="mover", PolicyName="kms", PolicyDocument=policy("kms:*"))
    blue, red = (
        identities.kms(pair, HOME, session_of(sts.assume_role(**role, Tags=[{"Key": "team", "Value": team}])))
        for team in ("blue", "red")
    )
    key, there = multi_region_key(pair, HOME, SECOND), identities.kms(pair, SECOND)
    condition = {
        "StringEquals": {"aws:PrincipalTag/team": "red", "kms:PrimaryRegion": SECOND},
        "IpAddress": {"aws:SourceIp": "127.0.0.0/8"},
    }
    deny = ALLOW_ACCOUNT | {"Effect": "Deny", "Principal": "*", "Action": "kms:UpdatePrimaryRegion"}
    for statements, reason in (
        ([ALLOW_ACCOUNT | {"Action": "kms:PutKeyPolicy"}], "no resource-based policy allows"),
        ([ALLOW_ACCOUNT, deny | {"Condition": condition}], "explicit deny in a resource-based policy"),
    ):
        there.put_key_policy(KeyId=key, Policy=document(statements))
        error = refused(lambda: red.update_primary_region(KeyId=key, PrimaryRegion=SECOND), "AccessDeniedException")
        assert f"arn:aws:kms:{SECOND}:" in str(error) and reason in str(error)
    blue.update_primary_region(KeyId=key, PrimaryRegion=SECOND)
    wait_primary(there, key, SECOND)

    key = multi_region_key(pair, HOME, SECOND)
    there.put_key_policy(KeyId=key, Policy=document([ALLOW_ACCOUNT, deny]))
    meridian("key", "promote", key, "--in", SECOND, "--data-dir", pair.data_dir)
    wait_primary(there, key, SECOND)


def test_the_twin_reads_meridian_itself(pair: Cluster, iam: Any, sts: Any, tmp_path: pathlib.Path) -> None:
    kms = identities.kms(pair, HOME, session_of(sts.assume_role(**new_role(iam, "app"))))
    iam.attach_role_policy(RoleName="app", PolicyArn=AWS_POLICY + "PowerUserAccess")
    for key in (multi_region_key(pair, HOME, SECOND), kms.create_key()["KeyMetadata"]["KeyId"]):
        kms.encrypt(KeyId=key, Plaintext=b"data")
    env = pair.env() | {"AWS_ENDPOINT_URL": pair.gateway(), "AWS_EC2_METADATA_DISABLED": "true"}
    file = tmp_path / "own.twin"
    read = meridian("twin", "read", "--regions", f"{HOME},{SECOND}", "-o", file, "--json", env=env)
    assert [gap for gap in json.loads(read.stdout)["gaps"] if "does not offer" not in gap] == []
    # The event history is looked up in whole seconds.
    second = int(time.time())
    wait_until(lambda: int(time.time()) > second, "the next second")
    endpoints = [f"--endpoint={region}={pair.api(region, 1)}" for region in (HOME, SECOND)]
    meridian("twin", "calls", file, "--lookup", "1h", *endpoints, env=env)
    report = json.loads(meridian("twin", "lose", HOME, file, "--json", check=False).stdout)
    assert [cause["cause"] for cause in report["causes"]] == ["single-region-key"]
    assert (report["totals"]["survive"], report["unjudged_percent"]) == (1, 0), report["not_judged"]
