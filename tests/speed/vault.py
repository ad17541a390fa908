"""Three Vault nodes on loopback, with Raft storage, the transit engine and a file audit device."""

import contextlib
import functools
import json
import pathlib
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
    def __init__(self, url: str):
        self.url, self.token = url, ""
        self.address = url.removeprefix("http://")

    def call(self, path: str, body: dict | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/v1/{path}", data, {"X-Vault-Token": self.token})
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.loads(response.read() or "{}")

    def responds(self, path: str) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call(path))
        return False

    def encrypt_rate(self, connections: int, seconds: int) -> float:
        return self.rate("transit/encrypt/key", {"plaintext": wrk.PLAINTEXT}, connections, seconds)

    def create_rate(self, connections: int, seconds: int) -> float:
        # Creating a key that exists succeeds without a write, so each request has a new name.
        return self.rate(f"transit/keys/{uuid.uuid4().hex}-%d", {}, connections, seconds)

    def rate(self, path: str, members: dict, connections: int, seconds: int) -> float:
        """Returns requests per second. `%d` in `path` becomes the number of the request."""
        body = json.dumps(members)
        head = f"Host: {self.address}\r\nX-Vault-Token: {self.token}\r\nContent-Length: {len(body)}\r\n"
        script = wrk.NUMBERED % json.dumps(f"POST /v1/{path} HTTP/1.1\r\n{head}\r\n{body}")
        result = wrk.run_script(self.address, script + wrk.COUNT_REDIRECTS, connections, seconds)
        # This write queues behind the requests in flight, which would slow down the next turn.
        self.call(f"transit/keys/{uuid.uuid4().hex}", {})
        assert self.call("sys/leader")["is_self"], "Vault's leader changed during the measurement"
        return result.rate


def configuration(folder: pathlib.Path, node: VaultNode, peer_url: str) -> str:
    peer = peer_url.removeprefix("http://")
    return json.dumps(
        {
            "storage": {"raft": {"path": str(folder), "node_id": folder.name}},
            "listener": {"tcp": {"address": node.address, "cluster_address": peer, "tls_disable": True}},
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
        node.call("sys/storage/raft/join", {"leader_api_addr": leader.url})
        node.call("sys/unseal", unseal)

    def all_vote() -> bool:
        servers = leader.call("sys/storage/raft/configuration")["data"]["config"]["servers"]
        return sum(server["voter"] for server in servers) == 1 + len(followers)

    # Nodes join as non-voters, and writes do not wait for those.
    wait_until(all_vote, "all Vault nodes vote", timeout_s=120, every_s=0.5)


@contextlib.contextmanager
def running() -> Iterator[VaultNode]:
    """Yields the leader, with the root token."""
    program = conda.program("vault", PACKAGE)
    urls = free_urls(6)
    nodes = [VaultNode(url) for url in urls[:3]]
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as processes:
        for number, (node, peer_url) in enumerate(zip(nodes, urls[3:], strict=True)):
            folder = pathlib.Path(root) / f"n{number}"
            folder.mkdir()
            (folder / "vault.json").write_text(configuration(folder, node, peer_url))
            command = [str(program), "server", "-config=vault.json", "-log-level=error"]
            env = {**ENVIRONMENT, "HOME": root}
            process = subprocess.Popen(command, cwd=folder, env=env, stdout=subprocess.DEVNULL)
            processes.callback(processes.enter_context(process).kill)
            wait_until(functools.partial(node.responds, "sys/init"), "Vault listens")
        initialize(*nodes)
        leader = nodes[0]
        leader.call("sys/audit/file", {"type": "file", "options": {"file_path": f"{root}/audit.log"}})
        leader.call("sys/mounts/transit", {"type": "transit"})
        leader.call("transit/keys/key", {})
        yield leader
