"""The audit files of a cluster: CloudTrail records, one JSON object per line."""

import json
import pathlib

from harness.cluster import Cluster


def files(cluster: Cluster) -> list[pathlib.Path]:
    """Every file of records of every node."""
    return sorted(cluster.data_dir.glob("*/node-*/data/audit/audit-*.jsonl"))


def whole_lines(path: pathlib.Path) -> list[str]:
    """Without one that its node is still writing, and has not acknowledged."""
    return [line.decode() for line in path.read_bytes().split(b"\n")[:-1]]


def records(cluster: Cluster) -> list[dict]:
    """Every record of every node, parsed; a line that is no JSON object fails the test that asks."""
    found = []
    for path in files(cluster):
        for number, line in enumerate(whole_lines(path), 1):
            try:
                record = json.loads(line)
            except ValueError as error:
                raise AssertionError(f"{path.name}:{number} is no JSON: {error}") from error
            assert isinstance(record, dict), f"{path.name}:{number} is no object"
            found.append(record)
    return found


def by_request(cluster: Cluster) -> dict[str, list[dict]]:
    """Records by the request id that the caller got."""
    found: dict[str, list[dict]] = {}
    for record in records(cluster):
        if "requestID" in record:
            found.setdefault(record["requestID"], []).append(record)
    return found
