"""`meridian encrypt` and `decrypt`, and the AWS Encryption SDK on the other side."""

import base64
import contextlib
import json
import os
import pathlib
import signal
import socket
import stat
import subprocess
import threading

import aws_encryption_sdk
import pytest
from aws_encryption_sdk.key_providers import kms as providers
from harness import settings
from harness.clients import gateway, multi_region_key
from harness.cluster import meridian, wait_until
from harness.scripted_kms import ScriptedKms

pytestmark = pytest.mark.cluster(1, 1)

HOME, SECOND, _ = settings.REGIONS
# One frame, another one, and a rest.
TEXT = os.urandom((128 << 10) + 7)


def arn(key: str, region: str = HOME) -> str:
    return f"arn:aws:kms:{region}:{settings.ACCOUNT}:key/{key}"


@pytest.fixture
def key(cluster):
    return multi_region_key(cluster, HOME, SECOND)


@pytest.fixture
def variables(cluster, tmp_path):
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "AWS_ENDPOINT_URL": cluster.gateway(),
        "AWS_REGION": HOME,
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_EC2_METADATA_DISABLED": "true",
    }


@pytest.fixture
def run(variables, tmp_path):
    """Runs a command beside a file `text`, as its user's shell would."""
    (tmp_path / "text").write_bytes(TEXT)
    return lambda *words, **options: meridian(*words, env=variables, **options)


def test_a_file_comes_back_in_another_region(key, run, tmp_path):
    run("encrypt", tmp_path / "text", "--key", arn(key), "--context", "of=test")
    sealed = tmp_path / "text.encrypted"
    assert not any(piece in sealed.read_bytes() for piece in (TEXT[:32], TEXT[-7:]))
    there = tmp_path / "there"
    run("decrypt", sealed, "--key", arn(key, SECOND), "--context", "of=test", "--output", there)
    assert there.read_bytes() == TEXT
    assert {path.name for path in tmp_path.iterdir()} == {"text", "text.encrypted", "there"}


def test_a_region_that_is_silent_is_passed_over(key, run, tmp_path):
    run("encrypt", tmp_path / "text", "--key", arn(key))
    keys = ["--key", arn(key), "--key", arn(key, SECOND)]
    silent = ["--endpoint", f"{HOME}=http://127.0.0.1:9"]
    run("decrypt", tmp_path / "text.encrypted", *keys, *silent, "--output", tmp_path / "there")
    assert (tmp_path / "there").read_bytes() == TEXT


class LateKms(ScriptedKms):
    """Responds to the first attempt of an operation only when a second one arrives, which fails."""

    def __init__(self) -> None:
        super().__init__(HOME)
        self.resent: dict[str, threading.Event] = {}

    def _respond(self, operation: str, request: dict[str, str]) -> tuple[int, bytes]:
        own = threading.Event()
        if self.resent.setdefault(operation, own) is not own:
            self.resent[operation].set()
            return 503, b"{}"
        own.wait(60)
        data_key = base64.b64encode(bytes(32)).decode()
        return 200, json.dumps({"KeyId": self.arn, "Plaintext": data_key, "CiphertextBlob": data_key}).encode()


def test_the_first_attempt_stays_open_while_a_request_is_resent(binary, tmp_path):
    (tmp_path / "text").write_bytes(TEXT)
    env = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true"}
    env["HOME"] = str(tmp_path)
    with contextlib.closing(LateKms()) as kms:
        flags = ("--key", kms.arn, "--endpoint", kms.endpoint)
        meridian("encrypt", tmp_path / "text", *flags, env=env)
        meridian("decrypt", tmp_path / "text.encrypted", *flags, "--output", tmp_path / "back", env=env)
    assert (tmp_path / "back").read_bytes() == TEXT


def test_any_key_uses_the_replica_unless_the_first_region_refuses(cluster, key, run, variables, tmp_path):
    run("encrypt", tmp_path / "text", "--key", arn(key))
    variables["AWS_REGION"] = SECOND
    decrypt = ["decrypt", tmp_path / "text.encrypted", "--any-key", "--output", tmp_path / "there"]
    # The first Region is down, or the only endpoint is that of the surviving Region.
    for endpoint in (f"{HOME}=http://127.0.0.1:9", cluster.api(SECOND, 1)):
        run(*decrypt, "--endpoint", endpoint)
        assert (tmp_path / "there").read_bytes() == TEXT
        (tmp_path / "there").unlink()
    with contextlib.closing(ScriptedKms(HOME)) as home:
        home.error = "DisabledException"
        assert home.error in run(*decrypt, "--endpoint", f"{HOME}={home.endpoint}", check=False).stderr


def test_the_encryption_sdk_opens_ours_and_we_open_its(cluster, key, run, tmp_path):
    session = gateway(cluster, HOME)
    provider = providers.StrictAwsKmsMasterKeyProvider
    client = aws_encryption_sdk.EncryptionSDKClient()

    class Here(provider):
        """Asks the cluster, and not AWS."""

        def _client(self, _):
            return session

    keys = Here(key_ids=[arn(key)])
    for more in ([], ["--no-signature"]):
        run("encrypt", tmp_path / "text", "--key", key, "--force", *more)
        content, header = client.decrypt(source=(tmp_path / "text.encrypted").read_bytes(), key_provider=keys)
        assert content == TEXT
        assert ("aws-crypto-public-key" in header.encryption_context) == (not more)
    message, _ = client.encrypt(source=TEXT, key_provider=keys, encryption_context={"of": "sdk"})
    (tmp_path / "theirs").write_bytes(message)
    run("decrypt", tmp_path / "theirs", "--any-key", "--context", "of=sdk", "--output", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == TEXT


def test_what_is_refused_leaves_nothing(cluster, key, run, tmp_path):
    text, sealed = tmp_path / "text", tmp_path / "text.encrypted"
    run("encrypt", text, "--key", key)
    other = gateway(cluster, HOME).create_key()["KeyMetadata"]["KeyId"]

    def refused(said: str, *words, code: int = 1):
        result = run(*words, check=False)
        assert result.returncode == code and said in result.stderr, result.stderr

    refused("exists: pass --force", "encrypt", text, "--key", key)
    refused("--any-key", "decrypt", sealed, "--output", tmp_path / "x", code=2)
    refused("none of these keys", "decrypt", sealed, "--key", other, "--output", tmp_path / "x")
    refused("not contain of=test", "decrypt", sealed, "--any-key", "--context", "of=test", "--output", tmp_path / "x")
    refused("NotFoundException", "encrypt", text, "--key", "alias/none", "--output", tmp_path / "x")
    changed = bytearray(sealed.read_bytes())
    changed[-400] ^= 1
    (tmp_path / "changed").write_bytes(changed)
    refused("it was modified", "decrypt", tmp_path / "changed", "--any-key", "--output", tmp_path / "x")
    assert {path.name for path in tmp_path.iterdir()} == {"text", "text.encrypted", "changed"}


def test_a_file_or_link_named_like_a_partial_output_is_left_alone(key, run, tmp_path):
    source, victim = tmp_path / "ledger.partial", tmp_path / "victim"
    source.write_bytes(TEXT)
    run("encrypt", source, "--key", key, "--output", tmp_path / "ledger")
    assert source.read_bytes() == TEXT
    victim.write_text("unrelated")
    (tmp_path / "linked.partial").symlink_to(victim)
    (tmp_path / "stale.partial").touch()
    (tmp_path / "stale.partial").chmod(0o666)
    (tmp_path / "link").symlink_to(victim)
    for name in ("linked", "stale", "link", "n" * 255):
        run("decrypt", tmp_path / "ledger", "--key", key, "--force", "--output", tmp_path / name)
        assert (tmp_path / name).read_bytes() == TEXT
        assert (tmp_path / name).lstat().st_mode == stat.S_IFREG | 0o600
    assert victim.read_text() == "unrelated"


def test_a_pipe_is_written_into_and_a_directory_is_refused(key, run, tmp_path):
    (tmp_path / "short").write_text("fits into a pipe")
    run("encrypt", tmp_path / "short", "--key", key)
    decrypt = ["decrypt", tmp_path / "short.encrypted", "--key", key, "--force", "--output"]
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        run(*decrypt, pipe)
        assert pipe.is_fifo()
        assert reader.read() == b"fits into a pipe"
    assert run(*decrypt, "/proc/self/fd/1").stdout == "fits into a pipe"
    assert "Is a directory" in run(*decrypt, tmp_path, check=False).stderr


def test_standard_output_must_not_be_the_input(key, variables, tmp_path):
    path = tmp_path / "short"
    path.write_text("short")
    with path.open("ab") as appended:
        command = [settings.BINARY, "encrypt", path, "--key", key, "--output", "-"]
        result = subprocess.run(command, stdout=appended, stderr=subprocess.PIPE, env=variables, check=False)
    assert result.returncode == 1 and b"the input file itself" in result.stderr
    assert path.read_text() == "short"


def test_an_interrupted_pipeline_leaves_no_file(key, variables, tmp_path):
    command = [settings.BINARY, "encrypt", "--key", key, "--output", tmp_path / "out"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=variables) as process:
        process.stdin.write(bytes(4 << 20))
        process.stdin.flush()
        wait_until(lambda: any(path.stat().st_size for path in tmp_path.iterdir()), "the first frames")
        threads = pathlib.Path(f"/proc/{process.pid}/task")
        wait_until(lambda: any("pipe" in path.read_text() for path in threads.glob("*/wchan")), "it waits for input")
        process.send_signal(signal.SIGINT)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(1)  # It waits for its input, whose writer ends next.
    assert process.returncode != 0
    assert not list(tmp_path.iterdir())


def test_aliases_in_several_regions_decrypt_while_one_region_is_down(cluster, key, run, tmp_path):
    alias = f"alias/files-{key}"
    aliases = [f"arn:aws:kms:{region}:{settings.ACCOUNT}:{alias}" for region in (HOME, SECOND)]
    for region in (HOME, SECOND):
        gateway(cluster, region).create_alias(AliasName=alias, TargetKeyId=key)
    run("encrypt", tmp_path / "text", "--key", aliases[0])
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for down, (first, second) in ((closed, aliases), (silent, aliases), (closed, aliases[::-1])):
            endpoint = f"{HOME}=http://127.0.0.1:{down.getsockname()[1]}"
            words = ["--key", first, "--key", second, "--endpoint", endpoint, "--force", "--output", tmp_path / "back"]
            run("decrypt", tmp_path / "text.encrypted", *words, timeout_s=30)
            assert (tmp_path / "back").read_bytes() == TEXT


def test_a_profile_of_the_config_file_is_used(key, run, variables, tmp_path):
    settings_of_profile = {
        "region": variables.pop("AWS_REGION"),
        "aws_access_key_id": variables.pop("AWS_ACCESS_KEY_ID"),
        "aws_secret_access_key": variables.pop("AWS_SECRET_ACCESS_KEY"),
    }
    lines = ["[profile office]", *(f"{name} = {value}" for name, value in settings_of_profile.items())]
    (tmp_path / "config").write_text("\r\n".join(lines), encoding="utf-8-sig")
    variables |= {"AWS_CONFIG_FILE": str(tmp_path / "config"), "AWS_PROFILE": "office"}
    run("encrypt", tmp_path / "text", "--key", key)
    variables["AWS_PROFILE"] = "ofice"
    assert "`ofice`" in run("encrypt", tmp_path / "text", "--key", arn(key), "--force", check=False).stderr
