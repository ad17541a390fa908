"""The fault that hides recent changes, as AWS may."""

import contextlib
import json
import random
import shutil
import subprocess

import pytest
from botocore.exceptions import ClientError

from harness import clients, conda, identities, network, settings, terraform
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.machines import Machines

HOME, OTHER, _ = settings.REGIONS
ROOT = {"AWS": f"arn:aws:iam::{settings.ACCOUNT}:root"}


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("consistency") / "data", (HOME, OTHER), nodes="3,1"), settle=False)


@contextlib.contextmanager
def hidden(cluster, *flags):
    """Yields a function that returns the fault's hits."""
    fault = json.loads(cluster.local("eventual-consistency", *flags, "--json").stdout)
    try:
        yield lambda: json.loads(cluster.local("faults", "--json").stdout)["faults"][-1]["hits"]
    finally:
        cluster.local("heal", "--id", fault["id"])


def outcome(call, **parameters):
    try:
        call(**parameters)
    except ClientError as error:
        return clients.code(error)
    return "ok"


def new_key(kms):
    return kms.create_key()["KeyMetadata"]["KeyId"]


def change(kind, kms, cluster, key, name):
    """Makes a change. Returns a function that reads it, and what that returns before and after."""
    match kind:
        case "key":
            new = new_key(kms)
            return lambda: outcome(kms.encrypt, KeyId=new, Plaintext=b"x"), "NotFoundException", "ok"
        case "alias":
            kms.create_alias(AliasName=f"alias/{name}", TargetKeyId=key)
            return lambda: outcome(kms.describe_key, KeyId=f"alias/{name}"), "NotFoundException", "ok"
        case "policy":
            kms.put_key_policy(KeyId=key, Policy=identities.policy("kms:PutKeyPolicy", Principal=ROOT))
            return lambda: outcome(kms.encrypt, KeyId=key, Plaintext=b"x"), "ok", "AccessDeniedException"
        case "grant":
            kms.create_grant(KeyId=key, GranteePrincipal=ROOT["AWS"], Operations=["Decrypt"])
            return lambda: len(kms.list_grants(KeyId=key)["Grants"]), 0, 1
        case "tag":
            kms.tag_resource(KeyId=key, Tags=[{"TagKey": "a", "TagValue": "b"}])
            return lambda: len(kms.list_resource_tags(KeyId=key)["Tags"]), 0, 1
        case "state":
            kms.disable_key(KeyId=key)
            return lambda: clients.key_state(kms, key), "Enabled", "Disabled"
    iam = identities.iam(cluster)
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=identities.trust(ROOT))
    return lambda: outcome(iam.get_role, RoleName=name), "NoSuchEntity", "ok"


@pytest.mark.parametrize("number", range(settings.rounds("consistency", 2, 30)))
def test_each_change_is_missed_exactly_as_often_as_ordered(cluster, number):
    dice = random.Random(settings.SEED + number)
    kms = clients.gateway(cluster, HOME)
    kinds = dice.sample(["key", "alias", "policy", "grant", "tag", "state", "role"], 7)
    unrelated, *keys = [new_key(kms) for _ in range(8)]
    requests, alternate = dice.randint(1, 4), number % 2
    misses = [turn < requests and not (alternate and turn % 2) for turn in range(requests + 2)]
    with hidden(cluster, "--requests", requests, *["--alternate"] * alternate) as hits:
        pending = []
        for kind, key in zip(kinds, keys, strict=True):
            pending.append((kind, *change(kind, kms, cluster, key, f"name-{number}")))
            while pending and (kind == kinds[-1] or dice.random() < 0.5):
                kms.encrypt(KeyId=unrelated, Plaintext=b"x")
                changed, read, before, after = pending.pop(0)
                assert [read() for _ in misses] == [before if miss else after for miss in misses], changed
        assert hits() == len(kinds) * sum(misses)


def test_a_change_shows_after_the_delay_or_the_end_of_the_fault_and_none_is_lost(cluster):
    kms = clients.gateway(cluster, HOME)
    old = new_key(kms)
    with hidden(cluster, "--delay", "1h", "--region", HOME):
        key = new_key(kms)
        assert outcome(kms.disable_key, KeyId=key) == "NotFoundException"
        kms.disable_key(KeyId=old)
        # The key looks enabled, so this seems to change nothing.
        kms.enable_key(KeyId=old)
        kms.create_alias(AliasName="alias/once", TargetKeyId=old)
        assert outcome(kms.create_alias, AliasName="alias/once", TargetKeyId=old) == "AlreadyExistsException"
        other = clients.gateway(cluster, OTHER)
        assert clients.key_state(other, new_key(other)) == "Enabled"
    assert clients.key_state(kms, key) == clients.key_state(kms, old) == "Enabled"
    with hidden(cluster, "--delay", "500ms") as hits:
        wait_until(lambda: clients.wait_state(kms, new_key(kms)) or hits(), "a key is late, and then shows")


def test_a_grant_token_shows_its_grant_at_once(cluster):
    kms, other, iam = clients.gateway(cluster, HOME), clients.gateway(cluster, OTHER), identities.iam(cluster)
    user = iam.create_user(UserName="grantee")["User"]["Arn"]
    grantee = identities.kms(cluster, HOME, identities.keys_of(iam.create_access_key(UserName="grantee")))
    key = new_key(kms)
    foreign = other.create_grant(KeyId=new_key(other), GranteePrincipal=ROOT["AWS"], Operations=["Encrypt"])

    def encrypt(*tokens):
        return outcome(grantee.encrypt, KeyId=key, Plaintext=b"x", GrantTokens=list(tokens))

    with hidden(cluster, "--delay", "1h"):
        token = kms.create_grant(KeyId=key, GranteePrincipal=user, Operations=["Encrypt"])["GrantToken"]
        assert encrypt() == encrypt(foreign["GrantToken"]) == "AccessDeniedException"
        assert encrypt(token) == encrypt(foreign["GrantToken"], token) == "ok"
        assert encrypt(token, "malformed") == "InvalidGrantTokenException"
    assert encrypt() == encrypt("malformed") == "ok"


def test_only_a_node_of_a_local_cluster_obeys_the_gateways_header(cluster, tmp_path, request):
    def state_of_new_key(kms):
        def mark(request, **_):
            request.headers["x-simulate-stale"] = json.dumps({"since_ms": 0, "requests": None, "alternate": False})

        kms.meta.events.register("before-send", mark)
        return clients.key_state(kms, new_key(kms))

    machines = Machines(tmp_path / "deployment", "--region", f"{HOME}=127.0.198.1")
    request.addfinalizer(machines.end)
    [node] = machines.hosts
    machines.start(node)
    machines.wait_ready()
    assert state_of_new_key(machines.kms(node, attempts=3)) == "Enabled"
    assert state_of_new_key(clients.kms(cluster.gateway(), OTHER)) == "Enabled"
    assert state_of_new_key(clients.node(cluster, OTHER, 1)) == "absent"


@pytest.mark.full
def test_cosign_fails_and_terraform_waits(binary, tmp_path):
    cosign = conda.program("cosign", "cosign=3.0.4")
    terraform.find()
    shutil.copy(settings.ROOT / "tests" / "samples" / "consistency.tf", tmp_path)
    own = contextlib.contextmanager(serve)(Cluster(tmp_path / "data", [HOME], nodes=1), settle=False)
    with network.isolated(tmp_path), own as cluster:
        env = cluster.env("--region", HOME)

        def generate(name):
            words = [cosign, "generate-key-pair", "--kms", f"awskms:///alias/{name}", "--output-key-prefix", name]
            return subprocess.run(
                words, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=120, check=False
            )

        assert generate("consistent").returncode == 0
        with hidden(cluster):
            result = generate("eventual")
            assert result.returncode != 0 and "NotFoundException" in result.stderr
        with hidden(cluster) as hits:
            assert "4 added" in terraform.in_folder(tmp_path, env)("apply", "-auto-approve", "-no-color")
            assert hits() >= 4
