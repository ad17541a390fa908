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


def serve(cluster: Cluster, *flags):
    """Brings `cluster` up for a fixture; takes it down whatever happens, and fails on any panic in a log."""
    try:
        cluster.up(*flags)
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
    name = cluster.data_dir.parent.name.rstrip("0123456789")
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
    """Three Regions, shared by the tests of a file that leave every node as it was.

    Idle nodes cost CPU time: twenty seconds of it cost as much as a new cluster. So only the first Region has three
    nodes, and the cluster ends with the file.
    """
    yield from serve(Cluster(tmp_path_factory.mktemp(request.path.stem) / "data", nodes="3,1,1"))


def pytest_report_header():
    return f"meridian: {settings.BINARY}, full: {settings.FULL}, seed: {settings.SEED}"


def pytest_collection_modifyitems(items):
    for item in items:
        for level, is_enabled in (("full", settings.FULL), ("slow", settings.SLOW)):
            if item.get_closest_marker(level) and not is_enabled:
                item.add_marker(pytest.mark.skip(reason=f"only with --{level}, or MERIDIAN_TEST_{level.upper()}=1"))
