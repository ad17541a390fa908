"""Programs of Debian's packages, installed where a test may do that."""

import fcntl
import os
import shutil
import subprocess
import warnings

import pytest

from ci.report import INSTALLED
from harness import settings


def program(name: str, *packages: str, with_recommended: bool = True) -> str:
    """Its path; skips where it cannot be had."""
    settings.uses_outside_program(name)
    if not shutil.which(name):
        _install(packages, with_recommended)
    return shutil.which(name) or pytest.skip(f"no {name}: run `sudo apt-get install {' '.join(packages)}`")


def library(path: str, package: str) -> None:
    """Installs a package that has no program, unless its `path` exists; skips where it cannot be had."""
    settings.uses_outside_program(package)
    if not os.path.exists(path):
        _install((package,), with_recommended=False)
    if not os.path.exists(path):
        pytest.skip(f"no {path}: run `sudo apt-get install {package}`")


def report_installed(*packages: str) -> None:
    """Tells the user, both in pytest's warnings and in the summary of `tests/run`."""
    warnings.warn(f"installed with apt-get: {' '.join(packages)}", stacklevel=2)
    INSTALLED.parent.mkdir(parents=True, exist_ok=True)
    with INSTALLED.open("a") as installed:
        print(*packages, file=installed)


def _install(packages: tuple[str, ...], with_recommended: bool) -> None:
    if os.geteuid() or not shutil.which("apt-get"):
        return
    install = ["apt-get", "install", "-y", "-q", *([] if with_recommended else ["--no-install-recommends"]), *packages]
    with open(__file__) as turn:  # Tests run side by side, and apt does not.
        fcntl.flock(turn, fcntl.LOCK_EX)
        subprocess.run(["apt-get", "update", "-q"], capture_output=True, timeout=300, check=False)
        if subprocess.run(install, capture_output=True, timeout=300, check=False).returncode == 0:
            report_installed(*packages)
