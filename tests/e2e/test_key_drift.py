"""`meridian key diff` and `meridian key sync`."""

import json
import os
import pty
import subprocess

import pytest

from harness import identities, settings
from harness.clients import gateway, key_state, multi_region_key, refused
from harness.cluster import Cluster, meridian
from harness.fixtures import serve
from harness.production import EAST, WEST, Production

pytestmark = pytest.mark.cluster(1, 1, 1)

HOME, OTHER, THIRD = settings.REGIONS
ROOT = f"arn:aws:iam::{settings.ACCOUNT}:root"
ADMIN = {"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": "kms:*", "Resource": "*"}


@pytest.fixture(scope="module")
def env(cluster):
    return cluster.env() | {"AWS_EC2_METADATA_DISABLED": "true"}


@pytest.fixture
def key(cluster):
    return multi_region_key(cluster, HOME, OTHER)


@pytest.fixture
def own_cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", regions=(HOME, OTHER), nodes=1))


def run(env, *words, code=0):
    result = meridian("key", *words, env=env, check=False)
    assert result.returncode == code, result.stdout + result.stderr
    return json.loads(result.stdout) if "--json" in words else result.stdout + result.stderr


def sync(env, key, *flags, code=0):
    return run(env, "sync", key, "--from", HOME, "--confirm", key, "--json", *flags, code=code)


def kinds(env, key) -> list[str]:
    [compared] = run(env, "diff", key, "--json", code=1)["keys"]
    return [difference["kind"] for difference in compared["regions"][OTHER]["differences"]]


def tag(kms, key, **tags):
    kms.tag_resource(KeyId=key, Tags=[{"TagKey": name, "TagValue": value} for name, value in tags.items()])


def via_s3(region) -> dict:
    condition = {"StringEquals": {"kms:ViaService": f"s3.{region}.amazonaws.com"}}
    return {**ADMIN, "Action": "kms:Decrypt", "Condition": condition}


def queue(region) -> dict:
    return {"EncryptionContextSubset": {"queue": f"arn:aws:sqs:{region}:{settings.ACCOUNT}:jobs"}}


def test_sync_copies_settings_with_the_region_substituted(cluster, env, key):
    home, other = gateway(cluster, HOME), gateway(cluster, OTHER)
    assert f"{OTHER}: same" in run(env, "diff", key)
    # A verbatim copy of the policy does not let S3 use the replica.
    for kms in (home, other):
        kms.put_key_policy(KeyId=key, Policy=identities.document([ADMIN, via_s3(HOME)]))
    alias = f"alias/{key}"
    home.create_alias(AliasName=alias, TargetKeyId=key)
    home.create_grant(KeyId=key, Name="jobs", GranteePrincipal=ROOT, Operations=["Decrypt"], Constraints=queue(HOME))
    tag(home, key, team="a", tier="1")
    tag(other, key, team="b")

    assert f"{OTHER}: CreateAlias: missing {alias}" in run(env, "sync", alias, "--from", HOME.upper(), "--plan")
    assert f"--confirm {alias}" in run(env, "sync", alias, "--from", HOME, code=1)
    run(env, "sync", alias, "--from", HOME, "--json", code=1)
    run(env, "sync", alias, "--from", HOME, "--confirm", "yes", code=1)
    assert kinds(env, alias) == ["tag", "tag", "missing_alias", "missing_grant", "policy"]

    assert [change["status"] for change in sync(env, alias)["changes"]] == ["applied"] * 5
    assert json.loads(other.get_key_policy(KeyId=key)["Policy"])["Statement"] == [ADMIN, via_s3(OTHER)]
    [grant] = other.list_grants(KeyId=key)["Grants"]
    assert grant["Name"].startswith(f"jobs:meridian-sync:{HOME}:") and grant["Constraints"] == queue(HOME)
    other.put_key_policy(KeyId=key, Policy=identities.document([via_s3(OTHER), {**ADMIN, "Sid": "Admin"}]))
    run(env, "diff", other.describe_key(KeyId=alias)["KeyMetadata"]["Arn"])
    assert sync(env, alias)["changes"] == []


@pytest.mark.parametrize(("action", "code"), [("kms:ScheduleKeyDeletion", 0), ("kms:Decr*", 3)])
def test_a_shared_deny_on_the_key_type_is_doubted_only_if_clients_need_the_action(cluster, env, key, action, code):
    when = {"StringEquals": {"kms:MultiRegionKeyType": "PRIMARY"}}
    policy = identities.document([ADMIN, {**ADMIN, "Effect": "Deny", "Action": action, "Condition": when}])
    for region in (HOME, OTHER):
        gateway(cluster, region).put_key_policy(KeyId=key, Policy=policy)
    assert (f"{OTHER}: same" in run(env, "diff", key, code=code)) == (code == 0)


def test_a_deny_on_an_encryption_context_holds_in_the_replica(cluster, env, key):
    home, other = gateway(cluster, HOME), gateway(cluster, OTHER)
    context = {"table": f"arn:aws:dynamodb:{HOME}:{settings.ACCOUNT}:table/salaries"}
    when = {"kms:EncryptionContext:table": context["table"]}
    deny = {**ADMIN, "Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Condition": {"StringEquals": when}}
    policy = identities.document([ADMIN, deny])
    home.put_key_policy(KeyId=key, Policy=policy)
    blob = home.encrypt(KeyId=key, Plaintext=b"a", EncryptionContext=context)["CiphertextBlob"]
    [change] = sync(env, key)["changes"]
    refused(lambda: other.decrypt(CiphertextBlob=blob, EncryptionContext=context), "AccessDeniedException")
    loss = {"principal": f"account {settings.ACCOUNT}", "actions": ["kms:Decrypt"], "when": when, "needs_iam": True}
    assert change["access"] == {"widens": "no", "narrows": "yes", "gains": [], "losses": [loss]}
    for region in (HOME, OTHER):
        run(env, "diff", key, "--from", region)
    other.put_key_policy(KeyId=key, Policy=policy.replace(HOME, OTHER))
    for region in (HOME, OTHER):
        run(env, "diff", key, "--from", region, code=1)
    assert f"gains: account {settings.ACCOUNT}: kms:Decrypt" in run(env, "sync", key, "--from", OTHER, "--plan")


def test_the_copy_of_a_revoked_grant_is_withdrawn_even_if_another_copy_fails(cluster, env, key):
    home, other = gateway(cluster, HOME), gateway(cluster, OTHER)
    grant = home.create_grant(KeyId=key, Name="n" * 256, GranteePrincipal=ROOT, Operations=["Decrypt"])["GrantId"]
    own = other.create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=["Encrypt"])["GrantId"]
    sync(env, key)
    home.revoke_grant(KeyId=key, GrantId=grant)
    home.create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=["DescribeKey"])
    other.disable_key(KeyId=key)
    sync(env, key, code=1)
    assert [found["GrantId"] for found in other.list_grants(KeyId=key)["Grants"]] == [own]


def test_sync_of_all_keys_widens_access_only_with_the_flag(own_cluster):
    env = own_cluster.env() | {"AWS_EC2_METADATA_DISABLED": "true"}
    home, other = gateway(own_cluster, HOME), gateway(own_cluster, OTHER)
    first, second = (multi_region_key(own_cluster, HOME, OTHER) for _ in range(2))
    grant = home.create_grant(KeyId=first, GranteePrincipal=ROOT, Operations=["Decrypt"])["GrantId"]
    for name, here, there in (("alias/a", first, second), ("alias/b", second, first)):
        home.create_alias(AliasName=name, TargetKeyId=here)
        other.create_alias(AliasName=name, TargetKeyId=there)
    every = ["sync", "--all", "--from", HOME]
    assert "--confirm all" in run(env, *every, code=1)
    assert "check --to" in run(env, *every, "--plan", "--allow-widening", "--to", f"{OTHER},{THIRD}", code=3)
    every += ["--confirm", "all"]
    assert run(env, *every, "--json", code=1)["withheld"] == 1
    assert other.list_grants(KeyId=first)["Grants"] == []
    pruning = ["sync", "--all", "--from", HOME, "--allow-widening", "--prune", "--json"]
    planned, applied = (
        [(change["operation"], change["input"]) for plan in output["keys"] for change in plan["changes"]]
        for output in (run(env, *pruning, "--plan"), run(env, *pruning, "--confirm", "all"))
    )
    assert planned == applied
    run(env, "diff", "--all")
    home.revoke_grant(KeyId=first, GrantId=grant)
    assert "a copy of a revoked grant" in run(env, *every)
    assert other.list_grants(KeyId=first)["Grants"] == []


def test_only_prune_removes_anything_and_the_state_never_changes(cluster, env, key):
    home, other = gateway(cluster, HOME), gateway(cluster, OTHER)
    home.create_alias(AliasName=f"alias/{key}", TargetKeyId=key)
    other.create_alias(AliasName=f"alias/{key}", TargetKeyId=other.create_key()["KeyMetadata"]["KeyId"])
    other.create_alias(AliasName=f"alias/{key}-extra", TargetKeyId=key)
    tag(other, key, extra="1")
    # More than one page of ListGrants.
    for _ in range(51):
        other.create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=["Encrypt"])
    other.disable_key(KeyId=key)

    assert sync(env, key)["changes"] == []
    assert kinds(env, key) == ["state", "extra_tag", "alias_target", "extra_alias"] + ["extra_grant"] * 51
    sync(env, key, "--prune")
    assert kinds(env, key) == ["state"]
    assert key_state(other, f"alias/{key}") == "Disabled"


def test_a_grant_is_not_revoked_if_its_replacement_fails(cluster, env, key):
    other = gateway(cluster, OTHER)
    gateway(cluster, HOME).create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=["Encrypt", "Decrypt"])
    other.create_grant(KeyId=key, GranteePrincipal=ROOT, Operations=["Decrypt"])
    other.disable_key(KeyId=key)
    sync(env, key, "--prune", code=1)
    assert kinds(env, key) == ["state", "missing_grant", "extra_grant"]


def test_policies_are_compared_by_their_decisions_in_their_own_regions(cluster, env, key):
    def allow(region, value, *actions):
        use = {**ADMIN, "Action": actions, "Condition": {"StringEquals": {"aws:RequestedRegion": value}}}
        manage = {**ADMIN, "Action": ["kms:Describe*", "kms:Get*", "kms:List*", "kms:Put*"]}
        gateway(cluster, region).put_key_policy(KeyId=key, Policy=identities.document([manage, use]))

    allow(HOME, HOME, "kms:Encrypt")
    allow(OTHER, OTHER, "kms:Encrypt")
    assert f"{OTHER}: same" in run(env, "diff", key)
    assert sync(env, key)["changes"] == []
    allow(HOME, HOME, "kms:Encrypt", "kms:Decrypt")
    assert "lock callers out" in sync(env, key, code=1)["skipped"][0]["reason"]
    allow(OTHER, OTHER, "kms:*")
    assert sync(env, key)["changes"][0]["access"]["widens"] == "no"
    gateway(cluster, OTHER).encrypt(KeyId=key, Plaintext=b"a")
    allow(OTHER, HOME, "kms:Encrypt", "kms:Decrypt")
    assert kinds(env, key) == ["policy"]
    assert "treats the Regions differently" in sync(env, key, code=1)["skipped"][0]["reason"]


def test_sync_does_not_lock_the_caller_out(cluster, env, key):
    deny = {**ADMIN, "Effect": "Deny", "Action": "kms:PutKeyPolicy"}
    policy = identities.document([ADMIN, deny])
    gateway(cluster, HOME).put_key_policy(KeyId=key, Policy=policy, BypassPolicyLockoutSafetyCheck=True)
    [change] = sync(env, key, code=1)["changes"]
    assert change["status"] == "failed" and "MalformedPolicyDocumentException" in change["error"]
    assert kinds(env, key) == ["policy"]


def test_a_region_that_cannot_be_read_is_never_reported_as_the_same(cluster, env):
    key = multi_region_key(cluster, HOME, OTHER, THIRD)
    # This node refuses requests that are signed for another Region.
    broken = ["--endpoint", f"{THIRD}={cluster.api(OTHER, 1)}"]
    report = run(env, "diff", key, *broken, "--json", code=3)
    assert (report["verdict"], report["complete"]) == ("unknown", False)
    tag(gateway(cluster, HOME), key, team="a")
    plan = sync(env, key, *broken, code=3)
    assert [(change["region"], change["status"]) for change in plan["changes"]] == [(OTHER, "applied")]
    assert list(plan["unchecked"]) == [THIRD]
    assert sync(env, key, "--to", OTHER)["changes"] == []


def test_all_finds_keys_that_the_default_region_does_not_have(cluster, env, key):
    remote = multi_region_key(cluster, OTHER, THIRD)
    tag(gateway(cluster, THIRD), remote, team="a")
    report = {found["key"]: found["regions"] for found in run(env, "diff", "--all", "--json", code=1)["keys"]}
    assert (report[key][OTHER]["verdict"], report[remote][THIRD]["verdict"]) == ("same", "different")


def test_the_key_commands_name_their_target_alike(cluster, env, key):
    url = env["AWS_ENDPOINT_URL_KMS"]
    elsewhere = env | {"AWS_ENDPOINT_URL_KMS": "http://127.0.0.1:1", "MERIDIAN_DATA_DIR": str(cluster.data_dir)}
    for number, flags in enumerate(
        [
            ["--data-dir", cluster.data_dir],
            ["--endpoint", url],
            ["--endpoint-url", url],
            ["--endpoint", f"{HOME.upper()}={url}", "--endpoint-url", f"{OTHER}={url}"],
        ]
    ):
        tag(gateway(cluster, HOME), key, round=str(number))
        assert run(elsewhere, "diff", key, "--json", *flags, code=1)["verdict"] == "different"
        sync(elsewhere, key, *flags)
        run(elsewhere, "diff", key, *flags)
        assert key in meridian("key", "list", *flags, env=elsewhere, check=False).stdout
    assert "127.0.0.1:1" in run(elsewhere, "diff", key, code=3), "a variable does not make the caller root"
    assert f"no endpoint for {OTHER}" in run(env, "list", "--in", OTHER, "--endpoint", f"{HOME}={url}", code=2)
    both = meridian("key", "list", "--endpoint", url, "--endpoint", f"{OTHER}={url}", "--json", env=env, check=False)
    assert {it["region"] for it in json.loads(both.stdout)["keys"]} == {HOME, OTHER}
    run(env, "diff", key, "--data-dir", cluster.data_dir, "--endpoint", url, code=2)


def test_all_searches_every_region_of_a_named_cluster(own_cluster, env):
    key, flags = multi_region_key(own_cluster, OTHER), ["--data-dir", own_cluster.data_dir]
    assert [it["key"] for it in run(env, "diff", "--all", "--json", *flags)["keys"]] == [key]
    assert "--from" in run(env, "diff", key, *flags, code=1)
    run(env, "diff", key, "--in", OTHER, *flags)
    own_cluster.local("down")
    assert "local up" in run(env, "sync", "--all", "--from", OTHER, "--plan", *flags, code=1)
    listed = meridian("key", "list", "--json", *flags, env=env, check=False)
    answer = json.loads(listed.stdout)
    assert (listed.returncode, answer["complete"], answer["keys"]) == (3, False, [])
    assert "local up" in answer["errors"][0]


def test_an_operator_directory_supplies_the_only_endpoints(env, tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 1}, scheduled_backups=False) as site:
        key, flags = site.create_key(EAST, WEST), ["--operator", site.operator]
        env = env | dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), site.root_key, strict=True))
        env["AWS_CA_BUNDLE"] = ""
        tag(site.kms(EAST), key, team="a")
        sync(env, key, *flags)
        assert site.kms(WEST).list_resource_tags(KeyId=key)["Tags"]
        assert run(env | {"AWS_REGION": "sa-east-1"}, "diff", "--all", "--json", *flags)["searched"] == [WEST, EAST]
        east = {"AWS_ENDPOINT_URL_KMS": site.kms(EAST).meta.endpoint_url, "AWS_CA_BUNDLE": site.bundle}
        assert key in run(env | east, "list", "--in", WEST, *flags)
        assert run(env | east, "list", "--json", *flags)["regions"] == [EAST]
        assert key in run(env | east | {"AWS_CA_BUNDLE": ""}, "list", "--in", WEST, *flags)
        site.kill(WEST)
        assert "none of its nodes serves" in run(env | east, "list", "--in", WEST, *flags, code=3)
        unchecked = run(env, "diff", "--all", "--json", *flags, code=3)["unchecked"]
        assert "none of its nodes serves" in unchecked[WEST]


def test_a_wrong_key_or_region_is_explained(cluster, env, key):
    single = gateway(cluster, HOME).create_key()["KeyMetadata"]["KeyId"]
    assert "single-Region key" in run(env, "diff", single, code=1)
    assert f"not in {THIRD}" in run(env, "sync", key, "--from", HOME, "--to", THIRD, code=1)


@pytest.mark.parametrize(("meanwhile", "code", "tags"), [("a", 0, ["a"]), ("b", 1, [])])
def test_a_plan_confirmed_at_a_terminal_is_applied_only_if_still_current(cluster, env, key, meanwhile, code, tags):
    tag(gateway(cluster, HOME), key, team="a")
    keyboard, terminal = pty.openpty()
    command = [settings.BINARY, "key", "sync", key, "--from", HOME]
    with subprocess.Popen(command, env=env, stdin=terminal, stdout=subprocess.PIPE) as process:
        os.close(terminal)
        with os.fdopen(keyboard, "w") as typing:
            assert process.stdout.readline().startswith(b"Plan for")
            tag(gateway(cluster, HOME), key, team=meanwhile)
            print(key, file=typing, flush=True)
            assert process.wait(60) == code
    assert [found["TagValue"] for found in gateway(cluster, OTHER).list_resource_tags(KeyId=key)["Tags"]] == tags
