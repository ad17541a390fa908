"""Starts other projects' servers for the duration of a test."""

import contextlib
import pathlib
import random
import socket
import subprocess
from collections.abc import Iterator

# Above the ports of local clusters, and below those that the system gives out for port 0.
PORTS = range(30_000, 32_768)
# A process keeps the UDP port of the same number, which tells other test processes to stay away.
_claims: list[socket.socket] = []


@contextlib.contextmanager
def running(log: pathlib.Path, *command: object) -> Iterator[subprocess.Popen]:
    """Runs a command in the directory of its log, and kills it at the end."""
    with log.open("a") as output:
        words = [str(word) for word in command]
        process = subprocess.Popen(words, cwd=log.parent, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def free_port() -> int:
    """Returns a port that no other test takes, however long its server needs to start."""
    for port in random.SystemRandom().sample(PORTS, len(PORTS)):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            with socket.socket() as probe:
                probe.bind(("127.0.0.1", port))
        except OSError:
            claim.close()
        else:
            _claims.append(claim)
            return port
    raise AssertionError(f"no port of {PORTS} is free")
