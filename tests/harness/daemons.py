"""Starts other projects' servers for the duration of a test."""

import contextlib
import pathlib
import socket
import subprocess
from collections.abc import Iterator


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
    with contextlib.ExitStack() as held:
        return [held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]
