"""Collects each job's cost beside that of its peer or floor, and prints the worst ratio first."""

import pathlib
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple


class Cost(NamedTuple):
    seconds: float
    #: The peak of resident memory, if the job is a process of its own.
    mib: float | None = None


Job = Callable[[], Cost]


class Row(NamedTuple):
    name: str
    #: An outside program that does the same work.
    floor: str
    #: The floor's cost and ours, in each turn.
    turns: list[tuple[Cost, Cost]]

    def ratios(self) -> list[float]:
        return [ours.seconds / theirs.seconds for theirs, ours in self.turns]

    def text(self) -> str:
        ratios = self.ratios()
        sides = list(zip(*self.turns, strict=True))
        theirs_ms, ours_ms = (1000 * statistics.median(it.seconds for it in side) for side in sides)
        theirs_mib, ours_mib = (max(it.mib or 0 for it in side) for side in sides)
        memory = f"; {ours_mib:.0f} MiB, {ours_mib / theirs_mib:.1f} times" if theirs_mib and ours_mib else ""
        spread = f"({min(ratios):.2f} to {max(ratios):.2f})"
        times = f"{ours_ms:,.2f} ms against {theirs_ms:,.2f} of {self.floor}"
        return f"{statistics.median(ratios):7.2f} {spread:<18} {self.name}: {times}{memory}"


#: Those of the program that is being measured.
ROWS: list[Row] = []


def command(*words: object, env: Mapping[str, str] | None = None, exits: tuple[int, ...] = (0,), says: str = "") -> Job:
    """`says` is a pattern for the end of its output, where the exit code does not show that it did the job."""

    def run() -> Cost:
        # A child's own peak would include that of this process, from before its exec.
        with tempfile.NamedTemporaryFile() as peak, tempfile.TemporaryFile() as output:
            measured = ["/usr/bin/time", "--quiet", "--format=%M", f"--output={peak.name}", *map(str, words)]
            began = time.monotonic()
            done = subprocess.run(measured, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            seconds = time.monotonic() - began
            output.seek(max(0, output.tell() - 20_000))
            end = output.read().decode(errors="replace")
            assert done.returncode in exits and re.search(says, end), f"{words} exited with {done.returncode}: {end}"
            return Cost(seconds, int(pathlib.Path(peak.name).read_text()) / 1024)

    return run


def duration_s(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def timed(action: Callable[[], object]) -> Job:
    return lambda: Cost(duration_s(action))


def measure(turns: int, name: str, ours: Job, floor_name: str, floor: Job) -> None:
    add(name, floor_name, [(floor(), ours()) for _ in range(turns)])


def add(name: str, floor_name: str, turns: list[tuple[Cost, Cost]]) -> None:
    ROWS.append(Row(name, floor_name, turns))
    print(ROWS[-1].text())


def add_rates(name: str, peer: str, turns: list[list[float]] | list[tuple[float, float]]) -> None:
    """Takes the peer's and our requests per second."""
    ROWS.append(Row(name, peer, [(Cost(1 / theirs), Cost(1 / ours)) for theirs, ours in turns]))


def print_worst_first(title: str, rows: list[Row]) -> None:
    if rows:
        print(f"\n== Time of {title}, divided by that of the floor or peer; worst first")
    for row in sorted(rows, key=lambda it: -statistics.median(it.ratios())):
        print(row.text())
