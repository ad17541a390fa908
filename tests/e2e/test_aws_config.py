"""Meridian's clients find credentials, Region and endpoint as boto3 does."""

import contextlib
import hashlib
import json
import os
import socket
import subprocess
import sys
import time

import boto3
import pytest
from botocore.config import Config

from harness import settings
from harness.aws_mock import SECRET, AwsMock, KmsCall, expiry
from harness.clients import refused
from harness.cluster import meridian, wait_until
from harness.daemons import free_port

EU = "eu-west-1"
BOTO3 = "import boto3; boto3.client('kms').generate_data_key(KeyId='alias/a', NumberOfBytes=32)"
ROLE = "role_arn = arn:aws:iam::111122223333:role"
KEYS = f"aws_secret_access_key = {SECRET}\naws_access_key_id ="
# In these texts, URL stands for the mock and HOME for the home directory.
CONFIG = f"""
[default]
region = us-east-1
endpoint_url = URL/default
[profile static]
region = {EU}
endpoint_url = URL/profile
{KEYS} AKIACONFIG
[profile both]
region = {EU}
endpoint_url = URL/profile
{KEYS} AKIACONFIG
credential_process = cat HOME/process.json
[profile services]
region = {EU}
endpoint_url = URL/profile
services = own
{KEYS} AKIACONFIG
[services own]
kms =
  endpoint_url = URL/services
[profile no-services]
region = {EU}
services = misspelt
{KEYS} AKIACONFIG
[profile process]
region = {EU}
endpoint_url = URL
credential_process = cat HOME/process.json
[profile failing-process]
region = {EU}
endpoint_url = URL
credential_process = false
[profile role]
region = {EU}
endpoint_url = URL
{ROLE}/FIRST
source_profile = static
[profile chained]
region = {EU}
endpoint_url = URL
{ROLE}/SECOND
source_profile = role
[profile role-of-container]
region = {EU}
endpoint_url = URL
{ROLE}/FIRST
credential_source = EcsContainer
[profile role-without-source]
region = {EU}
endpoint_url = URL
{ROLE}/FIRST
[profile web]
region = {EU}
endpoint_url = URL
{ROLE}/WEB
web_identity_token_file = HOME/token
[profile sso]
region = {EU}
endpoint_url = URL
sso_session = office
sso_account_id = 111122223333
sso_role_name = Reader
[sso-session office]
sso_region = {EU}
sso_start_url = https://office.invalid/start
[profile no-keys]
region = {EU}
endpoint_url = URL
[profile no-region]
endpoint_url = URL
{KEYS} AKIACONFIG
[profile aws]
region = {EU}
ca_bundle = HOME/ca.pem
{KEYS} AKIACONFIG
[profile "odd spelling"]
    REGION: {EU}
    endpoint_url: URL/odd
    aws_access_key_id: AKIAODD
    aws_secret_access_key: {SECRET}
"""
CREDENTIALS = f"[default]\n{KEYS} AKIADEFAULT\n[both]\n{KEYS} AKIACREDENTIALS\n"
IN_VARIABLES = {"AWS_ACCESS_KEY_ID": "AKIAVARIABLE", "AWS_SECRET_ACCESS_KEY": SECRET}
WEB_IDENTITY = {"AWS_WEB_IDENTITY_TOKEN_FILE": "HOME/token", "AWS_ROLE_ARN": "arn:aws:iam::111122223333:role/POD"}
INSTANCE = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "", "AWS_EC2_METADATA_DISABLED": "false"}

# A profile, further variables, and the request that both clients must send; `None` if both must fail.
CASES = [
    ("", {}, ("AKIADEFAULT", "us-east-1", "default")),
    ("static", {}, ("AKIACONFIG", EU, "profile")),
    ("both", {}, ("AKIACREDENTIALS", EU, "profile")),
    ("odd spelling", {}, ("AKIAODD", EU, "odd")),
    ("services", {}, ("AKIACONFIG", EU, "services")),
    ("services", {"AWS_ENDPOINT_URL": "URL/all"}, ("AKIACONFIG", EU, "all")),
    ("static", {"AWS_ENDPOINT_URL": "URL/all", "AWS_ENDPOINT_URL_KMS": "URL/kms"}, ("AKIACONFIG", EU, "kms")),
    ("static", IN_VARIABLES | {"AWS_DEFAULT_REGION": "us-west-2"}, ("AKIAVARIABLE", "us-west-2", "profile")),
    ("process", {}, ("ASIAPROCESS", EU, "")),
    ("role", {}, ("ASIAFIRSTBYAKIACONFIG", EU, "")),
    ("chained", {}, ("ASIASECONDBYASIAFIRSTBYAKIACONFIG", EU, "")),
    ("role-of-container", {}, ("ASIAFIRSTBYASIACONTAINER", EU, "")),
    ("web", {}, ("ASIAWEBBYTOKEN", EU, "")),
    ("", WEB_IDENTITY, ("ASIAPODBYTOKEN", "us-east-1", "default")),
    ("sso", {}, ("ASIASSO", EU, "")),
    ("no-keys", {}, ("ASIACONTAINER", EU, "")),
    ("no-keys", INSTANCE, ("ASIAINSTANCE", EU, "")),
    ("aws", {}, ("AKIACONFIG", EU, f"kms.{EU}.amazonaws.com")),
    ("aws", {"AWS_USE_FIPS_ENDPOINT": "true"}, ("AKIACONFIG", EU, f"kms-fips.{EU}.amazonaws.com")),
    ("aws", {"AWS_USE_DUALSTACK_ENDPOINT": "true"}, ("AKIACONFIG", EU, f"kms.{EU}.api.aws")),
    (
        "aws",
        {"AWS_ENDPOINT_URL": "URL", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"},
        ("AKIACONFIG", EU, f"kms.{EU}.amazonaws.com"),
    ),
    ("static", {"AWS_ENDPOINT_URL": "http://kms.invalid"}, ("AKIACONFIG", EU, "kms.invalid")),
    ("misspelt", {"AWS_ENDPOINT_URL": "URL", "AWS_DEFAULT_REGION": EU}, None),
    ("no-services", {"AWS_CA_BUNDLE": "HOME/ca.pem"}, None),
    ("failing-process", {}, None),
    ("role-without-source", {}, None),
    ("no-region", {}, None),
    ("static", {"AWS_ACCESS_KEY_ID": "AKIAHALF"}, None),
]


@pytest.fixture
def mock(binary, tmp_path):
    with AwsMock(tmp_path) as running:
        yield running


@pytest.fixture
def environment(mock, tmp_path):
    """`environment(**variables)` is a machine with the profiles above and a container's role."""

    def fill(text):
        return text.replace("URL", mock.url).replace("HOME", str(tmp_path))

    cache = tmp_path / ".aws" / "sso" / "cache"
    cache.mkdir(parents=True)
    token = {"accessToken": "sso", "expiresAt": expiry(3600)}
    (cache / f"{hashlib.sha1(b'office').hexdigest()}.json").write_text(json.dumps(token))
    (tmp_path / ".aws" / "config").write_text(fill(CONFIG))
    (tmp_path / ".aws" / "credentials").write_text(CREDENTIALS)
    (tmp_path / "token").write_text("TOKEN")
    keys = {"Version": 1, "AccessKeyId": "ASIAPROCESS", "SecretAccessKey": SECRET}
    (tmp_path / "process.json").write_text(json.dumps(keys))
    base = {
        "HOME": "HOME",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": "URL/container",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": "URL",
        # Whatever is meant for AWS reaches the mock.
        "HTTPS_PROXY": "URL",
        "HTTP_PROXY": "URL",
        "NO_PROXY": "127.0.0.1",
    }

    def variables(**more):
        return {"PATH": os.environ["PATH"]} | {name: fill(value) for name, value in (base | more).items() if value}

    return variables


def encrypt(env, *words):
    return meridian("encrypt", "--key", "alias/a", "--output", "-", *words, env=env, check=False)


@pytest.mark.parametrize(("profile", "variables", "expected"), CASES)
def test_encrypt_and_boto3_choose_the_same_identity_region_and_endpoint(
    mock, environment, profile, variables, expected
):
    env = environment(AWS_PROFILE=profile, **variables)
    wanted = [KmsCall(*expected)] if expected else []
    # This half checks only the expectation, and takes most of the time.
    if settings.FULL:
        theirs = subprocess.run([sys.executable, "-c", BOTO3], env=env, capture_output=True, text=True, check=False)
        assert (theirs.returncode, mock.calls) == (1, wanted), theirs.stderr
        mock.calls.clear()
    ours = encrypt(env)
    assert (ours.returncode, mock.calls) == (1, wanted), ours.stderr
    assert SECRET not in ours.stderr.replace("aws_secret", "")


LONG_ROLE = f"{ROLE}/LONG\nduration_seconds = 7200\n"


@pytest.mark.parametrize(
    ("config", "credentials", "sessions"),
    [
        (f"{KEYS} ASIAOLD\naws_session_token = old", f"[own]\n{KEYS} AKIA1", [(None, None)]),
        (f"{KEYS} ASIA1\naws_session_token = own", "", [("own", None)]),
        ("", f"[own]\n{KEYS} ASIA1\naws_security_token = legacy=", [("legacy=", None)]),
        ("", f"[own]\naws_session_token = own\n[DEFAULT]\n{KEYS} ASIA1\naws_session_token = all", [("own", None)]),
        (f"[DEFAULT]\n{KEYS} AKIA1", "", [(None, None)]),
        (f"{LONG_ROLE}source_profile = own", f"[own]\n{KEYS} AKIA1", [(None, "7200"), ("t", None)]),
        (f"{LONG_ROLE}source_profile = role", "", [(None, None), ("t", "7200"), ("t", None)]),
        (f"{LONG_ROLE}credential_source = EcsContainer", "", [("t", "7200"), ("t", None)]),
    ],
)
def test_encrypt_and_boto3_send_the_same_token_and_duration(mock, environment, config, credentials, sessions):
    env = environment(AWS_PROFILE="own")
    profile = f"[profile own]\nregion = {EU}\nendpoint_url = {mock.url}\n{config}"
    for name, text in (("config", profile), ("credentials", credentials)):
        with open(f"{env['HOME']}/.aws/{name}", "a") as file:
            print(text, file=file)
    if settings.FULL:
        theirs = subprocess.run([sys.executable, "-c", BOTO3], env=env, capture_output=True, text=True, check=False)
        assert mock.sessions == sessions, theirs.stderr
        mock.sessions.clear()
    ours = encrypt(env)
    assert mock.sessions == sessions, ours.stderr


def test_a_flag_overrides_the_configured_endpoint(mock, environment):
    encrypt(environment(AWS_ENDPOINT_URL_KMS="URL/kms"), "--endpoint", f"{mock.url}/flag")
    assert mock.calls == [KmsCall("AKIADEFAULT", "us-east-1", "flag")]


def test_a_silent_credential_endpoint_is_given_up(environment):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        uri = f"http://127.0.0.1:{silent.getsockname()[1]}/"
        env = environment(AWS_PROFILE="no-keys", AWS_CONTAINER_CREDENTIALS_FULL_URI=uri)
        # The time limit of this command is half the two minutes that a request to KMS may take.
        ended = meridian("encrypt", "--key", "alias/a", "--output", "-", env=env, check=False, timeout_s=60)
    assert ended.returncode == 1 and "no credentials" in ended.stderr


@contextlib.contextmanager
def agent(env, listen="127.0.0.1:0"):
    """Yields `call(key)`, which sends a request through the agent with that access key."""
    command = [settings.BINARY, "agent", "--listen", listen, "--region", EU]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env) as process:
        try:
            address = process.stdout.readline().split("AWS_ENDPOINT_URL_KMS=")[1].strip()
            session = boto3.session.Session(region_name=EU)

            def call(key):
                token = "t" if key.startswith("ASIA") else None
                keys = {"aws_access_key_id": key, "aws_secret_access_key": SECRET, "aws_session_token": token}
                config = Config(retries={"total_max_attempts": 1})
                return session.client("kms", endpoint_url=address, config=config, **keys).list_keys()

            yield call
        finally:
            process.terminate()


def test_the_agent_accepts_a_roles_next_key_at_once_and_asks_at_a_bounded_rate(mock, environment):
    mock.serves_kms = True
    with agent(environment(AWS_PROFILE="no-keys")) as call:
        call("ASIACONTAINER")
        mock.role_key = "ASIANEXT"
        keys = ["ASIANEXT", "ASIACONTAINER", "AKIACREDENTIALS", "AKIAODD"]
        for key in keys:
            call(key)
        assert [noted.access_key for noted in mock.calls[1:]] == keys
        before, began = mock.role_requests, time.monotonic()
        for _ in range(3):
            refused(lambda: call("ASIAUNKNOWN"), "UnrecognizedClientException")
        assert mock.role_requests - before <= time.monotonic() - began + 1


def test_credentials_that_cannot_be_renewed_are_used_until_they_expire(mock, environment):
    mock.serves_kms, mock.role_lifetime_s = True, 240
    with agent(environment(AWS_PROFILE="no-keys")) as call:
        call("ASIACONTAINER")
        mock.role_fails, before = True, mock.role_requests
        wait_until(lambda: call("ASIACONTAINER") and mock.role_requests > before, "a renewal fails")
        call("ASIACONTAINER")


def test_an_instances_expired_keys_are_used_without_asking_for_each_request(mock, environment):
    mock.role_lifetime_s = -60
    encrypt(environment(AWS_PROFILE="no-keys", **INSTANCE))
    assert ([call.access_key for call in mock.calls], mock.role_requests) == (["ASIAINSTANCE"], 1)


def test_the_agent_never_forwards_to_itself(mock, environment):
    mock.serves_kms = True
    port = free_port()
    env = environment(AWS_PROFILE="static", AWS_ENDPOINT_URL_KMS=f"http://localhost:{port}")
    with agent(env, f"127.0.0.1:{port}") as call:
        call("AKIACONFIG")
    assert mock.calls == [KmsCall("AKIACONFIG", EU, "profile")]
    named = ["--listen", f"127.0.0.1:{port}", "--region", f"{EU}=http://127.0.0.1:{port}"]
    ended = meridian("agent", *named, env=env, check=False)
    assert ended.returncode == 1 and "the agent itself" in ended.stderr
