"""The one barrier for background work: elections, key pins, replication, and the upkeep of the audit log.

Fixtures wait on it, and so does a test whose next step needs that work. Chaos, generated and race tests do not,
because they must also meet a cluster that is still busy.
"""

import dataclasses
import pathlib
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

POLL_INTERVAL_S = 0.2
TIMEOUT_S = 90

Metrics = dict[str, float]
RegionStatus = dict[str, Any]


@dataclasses.dataclass(frozen=True)
class WatchedNode:
    region: str
    metrics_address: str
    data_dir: pathlib.Path


def wait(nodes: list[WatchedNode], region_status: Callable[[], list[RegionStatus]]) -> None:
    """Returns when the work that was caused before this call is done. Every node must run."""
    began = time.monotonic()
    peers = len({node.region for node in nodes}) - 1

    def pending() -> Iterator[str]:
        for node in nodes:
            elapsed_s = time.monotonic() - began
            reasons = [*pending_on_node(scrape(node), peers, elapsed_s), *unindexed_audit_files(node.data_dir)]
            yield from (f"{node.data_dir}: {reason}" for reason in reasons)
        # Last, because it starts a process, and because the entry with the pins must be in the log by now.
        statuses = {status["region"]: status for status in region_status()}
        for region in {node.region for node in nodes}:
            yield from (f"{region}: {reason}" for reason in pending_in_region(statuses.get(region)))

    while reason := next(pending(), None):
        assert time.monotonic() - began < TIMEOUT_S, f"not settled within {TIMEOUT_S} s: {reason}"
        time.sleep(POLL_INTERVAL_S)


def pending_on_node(metrics: Metrics, peers: int, elapsed_s: float) -> Iterator[str]:
    if not metrics.get("meridian_node_ready"):
        yield "it is not ready"
        return
    if metrics["meridian_node_members_unpinned"]:
        yield "the members' keys are not pinned"
    if peers and metrics.get("meridian_audit_lag_seconds", float("inf")) > elapsed_s:
        yield "its audit records are not countersigned"
    ages = [age for name, age in metrics.items() if name.startswith("meridian_region_peer_canary_age_seconds")]
    if metrics["meridian_node_leader"] and sum(age <= elapsed_s for age in ages) < peers:
        yield "it has not caught up with every other Region"


def pending_in_region(status: RegionStatus | None) -> Iterator[str]:
    if not status or status["role"] != "leader":
        yield "it has no leader"
        return
    if {status["applied"], *(member["matched"] for member in status["members"])} != {status["last_log"]}:
        yield "its log is not committed on every node"
    if status["unsettled_keys"]:
        yield "a change of a multi-Region key is not committed"
    is_witness = not status["domain_keys"]
    if not is_witness and (status["identity"]["lag"] or not status["identity"]["ready"]):
        yield "it lacks identity records or the identity key"


def unindexed_audit_files(data_dir: pathlib.Path) -> Iterator[str]:
    """Only closed files have an index on disk. A search indexes the open file itself."""
    for path in data_dir.glob("audit/audit-*-*.jsonl*"):
        if not path.with_name(f"{path.name.partition('.jsonl')[0]}.index").exists():
            yield f"{path.name} has no index"


def scrape(node: WatchedNode) -> Metrics:
    try:
        with urllib.request.urlopen(f"http://{node.metrics_address}/metrics", timeout=10) as response:
            lines = response.read().decode().splitlines()
    except OSError:
        return {}
    samples = (line.rpartition(" ") for line in lines if line.startswith("meridian_"))
    return {name: float(value) for name, _, value in samples}
