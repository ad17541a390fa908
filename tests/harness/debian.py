"""Programs of Debian's packages, installed where a test may do that."""

import fcntl
import os
import shutil
import subprocess

import pytest


def program(name: str, *packages: str) -> str:
    """Its path; skips where it cannot be had."""
    install = ["apt-get", "install", "-y", "-q", *packages]
    if not shutil.which(name) and os.geteuid() == 0 and shutil.which("apt-get"):
        with open(__file__) as turn:  # Tests run side by side, and apt does not.
            fcntl.flock(turn, fcntl.LOCK_EX)
            for command in (["apt-get", "update", "-q"], install):
                subprocess.run(command, capture_output=True, timeout=300, check=False)
    return shutil.which(name) or pytest.skip(f"no {name}, and `{' '.join(install)}` gives none")
