"""Runs `meridian test` and drills on the programs in tests/samples."""

import os
import pathlib
import shlex
import sys
import sysconfig

from harness import settings

SAMPLES = settings.ROOT / "tests" / "samples"


def python(sample: str, *arguments: object) -> list[str]:
    return [sys.executable, str(SAMPLES / sample), *map(str, arguments)]


def notes(action: str, *traits: str) -> str:
    """Returns a command of notes.py as one string, as `--setup` and `--check` take it."""
    return shlex.join(python("notes.py", action, *traits))


def environment(directory: pathlib.Path) -> dict[str, str]:
    """Returns an environment with the AWS CLI on its PATH, and with temporary files in `directory`/tmp."""
    (directory / "tmp").mkdir(exist_ok=True)
    return {
        "PATH": os.pathsep.join([sysconfig.get_path("scripts"), os.environ["PATH"]]),
        "HOME": str(directory / "tmp"),
        "TMPDIR": str(directory / "tmp"),
        "MERIDIAN_TEST_OWNER": str(directory),
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def left_behind(directory: pathlib.Path) -> list[str]:
    """Returns the workspaces and processes that remain of a run in `environment(directory)`."""
    found = [str(path) for path in (directory / "tmp").glob("meridian-*")]
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            if f"MERIDIAN_TEST_OWNER={directory}".encode() in (process / "environ").read_bytes().split(b"\0"):
                found.append((process / "cmdline").read_text())
        except OSError:
            continue
    return found
