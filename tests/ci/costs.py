"""A pytest plugin that records the CPU time and the node starts of each test, for the report of `tests/run`.

It counts the processes below the nearest `reaper.py`, which include detached clusters. A fixture counts for the tests
that run while it lives.
"""

import contextlib
import json
import os
import pathlib
import threading
import time
from collections.abc import Generator

import pytest

# A node that ends sooner, as when it refuses its configuration, may not be counted.
POLL_INTERVAL_S = 0.1


class CostMeter:
    def __init__(self, root_pid: int, output: pathlib.Path) -> None:
        self.root_pid, self.output = root_pid, output
        self.node_starts = 0

    def pytest_collection_finish(self) -> None:
        threading.Thread(target=self.count_nodes, daemon=True).start()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        cpu_s, node_starts, started = self.cpu_s(), self.node_starts, time.monotonic()
        result = yield
        cost = {
            "test": item.nodeid,
            "seconds": time.monotonic() - started,
            "cpu_s": self.cpu_s() - cpu_s,
            "node_starts": self.node_starts - node_starts,
        }
        with self.output.open("a") as output:
            output.write(json.dumps(cost) + "\n")
        return result

    def cpu_s(self) -> float:
        """Adds up each living process's own time and that of the children that it has waited for."""
        processes = {pid: fields for pid in process_ids() if (fields := stat_fields(pid))}
        ticks, generation = 0, {self.root_pid}
        while generation:
            ticks += sum(int(field) for pid in generation for field in processes[pid][11:15])
            generation = {pid for pid, fields in processes.items() if int(fields[1]) in generation}
        return ticks / os.sysconf("SC_CLK_TCK")

    def count_nodes(self) -> None:
        known = process_ids()
        undecided: set[int] = set()
        while True:
            time.sleep(POLL_INTERVAL_S)
            current = process_ids()
            new, known = current - known, current
            nodes = {pid for pid in new | undecided if is_node(pid)}
            self.node_starts += sum(map(self.is_descendant, nodes))
            # These may have been between fork and exec.
            undecided = new - nodes

    def is_descendant(self, pid: int) -> bool:
        while pid != self.root_pid and (fields := stat_fields(pid)):
            pid = int(fields[1])
        return pid == self.root_pid


def pytest_configure(config: pytest.Config) -> None:
    # Both are absent when someone pastes a step's command into a shell.
    reaper, output = os.environ.get("MERIDIAN_TEST_REAPER"), os.environ.get("MERIDIAN_TEST_COSTS")
    if reaper and output:
        config.pluginmanager.register(CostMeter(int(reaper), pathlib.Path(output)))


def process_ids() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdecimal()}


def stat_fields(pid: int) -> list[bytes]:
    """Returns the fields of proc_pid_stat(5) from `state` on, or none if the process has ended."""
    return read_proc(pid, "stat").rpartition(b")")[2].split()


def is_node(pid: int) -> bool:
    words = read_proc(pid, "cmdline").split(b"\0")
    return words[0].endswith(b"meridian") and words[1:2] == [b"server"]


def read_proc(pid: int, name: str) -> bytes:
    with contextlib.suppress(OSError), open(f"/proc/{pid}/{name}", "rb") as file:
        return file.read()
    return b""
