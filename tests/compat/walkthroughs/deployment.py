"""Runs a walkthrough's commands unchanged, and checks the resulting nodes from outside.

The manuals' addresses exist only on the loopback interface of the shell's private network.
"""

import configparser
import dataclasses
import json
import pathlib
import shlex
import shutil

from compat.walkthroughs import blocks
from harness import debian
from harness.cluster import wait_until
from manual import commands
from manual.clusters import EU, US, WITNESS, Kms
from manual.shell import Job, Shell


@dataclasses.dataclass(frozen=True)
class Node:
    region: str
    number: int
    host: str

    @property
    def name(self) -> str:
        return f"{self.region}-node-{self.number}"


ONE_REGION = [Node(US, number, f"127.0.1.{number}") for number in (1, 2, 3)]
THREE_REGIONS = [
    *(Node(US, number, f"10.1.0.1{number}") for number in (1, 2, 3)),
    *(Node(EU, number, f"10.2.0.1{number}") for number in (1, 2, 3)),
    Node(WITNESS, 1, "10.3.0.11"),
]


class WalkthroughDeployment:
    def __init__(self, shell: Shell, nodes: list[Node]) -> None:
        self.shell, self.nodes = shell, nodes
        self.output = shell.cwd / "deployment"
        self.curl = debian.program("curl", "curl")
        self.jobs: dict[Node, Job] = {}
        # A person types slowly enough for an election to end. The releases' own tests also retry instead.
        shell.export(AWS_MAX_ATTEMPTS=8)

    def load(self, walkthrough: str) -> None:
        """Makes the walkthrough's commands pending, without the shell's usual replacement of hosts and paths."""
        self.shell.pending += commands.split(blocks.text(walkthrough))

    def paste(self, walkthrough: str) -> str:
        """Runs a walkthrough for one machine, where each server has a terminal of its own."""
        self.load(walkthrough)
        output, recovery = "", None
        while self.shell.pending:
            command = self.shell.pending.pop(0)
            if command.startswith("meridian server"):
                self._start(next(node for node in self.nodes if node.name in command), command)
                if recovery and len(self.jobs) == len(self.nodes):
                    self.shell.run(f"wait {recovery.pid}")
                    assert "Recovered." in recovery.log.read_text()
            elif command.startswith("meridian recover"):
                recovery = self._start_recovery(command)
            else:
                output += self.shell.run(command)
        return output

    def etc_meridian(self, node: Node) -> pathlib.Path:
        """Returns the directory that is /etc/meridian on the node's machine."""
        return self.shell.root / node.name / "etc" / "meridian"

    def paste_on_each_machine(self) -> None:
        """Runs the next command, which starts a server, in a mount namespace for each node."""
        command = self.shell.pending.pop(0)
        for node in self.nodes:
            self.shell.run(f"{debian.program('ip', 'iproute2')} address add {node.host}/32 dev lo")
            state = self.shell.root / node.name / "state"
            state.mkdir()
            script = f"""
                # The node must not find the data of a Meridian that is installed on the test machine.
                if [ -d /var/lib/meridian ]; then mount -n --bind {state} /var/lib/meridian; fi
                mount -n --bind {self.etc_meridian(node).parent} /etc
                exec {command}"""
            self._start(node, shlex.join(["unshare", "--mount", "sh", "-ec", script]))

    def lose_disks(self, *nodes: Node) -> None:
        for node in nodes:
            self.shell.stop(self.jobs.pop(node), "KILL")
            shutil.rmtree(self.output / node.name / "data")

    def use_operator_credentials(self) -> None:
        credentials = configparser.ConfigParser()
        credentials.read(self.output / "operator" / "credentials")
        self.shell.export(**{name.upper(): value for name, value in credentials["default"].items()})
        self.shell.export(CURL_CA_BUNDLE=self.output / "operator" / "api-ca.pem")

    def assert_works(self) -> None:
        """Every node is ready, and every data node decrypts what the first one encrypts with a new key."""
        for node in self.nodes:
            self._wait_for_200(node, "ready")
        clients = [NodeClient(self.shell, node) for node in self.nodes if node.region != WITNESS]
        for client in clients:
            client.wait_for_credential()
        first = clients[0]
        replicas = {client.node.region for client in clients} - {US}
        key = first.call("CreateKey", MultiRegion=bool(replicas))["KeyMetadata"]["KeyId"]
        for replica in replicas:
            first.call("ReplicateKey", KeyId=key, ReplicaRegion=replica)
        first.wait_enabled(key, US)
        ciphertext = first.encrypt(key)
        for client in clients:
            client.wait_enabled(key, client.node.region)
            assert client.decrypts(ciphertext, client.node.region), f"{client.node.name} cannot decrypt"

    def _start_recovery(self, command: str) -> Job:
        """The flag takes the place of typing the plan's id. The command then waits for the nodes."""
        plan = json.loads(self.shell.run(f"{command} --json", code=1))["plan"]["id"]
        job = self.shell.start(f"{command} --confirm {plan}")
        wait_until(lambda: "Copy each directory" in job.log.read_text(), f"the directories exist; see {job.log}")
        self.output = self.shell.cwd / "recovered"
        return job

    def _start(self, node: Node, command: str) -> None:
        self.jobs[node] = self.shell.start(command)
        self._wait_for_200(node, "health")

    def _wait_for_200(self, node: Node, path: str) -> None:
        probe = f"{self.curl} -s -m 10 -o /dev/null -w '%{{http_code}}' http://{node.host}:8102/{path}"
        job = self.jobs[node]

        def responds() -> bool:
            assert self.shell.attempt(f"kill -0 {job.pid}").code == 0, job.log.read_text()
            return self.shell.attempt(probe).stdout == "200"

        wait_until(responds, f"/{path} of {node.name} is 200; see {job.log}", 90, 0.3)


class NodeClient(Kms):
    """Sends every request to one node."""

    def __init__(self, shell: Shell, node: Node) -> None:
        super().__init__(shell)
        self.node = node

    def endpoint(self, region: str) -> str:
        return f"https://{self.node.host}:8101"

    def wait_for_credential(self) -> None:
        """Other Regions receive the credential from the identity home."""
        what = f"{self.node.name} accepts the credential"
        wait_until(lambda: "Keys" in self.attempt("ListKeys", self.node.region), what, every_s=0.3)
