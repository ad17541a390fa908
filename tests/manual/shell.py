"""A bash session that executes the manual's commands in page order.

It has its own PID namespace, so every process ends with it. By default it also has its own
network, with loopback only: the manual's fixed ports are free, and nothing can reach AWS.
"""

import dataclasses
import json
import os
import pathlib
import select
import shlex
import shutil
import socket
import subprocess
from collections.abc import Callable
from typing import Any

import pytest

from harness import debian, programs, settings
from harness.cluster import wait_until
from manual import commands, pages, terminal


@dataclasses.dataclass
class Result:
    code: int
    stdout: str
    stderr: str


@dataclasses.dataclass
class Job:
    pid: int
    log: pathlib.Path


class Shell:
    def __init__(self, home: pathlib.Path, blocks: list[pages.Block], private_network: bool) -> None:
        self.home, self.cwd = home, home / "work"
        # Stands for / in the manual's system paths.
        self.root = home / "root"
        # The manual's commands that have not run yet.
        self.pending = [part for block in blocks for part in commands.split(commands.localize(block.text, self.root))]
        self.timeout_s = 600
        self._count = 0
        for directory in (self.cwd, self.root, home / "bin", home / "output"):
            directory.mkdir()
        (home / "bin" / "meridian").symlink_to(settings.BINARY)

        unshare = ["unshare", "--pid", "--kill-child", "--mount-proc"]
        unshare += ["--map-root-user"] if os.geteuid() else []
        unshare += ["--net"] if private_network else []
        if subprocess.run([*unshare, "true"], capture_output=True).returncode:
            pytest.skip("creating namespaces needs root or unprivileged user namespaces")
        # AWS clients are refused at this port until a test gives them an endpoint.
        self._closed_port = socket.socket()
        self._closed_port.bind(("127.0.0.1", 0))
        environment = programs.environment(home) | {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self._closed_port.getsockname()[1]}",
            "MERIDIAN_ALLOW_VOLATILE_DATA_DIR": "1",
        }
        environment["PATH"] = f"{home / 'bin'}:{environment['PATH']}"
        self._bash = subprocess.Popen(
            [*unshare, "bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=self.cwd, env=environment, text=True
        )
        self.run("set -uo pipefail; trap 'failure=$?' ERR")
        if private_network:
            self.run(f"{debian.program('ip', 'iproute2')} link set lo up")

    def paste_through(self, fragment: str, code: int = 0, typed: str = "") -> str:
        """Runs pending commands through the first that contains `fragment`, and returns that one's output.

        That command must exit with `code`, and gets a terminal if there is `typed` input.
        """
        command = self._advance_to(fragment)
        if typed:
            command = shlex.join(["python", terminal.__file__, command, typed])
        return self.run(command, code)

    def paste_in_background(self, fragment: str) -> Job:
        """The same for a command that runs until it is stopped."""
        return self.start(self._advance_to(fragment))

    def paste_until_success(self, fragment: str) -> None:
        """The same for a command that the manual says to repeat."""
        self.wait_for(self._advance_to(fragment))

    def paste_rest(self) -> str:
        pending, self.pending = self.pending, []
        return "".join(map(self.run, pending))

    def replace(self, old: str, new: object) -> None:
        """Replaces an example value in the pending commands."""
        assert any(old in command for command in self.pending), f"no pending command contains `{old}`"
        self.pending = [command.replace(old, str(new)) for command in self.pending]

    def run(self, command: str, code: int = 0) -> str:
        result = self.attempt(command)
        assert result.code == code, f"`{command}` exited with {result.code}\n{result.stdout}{result.stderr}"
        return result.stdout

    def json(self, command: str) -> Any:
        return json.loads(self.run(command))

    def attempt(self, command: str) -> Result:
        assert self._bash.stdin and self._bash.stdout
        stdout, stderr = self._new_output(), self._new_output()
        script = f"failure=0; {{ {command}\n}} </dev/null >{stdout} 2>{stderr}; echo $(($? ? $? : failure))"
        print(script, file=self._bash.stdin, flush=True)
        has_ended = select.select([self._bash.stdout], [], [], self.timeout_s)[0]
        code = self._bash.stdout.readline() if has_ended else ""
        assert code, f"`{command}` timed out or ended the shell\n{stdout.read_text()}{stderr.read_text()}"
        return Result(int(code), stdout.read_text(), stderr.read_text())

    def wait_for(self, command: str) -> None:
        wait_until(lambda: self.attempt(command).code == 0, f"`{command}` succeeds; see {self.home}", 90, every_s=0.5)

    def start(self, command: str) -> Job:
        log = self._new_output()
        log.touch()
        return Job(int(self.run(f"{command} >{log} 2>&1 & echo $!")), log)

    def stop(self, job: Job, signal: str = "TERM") -> None:
        """Fails if the job has already exited."""
        assert self.attempt(f"kill -{signal} {job.pid}").code == 0, job.log.read_text()
        self.attempt(f"wait {job.pid}")

    def export(self, **variables: object) -> None:
        self.run(shlex.join(["export", *(f"{name}={value}" for name, value in variables.items())]))

    def write(self, name: str | pathlib.Path, text: str, mode: int = 0o600) -> None:
        path = self.cwd / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def write_script(self, name: str | pathlib.Path, command: str) -> None:
        self.write(name, f"#!/bin/sh\n{command}\n", 0o700)

    def link(self, system_path: str, target: pathlib.Path) -> None:
        """Makes a system path of the manual lead to `target`."""
        path = self.root / system_path.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.symlink_to(target)

    def close(self) -> None:
        try:
            self._bash.communicate(timeout=10)
        except subprocess.TimeoutExpired:
            self._bash.kill()
            self._bash.wait()
        self._closed_port.close()

    def _advance_to(self, fragment: str) -> str:
        assert any(fragment in command for command in self.pending), f"no pending command contains `{fragment}`"
        while fragment not in self.pending[0]:
            self.run(self.pending.pop(0))
        return self.pending.pop(0)

    def _new_output(self) -> pathlib.Path:
        self._count += 1
        return self.home / "output" / str(self._count)


def runs(*locations: str, blocks: int, private_network: bool = True) -> Callable:
    """Makes a slow test of a function that takes a `Shell` and must run every command at `locations`.

    `blocks` is their number, so that the default test run notices a new block.
    """

    def decorate(scenario: Callable[[Shell], None]) -> Callable:
        def test(binary: pathlib.Path, tmp_path: pathlib.Path) -> None:
            shell = Shell(tmp_path, pages.shell_blocks(*locations), private_network)
            try:
                scenario(shell)
            finally:
                shell.close()
            assert not shell.pending, f"the test did not run {shell.pending}"
            shutil.rmtree(shell.cwd)

        vars(test)["covers"] = (locations, blocks)
        # Most tests that need the network compile Meridian or install large programs.
        return (pytest.mark.slow if private_network else pytest.mark.full)(test)

    return decorate
