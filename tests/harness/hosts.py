"""A production deployment on separate hosts: a Region of three nodes, a Region of one, and a witness."""

import configparser
import contextlib
import http.client
import json
import os
import pathlib
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from typing import Any

from harness import network, raw, settings
from harness.cluster import meridian, wait_until

REGION, OTHER_REGION, WITNESS = "us-east-1", "eu-west-1", "eu-central-1"
API_PORT, HEALTH_PORT, CLUSTER_PORT = 8101, 8102, 9101
HUNG_MS = 10**9
REQUEST_TIMEOUT_S = 20


class RequestFailed(Exception):
    pass


class Node:
    def __init__(self, site: "Site", region: str, number: int) -> None:
        self.site, self.region, self.number = site, region, number
        self.name = f"{region}-node-{number}"
        self.host = site.network.add(self.name)
        self.folder = site.folder / "deployment" / self.name
        self.log = site.folder / f"{self.name}.log"
        self.disk_control = site.folder / f"{self.name}.disk"

    def __repr__(self) -> str:
        return self.name

    def start(self) -> None:
        variables = [f"LD_PRELOAD={self.site.slow_disk}", f"SLOW_DISK_CONTROL={self.disk_control}"]
        server = [settings.BINARY, "server", "--config", self.folder / "meridian.toml"]
        with self.log.open("ab") as log:
            command = self.host.command("env", *variables, *server)
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log)
        self.is_killed = False

    def kill(self) -> None:
        self.is_killed = True
        self.process.kill()
        self.process.wait()

    def delay_fsync(self, delay_ms: int, path_part: str = "/") -> None:
        self.disk_control.write_text(f"{delay_ms} {path_part}")

    def get(self, path: str) -> int | None:
        """Returns the status of a page of the health port, or None without a response."""
        with contextlib.closing(http.client.HTTPConnection(self.host.address, HEALTH_PORT, timeout=3)) as connection:
            try:
                connection.request("GET", path)
                return connection.getresponse().status
            except (OSError, http.client.HTTPException):
                return None

    def is_ready(self) -> bool:
        return self.get("/ready") == 200

    def connect(self, timeout_s: float = REQUEST_TIMEOUT_S) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(self.host.name, API_PORT)
        stream = socket.create_connection((self.host.address, API_PORT), timeout_s)
        connection.sock = self.site.tls.wrap_socket(stream, server_hostname=self.site.name_of(self))
        return connection

    def call(self, operation: str, timeout_s: float = REQUEST_TIMEOUT_S, **body: Any) -> dict[str, Any]:
        """Makes one attempt on a new connection."""
        try:
            with contextlib.closing(self.connect(timeout_s)) as connection:
                return self.call_on(connection, operation, **body)
        except (OSError, http.client.HTTPException) as error:
            raise RequestFailed(f"{operation} on {self}: {error!r}") from None

    def call_on(self, connection: http.client.HTTPConnection, operation: str, **body: Any) -> dict[str, Any]:
        request = raw.signed(f"https://{self.host.name}:{API_PORT}", self.region, operation, body, *self.site.root)
        connection.request("POST", "/", request.data, dict(request.headers))
        response = connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise RequestFailed(f"{operation} on {self}: {response.status} {text.decode()}")
        return dict(json.loads(text or "{}"))


class Site:
    def __init__(self, folder: pathlib.Path, net: network.Network, by_name: bool) -> None:
        self.folder, self.network, self.by_name = folder, net, by_name
        self.slow_disk = folder / "slow_disk.so"
        network.run("cc", "-shared", "-fPIC", "-o", self.slow_disk, pathlib.Path(__file__).with_name("slow_disk.c"))
        self.nodes = [Node(self, REGION, number) for number in (1, 2, 3)]
        self.remote, self.witness = Node(self, OTHER_REGION, 1), Node(self, WITNESS, 1)
        self.all_nodes = [*self.nodes, self.remote, self.witness]
        self.workstation = net.add("workstation")
        self.operator_folder = folder / "deployment" / "operator"
        meridian(
            "init",
            f"--output={folder / 'deployment'}",
            f"--region={REGION}={','.join(map(self.name_of, self.nodes))}",
            f"--region={OTHER_REGION}={self.name_of(self.remote)}",
            f"--witness={WITNESS}={self.name_of(self.witness)}",
            "--api-name=127.0.0.1",
            "--no-backups",
        )
        for path in (folder / "deployment").glob("*/meridian.toml"):
            path.write_text(f'proxy_protocol_from = ["{net.balancer}"]\n{path.read_text()}')
        self.tls = ssl.create_default_context(cafile=self.operator_folder / "api-ca.pem")
        file = configparser.ConfigParser()
        file.read(self.operator_folder / "credentials")
        self.root = (file["default"]["aws_access_key_id"], file["default"]["aws_secret_access_key"])

    def name_of(self, node: Node) -> str:
        return node.host.name if self.by_name else node.host.address

    def operator(self, *words: Any) -> subprocess.CompletedProcess[str]:
        command = self.workstation.command(settings.BINARY, *words, "--operator", self.operator_folder)
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    def leader(self) -> Node:
        def find() -> Node | None:
            reports = json.loads(self.operator("region", "status", "--in", REGION, "--json").stdout or "[]")
            leaders = sorted((report["term"], report["node"]) for report in reports if report["role"] == "leader")
            return self.nodes[leaders[-1][1] - 1] if leaders else None

        found: Node = wait_until(find, "the Region has a leader", 30)
        return found

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.nodes if other is not node]

    def wait_ready(self) -> None:
        for node in self.all_nodes:
            wait_until(node.is_ready, f"{node} is ready; see {node.log}", 60)

    def heal(self) -> None:
        self.network.heal()
        for node in self.all_nodes:
            node.disk_control.unlink(missing_ok=True)
            if node.is_killed:
                node.start()
            assert node.process.poll() is None, f"{node} has exited; see {node.log}"
            os.kill(node.process.pid, signal.SIGCONT)


@contextlib.contextmanager
def running(folder: pathlib.Path, ipv6: bool = False, by_name: bool = True) -> Iterator[Site]:
    with network.isolated(folder, ipv6) as net, contextlib.ExitStack() as stack:
        site = Site(folder, net, by_name)
        for node in site.all_nodes:
            node.start()
            stack.callback(node.kill)
        for region in (REGION, OTHER_REGION, WITNESS):
            founded = site.operator("region", "found", "--in", region)
            assert founded.returncode == 0, founded.stderr
        site.wait_ready()
        yield site
