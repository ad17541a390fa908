"""The ways in which scripts get past the guards of destructive commands, and who may read a configuration."""

import http.client
import json
import os
import re
import urllib.parse

import pytest

from harness import settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian
from harness.fixtures import serve

HOME, SECOND, _ = settings.REGIONS
ASSUME_YES = "MERIDIAN_LOCAL_ASSUME_YES"
EXAMPLE = settings.ROOT / "deploy" / "meridian.toml"
SERVICE = """
[[service]]
name = "backup.amazonaws.com"
account = "111122223333"
access_key_id = "AKIABACKUPEXAMPLE000"
"""


def assuming(value: str | None) -> dict:
    env = {name: text for name, text in os.environ.items() if name != ASSUME_YES}
    return env if value is None else env | {ASSUME_YES: value}


def refused(result, *words: str):
    assert result.returncode == 1 and all(word in result.stderr for word in words), result.stdout + result.stderr


@pytest.fixture
def single(binary, tmp_path, monkeypatch):
    """One node, whose supervisor and console have the variable in their environment."""
    monkeypatch.setenv(ASSUME_YES, "1")
    yield from serve(Cluster(tmp_path / "data", (HOME,), nodes=1))


@pytest.fixture
def regions(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", settings.REGIONS, nodes=1))


def order(cluster: Cluster, command: str) -> str:
    """Submits a command through the console, and returns the page."""
    console = urllib.parse.urlsplit(cluster.status()["console"])
    connection = http.client.HTTPConnection(console.netloc, timeout=60)
    connection.request("GET", f"/?{console.query}")
    admitted = connection.getresponse()
    admitted.read()
    headers = {"Cookie": admitted.headers["set-cookie"].split(";")[0], "Origin": f"http://{console.netloc}"}
    connection.request("POST", "/break", urllib.parse.urlencode({"order": command}), headers)
    return connection.getresponse().read().decode()


def test_the_variable_confirms_clock_advance_and_wipe_but_not_in_the_console(single):
    kms = gateway(single, HOME)
    kms.create_key()
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    advance, wipe = ("clock", "advance", "8d"), ("down", "--wipe")
    for command in (advance, wipe):
        for value in (None, "", "0", "no"):
            refused(single.local(*command, env=assuming(value), check=False), "--confirm data", f"{ASSUME_YES}=1")
        refused(single.local(*command, "--confirm", "other", env=assuming("1"), check=False), "`other`")
    assert "--confirm data" in order(single, "local clock advance 8d")
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "PendingDeletion"

    assert "the deletion of 1 key" in single.local(*advance, env=assuming("1")).stderr
    with pytest.raises(kms.exceptions.NotFoundException):
        kms.describe_key(KeyId=key)
    assert json.loads(single.local(*wipe, "--json", env=assuming("1")).stdout)["wiped"]
    assert not list(single.data_dir.rglob("root.key"))


def test_the_variable_does_not_confirm_the_removal_of_a_region_with_keys(regions):
    gateway(regions, SECOND).create_key(MultiRegion=True)
    refused(regions.local("remove-region", SECOND, env=assuming("1"), check=False), "1 key", f"--confirm {SECOND}")
    refused(regions.local("remove-region", SECOND, "--confirm", HOME, check=False), "1 key")
    assert gateway(regions, SECOND).list_keys()["Keys"]
    regions.local("remove-region", SECOND, "--confirm", SECOND)
    assert SECOND not in regions.data_regions()


def test_a_node_of_a_local_cluster_starts_with_a_configuration_that_others_can_read(single):
    (config,) = [path for path in single.data_dir.rglob("*.toml") if "secret_access_key" in path.read_text()]
    single.kill(HOME)
    config.chmod(0o644)
    single.start(HOME)
    single.wait_ready(timeout_s=60)
    assert config.stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("secret", ["", 'secret_access_key = "0123456789abcdef0123456789abcdef01234567"\n'])
def test_a_configuration_that_others_can_read_is_refused_only_with_a_secret(binary, tmp_path, secret):
    """Outside the identity home, `[[credential]]` and `[[service]]` name access keys without their secrets."""
    text = re.sub(r"(?m)^secret_access_key.*$", "", EXAMPLE.read_text())
    text = 'identity_home = "eu-west-1"\n' + re.sub(r"(?m)^identity_home.*$", "", text)
    config = tmp_path / "meridian.toml"
    config.write_text(text + SERVICE + secret)
    config.chmod(0o644)
    result = meridian("server", "--config", config, "--node-data-dir", tmp_path / "data", check=False, timeout_s=30)
    # An accepted configuration is read up to the first file that it names and that is missing here.
    refused(result, f"chmod 600 {config}" if secret else "/etc/meridian/")
