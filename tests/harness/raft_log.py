"""Reads and shortens the Raft log of a stopped node. The format is in `kms-raft/src/segment_log`."""

import io
import pathlib
import shutil
import struct
from collections.abc import Iterator

SECTOR_BYTES = 512
# Follows a sector's checksum: the batch, the sector's number in it, its sectors, and the bytes used.
SECTOR_HEADER = struct.Struct("<QIIH")
DATA_BYTES = SECTOR_BYTES - 4 - SECTOR_HEADER.size
# An entry's record: the encoding's version and the variant, both zero, then its term, leader and index.
ENTRY_PREFIX = bytes(8)
ENTRY_INDEX = slice(24, 32)


def last_index_seen(data_dir: pathlib.Path, leadership: bytes) -> int:
    """Returns the highest index that this node has stored of a peer Region's leadership."""
    bodies = b"".join(body for _, _, body in batches(only_segment(data_dir)))
    return max(int.from_bytes(rest[:8], "little") for rest in bodies.split(leadership)[1:])


def truncate_after(data_dir: pathlib.Path, last_index: int) -> None:
    """Leaves the node as if its disk had lost all later entries."""
    # The node rebuilds its state from the log.
    shutil.rmtree(data_dir / "state")
    segment = only_segment(data_dir)
    for offset, number, body in batches(segment):
        records = io.BytesIO(body)
        while (start := records.tell()) < len(body):
            record = records.read(int.from_bytes(records.read(4), "little"))
            if record.startswith(ENTRY_PREFIX) and int.from_bytes(record[ENTRY_INDEX], "little") > last_index:
                segment.write_bytes(segment.read_bytes()[:offset] + encode_batch(number, body[:start]))
                return


def only_segment(data_dir: pathlib.Path) -> pathlib.Path:
    [segment] = data_dir.rglob("log-*.seg")
    return segment


def batches(segment: pathlib.Path) -> Iterator[tuple[int, int, bytes]]:
    """Yields the offset, number and body of each complete batch."""
    content, body = segment.read_bytes(), b""
    for offset in range(SECTOR_BYTES, len(content), SECTOR_BYTES):
        number, index, count, used = SECTOR_HEADER.unpack_from(content, offset + 4)
        data_at = offset + SECTOR_BYTES - DATA_BYTES
        body += content[data_at : data_at + used]
        if index + 1 == count:
            yield offset - index * SECTOR_BYTES, number, body
            body = b""


def encode_batch(number: int, body: bytes) -> bytes:
    chunks = [body[start : start + DATA_BYTES] for start in range(0, len(body), DATA_BYTES)]
    sectors = [
        SECTOR_HEADER.pack(number, index, len(chunks), len(chunk)) + chunk.ljust(DATA_BYTES, b"\0")
        for index, chunk in enumerate(chunks)
    ]
    return b"".join(struct.pack("<I", crc32c(sector)) + sector for sector in sectors)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
