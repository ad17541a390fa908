"""The clusters that the manual's pages assume, started inside a `Shell` and its private network."""

import base64
import configparser
import json
import pathlib
import re
import shlex
import shutil
import tomllib
from typing import Any

from harness import debian, settings
from harness.cluster import wait_until
from manual.shell import Job, Shell

US, EU, AP = settings.REGIONS
WITNESS = "eu-central-1"
# The loopback forms of the manual's example networks. Node N has the address NETWORK.(10 + N).
NETWORKS = {US: "127.1.0", EU: "127.2.0", AP: "127.3.0", WITNESS: "127.3.0", "ap-south-1": "127.4.0"}
PLAINTEXT = base64.b64encode(b"hello").decode()


class Kms:
    """Calls KMS with the shell's endpoint and credentials."""

    def __init__(self, shell: Shell) -> None:
        self.shell = shell
        self.curl = debian.program("curl", "curl")

    def endpoint(self, region: str) -> str:
        return "$AWS_ENDPOINT_URL_KMS"

    def attempt(self, operation: str, region: str = US, **parameters: Any) -> dict:
        """Returns the response. For an error, it has the code in `__type`."""
        response = self.shell.run(
            f'{self.curl} -sS --aws-sigv4 aws:amz:{region}:kms -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"'
            f" -H 'X-Amz-Target: TrentService.{operation}' -H 'Content-Type: application/x-amz-json-1.1'"
            f" -d {shlex.quote(json.dumps(parameters))} {self.endpoint(region)}"
        )
        return json.loads(response or "{}")

    def call(self, operation: str, region: str = US, **parameters: Any) -> dict:
        response = self.attempt(operation, region, **parameters)
        assert "__type" not in response, response
        return response

    def create_key(self, primary: str = US, *replicas: str, alias: str = "") -> str:
        key = self.call("CreateKey", primary, MultiRegion=bool(replicas))["KeyMetadata"]["KeyId"]
        for replica in replicas:
            self.replicate(key, primary, replica)
        if alias:
            self.call("CreateAlias", primary, AliasName=f"alias/{alias}", TargetKeyId=key)
        return key

    def replicate(self, key: str, primary: str, replica: str) -> None:
        self.call("ReplicateKey", primary, KeyId=key, ReplicaRegion=replica)
        self.wait_enabled(key, replica)

    def wait_enabled(self, key: str, region: str) -> None:
        def is_enabled() -> bool:
            return self.attempt("DescribeKey", region, KeyId=key).get("KeyMetadata", {}).get("KeyState") == "Enabled"

        wait_until(is_enabled, f"{key} is enabled in {region}", every_s=0.3)

    def members(self, key: str, region: str) -> list[str]:
        """Returns the key's Regions, the primary first."""
        members = self.call("DescribeKey", region, KeyId=key)["KeyMetadata"]["MultiRegionConfiguration"]
        return [member["Region"] for member in (members["PrimaryKey"], *members["ReplicaKeys"])]

    def encrypt(self, key: str, region: str = US) -> str:
        return self.call("Encrypt", region, KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]

    def decrypts(self, ciphertext: str, region: str = US) -> bool:
        return self.attempt("Decrypt", region, CiphertextBlob=ciphertext).get("Plaintext") == PLAINTEXT


def local_cluster(shell: Shell, *regions: str, flags: str = "") -> Kms:
    """Starts one node per Region, and points the shell at the cluster."""
    shell.run(f"meridian local up --detach --nodes 1 --regions {','.join(regions)} {flags}")
    shell.run('eval "$(meridian local env)"')
    return Kms(shell)


class Deployment(Kms):
    """The nodes of `meridian init --output deployment`. Requests go to each Region's first node."""

    def __init__(self, shell: Shell) -> None:
        super().__init__(shell)
        self.home = shell.cwd / "deployment"
        self.jobs: dict[tuple[str, int], Job] = {}
        credentials = configparser.ConfigParser()
        credentials.read(self.home / "operator" / "credentials")
        shell.export(**{name.upper(): value for name, value in credentials["default"].items()})
        ca = self.home / "operator" / "api-ca.pem"
        shell.export(MERIDIAN_OPERATOR=self.home / "operator", AWS_CA_BUNDLE=ca, CURL_CA_BUNDLE=ca)
        shell.export(AWS_ENDPOINT_URL=self.endpoint(US), AWS_DEFAULT_REGION=US)
        shell.run("ln -s deployment/* .")

    @classmethod
    def generate(cls, shell: Shell, node_counts: dict[str, int]) -> "Deployment":
        command = "meridian init --output deployment --no-backups"
        for region, count in node_counts.items():
            hosts = ",".join(host(region, node) for node in range(1, count + 1))
            command += f" --{'witness' if region == WITNESS else 'region'} {region}={hosts}"
        shell.run(command)
        return cls(shell)

    def found(self) -> "Deployment":
        """Starts every node, and returns when all data Regions accept the credential."""
        for directory in self.home.glob("*-node-*"):
            region, number = directory.name.split("-node-")
            self.start(region, int(number))
        self.shell.run("meridian region found")
        for region, node in self.jobs:
            self.wait_ready(region, node)
        # The identity key is replicated seconds later. Until then, the identity home cannot move.
        for region in {region for region, _ in self.jobs} - {WITNESS, US}:
            self.shell.wait_for(f"""meridian region registers --in {region} --json | grep '"{region}"'""")
        return self

    def endpoint(self, region: str) -> str:
        return f"{'https' if 'api_tls' in self.settings(region) else 'http'}://{host(region, 1)}:8101"

    def directory(self, region: str, node: int = 1) -> pathlib.Path:
        return self.home / f"{region}-node-{node}"

    def configuration(self, region: str, node: int = 1) -> pathlib.Path:
        return self.directory(region, node) / "meridian.toml"

    def settings(self, region: str, node: int = 1) -> dict:
        return tomllib.loads(self.configuration(region, node).read_text())

    def edit(self, region: str, node: int, pattern: str, replacement: str) -> None:
        """Replaces a regular expression in a node's configuration."""
        text, count = re.subn(pattern, replacement, self.configuration(region, node).read_text(), flags=re.MULTILINE)
        assert count, f"the configuration has no match for {pattern}"
        self.shell.write(self.configuration(region, node), text)

    def append(self, region: str, node: int, tables: str) -> None:
        self.edit(region, node, r"\Z", f"\n{tables}")

    def remove_tables(self, region: str, node: int, name: str) -> None:
        self.edit(region, node, rf"^\[+{name}\]+\n(\w.*\n)*", "")

    def copy_node(self, template: str, region: str, node: int, certificates: str) -> None:
        """Configures a new node like the first one of the Region `template`, without TLS for clients."""
        directory = self.directory(region, node)
        shutil.copytree(self.directory(template), directory, ignore=shutil.ignore_patterns("data", "issuer.*", "api.*"))
        for suffix in ("pem", "key"):
            shutil.copy(self.shell.cwd / certificates / f"node-{node}.{suffix}", directory / f"node.{suffix}")
        self.edit(region, node, r"^region = .*\nnode = 1", f'region = "{region}"\nnode = {node}')
        self.edit(region, node, r"^issuer = .*\n", "")
        self.remove_tables(region, node, "(api_tls|listen)")
        self.append(region, node, f'[listen]\nhealth = "{host(region, node)}:8102"\n{_addresses(region, node)}')

    def add_member(self, region: str, node: int, member: int) -> None:
        self.append(region, node, f"[[member]]\nid = {member}\n{_addresses(region, member)}")

    def install_invitation(self, region: str, node: int = 1) -> None:
        """Gives a node the files of `region prepare`, and the invitation."""
        self.shell.run(f"cp {region}/root.key {region}/signing.key invitation.json {self.directory(region, node)}")
        incarnation = self.shell.json(f"cat {region}/region.json")["incarnation"]
        self.remove_tables(region, node, "voter")
        self.edit(region, node, r"^incarnation = .*", f'incarnation = "{incarnation}"\ninvitation = "invitation.json"')

    def start(self, region: str, node: int = 1) -> None:
        job = self.shell.start(f"meridian server --config {self.configuration(region, node)}")
        self.jobs[region, node] = job
        self.shell.wait_for(f"{self.probe(region, node, 'health')} || ! kill -0 {job.pid}")
        assert self.shell.attempt(f"kill -0 {job.pid}").code == 0, job.log.read_text()

    def stop(self, region: str, node: int = 1) -> None:
        self.shell.stop(self.jobs.pop((region, node)))

    def lose_disk(self, region: str, node: int = 1) -> None:
        self.shell.stop(self.jobs.pop((region, node)), "KILL")
        shutil.rmtree(self.directory(region, node) / self.settings(region, node)["data_dir"])

    def probe(self, region: str, node: int, path: str) -> str:
        return f"{self.curl} -fsS http://{host(region, node)}:8102/{path}"

    def wait_ready(self, region: str, node: int = 1) -> None:
        self.shell.wait_for(self.probe(region, node, "ready"))
        if region != WITNESS and node == 1:
            wait_until(lambda: "Keys" in self.attempt("ListKeys", region), f"{region} has the credential", every_s=0.3)


def host(region: str, node: int) -> str:
    return f"{NETWORKS[region]}.{10 + node}"


def _addresses(region: str, node: int) -> str:
    return f'cluster = "{host(region, node)}:9101"\napi = "{host(region, node)}:8101"\n'
