"""Prometheus' own programs, from Debian's package, of which nothing is installed."""

import os
import pathlib
import shutil
import subprocess

import pytest

from harness import settings


def program(name: str, place: pathlib.Path) -> pathlib.Path:
    """`prometheus` or `promtool`: the one on the PATH, or one that is unpacked below `place`."""
    settings.uses_outside_program(name)
    if found := shutil.which(name):
        return pathlib.Path(found)
    if not shutil.which("apt-get"):
        pytest.skip(f"no {name}: install Prometheus")
    unpacked = place / "prometheus"
    if not unpacked.exists():
        place.mkdir(exist_ok=True)
        download = ["apt-get", "download", "-qq", "prometheus"]
        if subprocess.run(download, cwd=place, check=False, timeout=120).returncode != 0:
            # A fresh machine has no package lists.
            if os.geteuid() != 0:
                pytest.skip(f"no {name}: run `sudo apt-get update`, so that its package can be downloaded")
            subprocess.run(["apt-get", "update", "-qq"], check=True, timeout=120)
            subprocess.run(download, cwd=place, check=True, timeout=120)
        subprocess.run(["dpkg-deb", "-x", *place.glob("*.deb"), unpacked], check=True)
    return unpacked / "usr/bin" / name
