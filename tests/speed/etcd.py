"""Three nodes of etcd as they come, and how many values of a key's size they take by gRPC."""

import contextlib
import json
import pathlib
import socket
import subprocess
import tempfile
import time
import urllib.request

from speed.ratios import Cost

from harness.cluster import wait_until

# etcdserverpb.PutRequest with the key `k` and 512 bytes.
PUT = b"\x0a\x01k\x12\x80\x04" + bytes(512)


def status(url: str) -> dict | None:
    with contextlib.suppress(OSError), urllib.request.urlopen(f"{url}/v3/maintenance/status", b"{}", 2) as answer:
        return json.load(answer)


def leads(url: str) -> bool:
    said = status(url)
    return bool(said) and said.get("leader") == said["header"]["member_id"]


def free_urls(count: int) -> list[str]:
    with contextlib.ExitStack() as held:
        servers = [held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"http://127.0.0.1:{server.getsockname()[1]}" for server in servers]


@contextlib.contextmanager
def running(*flags: str, size: int = 3):
    """Yields a function from writers and seconds to puts in a second."""
    urls = free_urls(2 * size)
    peers, fronts = urls[:size], urls[size:]
    members = ",".join(f"n{number}={peer}" for number, peer in enumerate(peers))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as nodes:
        for number, (peer, front) in enumerate(zip(peers, fronts, strict=True)):
            command = ["etcd", f"--name=n{number}", f"--initial-cluster={members}", *flags]
            command += [f"--{flag}-peer-urls={peer}" for flag in ("listen", "initial-advertise")]
            command += [f"--{flag}-client-urls={front}" for flag in ("listen", "advertise")]
            node = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            nodes.callback(nodes.enter_context(node).kill)
        body = pathlib.Path(folder) / "put"
        body.write_bytes(len(PUT).to_bytes(5, "big") + PUT)

        def leader() -> str:
            return wait_until(lambda: next(filter(leads, fronts), None), "etcd has a leader", every_s=0.02)

        def rate(writers: int, seconds: int) -> float:
            url = leader()
            # gRPC answers 200 to what it refuses, too: revisions count what was written.
            before = int(status(url)["header"]["revision"])
            command = ["h2load", f"-c{writers}", f"-D{seconds}", "-d", body, "-H", "content-type: application/grpc"]
            subprocess.run([*command, f"{url}/etcdserverpb.KV/Put"], check=True, capture_output=True)
            return (int(status(url)["header"]["revision"]) - before) / seconds

        leader()
        yield rate


def start() -> Cost:
    """Until one node leads. With peers or the default timers, most of that would be a random wait."""
    began = time.monotonic()
    with running("--heartbeat-interval=10", "--election-timeout=100", size=1):
        return Cost(time.monotonic() - began)
