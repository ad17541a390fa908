"""Judges a deployment as its clients would: by requests to every node, `/ready` and `meridian status`."""

import base64
import collections
import contextlib
import itertools
import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.hosts import OTHER_REGION, Node, RequestFailed, Site

PLAINTEXT = base64.b64encode(b"kept").decode()
# A change that does not fit one packet.
DESCRIPTION = "d" * 3000
DENY_DECRYPT = json.dumps(
    {
        "Version": "2012-10-17",
        "Statement": [
            {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "kms:*", "Resource": "*"},
            {"Effect": "Deny", "Principal": {"AWS": "*"}, "Action": "kms:Decrypt", "Resource": "*"},
        ],
    }
)


def three_attempts(node: Node, operation: str, **body: Any) -> dict[str, Any]:
    for _ in range(2):
        with contextlib.suppress(RequestFailed):
            return node.call(operation, **body)
        time.sleep(0.5)
    return node.call(operation, **body)


def eventually(check: Callable[[], Any], timeout_s: float = 30) -> None:
    """Repeats a check until it passes. The last one begins after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError, RequestFailed):
            check()
            return
        time.sleep(0.5)
    check()


class Judge:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.exercised: collections.Counter[str] = collections.Counter()
        self.acknowledged: set[str] = set()
        self.revoked: list[str] = []
        self.used_after_revocation: list[str] = []
        self.periods = itertools.count(100)
        first = site.nodes[0]
        self.shared = {node: self.create_key(first, MultiRegion=True) for node in site.nodes}
        for key in self.shared.values():
            three_attempts(first, "ReplicateKey", KeyId=key, ReplicaRegion=OTHER_REGION)
        self.check_recovery()

    def create_key(self, node: Node, **options: Any) -> str:
        key: str = three_attempts(node, "CreateKey", Description=DESCRIPTION, **options)["KeyMetadata"]["KeyId"]
        self.acknowledged.add(key)
        return key

    def check_reads_and_writes(self, node: Node) -> None:
        key = self.create_key(node)
        blob = three_attempts(node, "Encrypt", KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
        assert three_attempts(node, "Decrypt", CiphertextBlob=blob)["Plaintext"] == PLAINTEXT
        three_attempts(node, "PutKeyPolicy", KeyId=key, Policy=DENY_DECRYPT)
        self.revoked.append(blob)
        for other in self.site.nodes:
            self.try_revoked(other, blob)

    def try_revoked(self, node: Node, blob: str) -> None:
        try:
            node.call("Decrypt", timeout_s=1, CiphertextBlob=blob)
            self.used_after_revocation.append(node.name)
        except RequestFailed as error:
            self.exercised["a revoked permission is refused"] += "AccessDenied" in str(error)

    def check_shared_change(self, node: Node) -> None:
        key, days = self.shared[node], 90 + next(self.periods) % 2000
        three_attempts(node, "EnableKeyRotation", KeyId=key, RotationPeriodInDays=days)

        def arrived() -> None:
            replica = self.site.remote.call("GetKeyRotationStatus", KeyId=key)
            assert replica.get("RotationPeriodInDays") == days, f"a change on {node} does not reach the replica"

        eventually(arrived, 15)

    def check_service(self, survivors: list[Node]) -> None:
        """Checks the rules that hold during a steady fault."""
        ready = [node for node in self.site.nodes if node.is_ready()]
        status = self.site.operator("status")
        unready = [node for node in self.site.nodes if node not in ready]
        assert not set(unready) & set(survivors), f"{unready} are not ready\n{status.stdout}"
        assert status.returncode != 0 or not unready, f"{unready} are not ready, but:\n{status.stdout}"
        self.exercised["status fails with a node"] += bool(unready)

        def check(node: Node) -> None:
            self.check_reads_and_writes(node)
            self.exercised["a ready node serves"] += 1
            if node in survivors or status.returncode == 0:
                self.check_shared_change(node)
                self.exercised["a survivor makes a shared change"] += 1

        with ThreadPoolExecutor() as pool:
            list(pool.map(check, ready))

    def check_healthy(self) -> None:
        status = self.site.operator("status")
        assert status.returncode == 0, status.stdout + status.stderr
        self.check_service(self.site.nodes)

    def check_recovery(self) -> None:
        """Checks the rules that hold after every fault."""
        eventually(self.check_healthy)
        for node in self.site.nodes:
            lost = self.acknowledged - set(list_keys(node))
            assert not lost, f"{node} has lost {lost}"
            for blob in self.revoked:
                self.try_revoked(node, blob)
        self.revoked.clear()
        self.exercised["an acknowledged write is present"] = len(self.acknowledged)
        assert not self.used_after_revocation, f"decrypted after the revocation: {self.used_after_revocation}"

    @contextlib.contextmanager
    def load(self) -> Iterator[None]:
        """Writes and revokes through every node. Requests may fail."""
        stop = threading.Event()

        def work(node: Node) -> None:
            while not stop.wait(1.5):
                with contextlib.suppress(RequestFailed):
                    self.check_reads_and_writes(node)

        with ThreadPoolExecutor() as pool:
            workers = pool.map(work, self.site.nodes)
            try:
                yield
            finally:
                stop.set()
            list(workers)


def list_keys(node: Node, **marker: str) -> Iterator[str]:
    page = three_attempts(node, "ListKeys", Limit=1000, **marker)
    yield from (key["KeyId"] for key in page["Keys"])
    if page["Truncated"]:
        yield from list_keys(node, Marker=page["NextMarker"])
