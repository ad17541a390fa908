"""A deployment of production processes whose nodes, Regions and offline keys change."""

import configparser
import dataclasses
import errno
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import time
import tomllib
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Self

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from harness import releases, settings, settled
from harness.cluster import wait_until

EAST, WEST, WITNESS, SOUTH = "us-east-1", "eu-west-1", "eu-central-1", "ap-south-1"
SESSION = boto3.session.Session()
AccessKey = tuple[str, ...]


def claim_subnets() -> Iterator[str]:
    """Yields networks of loopback that no other deployment has for as long as the iterator lives."""
    # Not from the seed: tests with one seed run at the same time.
    draw = random.SystemRandom()
    while True:
        subnet = f"127.{draw.randrange(150, 250)}.{draw.randrange(240)}"
        with socket.socket(type=socket.SOCK_DGRAM) as claim:
            try:
                claim.bind((f"{subnet}.1", 8101))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                yield subnet


def outcome(call: Callable[..., Any], **request: Any) -> str:
    """Returns "ok", or the error's code."""
    try:
        call(**request)
    except ClientError as error:
        return error.response["Error"]["Code"]
    except BotoCoreError as error:
        return type(error).__name__
    return "ok"


def execute(command: list[str], environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=240, check=False
    )


def findings(plan: Any) -> set[tuple[str, str, str]]:
    return {(lost["region"], it["kind"], it["item"]) for lost in plan["lost"] for it in lost["findings"]}


def until(expected: str, call: Any, **request: Any) -> None:
    seen = [""]

    def is_expected() -> bool:
        seen[0] = outcome(call, **request)
        return seen[0] == expected

    try:
        wait_until(is_expected, expected)
    except AssertionError:
        raise AssertionError(f"{call.__name__} at {call.__self__.meta.endpoint_url}: {seen[0]}") from None


@dataclasses.dataclass(eq=False)
class Node:
    directory: pathlib.Path
    process: subprocess.Popen | None = None

    def __post_init__(self) -> None:
        self.config = self.directory / "meridian.toml"
        parsed = tomllib.loads(self.config.read_text())
        self.region, self.number = parsed["region"], parsed["node"]
        self.host = parsed["listen"]["api"].rsplit(":", 1)[0]
        self.address = f"{self.host}:9101"

    def is_ready(self) -> bool:
        try:
            with urllib.request.urlopen(f"http://{self.host}:8102/ready", timeout=5):
                return True
        except OSError:
            return False

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()


class Production:
    """Use it as a context manager. `sizes` gives the number of nodes of each Region."""

    def __init__(
        self,
        root: pathlib.Path,
        sizes: dict[str, int] | None = None,
        *flags: Any,
        binary: pathlib.Path = settings.BINARY,
        scheduled_backups: bool = True,
        settle: bool = True,
    ) -> None:
        self.root, self.binary = root, binary
        # The Regions whose nodes run another program than the commands.
        self.binaries: dict[str, pathlib.Path] = {}
        self.execute: Callable[[list[str], dict[str, str]], subprocess.CompletedProcess[str]] = execute
        # Earlier releases lack some of the barrier's metrics.
        self.settles = settle and binary == settings.BINARY
        subnets = claim_subnets()
        self.hosts = (f"{subnet}.{n}" for subnet in subnets for n in range(1, 255))
        self.names = itertools.count(1)
        self.backups = root / "backups"
        self.backups.mkdir()
        self.passphrase = root / "passphrase"
        self.passphrase.touch(0o600)
        self.passphrase.write_text("correct horse battery staple\n")
        self.output = root / "deployment"
        self.operator, self.authority = self.output / "operator", self.output / "authority"
        self.kit = self.authority / "recovery.kit"
        sites = ["--backup-to", self.backups] if scheduled_backups else []
        if not scheduled_backups and binary == settings.BINARY and "--backup-to" not in flags:
            sites = ["--no-backups"]
        for region, size in (sizes or {EAST: 1, WEST: 1, WITNESS: 1}).items():
            sites += ["--witness" if region == WITNESS else "--region", self.placed(region, size)]
        made = self.json("init", "--output", self.output, *sites, *flags)
        self.nodes = [Node(self.output / node["folder"]) for node in made["nodes"]]
        self.has_tickets = any(self.output.glob("*/founding-ticket"))
        self.started: list[Node] = []
        # Clients keep what `init` gave them, whatever happens to the deployment.
        self.bundle = shutil.copy(self.operator / "api-ca.pem", root)
        profiles = configparser.ConfigParser()
        profiles.read(self.operator / "credentials")
        self.root_key = tuple(profiles["default"].values())
        self.clients: dict[tuple[str, ...], Any] = {}

    def __enter__(self) -> Self:
        try:
            self.start(*self.nodes, wait=False)
            # The `init` of some earlier releases leaves a ticket, with which nodes found their Region.
            if not self.has_tickets:
                self.found(*self.regions())
            self.wait_ready(*self.nodes)
            if self.settles:
                self.settle()
            for region in self.data_regions():
                until("ok", self.kms(region).list_keys)
                if not self.settles:
                    wait_until(lambda region=region: self.view(region)["identity"]["ready"], "the identity key")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.started:
            node.kill()

    def found(self, *regions: str, check: bool = True) -> None:
        for region in regions:
            wait_until(lambda region=region: region in self.run("region", "status", check=False).stdout, region)
            self.run("region", "found", "--in", region, check=check)

    def path(self, name: str) -> pathlib.Path:
        return self.root / f"{next(self.names)}-{name}"

    def placed(self, region: str, size: int = 1) -> str:
        return f"{region}={','.join(itertools.islice(self.hosts, size))}"

    def command(self, *arguments: object, operator: pathlib.Path | None = None) -> tuple[list[str], dict[str, str]]:
        """Returns the words and the environment of an operator's command."""
        environment = {**os.environ, "MERIDIAN_OPERATOR": str(operator or self.operator)}
        return [str(word) for word in (self.binary, *arguments)], environment

    def run(
        self,
        *arguments: object,
        check: bool = True,
        operator: pathlib.Path | None = None,
        variables: dict[str, str] | None = None,
    ) -> subprocess.CompletedProcess[str]:
        command, environment = self.command(*arguments, operator=operator)
        environment |= variables or {}
        done = self.execute(command, environment)
        assert not (check and done.returncode), f"{' '.join(command)}\n{done.stdout}{done.stderr}"
        return done

    def api_variables(self) -> dict[str, str]:
        name, secret = self.root_key
        return {"AWS_ACCESS_KEY_ID": name, "AWS_SECRET_ACCESS_KEY": secret, "AWS_CA_BUNDLE": str(self.bundle)}

    def json(self, *arguments: object, **options: Any) -> Any:
        done = self.run(*arguments, "--json", **options)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def fails(self, *arguments: object, **options: Any) -> str:
        done = self.run(*arguments, check=False, **options)
        assert done.returncode == 1, done.stdout + done.stderr
        return done.stdout + done.stderr

    def at(self, node: Node, operator: pathlib.Path | None = None) -> list[object]:
        """Returns the flags that send a command to one node."""
        files = operator or self.operator
        identity = ["--cert", files / "operator.pem", "--key-file", files / "operator.key"]
        return ["--admin", node.address, "--ca", self.operator / "ca.pem", *identity]

    def start(self, *nodes: Node, wait: bool = True, flags: Sequence[Any] = ()) -> None:
        environment = {**os.environ, "MERIDIAN_ROOT_KEY_PASSPHRASE_FILE": str(self.passphrase)}
        for node in nodes:
            with (self.root / f"{node.region}-{node.host}.log").open("ab") as log:
                binary = self.binaries.get(node.region, self.binary)
                releases.adapt_configuration(node.config, binary)
                command: list[Any] = [binary, "server", "--stop-on-stdin-eof", "--config", node.config, *flags]
                node.process = subprocess.Popen(command, stderr=log, stdin=subprocess.PIPE, env=environment)
            self.started.append(node)
        if wait:
            self.wait_ready(*nodes)

    def hold_at_level(self, level: int, *regions: str) -> None:
        """Has the previous release found and run these Regions at a level that this build does not serve at."""
        self.settles = False
        for node in self.of(*regions):
            self.binaries[node.region] = releases.binary(releases.LATEST)
            node.config.write_text(f"{node.config.read_text()}\n[local]\nknows_level = {level}\n")

    def restart(self, *nodes: Node, binary: pathlib.Path = settings.BINARY) -> None:
        """Restarts the nodes one by one, as a rollout does, with every level that `binary` knows."""
        for node in nodes:
            assert node.process
            node.process.terminate()
            node.process.wait(timeout=30)
            node.config.write_text(re.sub(r"knows_level = \d+\n", "", node.config.read_text()))
            self.binaries[node.region] = binary
            self.start(node)

    def wait_ready(self, *nodes: Node) -> None:
        for node in nodes:
            wait_until(node.is_ready, f"{node.directory} serves at {node.host}")

    def settle(self) -> None:
        nodes = [settled.WatchedNode(node.region, f"{node.host}:8102", node.directory / "data") for node in self.nodes]
        settled.wait(nodes, lambda: list(self.views().values()))

    def of(self, *regions: str) -> list[Node]:
        return [node for node in self.nodes if node.region in regions]

    def regions(self) -> list[str]:
        return sorted({node.region for node in self.nodes})

    def data_regions(self) -> list[str]:
        return [region for region in self.regions() if region != WITNESS]

    def kill(self, *regions: str) -> None:
        for node in self.of(*regions):
            node.kill()

    def client(self, service: str, place: str | Node, access_key: AccessKey | None = None) -> Any:
        node = self.of(place)[0] if isinstance(place, str) else place
        name, secret, *token = access_key or self.root_key
        key = (service, node.host, name, secret)
        if key not in self.clients:
            self.clients[key] = SESSION.client(
                service,
                node.region,
                endpoint_url=f"https://{node.host}:8101",
                verify=str(self.bundle),
                aws_access_key_id=name,
                aws_secret_access_key=secret,
                aws_session_token=next(iter(token), None),
                config=Config(retries={"total_max_attempts": 1}),
            )
        return self.clients[key]

    def kms(self, place: str | Node, access_key: AccessKey | None = None) -> Any:
        return self.client("kms", place, access_key)

    def views(self) -> dict[str, Any]:
        return {view["region"]: view for view in self.json("region", "status", check=False)}

    def view(self, region: str) -> Any:
        return self.views()[region]

    def alarms(self) -> str:
        return "\n".join(alarm for view in self.views().values() for alarm in view["alarms"])

    def create_key(self, region: str, *replicas: str) -> str:
        key = self.kms(region).create_key(MultiRegion=bool(replicas))["KeyMetadata"]["KeyId"]
        for replica in replicas:
            self.replicate(key, region, replica)
        return key

    def replicate(self, key: str, primary: str, replica: str) -> None:
        until("ok", self.kms(primary).replicate_key, KeyId=key, ReplicaRegion=replica)
        describe = self.kms(replica).describe_key
        until("ok", describe, KeyId=key)
        wait_until(lambda: describe(KeyId=key)["KeyMetadata"]["Enabled"], f"{key} is enabled in {replica}")

    def encrypt(self, region: str, key: str) -> bytes:
        return self.kms(region).encrypt(KeyId=key, Plaintext=key)["CiphertextBlob"]

    def rotate(self, key: str, primary: str) -> None:
        def current() -> str:
            return self.kms(primary).describe_key(KeyId=key)["KeyMetadata"]["CurrentKeyMaterialId"]

        before = current()
        until("ok", self.kms(primary).rotate_key_on_demand, KeyId=key)
        wait_until(lambda: current() != before, f"the rotation of {key}")

    def create_user(self, home: str, regions: Sequence[str] = ()) -> tuple[str, AccessKey]:
        """Returns the name and the access key of a user, once it can call KMS in `regions`, by default in all."""
        iam, name = self.client("iam", home), f"user-{next(self.names)}"
        until("ok", iam.create_user, UserName=name)
        policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:*", "Resource": "*"}]}
        iam.put_user_policy(UserName=name, PolicyName="kms", PolicyDocument=json.dumps(policy))
        made = iam.create_access_key(UserName=name)["AccessKey"]
        access_key = made["AccessKeyId"], made["SecretAccessKey"]
        for region in regions or self.data_regions():
            until("ok", self.kms(region, access_key).list_keys)
        return name, access_key

    def new_operator(self) -> pathlib.Path:
        directory = self.path("operator")
        self.run("cert", "operator", "--ca-dir", self.authority, "--output", directory)
        for name in ("ca.pem", "nodes.json"):
            shutil.copy(self.operator / name, directory)
        return directory

    def back_up(self, *regions: str) -> None:
        for region in regions or self.data_regions():
            self.run("backup", "create", "--in", region, "--output", self.backups)

    def wait_for_backups(self) -> None:
        began = time.monotonic()

        def are_current() -> bool:
            elapsed_ms = (time.monotonic() - began) * 1000
            views = self.views()
            backups = [views[region]["backup"] for region in self.data_regions()]
            return all(backup and backup["age_ms"] < elapsed_ms for backup in backups)

        wait_until(are_current, "the backups have every change", every_s=0.5)

    def grow(self, region: str) -> Node:
        node, command = self.start_new_node(region)
        self.run(*command)
        self.wait_ready(node)
        return node

    def start_new_node(self, region: str) -> tuple[Node, list[str]]:
        """Returns an empty node, and the command that adds it."""
        directory = self.path("node")
        number = max(node.number for node in self.started if node.region == region) + 1
        like = ["--like", self.of(region)[0].directory, "--host", next(self.hosts)]
        prepared = self.json("node", "prepare", number, *like, "--kit", self.kit, "--output", directory)
        node = Node(directory)
        self.start(node, wait=False)
        self.nodes.append(node)
        return node, prepared["next"].split()[1:]

    def add_region(self, region: str) -> None:
        """Follows the manual."""
        directory, host, model = self.path(region), next(self.hosts), self.of(EAST)[0]
        self.run("region", "prepare", region, "--output", directory, "--ca-dir", self.authority, "--nodes", 1)
        invite = ["region", "invite", directory, "--in", EAST, "--node", f"{host}:9101"]
        invite += ["--output", directory / "invitation.json"]
        wait_until(lambda: "still a member" not in self.run(*invite, check=False).stderr, "the keys have dropped it")
        self.run(*invite)
        if self.run("cert", "api", host, "--ca-dir", self.authority, "--output", directory, check=False).returncode:
            # The API authority of 01c2dc39 covers only the first hosts.
            self.run("cert", "api-authority", host, "--output", directory)
            self.run("cert", "api", host, "--ca-dir", directory, "--output", directory)
            self.bundle = pathlib.Path(self.bundle)
            self.bundle.write_text((directory / "api-ca.pem").read_text() + self.bundle.read_text())
        for ending in ("pem", "key"):
            (directory / f"node-1.{ending}").rename(directory / f"node.{ending}")
        shutil.copy(self.operator / "ca.pem", directory)
        shutil.copy(self.operator / "backup.key.pub", directory)
        text = re.sub(r"\[\[(voter|member)]]\n(.+\n)*", "", model.config.read_text()).replace(model.host, host)
        text = re.sub(r"(?m)^(region|incarnation|invitation|node|issuer|secret_access_key) = .*\n", "", text)
        incarnation = json.loads((directory / "region.json").read_text())["incarnation"]
        (directory / "meridian.toml").write_text(
            f'region = "{region}"\nnode = 1\nincarnation = "{incarnation}"\ninvitation = "invitation.json"\n{text}\n'
            f'[[member]]\nid = 1\ncluster = "{host}:9101"\napi = "{host}:8101"\n'
        )
        node = Node(directory)
        self.nodes.append(node)
        self.start(node, wait=False)
        self.run("region", "found", "--in", region)
        wait_until(lambda: self.view(region)["directory"]["votes"], f"{region} votes")
        until("ok", self.kms(region).list_keys)
        wait_until(lambda: self.view(region)["identity"]["ready"], "the identity key")

    def replace_authority(self, register_between: bool = False, flags: Sequence[str] = ()) -> str:
        output = self.path("authority")
        command = ["kit", "replace", "--kit", self.kit, "--output", output, *flags]
        assert "Copy the files" in (said := self.fails(*command)), said
        if register_between:
            self.run("kit", "register", "--kit", output / "recovery.kit")
        for node in self.nodes:
            for new in (output / f"{node.region}-node-{node.number}").iterdir():
                install(new, node.directory)
        said = self.run(*command, "--confirm", "retire").stdout
        self.kit, self.operator, self.authority = output / "recovery.kit", output / "operator", output / "authority"
        self.run("kit", "unpack", "--kit", self.kit, "--output", self.authority)
        return said

    def recover_command(self, *lost: str, flags: Sequence[Any] = ()) -> list[object]:
        command = ["recover", self.backups, "--kit", self.kit, *flags]
        return command + [word for site in lost for word in ("--lost", site)]

    def recover(self, *lost: str, flags: Sequence[Any] = (), can_back_up: bool = True) -> Any:
        """Recovers `REGION` or `REGION=HOSTS`, and returns the plan that was confirmed."""
        output = self.path("recovered")
        command = [*self.recover_command(*lost, flags=flags), "--output", output]
        plan = self.json(*command, check=False)["plan"]
        self.run(*command, "--confirm", plan["id"], "--no-wait")
        self.adopt(output)
        assert self.json(*command, "--timeout", "90s", check=can_back_up)["status"] == "verified"
        return plan

    def adopt(self, output: pathlib.Path) -> None:
        """Starts the nodes that `recover` has written."""
        new = [Node(directory) for directory in sorted(output.glob("*-node-*"))]
        self.nodes = [node for node in self.nodes if all(node.region != it.region for it in new)] + new
        self.operator = output / "operator"
        self.start(*new, wait=False)


def install(file: pathlib.Path, directory: pathlib.Path) -> None:
    """Replaces a running node's file atomically."""
    pathlib.Path(shutil.copy(file, directory / "incoming")).rename(directory / file.name)
