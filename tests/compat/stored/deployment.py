"""Runs the directory of a fixture with any release's binary and any clock."""

import abc
import json
import os
import pathlib
import subprocess
import tomllib
import urllib.request
from typing import Any, Self

from compat.stored.clock import Clock
from harness import clients
from harness.cluster import CommandFailed, wait_until

HOME, REPLICA, WITNESS = "us-east-1", "eu-west-1", "eu-central-1"
# A witness that joined the local cluster and was removed again.
REMOVED = "sa-east-1"
NODE = f"{HOME}-node-1"
# An absolute path to the fixture, wherever it is unpacked: it is the working directory of every process. From
# feature level 6, the state and the kit hold the absolute path of the backup location.
FIXTURE_ROOT = "/proc/self/cwd"


class Deployment(abc.ABC):
    """The processes of one directory. As a context manager, it starts and stops them."""

    regions: tuple[str, ...]

    def __init__(self, directory: pathlib.Path, binary: pathlib.Path, clock: Clock) -> None:
        self.directory, self.binary, self.clock = directory, binary.absolute(), clock
        self.log = directory.with_name(f"{directory.name}.log")
        self.environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
        # The temporary directory is on tmpfs on many systems.
        self.environment |= {"MERIDIAN_ALLOW_VOLATILE_DATA_DIR": "1", **clock.environment}
        self._process: subprocess.Popen[bytes] | None = None
        self._clients: dict[tuple[str, ...], Any] = {}

    @abc.abstractmethod
    def start(self) -> None:
        """Returns once every node serves."""

    @abc.abstractmethod
    def endpoint(self, region: str = HOME) -> str: ...

    @abc.abstractmethod
    def root(self) -> dict[str, str]:
        """Returns the credentials of the account's root."""

    @abc.abstractmethod
    def operator_flags(self) -> list[Any]: ...

    def run(self, *arguments: Any, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a `meridian` command. One that calls the KMS API reaches this deployment."""
        aws = {name.upper(): value for name, value in self.root().items()}
        aws |= {"AWS_ENDPOINT_URL": self.endpoint(), "AWS_REGION": HOME}
        result = subprocess.run(
            [self.binary, *map(str, arguments)],
            cwd=self.directory.parent,
            env=self.environment | aws,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        if check and result.returncode != 0:
            raise CommandFailed(result)
        return result

    def operator(self, *arguments: Any) -> Any:
        """Runs an operator's command against this deployment, and returns its JSON output."""
        return json.loads(self.run(*arguments, *self.operator_flags(), "--json").stdout)

    def client(self, service: str = "kms", region: str = HOME, credentials: dict[str, str] | None = None) -> Any:
        credentials = credentials or self.root()
        key = (service, region, self.endpoint(region), *credentials.values())
        if key not in self._clients:
            self._clients[key] = self.clock.client(service, self.endpoint(region), region, credentials)
        return self._clients[key]

    def stop(self) -> None:
        process, self._process = self._process, None
        if process:
            try:
                process.communicate(timeout=60)  # Closes its standard input.
            finally:
                process.kill()

    def kill(self) -> None:
        if self._process:
            self._process.kill()
        self.stop()

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _spawn(self, *arguments: Any) -> subprocess.Popen[bytes]:
        """The process ends with this one, however that ends: the ports of a fixture are needed again."""
        command = [str(self.binary), *map(str, arguments), "--stop-on-stdin-eof"]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                command,
                cwd=self.directory.parent,
                env=self.environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        return self._process


class LocalCluster(Deployment):
    """A directory of `meridian local up`."""

    regions = (HOME, REPLICA)

    def start(self, *flags: Any) -> None:
        process = self._spawn("local", "up", *flags, *self.operator_flags(), "--json")
        assert process.stdout and process.stdout.readline(), f"the cluster did not start:\n{self.log.read_text()}"

    def endpoint(self, region: str = HOME) -> str:
        return f"http://127.0.0.1:{json.loads((self.directory / 'cluster.json').read_text())['gateway']}"

    def root(self) -> dict[str, str]:
        return clients.CREDENTIALS

    def operator_flags(self) -> list[Any]:
        return ["--data-dir", self.directory]


class ProductionRegion(Deployment):
    """A Region of one node, in the layout of `meridian init`."""

    regions = (HOME,)
    # Whether the first start waits for `meridian region found`.
    needs_founding = False

    def __init__(self, directory: pathlib.Path, binary: pathlib.Path, clock: Clock, name: str = NODE) -> None:
        super().__init__(directory, binary, clock)
        self.name = name

    @property
    def config(self) -> pathlib.Path:
        return self.directory / self.name / "meridian.toml"

    def allow_plain_http(self) -> None:
        """Clients have the machine's clock, by which the certificate of the API will expire."""
        self.config.write_text(self.config.read_text().replace("plain_http = false", "plain_http = true"))

    def start(self) -> None:
        self.spawn()
        if self.needs_founding:
            self.needs_founding = False
            self.wait_for("health")
            self.run("region", "found", "--in", HOME, "--operator", self.directory / "operator")
        self.wait_for("ready")

    def spawn(self) -> None:
        """Starts the node, and does not wait for it."""
        self._spawn("server", "--config", self.config)

    def wait_for(self, probe: str) -> None:
        """Waits until `/health` or `/ready` succeeds."""

        def succeeds() -> bool:
            assert self._process and self._process.poll() is None, f"the node exited:\n{self.log.read_text()}"
            return self.probe(probe)

        wait_until(succeeds, f"/{probe} succeeds; see {self.log}")

    def probe(self, name: str) -> bool:
        try:
            with urllib.request.urlopen(f"{self.endpoint()}/{name}", timeout=5):
                return True
        except OSError:
            return False

    def endpoint(self, region: str = HOME) -> str:
        return f"http://{self._settings()['member'][0]['api']}"

    def root(self) -> dict[str, str]:
        credential = self._settings()["credential"][0]
        return {f"aws_{name}": credential[name] for name in ("access_key_id", "secret_access_key")}

    def account(self) -> str:
        return self._settings()["credential"][0]["account"]

    def operator_flags(self) -> list[Any]:
        files = self.directory / "operator"
        identity = ["--ca", files / "ca.pem", "--cert", files / "operator.pem", "--key-file", files / "operator.key"]
        return ["--admin", self.admin_address(), *identity]

    def admin_address(self) -> str:
        return self._settings()["member"][0]["cluster"]

    def _settings(self) -> dict[str, Any]:
        return tomllib.loads(self.config.read_text())


def assert_at_floor(deployment: Deployment, *regions: str) -> None:
    """A Region that serves has raised its level by itself."""
    for region in regions:

        def level(region: str = region) -> Any:
            return deployment.operator("region", "upgrade", "--in", region)["level"]

        assert wait_until(level, f"{region} has a leader") >= 8
