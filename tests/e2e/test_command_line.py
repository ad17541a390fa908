"""The commands and spellings that a new user tries first."""

import json
import os
import re
import subprocess
import uuid

import pytest

from compat.interface.command_line import completions
from compat.interface.program import Program
from harness import settings
from harness.clients import multi_region_key, refused, wait_primary
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.identities import document, iam, keys_of, kms, policy, session_of, sts, trust
from reference.commands import help_text, walk

FIRST, SECOND, THIRD = settings.REGIONS
ANN = f"arn:aws:iam::{settings.ACCOUNT}:user/team/ann"
QUESTION = ["authz", "explain", "--action", "Decrypt", "--key", "payments", "--principal"]


@pytest.fixture(scope="module")
def own(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("command-line") / "data", settings.REGIONS, nodes=1))


@pytest.fixture(scope="module")
def payments(own):
    key = multi_region_key(own, FIRST, SECOND)
    kms(own).create_alias(AliasName="alias/payments", TargetKeyId=key)
    return key


@pytest.fixture(scope="module")
def ann(own, payments):
    """A client of a user who may only decrypt, and only for the tenant `blue`."""
    iam(own).create_user(UserName="ann", Path="/team/")
    blue = {"StringEquals": {"kms:EncryptionContext:tenant": "blue"}, "IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    allowed = policy(["kms:Decrypt", "kms:ReEncryptFrom"], Condition=blue)
    iam(own).put_user_policy(UserName="ann", PolicyName="blue", PolicyDocument=allowed)
    return kms(own, FIRST, keys_of(iam(own).create_access_key(UserName="ann")))


def run(cluster, *words):
    return meridian(*words, "--data-dir", cluster.data_dir, check=False)


def answer(cluster, *words):
    result = run(cluster, *words, "--json")
    assert result.stdout, result.stderr
    return json.loads(result.stdout)


def last_event(cluster, name):
    return wait_until(lambda: answer(cluster, "audit", "tail", "--event", name)["events"], name)[0]["eventID"]


def test_the_grouped_help_lists_every_command_once(binary):
    assert re.search(r"Recovery commands:\n  recover .*\n  kit .*\n  backup .*\n  restore ", help_text())
    assert "Other commands:" not in help_text()
    known = {name.split()[1] for name in completions(meridian("completions", "zsh").stdout) if " " in name}
    hidden = {"pkcs11-module", "rehearsal-cleaner", "test-helper"}
    assert sorted(command[0] for command in walk() if len(command) == 1) == sorted(known - hidden)


def test_the_local_commands_are_grouped_too(binary):
    text = help_text("local")
    assert "Disk fault commands:\n  disk-full " in text and "Other commands:" not in text
    known = [name.split()[1:] for name in completions(meridian("completions", "zsh").stdout)]
    known = [words[1] for words in known if len(words) == 2 and words[0] == "local"]
    assert sorted(re.findall(r"(?m)^  ([a-z-]+)  ", text)) == sorted(set(known) - {"supervise", "clean-up"})


def test_a_closed_standard_error_does_not_change_the_exit_code(binary, tmp_path):
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as unread:
        command = [settings.BINARY, "status", "--data-dir", tmp_path / "none"]
        assert subprocess.run(command, stderr=unread, check=False).returncode == 1


def test_region_is_accepted_wherever_in_is(binary):
    commands = [command for command in walk() if re.search(r"(?m)^ +--in <", help_text(*command))]
    assert len(commands) > 25
    for command in commands:
        assert meridian(*command, "--region", FIRST, "--help").stdout


def test_every_command_has_a_man_page_that_all_users_can_read(binary, tmp_path):
    subprocess.run([binary, "man", tmp_path / "man1"], check=True, umask=0o022)
    assert {page.stem for page in tmp_path.glob("man1/*.1")} == {"-".join(["meridian", *words]) for words in walk()}
    page = tmp_path / "man1" / "meridian-region-promote.1"
    assert r"\-\-lost" in page.read_text() and page.stat().st_mode & 0o004


@pytest.mark.parametrize("words", [[], [FIRST, "--lost", SECOND], ["--lost", FIRST, "--key", "mrk-" + "0" * 32]])
def test_a_promotion_needs_exactly_one_subject(binary, tmp_path, words):
    assert meridian("region", "promote", *words, "--data-dir", tmp_path, check=False).returncode == 2


def test_key_list_reads_every_region_and_every_page(own, payments, tmp_path):
    client = kms(own, SECOND)
    keys = [client.create_key()["KeyMetadata"]["KeyId"] for _ in range(3)]
    for number in range(101):
        client.create_alias(AliasName=f"alias/n{number}", TargetKeyId=keys[number % 3])
    text = run(own, "key", "list").stdout
    assert re.search(rf"{FIRST} +{payments} +Enabled +SYMMETRIC_DEFAULT +PRIMARY +alias/payments", text)
    assert re.search(rf"{SECOND} +{payments} .* REPLICA", text)
    listed = answer(own, "key", "list", "--region", SECOND)
    assert listed["complete"] and sum(len(key["aliases"]) for key in listed["keys"]) == 101
    remote = Program(tmp_path).run("key", "list", "--region", SECOND, "--endpoint-url", own.gateway(), "--json")
    assert (remote.returncode, json.loads(remote.stdout)) == (0, listed)


def test_key_list_reports_a_key_that_it_cannot_describe(own):
    allow = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    hidden = document([allow, {**allow, "Effect": "Deny", "Action": "kms:DescribeKey"}])
    key = kms(own, THIRD).create_key(Policy=hidden)["KeyMetadata"]["KeyId"]
    result = run(own, "key", "list", "--region", THIRD)
    assert result.returncode == 3 and re.search(rf"{key}.*\n.*AccessDenied", result.stdout)


def test_explain_expands_short_names_unless_they_are_ambiguous(own, ann, payments):
    for name in ("ann", "User/Ann", ANN):
        found = answer(own, *QUESTION, name)
        assert found["caller"] == ANN and found["resource"].endswith(payments)
    iam(own).create_user(UserName="app")
    iam(own).create_role(RoleName="app", AssumeRolePolicyDocument=trust({"AWS": settings.ACCOUNT}))
    assert "is ambiguous" in run(own, *QUESTION, "app").stderr
    assert "assumed-role/app/" in answer(own, *QUESTION, "role/app")["caller"]
    assert "no principal `nobody`" in run(own, *QUESTION, "nobody").stderr


@pytest.mark.parametrize("flag", ["--encryption-context=", "--context=", "--context=kms:EncryptionContext:"])
def test_explain_takes_an_encryption_context(own, ann, flag):
    question = [*QUESTION, "ann", "--context", "aws:SourceIp=127.0.0.1"]
    assert answer(own, *question, f"{flag}tenant=blue")["allowed"]
    denied = run(own, *question, f"{flag}tenant=red")
    assert denied.stdout.startswith("denied") and "the request has `red`" in denied.stdout
    assert ("--encryption-context" in denied.stderr) == (flag == "--context=")


def test_explain_rebuilds_a_denied_request_from_its_event(own, ann, payments):
    context = {"tenant": "red\x1b[2J"}
    blob = kms(own).encrypt(KeyId=payments, Plaintext=b"x", EncryptionContext=context)["CiphertextBlob"]
    refused(lambda: ann.decrypt(CiphertextBlob=blob, EncryptionContext=context), "AccessDeniedException")
    event = last_event(own, "Decrypt")
    result = run(own, "authz", "explain", event.upper())
    assert re.match(f"denied {ANN} on .*{payments}", result.stdout), result.stderr
    assert "the request has `red" in result.stdout and "\x1b" not in result.stdout
    changed = run(own, "authz", "explain", event, "--encryption-context", "tenant=blue")
    assert changed.stdout.startswith("allowed") and "the recorded request was denied" in changed.stderr
    assert "not a request that a policy denied" in run(own, "authz", "explain", last_event(own, "Encrypt")).stderr
    assert "no retained audit record" in run(own, "authz", "explain", uuid.uuid4()).stderr


def test_explain_finds_the_denied_half_of_a_re_encryption(own, ann, payments):
    context = {"tenant": "blue"}
    blob = kms(own).encrypt(KeyId=payments, Plaintext=b"x", EncryptionContext=context)["CiphertextBlob"]
    target = kms(own).create_key()["KeyMetadata"]["Arn"]
    request = {"CiphertextBlob": blob, "SourceEncryptionContext": context, "DestinationKeyId": target}
    refused(lambda: ann.re_encrypt(**request), "AccessDeniedException")
    found = answer(own, "authz", "explain", last_event(own, "ReEncrypt"))
    assert (found["allowed"], found["resource"]) == (False, target)


def test_status_is_unknown_for_regions_that_were_not_checked(own):
    access = own.operator_access(answer(own, "region", "status", "--in", FIRST)[0]["members"][0]["cluster"])
    result = meridian("status", "--json", *access, check=False)
    assert (result.returncode, json.loads(result.stdout)["regions"][SECOND]["health"]) == (3, "unknown")


def test_a_lost_region_is_reported_and_promoted_away_from(own):
    key = multi_region_key(own, THIRD, FIRST, SECOND)
    wait_until(lambda: run(own, "status").returncode == 0, "the deployment is healthy")
    assert re.search(rf"{THIRD} +healthy +1 of 1 +node 1", run(own, "status").stdout)
    own.kill(THIRD)
    try:
        status = run(own, "status")
        assert status.returncode == 1 and re.search(rf"{THIRD} +unhealthy", status.stdout)
        listed = answer(own, "key", "list")
        assert listed["keys"] and not listed["complete"] and listed["errors"][0].startswith(THIRD)
        assert "could not be searched" in run(own, "authz", "explain", uuid.uuid4()).stderr
        assert run(own, "region", "promote", "--lost", THIRD, "--to", SECOND).returncode == 0
        wait_primary(kms(own, SECOND), key, SECOND)
    finally:
        own.start(THIRD)
        own.wait_ready()


def test_explain_cannot_check_a_denial_by_a_session_policy(own, payments):
    trusted = trust({"AWS": settings.ACCOUNT})
    role = iam(own).create_role(RoleName="narrowed", AssumeRolePolicyDocument=trusted)["Role"]["Arn"]
    iam(own).put_role_policy(RoleName="narrowed", PolicyName="kms", PolicyDocument=policy("kms:*"))
    iam(own).create_user(UserName="job")
    iam(own).put_user_policy(UserName="job", PolicyName="sts", PolicyDocument=policy("sts:AssumeRole"))
    caller = sts(own, FIRST, keys_of(iam(own).create_access_key(UserName="job")))
    session = session_of(caller.assume_role(RoleArn=role, RoleSessionName="job", Policy=policy("kms:ListKeys")))
    refused(lambda: kms(own, FIRST, session).list_grants(KeyId=payments), "AccessDeniedException")
    result = run(own, "authz", "explain", last_event(own, "ListGrants"))
    assert result.returncode == 3 and result.stdout.startswith("allowed"), result.stderr
