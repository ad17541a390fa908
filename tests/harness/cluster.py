"""A cluster of real processes, driven through the `meridian local` commands that users type."""

import json
import os
import pathlib
import signal
import subprocess
import time

from harness import settings, settled


class CommandFailed(AssertionError):
    """A `meridian` command ended with another exit code than 0; carries what it printed."""

    def __init__(self, result: subprocess.CompletedProcess):
        self.result = result
        super().__init__(
            f"`{' '.join(map(str, result.args))}` ended with {result.returncode}\n{result.stdout}{result.stderr}"
        )


def meridian(*arguments, timeout_s: float = 120, check: bool = True, env: dict | None = None):
    """Runs the binary to its end."""
    command = [str(settings.BINARY), *map(str, arguments)]
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=timeout_s, env=env, stdin=subprocess.DEVNULL, check=False
    )
    if check and result.returncode != 0:
        raise CommandFailed(result)
    return result


def wait_until(condition, what: str, timeout_s: float = 60, every_s: float = 0.1):
    """The first true value of `condition()`, or a failure that says what was waited for."""
    deadline = time.monotonic() + timeout_s
    while True:
        if value := condition():
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {timeout_s} s: {what}")
        time.sleep(every_s)


class Cluster:
    """One local cluster in one data directory."""

    def __init__(self, data_dir: pathlib.Path, regions=settings.REGIONS[:1], nodes=1, witness: bool = False):
        """`nodes` in each Region; or `"3,1,1"`, as `--nodes` takes it."""
        self.data_dir = pathlib.Path(data_dir)
        self.region_names = list(regions)
        self.nodes_per_region = nodes
        self.witness = witness
        self.endpoint = ""
        self.seen: set[tuple[int, int]] = set()  # every process, with its start, to prove that none is left

    def up(self, *flags, timeout_s: float = 180):
        shape = ["--regions", ",".join(self.region_names), "--nodes", self.nodes_per_region]
        shape += ["--witness"] if self.witness else []
        result = self.local("up", *shape, "--detach", "--json", *flags, timeout_s=timeout_s)
        self.status()
        return json.loads(result.stdout)

    def down(self, wipe: bool = False):
        self.local("down", *(["--wipe", "--confirm", self.data_dir.name] if wipe else []), check=False)

    def local(self, verb: str, *arguments, **options):
        return meridian("local", verb, *arguments, "--data-dir", self.data_dir, **options)

    def kill(self, target: str):
        self.local("kill", target)

    def pause(self, target: str):
        self.local("pause", target)

    def resume(self, target: str):
        self.local("resume", target)

    def start(self, target: str):
        self.local("start", target)

    def advance_clock(self, by: str, *flags, timeout_s: float = 300) -> list[dict]:
        """Moves the time of every Region forward and waits for what falls due; each Region's time."""
        flags += ("--confirm", self.data_dir.name)  # also where keys are deleted meanwhile
        answer = self.local("clock", "advance", by, "--json", *flags, timeout_s=timeout_s)
        return json.loads(answer.stdout)["regions"]

    def clock(self) -> list[dict]:
        return json.loads(self.local("clock", "show", "--json").stdout)["regions"]

    def region_promote(self, lost: str, into: str, timeout_s: float = 120):
        return meridian(
            "region", "promote", lost, "--in", into, "--data-dir", self.data_dir, "--json", timeout_s=timeout_s
        )

    def status(self) -> dict:
        report = json.loads(self.local("status", "--json").stdout)
        pids = [node["pid"] for region in report["regions"] for node in region["nodes"] if node.get("pid")]
        self.seen.update((pid, started) for pid in [report["supervisor_pid"], *pids] if (started := _started(pid)))
        return report

    def region(self, name: str) -> dict:
        return next(region for region in self.status()["regions"] if region["name"] == name)

    def nodes(self, region: str) -> list[dict]:
        return self.region(region)["nodes"]

    def data_regions(self) -> list[str]:
        return [region["name"] for region in self.status()["regions"] if region["role"] == "data"]

    def api(self, region: str, node: int) -> str:
        return next(f"http://{n['api']}" for n in self.nodes(region) if n["id"] == node)

    def gateway(self) -> str:
        """Where clients call. The data directory keeps the port, so that it is asked for once."""
        self.endpoint = self.endpoint or self.status()["endpoint"]
        return self.endpoint

    def region_endpoint(self, region: str) -> str:
        return self.region(region)["endpoint"]

    def wait_ready(self, *regions: str, timeout_s: float = 90):
        """Every node of these Regions (all, if none is named) runs and answers its readiness probe."""
        wanted = set(regions) or set(self.region_names)

        def late():
            found = [r for r in self.status()["regions"] if r["name"] in wanted]
            return [(r["name"], node) for r in found for node in r["nodes"] if not node["ready"]]

        deadline = time.monotonic() + timeout_s
        while nodes := late():
            assert time.monotonic() < deadline, f"not ready within {timeout_s} s: {nodes}"
            time.sleep(0.1)

    def settle(self):
        """Waits for the background work of all that has happened so far."""
        nodes = [
            settled.WatchedNode(region["name"], node["api"], self.data_dir / region["name"] / f"node-{node['id']}/data")
            for region in self.status()["regions"]
            for node in region["nodes"]
        ]
        status = ("region", "status", "--json", "--data-dir", self.data_dir)
        settled.wait(nodes, lambda: json.loads(meridian(*status, check=False).stdout or "[]"))

    def env(self, *flags: str) -> dict[str, str]:
        """The environment of a shell after `eval "$(meridian local env)"`, nothing of ours in it."""
        script = 'eval "$("$1" local env --shell bash --data-dir "$2" "${@:3}")" && env -0'
        clean = {"PATH": os.environ["PATH"], "HOME": str(self.data_dir)}
        arguments = ["bash", "-c", script, "env", str(settings.BINARY), str(self.data_dir), *flags]
        output = subprocess.run(arguments, capture_output=True, env=clean, timeout=60, check=True).stdout
        pairs = (line.split("=", 1) for line in output.decode().split("\0") if "=" in line)
        return dict(pairs)

    def log_files(self) -> list[pathlib.Path]:
        return sorted(self.data_dir.rglob("*.log"))

    def logged(self, *words: str, most: int = 0) -> list[str]:
        """Lines with one of `words`, behind the name of their log; all, or the last `most` of each log."""
        found = []
        for path in self.log_files():
            lines = path.read_text(errors="replace").splitlines()
            lines = [line for line in lines if any(word in line for word in words)]
            found += [f"{path.relative_to(self.data_dir)}: {line}" for line in lines[-most:]]
        return found

    def panics(self) -> list[str]:
        """Lines of any log that tell of a panic."""
        return self.logged("panicked at", "RUST_BACKTRACE")

    def operator_access(self, address: str) -> list:
        """The flags of an operator's command to the node with this cluster address."""
        pki = self.data_dir / "pki"
        files = ["--ca", pki / "ca.pem", "--cert", pki / "operator.pem", "--key-file", pki / "operator.key"]
        return ["--admin", address, *files]

    def processes(self) -> list[int]:
        """Processes that run and belong to this cluster: those seen in `status`, and any with its directory as argument."""
        mine = str(self.data_dir).encode()
        found = {pid for pid, started in self.seen if _started(pid) == started}
        for entry in pathlib.Path("/proc").glob("[0-9]*"):
            if entry.name.isdigit() and _is_meridian(int(entry.name)) and mine in _command_line(int(entry.name)):
                found.add(int(entry.name))
        return sorted(found - {os.getpid()})

    def end(self):
        """Stops the cluster, wipes it, and leaves no process, whatever state it is in."""
        try:
            self.down(wipe=True)
        finally:
            left = self.processes()
            for pid in left:
                _end(pid)
        assert not left, f"processes left after `down`: {left}"


def _command_line(pid: int) -> bytes:
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def _is_meridian(pid: int) -> bool:
    return _command_line(pid).split(b"\0", 1)[0].endswith(b"meridian")


def _started(pid: int) -> int:
    """When a process began, in ticks since boot: process ids are reused. 0 if it has ended."""
    try:
        state, *fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    except OSError:
        return 0
    return 0 if state in "ZX" else int(fields[18])


def _end(pid: int):
    try:
        os.kill(pid, signal.SIGCONT)
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        pass
