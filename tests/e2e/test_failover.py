"""The agent and the Kubernetes plugin never override a refusal of the intended Region."""

import contextlib
import os
import resource
import socket
import subprocess
import urllib.parse

import grpc
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import clients, settings
from harness.clients import CREDENTIALS, NONE
from harness.cluster import meridian, wait_until
from harness.scripted_kms import KEY_ID, ScriptedKms

FAILING, DISABLED, DENIED = "KMSInternalException", "DisabledException", "AccessDeniedException"
UNAVAILABLE = "ServiceUnavailableException"
VARIABLES = {name.upper(): value for name, value in CREDENTIALS.items()} | {
    "PATH": os.environ["PATH"],
    "AWS_EC2_METADATA_DISABLED": "true",
}


@pytest.fixture
def regions(binary):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(ScriptedKms(name))) for name in settings.REGIONS]


@contextlib.contextmanager
def running(*words, **options):
    """Runs a command that serves; yields the first line that it prints."""
    command = [settings.BINARY, *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=VARIABLES, **options) as process:
        try:
            yield process.stdout.readline()
        finally:
            process.terminate()


@contextlib.contextmanager
def agent_client(regions, **options):
    flags = [f"--region={region.region}={region.endpoint}" for region in regions]
    with running("agent", "--listen", "127.0.0.1:0", *flags, **options) as line:
        address = line.split("AWS_ENDPOINT_URL_KMS=")[1].strip()
        yield clients.client("kms", address, regions[0].region, CREDENTIALS, Config(retries=NONE, read_timeout=10))


def outcome(operation, **members) -> str:
    try:
        operation(**members)
    except ClientError as error:
        return clients.code(error)
    return "ok"


def plugin_flags(regions, folder) -> list[str]:
    flags = ["kubernetes-plugin", f"--socket={folder}/kms.sock", f"--state={folder}/ids.json"]
    for region in regions:
        flags += [f"--key={region.arn}", f"--endpoint={region.region}={region.endpoint}"]
    return flags


@pytest.fixture(params=["agent", "kubernetes-plugin"])
def encrypt(request, regions, tmp_path):
    """Encrypts through one of the two programs; returns `ok` or the error code."""
    if request.param == "agent":
        with agent_client(regions) as kms:
            yield lambda: outcome(kms.encrypt, KeyId=KEY_ID, Plaintext=b"a")
        return
    options = [("grpc.default_authority", "localhost")]
    with (
        running(*plugin_flags(regions, tmp_path)),
        grpc.insecure_channel(f"unix://{tmp_path}/kms.sock", options=options) as channel,
    ):
        channel.unary_unary("/v2.KeyManagementService/Status")(b"", timeout=10)

        def through_plugin() -> str:
            try:
                channel.unary_unary("/v2.KeyManagementService/Encrypt")(b"\x0a\x01a", timeout=10)
            except grpc.RpcError as error:
                return UNAVAILABLE if error.code() == grpc.StatusCode.UNAVAILABLE else error.details().split(": ")[1]
            return "ok"

        yield through_plugin


@pytest.mark.parametrize("refusal", [DISABLED, DENIED])
def test_a_refusal_wins_after_a_failure_and_blocks_failover_until_it_is_lifted(regions, encrypt, refusal):
    home = regions[0]
    for error, expected in (
        (FAILING, "ok"),
        (refusal, refusal),
        (FAILING, UNAVAILABLE),
        (None, "ok"),
        (FAILING, "ok"),
    ):
        home.error = error
        assert encrypt() == expected, f"the intended Region responds with {error}"


def test_a_refusal_that_arrives_after_the_failover_is_remembered(regions, encrypt):
    home = regions[0]
    home.error, home.delay_s = DISABLED, 1.5
    wait_until(lambda: encrypt() == DISABLED, "the late refusal blocks failover", timeout_s=15)
    assert encrypt() == DISABLED


def test_only_some_errors_of_a_fallback_lead_to_the_next(regions, encrypt):
    home, second, third = regions
    home.error = FAILING
    for second.error, third.error, expected in (
        ("NotFoundException", None, "ok"),
        (DENIED, None, "ok"),
        (FAILING, None, "ok"),
        (DENIED, "NotFoundException", UNAVAILABLE),
        (DISABLED, DENIED, DISABLED),
    ):
        assert encrypt() == expected, (second.error, third.error)


def test_the_agent_learns_an_alias_from_describe_key(regions):
    with agent_client(regions) as kms:
        kms.describe_key(KeyId="alias/app")
        regions[0].error = FAILING
        assert kms.encrypt(KeyId="alias/app", Plaintext=b"a")["KeyId"] == regions[0].arn


@pytest.mark.parametrize("operation", ["get_public_key", "describe_key"])
def test_an_operation_that_a_stopped_key_allows_does_not_erase_its_refusal(regions, operation):
    sign = {"KeyId": KEY_ID, "Message": b"a", "SigningAlgorithm": "ECDSA_SHA_256"}
    with agent_client(regions) as kms:
        regions[0].error = DISABLED
        assert outcome(kms.sign, **sign) == DISABLED
        regions[0].error = None
        assert outcome(getattr(kms, operation), KeyId=KEY_ID) == "ok"
        regions[0].error = FAILING
        assert outcome(kms.sign, **sign) == UNAVAILABLE


def test_the_health_check_of_the_plugin_does_not_erase_a_refusal(regions, tmp_path):
    key_id = f"{KEY_ID}/1".encode()
    request = b"\x0a\x01a\x1a" + bytes([len(key_id)]) + key_id
    with (
        running(*plugin_flags(regions, tmp_path)),
        grpc.insecure_channel(f"unix://{tmp_path}/kms.sock", [("grpc.default_authority", "localhost")]) as channel,
    ):
        decrypt = channel.unary_unary("/v2.KeyManagementService/Decrypt")
        regions[0].error, regions[0].spared_operation = DISABLED, "DescribeKey"
        with pytest.raises(grpc.RpcError, match=DISABLED):
            decrypt(request, timeout=10)
        regions[0].error = FAILING
        channel.unary_unary("/v2.KeyManagementService/Status")(b"", timeout=10)
        with pytest.raises(grpc.RpcError, match="failover is blocked"):
            decrypt(request, timeout=10)


def test_the_agent_does_not_move_a_re_encrypt_from_a_single_region_key(cluster, regions):
    real = clients.gateway(cluster, settings.REGIONS[0])
    blob = real.encrypt(KeyId=real.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"a")["CiphertextBlob"]
    regions[0].error = FAILING
    with agent_client(regions) as kms:
        assert outcome(kms.re_encrypt, CiphertextBlob=blob, DestinationKeyId=KEY_ID) == FAILING
    assert [region.requests for region in regions] == [1, 0, 0]


def test_idle_connections_do_not_block_the_agent(regions):
    def few_descriptors():
        resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))

    with agent_client(regions, preexec_fn=few_descriptors) as kms, contextlib.ExitStack() as idle:
        address = urllib.parse.urlsplit(kms.meta.endpoint_url)
        for _ in range(160):
            idle.enter_context(socket.create_connection((address.hostname, address.port), timeout=10))
        assert outcome(kms.encrypt, KeyId=KEY_ID, Plaintext=b"a") == "ok"


def test_the_plugin_does_not_replace_a_file_with_its_socket(regions, tmp_path):
    (tmp_path / "kms.sock").write_text("somebody's file")
    result = meridian(*plugin_flags(regions, tmp_path), env=VARIABLES, check=False, timeout_s=10)
    assert result.returncode == 1 and "not a socket" in result.stderr
    assert (tmp_path / "kms.sock").read_text() == "somebody's file"
