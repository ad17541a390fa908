"""The README's first command builds Meridian and passes the drill."""

import subprocess

import pytest

from harness import settings
from manual import pages


@pytest.mark.slow
def test_the_first_command_passes_the_drill(tmp_path):
    command = [*pages.shell_blocks("README.md")[0].text.split(), f"--store={tmp_path}", f"--seed={settings.SEED}"]
    done = subprocess.run(command, cwd=settings.ROOT, capture_output=True, text=True, timeout=3600)
    assert done.returncode == 0 and "PASSED  region-loss" in done.stdout, done.stdout + done.stderr[-5000:]
    assert "quick build" in (tmp_path / "region-loss/latest/timeline.txt").read_text()
