"""The command reference, from the program's `--help`."""

import functools
import re
import subprocess
from collections.abc import Iterator

from harness import settings

INTRODUCTION = """# Commands

This page has the `--help` of every command. `meridian man DIRECTORY` writes it as man pages.

Operator commands go to the local cluster in `--data-dir`, unless `--operator` or `--admin` selects
a deployment. `--region` works wherever `--in` does. All commands have the same
[exit codes](exit-codes.md).
"""


@functools.cache
def help_text(*command: str) -> str:
    # Help shows the values of environment variables, and wraps at the width of any terminal.
    result = subprocess.run(
        [str(settings.BINARY), *command, "--help"],
        env={"COLUMNS": "100"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    )
    return re.sub(r"(?m) +$", "", result.stdout)


def subcommands(*command: str) -> list[str]:
    listings = re.findall(r"(?m)^(?:Commands|\w[\w ]* commands):\n((?:  .*\n)+)", help_text(*command))
    return [name for name in re.findall(r"(?m)^  (\S+)", "".join(listings)) if name != "help"]


def walk(*command: str) -> Iterator[tuple[str, ...]]:
    """Yields a command and all commands below it."""
    yield command
    for name in subcommands(*command):
        yield from walk(*command, name)


def page() -> str:
    sections = [INTRODUCTION]
    for command in walk():
        heading = " ".join(["###" if len(command) > 1 else "##", "meridian", *command])
        sections.append(f"{heading}\n\n```text\n{help_text(*command)}```\n")
    return "\n".join(sections)
