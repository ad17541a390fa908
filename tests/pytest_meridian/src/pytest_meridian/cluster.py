"""Regions of real processes on free ports of this machine, driven by the `meridian` program.

`meridian local up` runs as a child whose standard input is a pipe from here. However this process ends, that pipe ends
with it; the child kills its nodes, deletes their data and goes.
"""

import collections
import contextlib
import functools
import http.client
import json
import os
import shutil
import subprocess
import sysconfig
import tempfile
import threading
from collections.abc import Iterator, Sequence
from typing import Any

import boto3
import botocore.loaders
import botocore.session
from botocore.config import Config

from pytest_meridian import binary
from pytest_meridian.chaos import Chaos, FaultTarget, regions_named
from pytest_meridian.redirect import PluginRegion
from pytest_meridian.roles import assume_new_role
from pytest_meridian.sessions import CachingLoader
from pytest_meridian.waiting import wait_until

REGIONS = ("us-east-1", "eu-west-1", "ap-southeast-2")
CREDENTIALS = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
KEPT_LINES = 200
END_TIMEOUT_S = 30
READY_TIMEOUT_S = 90
COMMAND_TIMEOUT_S = 300
MEMORY_DIRECTORY = "/dev/shm"
# A container has only 64 MiB there, and a node stops serving when its disk is nearly full.
MIN_FREE_MEMORY_BYTES = 2 << 30


class ClusterError(Exception):
    """A cluster did not start, or a command was refused; carries what the program printed."""


class Cluster:
    """A running cluster. Use it as a context manager, or call `close`."""

    def __init__(
        self,
        regions: Sequence[str] = REGIONS,
        nodes: int = 1,
        witness: str | None = None,
        meridian: str | os.PathLike | None = None,
        env: dict[str, str] | None = None,
        keep: bool = False,
        start_timeout_s: int = 120,
        add_regions: bool = False,
        services: str | None = None,
        emulator: str | None = None,
        drop_in: bool = False,
        strict: bool = False,
    ):
        """Starts `nodes` nodes in each Region and returns when all serve.

        `witness` adds a Region of one node that votes and holds no key material. `env` is for the nodes, for example
        `MERIDIAN_QUOTAS`. `keep` leaves the directory behind, with every node's log. With `add_regions`, any Region
        is added when a request first names it. `services` is the URL of an emulator, whose services the cluster then
        serves too; `emulator` is the command that starts one. `drop_in` and `strict` are as for `local up`.
        """
        self.regions = tuple(regions)
        self.services = services
        self.drop_in = drop_in or bool(emulator)
        self.has_emulator = bool(services or emulator)
        self.meridian = binary.find(meridian)
        self.data_dir = tempfile.mkdtemp(prefix="meridian-", dir=None if keep else _memory_directory())
        self._keep = keep
        self.adds_regions = add_regions
        #: The ids of the faults that a request must have matched when the test ends.
        self.unchecked_faults: list[int] = []
        #: The Regions that each of the test's faults names.
        self.fault_targets: set[FaultTarget] = set()
        #: For each Region, the KMS requests of other processes before the first of those faults.
        self.children_before_faults: dict[str, int] | None = None
        #: The Regions whose faults the test's program need not meet.
        self.allowed_unused_regions: set[str] = set()
        self._targets_by_fault: dict[int, FaultTarget] = {}
        #: For each fault, how many of its matches were requests of the plugin's own helpers.
        self.helper_matches: collections.Counter[int] = collections.Counter()
        self.chaos = Chaos(self)
        self._deferred_regions: tuple[str, ...] = ()
        self._may_lack_regions = False
        self.snapshots = 0
        #: The credentials of clients that name none.
        self.credentials: dict[str, str] = dict(CREDENTIALS)
        command = [self.meridian, "local", "up", "--json", "--stop-on-stdin-eof", "--data-dir", self.data_dir]
        command += ["--regions", ",".join(self.regions), "--nodes", str(nodes), "--wait", str(start_timeout_s)]
        command += ["--witness", witness] if witness else []
        command += ["--add-regions"] if add_regions else []
        command += ["--services", services] if services else []
        command += ["--emulator", emulator] if emulator else []
        command += ["--drop-in"] if drop_in else []
        command += ["--strict"] if strict else []
        command += [] if keep else ["--wipe"]
        pipe = subprocess.PIPE
        # The emulator may be in a virtual environment that is not activated.
        path = os.pathsep.join([*os.get_exec_path(), sysconfig.get_path("scripts")])
        self._up = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env={**os.environ, "PATH": path, **(env or {})}
        )
        self._errors = collections.deque(maxlen=KEPT_LINES)
        self._reader = threading.Thread(target=self._errors.extend, args=(self._up.stderr,), daemon=True)
        self._reader.start()
        try:
            self.endpoint = self._announced()["endpoint"]
            #: `env` as it was at the start, which saves a process for each test.
            self.variables = self.env
        except BaseException:
            self.close()
            raise

    def _announced(self) -> dict:
        line = self._up.stdout.readline()
        if not line:
            self._up.wait()
            self._reader.join()
            raise ClusterError("the cluster did not start\n" + "".join(self._errors))
        return json.loads(line)

    def close(self):
        """Ends every process and deletes the data; returns when nothing is left."""
        if self._up.poll() is None:
            self._up.stdin.close()
            try:
                self._up.wait(END_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._up.kill()
                self._up.wait()
        self._reader.join()
        self._up.stdout.close()
        self._up.stderr.close()
        if not self._keep:
            shutil.rmtree(self.data_dir, ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        with contextlib.closing(self):
            if not any(error) and (unmatched := self.chaos.unmatched()):
                raise ClusterError("\n".join(unmatched))

    def client(self, region: str | None = None, service: str = "kms", policy: dict | str | None = None, **options):
        """A boto3 client of `region`, or of the first. `options` go to boto3, for example `config` or credentials.

        With `policy`, it acts as a new IAM role that has only this policy."""
        region = region or self.regions[0]
        config = options.get("config") or Config(connect_timeout=5, read_timeout=30, retries={"mode": "standard"})
        # The shell's settings for AWS do not apply to a cluster on this machine.
        options["config"] = Config(proxies={}, use_fips_endpoint=False, use_dualstack_endpoint=False).merge(config)
        with contextlib.nullcontext() if policy is None else self._as_helper():
            role = {} if policy is None else assume_new_role(self.client, region, policy)
        options = {**self.credentials, "endpoint_url": self.endpoint, **options, **role}
        core = botocore.session.Session(session_vars={"profile": (None, None, None, None)})
        paths = botocore.loaders.create_loader(core.get_config_variable("data_path")).search_paths
        core.register_component("data_loader", CachingLoader(paths, include_default_search_paths=False))
        return boto3.session.Session(botocore_session=core).client(service, region_name=PluginRegion(region), **options)

    def node_client(self, node: str, **options):
        """A client of one node, `eu-west-1/2` or `eu-west-1/leader`."""
        found = self.nodes(node)
        if len(found) != 1:
            raise ClusterError(f"`{node}` does not name one node of this cluster")
        return self.client(node.split("/")[0], endpoint_url=f"http://{found[0]['api']}", **options)

    @property
    def env(self) -> dict[str, str]:
        """The environment in which any AWS SDK or CLI finds the cluster."""
        return self.command("local", "env")

    def calls(self) -> list[dict[str, Any]]:
        """The test's KMS requests, oldest first, with the fields of `meridian local calls --json`."""
        return self.control("GET", "/v1/calls")["calls"]

    def renew_chaos(self) -> Chaos:
        """Gives the next test a `chaos` that lists only its own faults."""
        self.chaos = Chaos(self)
        return self.chaos

    def note_faults_in_force(self) -> None:
        """Counts those of a wider fixture among the test's."""
        faults = self.control("GET", "/v1/faults?all=true")["faults"] if self._targets_by_fault else []
        active = {fault["id"] for fault in faults if fault["active"]}
        if targets := {target for fault, target in self._targets_by_fault.items() if fault in active}:
            self.fault_targets |= targets
            self.begin_faults()

    def begin_faults(self) -> None:
        if self.children_before_faults is None:
            self.children_before_faults = self._child_requests()

    def called_by_children(self) -> set[str]:
        """The Regions that other processes have called since the test's first fault."""
        return {region for region, _ in self._child_requests().items() - (self.children_before_faults or {}).items()}

    def _child_requests(self) -> dict[str, int]:
        return self.control("GET", "/v1/status")["unmarked_requests"]

    def forget_faults(self) -> None:
        self.fault_targets.clear()
        self.children_before_faults = None
        self.allowed_unused_regions.clear()

    def status(self) -> dict:
        """What `meridian local status` says of every Region and node."""
        return self.command("local", "status")

    def nodes(self, target: str | None = None) -> list[dict]:
        """The nodes of a Region, one node, or all of them, as `status` shows them."""
        region, _, node = (target or "").partition("/")
        found = []
        for plan in self.status()["regions"]:
            if region in ("", plan["name"]):
                number = plan["leader"] if node == "leader" else node
                found += [n for n in plan["nodes"] if not node or str(n["id"]) == str(number)]
        return found

    def wait_ready(self, target: str | None = None, timeout_s: float = READY_TIMEOUT_S):
        """Until every node of `target` serves: a Region, a node, or all of them."""

        def ready():
            nodes = self.nodes(target)
            return nodes and all(node["ready"] for node in nodes)

        wait_until(ready, f"every node of {target or 'the cluster'} serves", timeout_s)

    def wait_key_state(self, region: str, key: str, state: str = "Enabled", timeout_s: float = 60):
        """Until `region` says that `key` is in `state`."""
        client = self.client(region)

        def reached():
            try:
                return client.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == state
            except client.exceptions.NotFoundException:
                return False

        # Twice in a row, because eventual consistency can hide a change from every second request.
        with self._as_helper():
            wait_until(lambda: reached() and reached(), f"`{key}` is {state} in {region}", timeout_s)

    def multi_region_key(self, primary: str, *replicas: str) -> str:
        """The id of a new multi-Region key of `primary`, usable there and in every Region of `replicas`."""
        home = self.client(primary)

        def replicate(region: str) -> dict | None:
            try:
                return home.replicate_key(KeyId=key, ReplicaRegion=region)
            except home.exceptions.NotFoundException:
                # Under eventual consistency, a new key is not found at first.
                return None

        with self._as_helper():
            key = home.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
            for region in replicas:
                wait_until(functools.partial(replicate, region), f"{primary} finds `{key}`")
        for region in (*replicas, primary):
            self.wait_key_state(region, key)
        return key

    def add_region(self, region: str, witness: bool = False, nodes: int | None = None):
        """Lets another Region in; it serves and votes when this returns, and holds no key until one is replicated to it."""
        flags = ["--witness"] if witness else []
        flags += ["--nodes", str(nodes)] if nodes else []
        self.command("local", "add-region", region, *flags)
        if not witness:
            self.regions += (region,)

    def remove_region(self, region: str, lose_keys: bool = False):
        """Has the others remove a Region, ends its nodes and deletes what it had.

        Refused while it is the primary of keys that another Region holds; of keys that no other one holds, unless
        `lose_keys` says that they may go.
        """
        self.command("local", "remove-region", region, *(["--confirm", region] if lose_keys else []))
        self.regions = tuple(known for known in self.regions if known != region)

    def defer_regions(self, *regions: str) -> None:
        """Counts these Regions in, but adds each only when a request names it, or before any command.

        A reset restarts every Region, and most tests use one. After a fault, adding another might be impossible."""
        self.regions += regions
        self._deferred_regions, self._may_lack_regions = regions, True

    def snapshot(self) -> None:
        """Saves the cluster's data for `reset`."""
        self.command("local", "snapshot")

    def reset(self) -> None:
        """Returns to the snapshot. Later keys, faults and time are discarded."""
        self.control("POST", "/v1/reset")
        self._may_lack_regions = True
        self._targets_by_fault.clear()

    def control(self, method: str, path: str) -> dict:
        """The JSON response of the control API, which needs no process."""
        address = self.variables["MERIDIAN_CONTROL_URL"].removeprefix("http://")
        headers = {"Authorization": f"Bearer {self.variables['MERIDIAN_CONTROL_TOKEN']}"}
        with contextlib.closing(http.client.HTTPConnection(address, timeout=COMMAND_TIMEOUT_S)) as connection:
            connection.request(method, path, headers=headers)
            response = connection.getresponse()
            body = json.load(response)
        if response.status != http.client.OK:
            raise ClusterError(f"{method} {path} failed: {body['error']}")
        return body

    def command(self, *arguments: str, timeout_s: float = COMMAND_TIMEOUT_S) -> dict:
        """The JSON answer of a `meridian` command about this cluster."""
        if self._may_lack_regions:
            for region in self._deferred_regions:
                self.client(region, "sts").get_caller_identity()
            self._may_lack_regions = False
        self.snapshots += arguments[:2] == ("local", "snapshot")
        words = [str(self.meridian), *map(str, arguments), "--data-dir", self.data_dir, "--json"]
        done = subprocess.run(
            words, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=timeout_s, check=False
        )
        if done.returncode != 0:
            raise ClusterError(f"`meridian {' '.join(map(str, arguments))}` failed\n{done.stdout}{done.stderr}".rstrip())
        answer = json.loads(done.stdout)
        if arguments[0] == "local" and "id" in answer and "seed" in answer:
            if regions := frozenset(regions_named(*arguments)):
                self.begin_faults()
                is_outage = arguments[1] in ("kill", "stop", "pause") and all(
                    region in arguments or self._lacks_majority(region) for region in regions
                )
                self._targets_by_fault[answer["id"]] = FaultTarget(regions, is_outage)
                self.fault_targets.add(FaultTarget(regions, is_outage))
            # Ids start again after a reset.
            del self.helper_matches[answer["id"]]
            self.unchecked_faults += [answer["id"]] if arguments[1] == "fail-calls" else []
        return answer

    def _lacks_majority(self, region: str) -> bool:
        [nodes] = [it["nodes"] for it in self.control("GET", "/v1/status")["regions"] if it["name"] == region]
        return 2 * sum(node["state"] == "running" for node in nodes) <= len(nodes)

    @contextlib.contextmanager
    def _as_helper(self) -> Iterator[None]:
        """A fault that only these requests match has not tested the program."""
        before = self.chaos.matches()
        try:
            yield
        finally:
            self.helper_matches += self.chaos.matches() - before

    def __repr__(self):
        return f"Cluster({', '.join(self.regions)} at {self.endpoint})"


def _memory_directory() -> str | None:
    """A reset waits for two dozen fsyncs per node, and the data of a test need not survive a power cut."""
    if os.environ.get("TMPDIR"):
        return None
    is_usable = os.access(MEMORY_DIRECTORY, os.W_OK) and shutil.disk_usage(MEMORY_DIRECTORY).free > MIN_FREE_MEMORY_BYTES
    return MEMORY_DIRECTORY if is_usable else None
