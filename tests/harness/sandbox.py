"""Runs the program as a service manager or a container engine would.

The process is unprivileged, and sees a read-only root directory of its own with some directories
mounted into it. All mounts are in a private namespace, which ends with the process.
"""

import contextlib
import os
import pathlib
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from harness import daemons, settings
from harness.cluster import wait_until
from harness.machines import Machines

USER = 10001


class Sandbox:
    def __init__(self, root: pathlib.Path, user: str = f"{USER}:{USER}") -> None:
        if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode:
            pytest.skip("creating a mount namespace needs root")
        root.mkdir(exist_ok=True)
        self.root, self.user = root, user
        self.mounts = [["mount", "--bind", "-o", "ro", str(root), str(root)]]

    def path(self, inside: str) -> pathlib.Path:
        """Returns where a path of the sandbox is, and creates its parent."""
        path = self.root / inside.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def mount(self, source: pathlib.Path, target: str, writable: bool = False) -> None:
        point = self.path(target)
        if source.is_dir():
            point.mkdir(exist_ok=True)
        else:
            point.touch()
        self.mounts.append(["mount", "--bind", "-o", "rw" if writable else "ro", str(source), str(point)])

    def install(self, target: str, program: pathlib.Path = settings.BINARY) -> None:
        """Adds the program and its libraries."""
        self.mount(program, target)
        for library in re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", program], text=True)):
            shutil.copy(library, self.path(library))

    def command(self, *words: str) -> list[str]:
        steps = [*self.mounts, ["exec", "chroot", f"--userspec={self.user}", str(self.root), *words]]
        return ["unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, steps))]

    def run(self, *words: str) -> subprocess.CompletedProcess:
        return subprocess.run(self.command(*words), capture_output=True, text=True, timeout=120, check=False)


class Service:
    """A Region of one node from `meridian init`, installed in a sandbox as /etc/meridian."""

    NODE = "us-east-1-node-1"

    def __init__(self, home: pathlib.Path, host: str, *init_flags: str) -> None:
        self.home = home
        self.sandbox = Sandbox(home / "root")
        self.machines = Machines(home / "deployment", "--region", f"us-east-1={host}", *init_flags)
        self.configuration = self.machines.output / self.NODE
        for path in [self.configuration, *self.configuration.iterdir()]:
            os.chown(path, USER, USER)
        self.sandbox.mount(self.configuration, "/etc/meridian")
        self.command: list[str] = []

    def volume(self, target: str) -> pathlib.Path:
        """Mounts a new writable directory."""
        directory = self.home / target.strip("/")
        directory.mkdir(0o700, parents=True)
        os.chown(directory, USER, USER)
        self.sandbox.mount(directory, target, writable=True)
        return directory

    def use_unit(self, unit: pathlib.Path, program: pathlib.Path = settings.BINARY) -> pathlib.Path:
        """Takes the command from a systemd unit, and returns its state directory."""
        options = dict(re.findall(r"^(\w+)=(.*)", unit.read_text(), re.MULTILINE))
        self.command = options["ExecStart"].split()
        self.sandbox.install(self.command[0], program)
        return self.volume(f"/var/lib/{options['StateDirectory']}")

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        log = self.machines.output / f"{self.NODE}.log"
        with daemons.running(log, *self.sandbox.command(*self.command)) as process:
            found = self.machines.operator("region", "found", check=False)
            assert found.returncode == 0, found.stderr + log.read_text()
            wait_until(lambda: self.machines.is_ready(self.NODE), f"the node is ready; see {log}")
            yield
            process.terminate()
            assert process.wait(30) == 0

    def encrypt(self) -> bytes:
        kms = self.machines.kms(self.NODE, attempts=5)
        return kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]

    def assert_decrypts(self, ciphertext: bytes) -> None:
        assert self.machines.kms(self.NODE, attempts=5).decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"

    def assert_keeps_keys_across_a_restart(self) -> None:
        with self.running():
            ciphertext = self.encrypt()
        with self.running():
            self.assert_decrypts(ciphertext)
