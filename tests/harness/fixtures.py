"""Fixtures for both test folders; their conftest.py imports them."""

import fcntl
import os
import shutil

import pytest

from harness import settings
from harness.cluster import Cluster

NO_BINARY = f"no binary at {settings.BINARY}: run `cargo build -p meridian` or name one with MERIDIAN_BINARY"


@pytest.fixture(scope="session")
def binary():
    assert settings.BINARY.exists(), NO_BINARY
    return settings.BINARY


def serve(cluster: Cluster, *flags, settle: bool = True):
    """Brings `cluster` up for a fixture; takes it down whatever happens, and fails on any panic in a log.

    Chaos, generated and race tests pass `settle=False`.
    """
    try:
        cluster.up(*flags)
        if settle:
            cluster.settle()
        yield cluster
        panics = cluster.panics()
        assert not panics, "\n".join(panics)
    finally:
        try:
            keep_logs(cluster)
        finally:
            cluster.end()


def keep_logs(cluster: Cluster):
    """Copies the logs to target/test-logs, where they outlive the cluster; the newest run replaces the last."""
    worker = os.environ.get("PYTEST_XDIST_WORKER", "")
    name = cluster.data_dir.parent.name.rstrip("0123456789") or "cluster"
    logs = settings.ROOT / "target" / "test-logs"
    kept = logs / worker / name
    logs.mkdir(parents=True, exist_ok=True)
    # Another pytest process may be replacing the same directory.
    with (logs / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        shutil.rmtree(kept, ignore_errors=True)
        for path in cluster.log_files():
            copy = kept / path.relative_to(cluster.data_dir)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)


@pytest.fixture(scope="module")
def cluster(binary, request, tmp_path_factory):
    """A cluster for the tests of a file that leave every node as it was: one Region of one node.

    A file declares more with `pytestmark = pytest.mark.cluster(3, 1)`, which gives the nodes of each Region. Idle nodes
    cost CPU time, so the cluster ends with the file.
    """
    sizes = request.node.get_closest_marker("cluster", pytest.mark.cluster(1).mark).args
    data_dir = tmp_path_factory.mktemp(request.path.stem) / "data"
    yield from serve(Cluster(data_dir, settings.REGIONS[: len(sizes)], ",".join(map(str, sizes))))


def pytest_report_header():
    return f"meridian: {settings.BINARY}, full: {settings.FULL}, seed: {settings.SEED}"


def uses_shared_cluster(item) -> bool:
    """A file or a folder may define another fixture of that name."""
    definitions = item._fixtureinfo.name2fixturedefs.get("cluster")
    return bool(definitions) and definitions[-1].func.__module__ == __name__


# Before pytest selects by markers.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if uses_shared_cluster(item) and not (item.get_closest_marker("slow") or item.get_closest_marker("full")):
            item.add_marker(pytest.mark.basic)
        for level, is_enabled in (("full", settings.FULL), ("slow", settings.SLOW)):
            if item.get_closest_marker(level) and not is_enabled:
                item.add_marker(pytest.mark.skip(reason=f"only with --{level}, or MERIDIAN_TEST_{level.upper()}=1"))
