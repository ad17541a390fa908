"""Counts the bytes between the nodes of a local cluster, from the kernel's TCP statistics."""

import json
import re
import subprocess
import time

from harness.cluster import Cluster

# Whole periods of the hints (1.25 s), the comparison of histories (5 s) and idle pulls (15 s).
WINDOW_S = 15
MAX_WINDOWS = 12


class Traffic:
    """Create it right after `up`, so that the first call of `until_quiet` returns the cost of the start."""

    def __init__(self, cluster: Cluster) -> None:
        nodes = [
            node
            for region in json.loads((cluster.data_dir / "cluster.json").read_text())["regions"]
            for node in region["nodes"]
        ]
        self.ports = {str(node["cluster"]) for node in nodes}
        self.connections: dict[tuple[str, str], int] = {}
        self.since, self.counted = time.monotonic(), 0

    def total(self) -> int:
        """Counts both directions, TLS included. A closed connection counts as it was last seen."""
        for line in subprocess.check_output(["ss", "-tinHO", "state", "established"], text=True).splitlines():
            local, peer = line.split()[2:4]
            if local.rpartition(":")[2] in self.ports:
                self.connections[local, peer] = sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
        return sum(self.connections.values())

    def mark(self) -> None:
        self.since, self.counted = time.monotonic(), self.total()

    def until_quiet(self) -> int:
        """Returns the bytes since the mark, less idle traffic. Quiet means that two windows cost about the same."""
        totals = [self.counted]
        late = int((time.monotonic() - self.since) / WINDOW_S)
        for windows in range(late + 1, late + MAX_WINDOWS):
            time.sleep(max(0, self.since + windows * WINDOW_S - time.monotonic()))
            totals.append(self.total())
            if len(totals) > 3:
                earlier, later = totals[-2] - totals[-3], totals[-1] - totals[-2]
                if abs(earlier - later) <= earlier / 50:
                    return totals[-3] - totals[0] - (windows - 2) * (earlier + later) // 2
        raise AssertionError(f"the nodes did not become quiet: {totals}")
