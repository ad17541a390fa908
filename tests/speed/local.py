"""Temporary local clusters for measurements."""

import contextlib
import pathlib
import tempfile
import time
from collections.abc import Iterator, Sequence

from harness import settings
from harness.cluster import Cluster


@contextlib.contextmanager
def planned(regions: Sequence[str], nodes: int) -> Iterator[Cluster]:
    """Yields a cluster that is not started yet, and deletes it afterwards."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(pathlib.Path(folder) / "data", regions, nodes)
        try:
            yield cluster
        finally:
            cluster.end()


@contextlib.contextmanager
def running(
    regions: Sequence[str] = settings.REGIONS[:1], flags: Sequence[str] = ("--direct",), nodes: int = 3
) -> Iterator[Cluster]:
    with planned(regions, nodes) as cluster:
        cluster.up(*flags)
        yield cluster


def processor_s(*pids: int) -> float:
    """By the clock that `clock_getcpuclockid` names, which counts finer than /proc."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
