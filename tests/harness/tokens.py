"""Tokens of SoftHSM2 in a folder of the test's, behind a module that fails when it is told to."""

import contextlib
import os
import pathlib
import subprocess

from harness import debian

PIN = "a-pin-of-the-test"


class Tokens:
    """Whatever is started while SOFTHSM2_CONF is `configuration` finds them."""

    def __init__(self, home: pathlib.Path):
        prefix = pathlib.Path(debian.program("softhsm2-util", "softhsm2")).resolve().parents[1]
        self.real = prefix / "lib/softhsm/libsofthsm2.so"
        self.home = home
        self.module = home / "faulty.so"
        self.configuration = home / "softhsm2.conf"
        self.folders: dict[str, pathlib.Path] = {}
        (home / "tokens").mkdir()
        (home / "logins").touch()
        self.configuration.write_text(f"directories.tokendir = {home / 'tokens'}\nlog.level = ERROR\n")
        source = pathlib.Path(__file__).with_name("faulty_module.c")
        names = [f'-DREAL="{self.real}"', f'-DFOLDER="{home}"']
        self.run("cc", "-shared", "-fPIC", *names, source, "-o", self.module, "-ldl")

    def run(self, *command) -> str:
        env = {**os.environ, "SOFTHSM2_CONF": str(self.configuration)}
        return subprocess.run(command, env=env, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout

    def add(self, label: str):
        self.run("softhsm2-util", "--init-token", "--free", "--label", label, "--pin", PIN, "--so-pin", "12345678")
        (self.folders[label],) = set((self.home / "tokens").iterdir()) - set(self.folders.values())

    def objects(self, label: str) -> str:
        """What OpenSC's tool shows."""
        tool = debian.program("pkcs11-tool", "opensc")
        return self.run(tool, "--module", self.real, "--token-label", label, "--pin", PIN, "--list-objects")

    def wrong_pins(self) -> int:
        return (self.home / "logins").read_text().count("wrong")

    @contextlib.contextmanager
    def without(self, *labels: str):
        for label in labels:
            self.folders[label].rename(self.home / label)
        try:
            yield
        finally:
            for label in labels:
                (self.home / label).rename(self.folders[label])

    @contextlib.contextmanager
    def failing(self, function: str, how: str):
        """See faulty_module.c; the file, which is gone when a fault of one call has happened."""
        path = self.home / function
        path.write_text(how)
        try:
            yield path
        finally:
            path.unlink(missing_ok=True)
