"""Programs from conda-forge, installed under target/ for the tests of `--full`."""

import fcntl
import pathlib
import shutil
import subprocess

import pytest

from harness import settings


def program(name: str, package: str, *companions: str) -> pathlib.Path:
    """Returns the path of a program of `package`, which may name a version: `etcd=3.5`."""
    home = settings.ROOT / "target" / "conda" / package.replace("=", "-")
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (home / "bin" / name).exists():
            if not shutil.which("micromamba"):
                pytest.skip(f"installing {package} needs micromamba")
            packages = [package, *companions]
            subprocess.run(["micromamba", "create", "-y", "-q", "-p", home, "-c", "conda-forge", *packages], check=True)
    return home / "bin" / name
