"""After `kit replace`, the old kit and its authority can no longer break a deployment."""

import json
import shutil
import subprocess

import pytest

from harness.cluster import meridian, wait_until
from harness.production import EAST, SOUTH, Production, install, until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The retired files stay in `site.output`."""
    with Production(tmp_path_factory.mktemp("site"), {EAST: 1}, scheduled_backups=False) as running:
        running.create_key(EAST)
        running.back_up()
        shutil.copy(running.nodes[0].directory / "node.pem", running.root)
        running.replace_authority()
        yield running


def test_commands_refuse_the_retired_authority_and_change_nothing(site, tmp_path):
    old, new = site.output / "authority", tmp_path / "new"
    [node] = site.nodes
    files = [site.output / "operator/operator.pem", node.directory / "node.pem", site.operator / "operator.pem"]
    before = [file.read_text() for file in files]
    for file, reason in zip(files[1:], ("has been replaced", "does not list"), strict=True):
        done = meridian("cert", "renew", files[0], file, "--ca-dir", old, check=False)
        assert done.returncode == 1 and reason in done.stderr
    for command in (["cert", "operator"], ["cert", "issuer", EAST], ["region", "prepare", SOUTH, "--nodes", 1]):
        assert "has been replaced" in site.fails(*command, "--ca-dir", old, "--output", new)
    prepare = ["node", "prepare", 2, "--host", next(site.hosts), "--like", node.directory, "--output", new]
    for command in (["kit", "register"], ["key", "rescue", "alias/any"], prepare):
        assert "this recovery kit has been replaced" in site.fails(*command, "--kit", old / "recovery.kit")
    assert [file.read_text() for file in files] == before and not new.exists()


def test_a_retired_kit_recovers_its_backups_with_a_warning(site):
    done = site.run("recover", site.backups, "--kit", site.output / "authority/recovery.kit", "--rehearse")
    assert "The rehearsal passed" in done.stdout and "has been replaced" in done.stderr


def test_a_new_kit_and_a_rescue_raise_built_in_alerts(site, tmp_path):
    key, alerts = site.create_key(EAST), tmp_path / "alerts"
    site.run("key", "rescue", key, "--kit", site.kit, "--confirm", key)

    def fired():
        return {rule for line in alerts.read_text().split("\n")[:-1] for rule in json.loads(line)["meridian"]["rules"]}

    flags = ["--operator", site.operator, "--since", "1h", "--checkpoint", tmp_path / "checkpoint"]
    with alerts.open("w") as out, subprocess.Popen([site.binary, "audit", "watch", *flags], stdout=out) as watcher:
        try:
            wait_until(lambda: fired() >= {"kit-changed", "key-rescued"}, "both alerts")
        finally:
            watcher.kill()


def test_a_node_keeps_a_working_certificate_even_across_a_restart(site):
    [node], alarm = site.nodes, "its authority is retired"
    install(site.root / "node.pem", node.directory)
    wait_until(lambda: alarm in site.alarms(), "the node refuses the file", every_s=0.5)
    node.kill()
    site.start(node)
    until("ok", site.kms(EAST).list_keys)
    wait_until(lambda: alarm in site.alarms(), "operators still connect", every_s=0.5)
    site.run("cert", "renew", node.directory / "node.pem", "--ca-dir", site.authority)
    wait_until(lambda: alarm not in site.alarms(), "the node loads the renewal", every_s=0.5)
