"""Checks, as a client and a thief would, a deployment whose secrets the kit has replaced."""

import contextlib
import pathlib
import shutil
import threading
from collections.abc import Iterator

from harness.production import Node, Production, outcome, until


def key_lines(directory: pathlib.Path) -> set[str]:
    """Returns the root and signing keys that lie in clear anywhere below a directory."""
    files = [*directory.rglob("root.key"), *directory.rglob("signing.key")]
    return {line for file in files for line in file.read_text().splitlines() if len(line) == 64}


def steal(site: Production, node: Node) -> Node:
    """Stops the node, and returns a copy of all its files."""
    node.kill()
    site.nodes.remove(node)
    return Node(pathlib.Path(shutil.copytree(node.directory, site.path("stolen"))))


def follow(site: Production, output: pathlib.Path) -> None:
    """Switches to the operator directory and the kit that a command has written."""
    site.operator = output / "operator"
    if (output / "recovery.kit").exists():
        site.kit = output / "recovery.kit"


def assert_decrypts(site: Production, ciphertext: bytes, *nodes: Node) -> None:
    for node in nodes:
        until("ok", site.kms(node).decrypt, CiphertextBlob=ciphertext)


@contextlib.contextmanager
def load(site: Production, region: str, key: str) -> Iterator[list[str]]:
    """Encrypts on each node of a Region, without retries, and yields the outcomes."""
    clients, stop = [site.kms(node) for node in site.of(region)], threading.Event()
    outcomes: list[str] = []

    def run() -> None:
        while not stop.wait(0.005):
            outcomes.extend(outcome(kms.encrypt, KeyId=key, Plaintext=b"x") for kms in clients)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield outcomes
    finally:
        stop.set()
        thread.join()
