"""`meridian kubernetes-plugin`, asked as a Kubernetes API server asks it: gRPC over a Unix socket."""

import base64
import contextlib
import json
import os
import subprocess
import types

import grpc
import pytest
from harness import settings
from harness.apiserver import ApiServer
from harness.clients import gateway, multi_region_key, rotate
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.scripted_kms import KEY_ID, ScriptedKms

pytestmark = pytest.mark.cluster(1, 1)

HOME, SECOND, _ = settings.REGIONS
SEED = bytes(range(32))


def arn(key: str, region: str) -> str:
    return f"arn:aws:kms:{region}:{settings.ACCOUNT}:key/{key}"


def written(fields: dict[int, bytes]) -> bytes:
    """A protobuf message whose fields are all bytes or text."""
    parts = []
    for number, value in fields.items():
        length = len(value)
        size = bytes([length & 0x7F | 0x80, length >> 7]) if length > 127 else bytes([length])
        parts.append(bytes([number << 3 | 2]) + size + value)
    return b"".join(parts)


def read(message: bytes) -> dict[int, bytes]:
    fields = {}
    while message:
        number, length, message = message[0] >> 3, message[1], message[2:]
        if length > 127:
            length, message = length & 0x7F | message[0] << 7, message[1:]
        fields[number], message = message[:length], message[length:]
    return fields


class Plugin:
    """A running plugin, and the API server's side of its socket."""

    def __init__(self, cluster, folder, key, *words):
        self.socket = folder / "run" / "kms.sock"
        variables = {
            "PATH": os.environ["PATH"],
            "AWS_ENDPOINT_URL": cluster.gateway(),
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
        }
        command = [settings.BINARY, "kubernetes-plugin", "--socket", self.socket, "--state", folder / "lib" / "ids.json"]
        keys = ["--key", arn(key, HOME), "--key", arn(key, SECOND)]
        self.process = subprocess.Popen([*map(str, command), *keys, *words], env=variables)
        wait_until(self.socket.exists, "the socket", timeout_s=10)
        # The authority that API servers before 1.32 send.
        self.channel = grpc.insecure_channel(f"unix://{self.socket}", options=[("grpc.default_authority", str(self.socket))])

    def call(self, name: str, **fields) -> dict[int, bytes]:
        ask = self.channel.unary_unary(f"/v2.KeyManagementService/{name}")
        return read(ask(written({int(number[1:]): value for number, value in fields.items()}), timeout=30))

    def status(self) -> tuple[str, str]:
        """Its health, and the name of the key."""
        answer = self.call("Status")
        assert answer[1] == b"v2"
        return answer[2].decode(), answer.get(3, b"").decode()

    def close(self):
        self.channel.close()
        self.process.terminate()
        assert self.process.wait(10) == 0
        assert not self.socket.exists()


@pytest.fixture
def started(cluster, tmp_path):
    running = []

    def start(key, *words):
        running.append(Plugin(cluster, tmp_path, key, *words))
        return running[-1]

    yield start
    for plugin in running:
        if plugin.process.poll() is None:
            plugin.close()


def test_rotations_are_told_once_and_a_silent_region_is_passed_over(cluster, started):
    key = multi_region_key(cluster, HOME, SECOND)
    plugin = started(key)
    health, first = plugin.status()
    assert health == "ok" and first.startswith(f"{key}/")
    sealed = plugin.call("Encrypt", _1=SEED, _2=b"uid")
    assert sealed[2].decode() == first and len(sealed[1]) <= 1024 and SEED not in sealed[1]
    old = {"_1": sealed[1], "_3": sealed[2], "_4": sealed[3]}
    assert plugin.call("Decrypt", **old)[1] == SEED

    rotate(cluster, HOME, key, (HOME, SECOND))
    second = wait_until(lambda: (now := plugin.status()[1]) != first and now, "the rotation is told", timeout_s=20)
    assert plugin.call("Encrypt", _1=SEED)[2].decode() == second
    plugin.close()

    plugin = started(key, "--endpoint", f"{HOME}=http://127.0.0.1:9", "--endpoint", cluster.gateway())
    assert plugin.status() == ("ok", second)
    assert plugin.call("Decrypt", **old)[1] == SEED
    with pytest.raises(grpc.RpcError) as refused:
        plugin.call("Decrypt", **{**old, "_3": b"nobody's"})
    assert refused.value.code() == grpc.StatusCode.INVALID_ARGUMENT


def test_a_key_that_cannot_be_used_makes_the_plugin_unhealthy(cluster, started):
    kms = gateway(cluster, HOME)
    key = multi_region_key(cluster, HOME, SECOND)
    kms.disable_key(KeyId=key)
    plugin = started(key)
    assert plugin.status()[0] == "the key is Disabled"
    kms.enable_key(KeyId=key)
    wait_until(lambda: plugin.status()[0] == "ok", "it is well again", timeout_s=20)


@pytest.fixture
def scripted(binary, tmp_path):
    """A plugin in front of two scripted Regions."""
    with contextlib.closing(ScriptedKms(HOME)) as home, contextlib.closing(ScriptedKms(SECOND)) as second:
        endpoint = types.SimpleNamespace(gateway=lambda: home.endpoint)
        with contextlib.closing(Plugin(endpoint, tmp_path, KEY_ID, f"--endpoint={SECOND}={second.endpoint}")) as plugin:
            yield plugin, home, second


def test_an_updating_key_is_healthy(scripted):
    plugin, home, second = scripted
    home.key_state = second.key_state = "Updating"
    assert plugin.status() == ("ok", f"{KEY_ID}/1")


def test_an_unhealthy_status_has_no_key_id(scripted):
    plugin, home, second = scripted
    wait_until(lambda: plugin.status()[0] == "ok", "it is healthy")
    home.error = second.error = "KMSInternalException"
    health, key_id = wait_until(lambda: (now := plugin.status())[0] != "ok" and now, "it is unhealthy", every_s=0.5)
    assert "unavailable" in health and key_id == ""


@pytest.mark.parametrize("delay_s", [0.9, pytest.param(1.8, marks=pytest.mark.slow)])
def test_a_slow_fallback_behind_a_silent_region_is_healthy(scripted, delay_s):
    plugin, home, second = scripted
    home.delay_s, second.delay_s = 3600, delay_s
    wait_until(lambda: plugin.status()[0] == "ok", "it is healthy", every_s=0.5)


@pytest.mark.parametrize(
    ("key", "advice"), [(arn("a", HOME).replace("key/", "alias/"), "is an alias"), (KEY_ID, "is not a key ARN")]
)
def test_a_wrong_key_is_explained(binary, key, advice):
    result = meridian("kubernetes-plugin", "--key", key, "--endpoint=http://127.0.0.1:9", check=False)
    assert result.returncode == 2 and advice in result.stderr


SECRETS = "/api/v1/namespaces/default/secrets"
PASSWORD = b"a password in plain text"
SECRET = {"metadata": {"generateName": "secret-"}, "data": {"password": base64.b64encode(PASSWORD).decode()}}


@pytest.fixture
def own_cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (HOME, SECOND), nodes=1))


@pytest.fixture
def provider(own_cluster, tmp_path):
    """Runs a plugin. Yields its key, and the flag that makes an API server use it."""
    key = multi_region_key(own_cluster, HOME, SECOND)
    with contextlib.closing(Plugin(own_cluster, tmp_path, key)) as plugin:
        kms = {"apiVersion": "v2", "name": "meridian", "endpoint": f"unix://{plugin.socket}", "timeout": "3s"}
        configuration = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
        configuration["resources"] = [{"resources": ["secrets"], "providers": [{"kms": kms}]}]
        (tmp_path / "encryption.json").write_text(json.dumps(configuration))
        yield key, f"--encryption-provider-config={tmp_path}/encryption.json"


@pytest.mark.full
@pytest.mark.parametrize("version", ["1.29", "1.31", "1.34"])
def test_a_real_api_server_keeps_its_secrets_through_a_rotation_and_the_loss_of_a_region(
    own_cluster, provider, tmp_path, version
):
    key, flag = provider
    server, names = ApiServer(tmp_path / "server", version), []

    def write() -> bytes:
        names.append(server.call("POST", SECRETS, SECRET)["metadata"]["name"])
        stored = server.stored(f"/registry/secrets/default/{names[-1]}")
        assert stored.startswith(b"k8s:enc:kms:v2:meridian:") and PASSWORD not in stored
        return stored

    def read_all():
        assert all(server.call("GET", f"{SECRETS}/{name}")["data"] == SECRET["data"] for name in names)

    with server.running(flag):
        first = write()
        material = rotate(own_cluster, HOME, key, (HOME, SECOND)).encode()
        assert material not in first
        wait_until(lambda: server.is_ready() and material in write(), "it uses the new material", 180, every_s=5)
        own_cluster.kill(HOME)
        write()
        read_all()
    # With an empty cache, the API server needs the second Region to read and to write.
    with server.running(flag):
        assert material in write()
        read_all()


@pytest.mark.full
def test_a_real_api_server_stops_writing_but_still_reads_when_no_region_is_left(own_cluster, provider, tmp_path):
    server = ApiServer(tmp_path / "server", "1.34")
    with server.running(provider[1]):
        name = server.call("POST", SECRETS, SECRET)["metadata"]["name"]
        own_cluster.kill(HOME)
        own_cluster.kill(SECOND)
        wait_until(lambda: "expired" in server.request("POST", SECRETS, SECRET)[1], "writes fail", 260, every_s=10)
        assert not server.is_ready() and server.call("GET", f"{SECRETS}/{name}")["data"] == SECRET["data"]
