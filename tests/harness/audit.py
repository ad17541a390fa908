"""The audit files of a cluster: CloudTrail records, one JSON object per line."""

import json
import pathlib

import zstandard

from harness.cluster import Cluster


def files_in(folder: pathlib.Path, pattern: str = "audit-*") -> list[pathlib.Path]:
    """Files of records, by the names that they had before they were compressed."""
    found = (path.with_name(path.name.removesuffix(".zst")) for path in folder.glob(f"{pattern}.jsonl*"))
    return sorted({path for path in found if path.suffix == ".jsonl"})


def files(cluster: Cluster) -> list[pathlib.Path]:
    """Every file of records of every node."""
    return files_in(cluster.data_dir, "*/node-*/data/audit/audit-*")


def content(path: pathlib.Path) -> bytes:
    """Compressed or not."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        with path.with_name(f"{path.name}.zst").open("rb") as file:
            return zstandard.ZstdDecompressor().stream_reader(file, read_across_frames=True).read()


def whole_lines(path: pathlib.Path) -> list[str]:
    """Without one that its node is still writing, and has not acknowledged."""
    return [line.decode() for line in content(path).split(b"\n")[:-1]]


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
