"""Runs the real AWS CLI inside the test process, which saves a second of imports for each command."""

import contextlib
import functools
import io
import os
import pathlib
import signal
import subprocess
import unittest.mock
from collections.abc import Callable

import botocore.loaders
import pytest

# Hands the arguments to `run_script`, and takes the exit code and the output from it.
SHELL_FUNCTION = r"""aws() (
  printf '%s\0' "$@" >"$AWS_PIPES/request"
  { read -r code; cat; } <"$AWS_PIPES/response"
  exit "$code"
)"""

# Finding and parsing the API models is most of a command's time.
shared_loader = functools.cache(botocore.loaders.create_loader)


def run(words: list[str], env: dict[str, str]) -> tuple[int, str]:
    """Returns the exit code and the output. It replaces the environment meanwhile, so calls must not overlap."""
    with unittest.mock.patch.dict(os.environ, env, clear=True), contextlib.redirect_stdout(io.StringIO()) as output:
        # Imported here, because the import sets this variable, which other tests must not inherit.
        import awscli.clidriver

        os.environ["AWS_DATA_PATH"] = str(pathlib.Path(awscli.__file__).with_name("data"))
        driver = awscli.clidriver.create_clidriver()
        driver.session.register_component("data_loader", shared_loader(os.environ["AWS_DATA_PATH"]))
        return driver.main(words), output.getvalue()


def run_script(
    script: pathlib.Path,
    env: dict[str, str],
    scratch: pathlib.Path,
    timeout_s: int = 280,
    route: Callable[[list[str]], list[str]] = list,
) -> None:
    """Runs a shell script whose `aws` commands come one at a time. `route` may add to their arguments."""
    request, response = scratch / "request", scratch / "response"
    os.mkfifo(request)
    os.mkfifo(response)

    # An empty request says that the script has ended.
    wrapper = f'{SHELL_FUNCTION}\n(. "$0")\ncode=$?\n: >"$AWS_PIPES/request"\nexit "$code"'
    shell_env = env | {"AWS_PIPES": str(scratch)}
    shell = subprocess.Popen(["sh", "-c", wrapper, script], env=shell_env, stdout=subprocess.DEVNULL, process_group=0)
    # Only a signal interrupts both a wait for a pipe and the CLI, which does not catch pytest's failure.
    handler = signal.signal(signal.SIGALRM, lambda *_: pytest.fail(f"{script} did not end within {timeout_s} s"))
    signal.alarm(timeout_s)
    try:
        while words := request.read_text().split("\0")[:-1]:
            code, output = run(route(words), env)
            response.write_text(f"{code}\n{output}")
    except BaseException:
        os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        raise
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, handler)
    assert shell.wait() == 0, f"{script} failed"
