"""A confirmation accepts what was shown, and not what has happened since."""

import json
import os
import pathlib
import pty
import subprocess
from collections.abc import Iterator

import pytest

from harness import settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve

REGION = settings.REGIONS[0]


@pytest.fixture(scope="module")
def alone(binary: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from serve(Cluster(tmp_path_factory.mktemp("confirmations") / "data", (REGION,), nodes=1))


def test_a_loss_that_grows_during_the_prompt_is_shown_again(alone: Cluster) -> None:
    kms = gateway(alone, REGION)
    first, second = (kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    kms.schedule_key_deletion(KeyId=first, PendingWindowInDays=7)
    keyboard, terminal = pty.openpty()
    command = [str(settings.BINARY), "local", "clock", "advance", "8d", "--data-dir", str(alone.data_dir)]
    with subprocess.Popen(command, stdin=terminal, stderr=subprocess.PIPE, text=True) as process:
        os.close(terminal)
        with os.fdopen(keyboard, "w") as typing:
            assert process.stderr and any("deletion of 1 key" in line for line in process.stderr)
            kms.schedule_key_deletion(KeyId=second, PendingWindowInDays=7)
            print("data\nno", file=typing, flush=True)
            assert "deletion of 2 keys" in process.communicate(timeout=120)[1]
    assert process.returncode == 1
    kms.cancel_key_deletion(KeyId=second)


def test_the_printed_confirmation_of_a_clock_jump_does_not_confirm_a_later_jump(alone: Cluster) -> None:
    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return meridian(*words, "--data-dir", alone.data_dir, check=False)

    def confirmation_of_jump(hours: int) -> list[str]:
        alone.local("skew", REGION, f"+{hours}h")
        wait_until(lambda: held_back_hours() == hours, "the clocks have jumped")
        return run("region", "clock").stdout.splitlines()[-1].split()[1:]

    def held_back_hours() -> int:
        return round(int(json.loads(run("region", "clock", "--json").stdout)["held_back_ms"]) / 3_600_000)

    outdated, current = confirmation_of_jump(3), confirmation_of_jump(240)
    assert "no longer match" in meridian(*outdated, check=False).stderr
    assert held_back_hours() == 240
    meridian(*current)
    assert held_back_hours() == 0
