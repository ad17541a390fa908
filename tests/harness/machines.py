"""Machines with addresses of their own on this one: the folders of `meridian init`, each started by a process of the test."""

import configparser
import json
import pathlib
import signal
import subprocess
import tomllib
import urllib.error
import urllib.request

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import releases, settings, settled
from harness.cluster import meridian, wait_until


class Machines:
    """The nodes of a deployment by the names of their folders, such as `us-east-1-node-1`."""

    def __init__(self, output: pathlib.Path, *sites: str):
        self.output = output
        is_release = pathlib.Path(settings.BINARY).parent.name in releases.COMMITS
        backups = [] if is_release or any(str(word).startswith("--backup-to") for word in sites) else ["--no-backups"]
        made = json.loads(meridian("init", "--output", output, *sites, *backups, "--json").stdout)
        self.hosts = {node["folder"]: node["host"] for node in made["nodes"]}
        self.unfounded = {node.split("-node-")[0] for node in self.hosts}
        self.running: dict[str, subprocess.Popen] = {}

    def configuration(self, node: str) -> pathlib.Path:
        return self.output / node / "meridian.toml"

    def configure(self, node: str, text: str):
        """Adds tables to its configuration."""
        path = self.configuration(node)
        path.write_text(f"{path.read_text()}\n{text}\n")

    def account(self) -> str:
        return tomllib.loads(self.configuration(next(iter(self.hosts))).read_text())["credential"][0]["account"]

    def log(self, node: str) -> str:
        return (self.output / f"{node}.log").read_text()

    def start(self, node: str, binary: pathlib.Path = settings.BINARY):
        releases.adapt_configuration(self.configuration(node), binary)
        with (self.output / f"{node}.log").open("ab") as log:
            command = [binary, "server", "--config", self.configuration(node)]
            self.running[node] = subprocess.Popen(command, stderr=log, stdin=subprocess.DEVNULL, cwd="/")

    def stop(self, node: str) -> int:
        process = self.running.pop(node)
        process.send_signal(signal.SIGTERM)
        return process.wait(timeout=30)

    def kill(self, *nodes: str):
        for node in nodes:
            self.running[node].kill()
        for node in nodes:
            self.running.pop(node).wait(timeout=30)

    def is_ready(self, node: str) -> bool:
        try:
            with urllib.request.urlopen(f"http://{self.hosts[node]}:8102/ready", timeout=2) as answer:
                return answer.status == 200
        except (urllib.error.URLError, OSError):
            return False

    def found(self):
        """Founds each Region the first time that all its nodes run."""
        for region in sorted(self.unfounded):
            nodes = [node for node in self.hosts if node.startswith(f"{region}-node-")]
            if all(node in self.running for node in nodes):
                self.unfounded.remove(region)
                # `init` of an earlier release leaves the founding to the first node.
                if not tomllib.loads(self.configuration(nodes[0]).read_text()).get("bootstrap"):
                    self.operator("region", "found", "--in", region)

    def wait_ready(self, *nodes: str, timeout_s: float = 60):
        self.found()
        for node in nodes or self.hosts:
            wait_until(lambda node=node: self.is_ready(node), f"{node} serves: {self.log(node)[-2000:]}", timeout_s)

    def settle(self):
        """Waits until every node serves, and has done its background work."""
        self.wait_ready()
        nodes = [
            settled.WatchedNode(node.split("-node-")[0], f"{host}:8102", self.output / node / "data")
            for node, host in self.hosts.items()
        ]
        settled.wait(nodes, lambda: json.loads(self.operator("region", "status", "--json", check=False).stdout or "[]"))

    def operator(self, *arguments, **options):
        """An operator's command, with the folder that is made for it."""
        return meridian(*arguments, "--operator", self.output / "operator", **options)

    def kms(self, node: str, attempts: int = 1):
        """A client of one node, with the credential of the account's root."""
        credentials = configparser.ConfigParser()
        credentials.read(self.output / "operator" / "credentials")
        return boto3.session.Session(region_name=node.split("-node-")[0], **credentials["default"]).client(
            "kms",
            endpoint_url=f"https://{self.hosts[node]}:8101",
            verify=str(self.output / "operator" / "api-ca.pem"),
            config=Config(retries={"total_max_attempts": attempts, "mode": "standard"}),
        )

    def knows_root(self, node: str) -> bool:
        try:
            return bool(self.kms(node).list_keys())
        except ClientError as error:
            assert error.response["Error"]["Code"] == "UnrecognizedClientException", error
            return False

    def end(self):
        for process in self.running.values():
            process.terminate()
        for process in self.running.values():
            try:
                process.wait(timeout=30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self.running.clear()
