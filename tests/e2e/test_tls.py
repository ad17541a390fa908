"""The API over https, as `meridian local env --https` gives it to clients: each brings its own TLS and its own checks."""

import json
import shutil
import socket
import ssl
import subprocess
import sysconfig
import urllib.parse

import boto3
import bson
import pytest
from botocore.config import Config
from harness import audit, debian, javascript, settings
from harness.clients import CREDENTIALS, gateway, judge, refused
from pymongocrypt.explicit_encrypter import ExplicitEncrypter
from pymongocrypt.mongocrypt import MongoCryptOptions
from pymongocrypt.state_machine import MongoCryptCallback

HOME, SECOND, _ = settings.REGIONS


@pytest.fixture(scope="module")
def environment(cluster):
    return cluster.env("--https")


@pytest.fixture(scope="module")
def kms(environment):
    """A boto3 client that calls by https and checks the certificate."""
    return encrypted(environment["AWS_ENDPOINT_URL_KMS"], environment)


def encrypted(endpoint: str, environment: dict, region: str = HOME):
    assert endpoint.startswith("https://")
    client = boto3.session.Session(region_name=region, **CREDENTIALS).client(
        "kms", endpoint_url=endpoint, verify=environment["AWS_CA_BUNDLE"], config=Config(retries={"total_max_attempts": 1})
    )
    client.meta.events.register("after-call.kms", judge)
    return client


def new_key(client, **options) -> str:
    return client.create_key(**options)["KeyMetadata"]["KeyId"]


def record(cluster, answer: dict) -> dict:
    """The audit record of a call."""
    (found,) = audit.by_request(cluster)[answer["ResponseMetadata"]["RequestId"]]
    return found


def test_every_port_speaks_https_beside_http(cluster, environment):
    endpoints = [cluster.gateway(), cluster.region_endpoint(HOME), cluster.api(HOME, 1)]
    for endpoint in endpoints:
        port = urllib.parse.urlsplit(endpoint).port
        for host in ("127.0.0.1", "localhost"):
            assert encrypted(f"https://{host}:{port}", environment).generate_random(NumberOfBytes=8)["Plaintext"]


def test_a_policy_can_insist_on_tls(cluster, kms):
    root = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    plain = {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"}
    plain["Condition"] = {"Bool": {"aws:SecureTransport": "false"}}
    key = new_key(kms, Policy=json.dumps({"Version": "2012-10-17", "Statement": [root, plain]}))
    assert kms.encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
    refused(lambda: gateway(cluster, HOME).encrypt(KeyId=key, Plaintext=b"x"), "AccessDeniedException")


def test_the_audit_record_tells_how_the_call_was_encrypted(cluster, kms):
    details = record(cluster, kms.list_keys())["tlsDetails"]
    assert details["tlsVersion"] == "TLSv1.3" and details["cipherSuite"].startswith("TLS_")
    assert details["keyExchange"] == "X25519MLKEM768"  # between gateway and node; what the client can, is its own
    assert details["clientProvidedHostHeader"] == urllib.parse.urlsplit(kms.meta.endpoint_url).netloc
    assert "tlsDetails" not in record(cluster, gateway(cluster, HOME).list_keys())


@pytest.mark.slow
@pytest.mark.parametrize("groups", ["X25519:P-384", "P-256:P-384", "P-384:X25519", "P-384"])
def test_a_clients_first_key_share_is_used_without_another_round_trip(cluster, environment, groups):
    address = urllib.parse.urlsplit(cluster.api(HOME, 1)).netloc
    command = [debian.program("openssl", "openssl"), "s_client", "-msg", "-connect", address, "-groups", groups]
    shown = subprocess.run(command, input="", capture_output=True, text=True, check=True).stdout
    assert shown.count("ClientHello") == 1 and "Finished" in shown


@pytest.mark.slow
def test_the_aws_cli(environment):
    scripts = sysconfig.get_path("scripts")
    shell = {**environment, "PATH": f"{scripts}:{environment['PATH']}"}
    command = ["aws", "kms", "generate-random", "--number-of-bytes", "8", "--output", "text", "--query", "Plaintext"]
    made = subprocess.run(command, env=shell, capture_output=True, text=True, timeout=60, check=False)
    assert made.returncode == 0 and len(made.stdout.strip()) == 12, made.stderr
    del shell["AWS_CA_BUNDLE"]
    made = subprocess.run(command, env=shell, capture_output=True, text=True, timeout=60, check=False)
    assert made.returncode != 0 and "SSL" in made.stderr, made.stderr


@pytest.mark.parametrize("http", [1, 2])
@pytest.mark.slow
def test_the_sdk_for_javascript(environment, tmp_path, http):
    if why := javascript.missing():
        pytest.skip(why)
    with javascript.Sdk(javascript.install(tmp_path), environment, http) as sdk:
        key = sdk(HOME, "CreateKey")["KeyMetadata"]["KeyId"]
        sealed = sdk(HOME, "Encrypt", KeyId=key, Plaintext=b"from node")["CiphertextBlob"]
        assert sdk(HOME, "Decrypt", CiphertextBlob=sealed)["Plaintext"] == b"from node"


@pytest.mark.slow
@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_curl(environment, version):
    if not shutil.which("curl"):
        pytest.skip("no curl: run `sudo apt-get install curl`")
    command = ["curl", "--silent", "--show-error", "--include", version, "--cacert", environment["AWS_CA_BUNDLE"]]
    command += ["--aws-sigv4", f"aws:amz:{HOME}:kms", "--user", "test:test", "--data", '{"NumberOfBytes": 8}']
    command += ["-H", "Content-Type: application/x-amz-json-1.1", "-H", "X-Amz-Target: TrentService.GenerateRandom"]
    made = subprocess.run(
        [*command, environment["AWS_ENDPOINT_URL_KMS"]], capture_output=True, text=True, timeout=60, check=False
    )
    assert made.returncode == 0 and '{"Plaintext":' in made.stdout, made.stdout + made.stderr
    # HTTP/2 has lower case only; in HTTP/1.1 names are written as AWS writes them.
    assert ("\nContent-Length: " in made.stdout) == (version == "--http1.1"), made.stdout


class KeyVault(MongoCryptCallback):
    """What a MongoDB driver does around libmongocrypt, with a dictionary for the collection of data keys."""

    def __init__(self, authority: str):
        self.tls = ssl.create_default_context(cafile=authority)
        self.keys = {}
        self.calls = 0

    def kms_request(self, kms_context):
        host, port = kms_context.endpoint.rsplit(":", 1)
        self.calls += 1
        with (
            socket.create_connection(("127.0.0.1", int(port)), timeout=10) as plain,
            self.tls.wrap_socket(plain, server_hostname=host) as stream,
        ):
            stream.sendall(kms_context.message)
            while kms_context.bytes_needed > 0:
                data = stream.recv(kms_context.bytes_needed)
                assert data, "the service closed before the library had what it needs"
                kms_context.feed(data)

    def insert_data_key(self, data_key):
        document = bson.decode(data_key)
        self.keys[bytes(document["_id"])] = data_key
        return document["_id"]

    def fetch_keys(self, filter):
        return list(self.keys.values())

    def bson_encode(self, doc):
        return bson.encode(doc)

    def collection_info(self, database, filter):
        raise AssertionError("explicit encryption asks for no collection")

    def mark_command(self, database, cmd):
        raise AssertionError("explicit encryption marks no command")

    def close(self):
        self.keys.clear()


def test_field_level_encryption_of_mongodb(environment, kms):
    """libmongocrypt speaks https only, wants a host name with a dot, and looks for `Content-Length` in this case."""
    key = kms.describe_key(KeyId=new_key(kms))["KeyMetadata"]["Arn"]
    port = urllib.parse.urlsplit(environment["AWS_ENDPOINT_URL_KMS"]).port
    vault = KeyVault(environment["AWS_CA_BUNDLE"])
    credentials = {"aws": {"accessKeyId": "test", "secretAccessKey": "test"}}
    encrypter = ExplicitEncrypter(vault, MongoCryptOptions(credentials))
    master = {"region": HOME, "key": key, "endpoint": f"kms.localhost:{port}"}
    data_key = encrypter.create_data_key("aws", master)
    algorithm = "AEAD_AES_256_CBC_HMAC_SHA_512-Random"
    sealed = encrypter.encrypt(bson.encode({"v": "a field"}), algorithm, key_id=bytes(data_key))
    assert b"a field" not in sealed
    # One that has only the stored data key asks the service to open it.
    reader = ExplicitEncrypter(vault, MongoCryptOptions(credentials))
    assert bson.decode(reader.decrypt(sealed)) == {"v": "a field"}
    assert vault.calls >= 3
    encrypter.close()
