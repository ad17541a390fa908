"""A node keeps working when its log is not read, and when clients outnumber its file descriptors."""

import contextlib
import os
import pathlib
import socket
import subprocess
import sys

import pytest

from harness.cluster import wait_until
from harness.production import EAST, Production

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


@pytest.fixture
def site(tmp_path):
    with Production(tmp_path, {EAST: 1}, settle=False) as site:
        yield site


def restart(site, *wrapper, stderr=None):
    [node] = site.nodes
    node.kill()
    command = [*wrapper, site.binary, "server", "--stop-on-stdin-eof", "--config", node.config]
    node.process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=stderr)
    site.wait_ready(node)
    return node


def test_backups_continue_while_the_log_pipe_is_full(site):
    reader, writer = os.pipe()
    with open(reader, "rb") as log, open(writer, "wb", buffering=0) as pipe:
        os.set_blocking(writer, False)
        while pipe.write(b"\n" * 4096):
            pass
        os.set_blocking(writer, True)
        node = restart(site, stderr=pipe)
        pipe.close()
        site.create_key(EAST)
        site.wait_for_backups()
        node.process.terminate()
        assert b"node opened" in log.read()


def test_idle_connections_leave_file_descriptors_for_storage(site):
    limit = 512
    node = restart(site, "sh", "-c", f'ulimit -n {limit} && exec "$@"', "-")
    files = pathlib.Path(f"/proc/{node.process.pid}/fd")
    with contextlib.ExitStack() as idle:
        for port, count in ((9101, 150), (8102, 70), (8101, limit)):
            for _ in range(count):
                idle.enter_context(socket.create_connection((node.host, port)))
        # This request is accepted after all idle connections.
        site.create_key(EAST)
        assert len(list(files.iterdir())) < limit - 100
    wait_until(node.is_ready, "the node is ready")
