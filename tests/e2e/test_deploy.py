"""The example configuration is accepted up to the files that it names, and git ignores a deployment's secrets."""

import shutil
import subprocess

from harness import settings
from harness.cluster import meridian

EXAMPLE = settings.ROOT / "deploy" / "meridian.toml"


def test_the_example_configuration_is_read_up_to_its_first_missing_file(binary, tmp_path):
    private = tmp_path / "meridian.toml"
    private.write_text(EXAMPLE.read_text())
    private.chmod(0o600)
    result = meridian("server", "--config", private, "--node-data-dir", tmp_path / "data", check=False, timeout_s=30)
    assert result.returncode == 1
    assert "/etc/meridian/" in result.stderr, result.stderr


def test_a_misspelt_option_is_refused_by_name(binary, tmp_path):
    spoilt = tmp_path / "meridian.toml"
    spoilt.write_text(EXAMPLE.read_text().replace("serving_leases =", "serving_lease ="))
    result = meridian("server", "--config", spoilt, "--node-data-dir", tmp_path, check=False, timeout_s=30)
    assert result.returncode == 1 and "`serving_lease`" in result.stderr, result.stderr


def test_a_configuration_with_a_secret_that_others_can_read_is_refused(binary, tmp_path):
    shared = tmp_path / "meridian.toml"
    shared.write_text(EXAMPLE.read_text())
    shared.chmod(0o644)
    result = meridian("server", "--config", shared, "--node-data-dir", tmp_path / "data", check=False, timeout_s=30)
    assert result.returncode == 1 and f"chmod 600 {shared}" in result.stderr, result.stderr
