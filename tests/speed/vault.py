"""Three Vault nodes on loopback, with Raft storage, the transit engine and a file audit device."""

import contextlib
import functools
import json
import pathlib
import ssl
import subprocess
import tempfile
import urllib.request
import uuid
from collections.abc import Iterator
from typing import Any

from speed import wrk
from speed.etcd import free_urls

from harness import conda
from harness.cluster import wait_until

PACKAGE = "vault=2.0.1"
# Keeps the cloud SDKs inside Vault from looking for metadata services.
ENVIRONMENT = {"AWS_EC2_METADATA_DISABLED": "true", "SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true"}


class VaultNode:
    def __init__(self, url: str, certificate: pathlib.Path | None):
        self.address, self.certificate, self.token = url.removeprefix("http://"), certificate, ""
        self.url = f"https://{self.address}" if certificate else url
        self.tls = ssl.create_default_context(cafile=certificate) if certificate else None

    def call(self, path: str, body: dict | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/v1/{path}", data, {"X-Vault-Token": self.token})
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return json.loads(response.read() or "{}")

    def responds(self, path: str) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call(path))
        return False

    def script(self, path: str, members: dict) -> str:
        """Returns wrk's script for a request. `%d` in `path` becomes a new name for each request."""
        body, path = json.dumps(members), path.replace("%d", f"{uuid.uuid4().hex}-%d")
        head = f"Host: {self.address}\r\nX-Vault-Token: {self.token}\r\nContent-Length: {len(body)}\r\n"
        return wrk.NUMBERED % json.dumps(f"POST /v1/{path} HTTP/1.1\r\n{head}\r\n{body}") + wrk.COUNT_REDIRECTS

    def rate(self, path: str, members: dict, connections: int, seconds: int) -> float:
        """Returns requests per second."""
        leader = self.call("sys/leader")["leader_address"]
        result = wrk.run_script(self.url, self.script(path, members), connections, seconds)
        # This write queues behind the requests in flight, which would slow down the next turn.
        self.call(f"transit/keys/{uuid.uuid4().hex}", {})
        assert self.call("sys/leader")["leader_address"] == leader, "Vault's leader has changed"
        return result.rate


def configuration(folder: pathlib.Path, node: VaultNode, peer_url: str) -> str:
    peer = peer_url.removeprefix("http://")
    tls = dict.fromkeys(("tls_cert_file", "tls_key_file"), str(node.certificate))
    return json.dumps(
        {
            "storage": {"raft": {"path": str(folder), "node_id": folder.name}},
            "listener": {"tcp": {"address": node.address, "cluster_address": peer, "tls_disable": not node.tls, **tls}},
            "api_addr": node.url,
            "cluster_addr": f"https://{peer}",
            "disable_mlock": True,
        }
    )


def initialize(leader: VaultNode, *followers: VaultNode) -> None:
    secrets = leader.call("sys/init", {"secret_shares": 1, "secret_threshold": 1})
    leader.token, unseal = secrets["root_token"], {"key": secrets["keys"][0]}
    leader.call("sys/unseal", unseal)
    wait_until(lambda: leader.responds("sys/health"), "Vault has a leader")
    for node in followers:
        authority = {"leader_ca_cert": leader.certificate.read_text()} if leader.certificate else {}
        node.call("sys/storage/raft/join", {"leader_api_addr": leader.url, **authority})
        node.call("sys/unseal", unseal)

    def all_vote() -> bool:
        servers = leader.call("sys/storage/raft/configuration")["data"]["config"]["servers"]
        return sum(server["voter"] for server in servers) == 1 + len(followers)

    # Nodes join as non-voters, and writes do not wait for those.
    wait_until(all_vote, "all Vault nodes vote", timeout_s=120, every_s=0.5)


def self_signed(path: pathlib.Path) -> pathlib.Path:
    """Writes a key and its certificate into one file."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=vault"
    made = subprocess.run([*request.split(), "-addext", "subjectAltName=IP:127.0.0.1"], capture_output=True, check=True)
    path.write_bytes(made.stdout)
    return path


@contextlib.contextmanager
def running(as_deployed: bool) -> Iterator[VaultNode]:
    """Yields the leader with the root token, or with TLS and a token that has a policy.

    Standby nodes only forward requests, so sending any to them would slow Vault down.
    """
    program = conda.program("vault", PACKAGE)
    urls = free_urls(6)
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as processes:
        certificate = self_signed(pathlib.Path(root) / "tls.pem") if as_deployed else None
        nodes = [VaultNode(url, certificate) for url in urls[:3]]
        for number, (node, peer_url) in enumerate(zip(nodes, urls[3:], strict=True)):
            folder = pathlib.Path(root) / f"n{number}"
            folder.mkdir()
            (folder / "vault.json").write_text(configuration(folder, node, peer_url))
            command = [str(program), "server", "-config=vault.json", "-log-level=error"]
            env = {**ENVIRONMENT, "HOME": root}
            # Standby nodes log an error for each request that is in flight when a turn ends.
            errors = subprocess.DEVNULL if number else None
            process = subprocess.Popen(command, cwd=folder, env=env, stdout=subprocess.DEVNULL, stderr=errors)
            processes.callback(processes.enter_context(process).kill)
            wait_until(functools.partial(node.responds, "sys/init"), "Vault listens")
        initialize(*nodes)
        leader = nodes[0]
        leader.call("sys/audit/file", {"type": "file", "options": {"file_path": f"{root}/audit.log"}})
        leader.call("sys/mounts/transit", {"type": "transit"})
        if as_deployed:
            leader.call("sys/policy/app", {"policy": 'path "transit/*" { capabilities = ["create", "update"] }'})
            leader.token = leader.call("auth/token/create", {"policies": ["app"]})["auth"]["client_token"]
        yield leader
