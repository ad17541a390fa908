"""Who reaches a local cluster, by which names, and as whom: tokens of identity providers, services that act for their
callers, accounts that nobody configured, keys from a file; and calls that fail because a test wants them to."""

import base64
import json
import os
import subprocess
import sys
import time
import uuid

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError, ConnectionClosedError, ReadTimeoutError
from harness import audit, clients, settings
from harness.clients import refused
from harness.cluster import Cluster, wait_until
from harness.daemons import free_port
from harness.fixtures import serve
from harness.identities import client, document, iam, keys_of, kms, policy, session_of
from harness.oidc import AUDIENCE, ISSUER, Provider

HOME, SECOND = settings.REGIONS[:2]
SEEDED = "1234abcd-12ab-34cd-56ef-1234567890ab"
SEEDED_POLICY = policy("kms:*", Sid="FromSeed", Principal={"AWS": settings.ACCOUNT})
MATERIAL = base64.b64encode(b"7" * 32).decode()


@pytest.fixture(scope="module")
def provider():
    return Provider()


@pytest.fixture(scope="module")
def reached(binary, tmp_path_factory, provider):
    folder = tmp_path_factory.mktemp("reached")
    (folder / "keys.json").write_text(provider.keys())
    seed = folder / "seed.toml"
    seed.write_text(
        f'[[key]]\nid = "{SEEDED}"\nmaterial = "{MATERIAL}"\naliases = ["alias/seeded"]\n\n'
        f'[[key]]\naliases = ["alias/everywhere"]\nreplicas = ["{SECOND}"]\n'
        f"description = 'shared'\ntags = {{ team = 'ledger' }}\npolicy = '{SEEDED_POLICY}'\n"
    )
    cluster = Cluster(folder / "data", regions=(HOME, SECOND), nodes=1)
    plain_up = cluster.up
    port = free_port()
    flags = ["--oidc-issuer", f"{ISSUER}={folder / 'keys.json'}", "--seed", seed]
    flags += ["--listen", "0.0.0.0", "--aws-names", "--gateway-port", port]
    cluster.up = lambda: plain_up(*flags)
    yield from serve(cluster)


@pytest.fixture(scope="module")
def role(reached):
    """A role for the main branches of one organisation; its ARN."""
    root = iam(reached)
    made = root.create_open_id_connect_provider(Url=ISSUER, ClientIDList=[AUDIENCE])
    name = ISSUER.removeprefix("https://")
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": made["OpenIDConnectProviderArn"]},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{name}:aud": AUDIENCE}, "StringLike": {f"{name}:sub": "repo:octo/*:main"}},
    }
    return root.create_role(RoleName="ci", AssumeRolePolicyDocument=document([statement]))["Role"]["Arn"]


def key_for(cluster, principal: str) -> str:
    """A key that a principal may encrypt with."""
    allow = {"Effect": "Allow", "Resource": "*"}
    own = {**allow, "Principal": {"AWS": f"arn:aws:iam::{settings.ACCOUNT}:root"}, "Action": "kms:*"}
    other = {**allow, "Principal": {"AWS": principal}, "Action": ["kms:Encrypt", "kms:Decrypt"]}
    return kms(cluster).create_key(Policy=document([own, other]))["KeyMetadata"]["KeyId"]


def unsigned(cluster):
    config = Config(signature_version=UNSIGNED, retries={"total_max_attempts": 1})
    return boto3.session.Session().client("sts", region_name=HOME, endpoint_url=cluster.gateway(), config=config)


def test_a_token_of_a_provider_opens_what_its_role_may(reached, provider, role):
    sts, key = unsigned(reached), key_for(reached, role)
    assume = {"RoleArn": role, "RoleSessionName": "job-7"}
    token = provider.token("repo:octo/app:main")
    made = sts.assume_role_with_web_identity(**assume, WebIdentityToken=token)
    assert made["SubjectFromWebIdentityToken"] == "repo:octo/app:main"
    assert made["Audience"] == AUDIENCE
    mine = kms(reached, credentials=session_of(made))
    assert mine.encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"]
    refused(lambda: mine.disable_key(KeyId=key), "AccessDeniedException")

    def fails(code, **claims):
        token = provider.token(claims.pop("subject", "repo:octo/app:main"), **claims)
        refused(lambda: sts.assume_role_with_web_identity(**assume, WebIdentityToken=token), code)

    fails("AccessDenied", subject="repo:else/app:main")
    fails("InvalidIdentityToken", aud="other")
    fails("InvalidIdentityToken", iss="https://else.example")
    fails("ExpiredTokenException", exp=int(time.time()) - 5)
    forged = Provider().token("repo:octo/app:main")
    refused(lambda: sts.assume_role_with_web_identity(**assume, WebIdentityToken=forged), "InvalidIdentityToken")


def test_sdks_renew_such_sessions_by_themselves(reached, provider, role, tmp_path):
    """As in a pod of Kubernetes, or a job of GitHub: two variables, and no credential."""
    (tmp_path / "token").write_text(provider.token("repo:octo/app:main"))
    environment = {
        **reached.env("--region", HOME),
        "AWS_ROLE_ARN": role,
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
    }
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SHARED_CREDENTIALS_FILE"):
        environment.pop(name)
    script = "import boto3; print(boto3.client('sts').get_caller_identity()['Arn'])"
    command = [sys.executable, "-c", script]
    found = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert ":assumed-role/ci/" in found.stdout, found.stderr


def with_headers(cluster, headers: dict, credentials=None, event="before-sign"):
    """A client of KMS that signs these headers as well."""
    calls = kms(cluster, credentials=credentials)

    def add(request, **_):
        for name, value in headers.items():
            request.headers[name] = value

    calls.meta.events.register(f"{event}.kms", add)
    return calls


def test_a_service_calls_as_whoever_called_it(reached):
    root = iam(reached)
    root.create_user(UserName="ann")
    ann = keys_of(root.create_access_key(UserName="ann"))
    through = {"StringEquals": {"kms:ViaService": f"ec2.{HOME}.amazonaws.com"}}
    root.put_user_policy(UserName="ann", PolicyName="use", PolicyDocument=policy("kms:*", Condition=through))
    key = kms(reached).create_key()["KeyMetadata"]["KeyId"]
    refused(lambda: kms(reached, credentials=ann).encrypt(KeyId=key, Plaintext=b"a"), "AccessDeniedException")
    service = {"aws_access_key_id": "ec2.amazonaws.com", "aws_secret_access_key": "test"}
    says = {"x-meridian-caller": ann["aws_access_key_id"], "x-meridian-via-service": f"ec2.{HOME}.amazonaws.com"}
    assert with_headers(reached, says, service).encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"]
    # The record names the service, also of a call that is refused before it is decided.
    with pytest.raises(ClientError, match="ValidationException") as invalid:
        with_headers(reached, says, service).encrypt(KeyId=key, Plaintext=bytes(5_000))
    [record] = audit.by_request(reached)[invalid.value.response["ResponseMetadata"]["RequestId"]]
    assert record["userIdentity"]["invokedBy"] == "ec2.amazonaws.com"
    # Nobody else says such things.
    refused(lambda: with_headers(reached, says, ann).encrypt(KeyId=key, Plaintext=b"a"), "InvalidSignatureException")


def test_every_account_is_there(reached):
    other = {"aws_access_key_id": "222233334444", "aws_secret_access_key": "test"}
    calls = kms(reached, credentials=other)
    assert calls.create_key()["KeyMetadata"]["AWSAccountId"] == "222233334444"


def test_conditions_see_the_client_behind_the_gateway(reached):
    key = kms(reached).create_key()["KeyMetadata"]["KeyId"]
    iam(reached).create_user(UserName="bob")
    bob = keys_of(iam(reached).create_access_key(UserName="bob"))
    office = {"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}, "Bool": {"aws:SecureTransport": "true"}}
    iam(reached).put_user_policy(UserName="bob", PolicyName="use", PolicyDocument=policy("kms:*", Condition=office))
    refused(lambda: kms(reached, credentials=bob).encrypt(KeyId=key, Plaintext=b"a"), "AccessDeniedException")
    from_office = {"x-forwarded-for": "203.0.113.9", "x-forwarded-proto": "https"}
    # A proxy adds them, and signs nothing.
    assert with_headers(reached, from_office, bob, "before-send").encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"]


def test_iam_may_be_signed_for_any_region(reached):
    """As the aws CLI does with an endpoint of its own."""
    elsewhere = client("iam", reached.gateway(), SECOND)
    elsewhere.create_user(UserName="eve")
    keys = keys_of(elsewhere.create_access_key(UserName="eve"))
    elsewhere.put_user_policy(UserName="eve", PolicyName="look", PolicyDocument=policy("iam:*"))
    assert client("iam", reached.gateway(), SECOND, keys).get_user()["User"]["UserName"] == "eve"


def test_a_seed_file_gives_ids_materials_and_replicas(reached):
    calls = kms(reached)
    assert calls.describe_key(KeyId="alias/seeded")["KeyMetadata"]["KeyId"] == SEEDED
    blob = calls.encrypt(KeyId="alias/everywhere", Plaintext=b"a")["CiphertextBlob"]
    assert kms(reached, SECOND).decrypt(KeyId="alias/everywhere", CiphertextBlob=blob)["Plaintext"] == b"a"
    there = kms(reached, SECOND)
    replica = there.describe_key(KeyId="alias/everywhere")["KeyMetadata"]
    assert replica["Description"] == "shared"
    assert "FromSeed" in there.get_key_policy(KeyId=replica["KeyId"])["Policy"]
    assert there.list_resource_tags(KeyId=replica["KeyId"])["Tags"] == [{"TagKey": "team", "TagValue": "ledger"}]


def test_an_edit_of_a_seed_file_is_obeyed_or_refused(binary, tmp_path):
    cluster, seed = Cluster(tmp_path / "data", regions=(HOME,), nodes=1), tmp_path / "seed.toml"
    seed.write_text(f'[[key]]\nid = "{SEEDED}"\naliases = ["alias/a"]\ndescription = "same"\n')
    try:
        cluster.up("--seed", seed)
        cluster.down()
        first = seed.read_text()
        seed.write_text(f'{first}material = "{MATERIAL}"\n')
        refused = cluster.local("up", "--detach", "--seed", seed, check=False)
        assert refused.returncode and "`material` has changed" in refused.stderr
        seed.write_text(first.replace("same", "edited") + '[[key]]\naliases = ["alias/b"]\n')
        cluster.up("--seed", seed)
        assert kms(cluster).describe_key(KeyId=SEEDED)["KeyMetadata"]["Description"] == "edited"
    finally:
        cluster.end()


def test_a_moved_alias_edits_no_other_key_and_a_reset_does_not_hide_an_edit(binary, tmp_path):
    cluster, seed = Cluster(tmp_path / "data", regions=(HOME,), nodes=1), tmp_path / "seed.toml"
    seed.write_text("".join(f'[[key]]\naliases = ["alias/{it}"]\ndescription = "{it}"\n' for it in ("old", "new")))

    def describe(alias):
        return kms(cluster).describe_key(KeyId=f"alias/{alias}")["KeyMetadata"]

    def start():
        cluster.down()
        cluster.up("--seed", seed)

    try:
        cluster.up("--seed", seed)
        kms(cluster).update_alias(AliasName="alias/old", TargetKeyId=describe("new")["KeyId"])
        cluster.local("snapshot")
        start()
        assert describe("old")["Description"] == "new"
        seed.write_text(seed.read_text().replace('description = "new"', 'description = "edited"'))
        start()
        cluster.local("reset", "--confirm", "data")
        assert describe("new")["Description"] == "new"
        start()
        assert describe("new")["Description"] == "edited"
    finally:
        cluster.end()


def test_a_seed_describes_its_key_again_after_a_reset_to_before_the_seed(binary, tmp_path):
    cluster, seed, key = Cluster(tmp_path / "data", regions=(HOME,), nodes=1), tmp_path / "seed.toml", str(uuid.uuid4())
    seed.write_text(f'[[key]]\nid = "{key}"\ndescription = "seeded"\n')
    try:
        cluster.up()
        kms(cluster).create_key(Tags=[{"TagKey": "_custom_id_", "TagValue": key}])
        cluster.local("snapshot")
        for _ in range(2):
            cluster.down()
            cluster.up("--seed", seed)
            assert kms(cluster).describe_key(KeyId=key)["KeyMetadata"]["Description"] == "seeded"
            cluster.local("reset", "--confirm", "data")
    finally:
        cluster.end()


def test_programs_without_an_endpoint_find_the_cluster_by_the_names_of_aws(reached, monkeypatch):
    from urllib3.util import connection

    port = int(reached.gateway().rsplit(":", 1)[1])
    lines = reached.local("hosts").stdout
    assert f"127.0.0.1 kms.{SECOND}.amazonaws.com # meridian local" in lines
    connect = connection.create_connection
    # What the lines do in a hosts file, and port 443 does for a cluster that has it.
    monkeypatch.setattr(connection, "create_connection", lambda _, *rest, **more: connect(("127.0.0.1", port), *rest, **more))
    environment = reached.env("--region", SECOND)
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    # The credential that other machines need works here too.
    credentials = {name.lower(): environment[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    assert credentials["aws_access_key_id"].startswith("AKIA")
    session = boto3.session.Session(region_name=SECOND, **credentials)
    calls = session.client("kms", verify=environment["AWS_CA_BUNDLE"])
    assert calls.meta.endpoint_url == f"https://kms.{SECOND}.amazonaws.com"
    assert calls.describe_key(KeyId="alias/everywhere")["KeyMetadata"]["Arn"].split(":")[3] == SECOND


@pytest.fixture
def fail_calls(reached):
    yield lambda *flags: reached.local("fail-calls", *flags)
    reached.local("heal")


def test_calls_fail_as_a_test_wants(reached, fail_calls):
    calls = kms(reached)
    fail_calls("--error", "ThrottlingException", "--operation", "Generate*", "--times", "2")
    assert "ThrottlingException  Generate*, 2 times more" in reached.local("faults").stdout
    assert calls.encrypt(KeyId=SEEDED, Plaintext=b"a")
    for _ in range(2):
        refused(lambda: calls.generate_random(NumberOfBytes=8), "ThrottlingException")
    assert calls.generate_random(NumberOfBytes=8)

    fail_calls("--delay", "1s", "--key", SEEDED, "--region", HOME)
    slow = clients_time(lambda: calls.encrypt(KeyId=SEEDED, Plaintext=b"a"), least=1)
    # The key of a ciphertext counts where the call names none.
    clients_time(lambda: calls.decrypt(CiphertextBlob=slow["CiphertextBlob"]), least=1)

    # Other keys are not delayed, by a time that no busy machine takes.
    reached.local("heal")
    fail_calls("--delay", "10s", "--key", SEEDED, "--region", HOME)
    blob = clients_time(lambda: calls.encrypt(KeyId="alias/everywhere", Plaintext=b"a"), most=9)
    clients_time(lambda: calls.decrypt(CiphertextBlob=blob["CiphertextBlob"]), most=9)


def clients_time(call, least: float = 0, most: float = 60):
    started = time.monotonic()
    answer = call()
    assert least <= time.monotonic() - started <= most
    return answer


def test_a_lost_answer_is_not_a_call_that_never_came(reached, fail_calls):
    calls = kms(reached)

    def count():
        pages = calls.get_paginator("list_keys").paginate()
        return sum(len(page["Keys"]) for page in pages)

    before = count()
    fail_calls("--disconnect", "--operation", "CreateKey", "--times", "1")
    with pytest.raises(ConnectionClosedError):
        calls.create_key()
    assert count() == before
    fail_calls("--disconnect", "--after", "--operation", "CreateKey", "--times", "1")
    with pytest.raises(ConnectionClosedError):
        calls.create_key()
    assert count() == before + 1

    fail_calls("--silence", "--operation", "ListAliases")
    impatient = boto3.session.Session().client(
        "kms",
        region_name=HOME,
        endpoint_url=reached.gateway(),
        config=Config(read_timeout=1, retries={"total_max_attempts": 1}),
        **clients.CREDENTIALS,
    )
    with pytest.raises(ReadTimeoutError):
        impatient.list_aliases()
    reached.local("heal")
    assert wait_until(impatient.list_aliases, "aliases are listed again")


def test_a_fault_that_nothing_could_meet_is_refused(reached):
    wrong = reached.local("fail-calls", "--error", "X", "--operation", "Encyrpt", check=False)
    assert wrong.returncode == 2 and "the KMS API has no operation" in wrong.stderr
    none = reached.local("fail-calls", "--operation", "Encrypt", check=False)
    assert none.returncode == 2
