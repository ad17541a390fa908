"""Runs the binary under test in a scratch directory, with an environment that leads nowhere else."""

import os
import pathlib
import subprocess

from harness import settings


class Program:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
        }

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [str(settings.BINARY), *map(str, words)],
            cwd=self.directory,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=280,
        )

    def write(self, name: str, text: str) -> pathlib.Path:
        """Writes a file that only its owner can read."""
        path = self.directory / name
        path.touch(0o600)
        path.write_text(text)
        return path
