"""A Region that a test restores as an operator would: files by hand, `meridian restore`, `meridian server`, `node add`.

It begins with the configurations of a local cluster that is gone, and has nothing of its disks."""

import json
import pathlib
import re
import shutil
import subprocess
import urllib.error
import urllib.request

from harness import settings
from harness.clients import kms
from harness.cluster import Cluster, meridian, wait_until
from harness.guest import free_address


class Restored:
    """Nodes of one Region, each a process of the test's."""

    def __init__(self, cluster: Cluster, region: str):
        self.host, self.region = cluster, region
        self.home = cluster.data_dir / region
        self.processes: dict[int, subprocess.Popen] = {}

    def configuration(self, node: int) -> pathlib.Path:
        return self.home / f"node-{node}" / "meridian.toml"

    def option(self, node: int, name: str) -> str:
        """The first value of this name: those of `[listen]` come before those of other sections."""
        return re.search(rf'^{name} = "(.*)"$', self.configuration(node).read_text(), re.MULTILINE)[1]

    def lose_disks(self, *nodes: int, keys: bool = True):
        """The data of these nodes, and the Region's root and signing keys."""
        for node in nodes:
            shutil.rmtree(self.home / f"node-{node}" / "data")
        for name in ("root.key", "signing.key") if keys else ():
            (self.home / name).unlink()

    def by_themselves(self, *nodes: int):
        """The supervisor is gone, and with it the way that connections took."""
        for node in nodes:
            path = self.configuration(node)
            lines = path.read_text().splitlines(keepends=True)
            path.write_text("".join(line for line in lines if not line.startswith("exit = ")))

    def move(self, *nodes: int):
        """To other addresses, of which every configuration knows."""
        moved = {self.option(node, name): free_address() for node in nodes for name in ("api", "cluster")}
        for node in nodes:
            path = self.configuration(node)
            text = path.read_text()
            for before, now in moved.items():
                text = text.replace(f'"{before}"', f'"{now}"')
            path.write_text(text)

    def restore(self, *arguments, node: int = 1, **options):
        return meridian("restore", *arguments, "--config", self.configuration(node), **options)

    def renew_identity(self, *arguments, nodes=(1,), **options) -> str:
        """Has `restore` say which command gives the Region a new identity, and runs it for every node."""
        refused = self.restore(*arguments, check=False, **options)
        command = re.search(r"sed -i '(s/[0-9a-f-]+/[0-9a-f-]+/)' ", refused.stderr)
        assert refused.returncode == 1 and command, refused.stderr
        for node in nodes:
            subprocess.run(["sed", "-i", command[1], self.configuration(node)], check=True)
        return command[1].split("/")[2]

    def start(self, node: int):
        command = [settings.BINARY, "server", "--config", self.configuration(node), "--stop-on-stdin-eof"]
        log = self.home / f"node-{node}" / "log" / "restored.log"
        with log.open("ab") as out:
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=out, stderr=out)

    def address(self, node: int) -> str:
        return self.option(node, "api")

    def is_ready(self, node: int) -> bool:
        try:
            with urllib.request.urlopen(f"http://{self.address(node)}/ready", timeout=2) as answer:
                return answer.status == 200
        except (urllib.error.URLError, OSError):
            return False

    def wait_ready(self, node: int, timeout_s: float = 60):
        log = self.home / f"node-{node}" / "log" / "restored.log"
        wait_until(lambda: self.is_ready(node), f"node {node} serves; see {log}", timeout_s)

    def operator(self, *arguments, **options):
        """A command to the Region, through its first node."""
        return meridian(*arguments, *self.host.operator_access(self.option(1, "cluster")), **options)

    def add(self, node: int):
        """Another node joins, with an empty disk."""
        self.start(node)
        addresses = ["--cluster-address", self.option(node, "cluster"), "--api-address", self.address(node)]
        self.operator("node", "add", node, *addresses)
        self.operator("node", "promote", node)
        self.wait_ready(node)

    def status(self) -> dict:
        return json.loads(self.operator("region", "status", "--json", check=False).stdout)[0]

    def client(self, node: int = 1):
        return kms(f"http://{self.address(node)}", self.region)

    def stop(self):
        for process in self.processes.values():
            process.stdin.close()
        for process in self.processes.values():
            try:
                process.wait(timeout=20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self.processes.clear()
