"""Reads the last release's files from git history."""

import subprocess

import pytest

from harness import releases, settings


def require() -> None:
    """Skips the test unless the clone has the last release."""
    try:
        git("cat-file", "-e", f"{releases.COMMITS[releases.LATEST]}^{{commit}}")
    except (subprocess.CalledProcessError, FileNotFoundError):
        pytest.skip(f"git history lacks release {releases.LATEST}; run `git fetch --unshallow`")


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=settings.ROOT, capture_output=True, text=True, check=True).stdout
