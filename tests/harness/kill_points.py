"""Kills a command at each of its file-changing system calls, with no hook in the program itself.

    for point in kill_points.each():
        reset_the_files()
        point.run([settings.BINARY, "root-key", "seal", ...])  # killed before its n-th file operation
        repeat_the_command_and_check_the_result()

In the last round the command is not killed: `point.killed` is false, and the loop ends.
"""

import dataclasses
import functools
import itertools
import os
import pathlib
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from harness import settings

SOURCE = pathlib.Path(__file__).with_suffix(".c")
TRACER_FAILED = 125

Command = Sequence[str | os.PathLike[str]]


class Operation(NamedTuple):
    """`name` is create, write, truncate, allocate, sync, chmod, chown, rename, link, remove, mkdir, send or exit."""

    name: str
    # The new name for rename and link, as the command spelled it.
    path: str


@dataclasses.dataclass
class KillPoint:
    """One run of a command that is killed just before file operation `number`; 0 never kills it.

    With `KILL_POINTS_SEND` in the command's environment, each write to a socket is an operation too.
    """

    number: int
    killed: bool = False
    # If the command was killed, the last one was not executed.
    operations: list[Operation] = dataclasses.field(default_factory=list)

    def run(self, command: Command, timeout: float = 120, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs the command with its output captured; `options` go to `subprocess.run`."""
        with tempfile.NamedTemporaryFile("r", errors="replace") as log:
            traced = [os.path.join(_tracer_directory().name, "kill_points"), str(self.number), log.name, *command]
            done = subprocess.run(traced, capture_output=True, text=True, timeout=timeout, check=False, **options)
            self.operations = [Operation(*line.rstrip("\n").split("\t", 1)) for line in log]
        assert done.returncode != TRACER_FAILED, f"cannot trace the command: {done.stderr}"
        self.killed = len(self.operations) == self.number and done.returncode == 128 + signal.SIGKILL
        return done

    def __str__(self) -> str:
        if not self.killed:
            return "not killed"
        return f"killed before operation {self.number}: {' '.join(self.operations[-1])}"


def each(first: int = 1, step: int = 1) -> Iterator[KillPoint]:
    """Yields kill points until the command ends without reaching one. Call `run` on each."""
    for number in itertools.count(first, step):
        point = KillPoint(number)
        yield point
        if not point.killed:
            assert number > first, "the command was never killed"
            return


def some() -> Iterator[KillPoint]:
    """For slow commands: every third kill point, chosen by the run's seed, or all of them with `--full`."""
    return each() if settings.FULL else each(first=1 + settings.SEED % 3, step=3)


def unsynced(operations: Sequence[Operation]) -> list[Operation]:
    """The operations that a power cut could undo: writes with no later sync of the file, and new names with no
    later sync of their directory. The command must have been given absolute paths."""
    found = []
    for index, operation in enumerate(operations):
        path = pathlib.Path(operation.path)
        if operation.name == "write":
            needed = path
        elif operation.name in ("create", "rename", "link", "mkdir") and path.exists():
            needed = path.parent.resolve()
        else:
            continue
        if Operation("sync", str(needed)) not in operations[index:]:
            found.append(operation)
    return found


@functools.cache
def _tracer_directory() -> tempfile.TemporaryDirectory[str]:
    directory = tempfile.TemporaryDirectory(prefix="kill-points-")
    subprocess.run(["cc", "-O1", "-Wall", "-o", os.path.join(directory.name, "kill_points"), SOURCE], check=True)
    return directory
