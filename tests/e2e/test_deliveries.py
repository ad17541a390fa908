"""With the kit, a job replaces a secret in one run, without a copy, an edit or a restart."""

import configparser
import pathlib
import re
import shutil
import ssl
import subprocess
import time
import uuid

import pytest

from harness.cluster import wait_until
from harness.deliveries import assert_decrypts, follow, key_lines, load
from harness.production import EAST, WEST, WITNESS, Production, install, outcome, until

SLOW_DISK = pathlib.Path(__file__).parents[1] / "harness" / "slow_disk.c"


@pytest.fixture
def site(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1, WITNESS: 1}) as site:
        yield site


@pytest.fixture
def alone(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}) as site:
        yield site


def configured(site):
    return {path: path.read_bytes() for node in site.nodes for path in node.directory.iterdir() if path.is_file()}


def rotate(site):
    return ["root-key", "rotate", "--in", EAST, "--kit", site.kit]


def test_routine_jobs_change_no_configured_file_and_disturb_no_client(site):
    key = site.create_key(EAST, WEST)
    ciphertext, before, files = site.encrypt(EAST, key), site.views(), configured(site)
    (api,) = site.json("cert", "status", site.nodes[0].directory / "api.pem")
    presented = ssl.get_server_certificate((site.nodes[0].host, 8101))
    with load(site, EAST, key) as outcomes:
        site.run(*rotate(site))
        rotated = site.view(EAST)
        for region in (EAST, WITNESS):
            assert f"--confirm {region}" in site.fails("region", "rekey", region, "--kit", site.kit)
            site.run("region", "rekey", region, "--kit", site.kit, "--confirm", region)
        site.run("cert", "renew", "--kit", site.kit)
        wait_until(lambda: ssl.get_server_certificate((site.nodes[0].host, 8101)) != presented, "the API certificate")
        output = site.path("kit")
        site.run("kit", "replace", "--kit", site.kit, "--output", output, "--confirm", "retire")
    assert set(outcomes) == {"ok"} and configured(site) == files
    assert site.run("region", "status", check=False).returncode, "the old operator still works"
    follow(site, output)
    after = site.views()
    assert len({tuple(view["root_keys"]) for view in (before[EAST], rotated, after[EAST])}) == 3
    assert rotated["signing_key"] == before[EAST]["signing_key"]
    assert all(after[region]["signing_key"] != before[region]["signing_key"] for region in (EAST, WITNESS))
    new = key_lines(site.nodes[0].directory / "delivered")
    for path in [*(site.operator / "saved-keys").iterdir(), *site.root.rglob("data/**/*"), *site.root.glob("*.log")]:
        content = path.read_bytes() if path.is_file() else b""
        assert not any(line.encode() in content or bytes.fromhex(line) in content for line in new), path

    site.restart(*site.nodes)
    (renewed,) = site.json("cert", "status", next((site.nodes[0].directory / "delivered").glob("*/api.pem")))
    assert renewed["key"] == api["key"]
    # The operator has only the directory from `init`, and the saved keys.
    model = shutil.copytree(site.nodes[0].directory, site.path("model"), ignore=shutil.ignore_patterns("d*"))
    first, site.nodes[0].directory = site.nodes[0].directory, model
    site.grow(EAST)
    site.nodes[0].directory = first
    assert_decrypts(site, ciphertext, *site.of(EAST, WEST))
    wait_until(lambda: not site.alarms(), "no alarm")


def test_a_seal_retires_the_clear_key_and_later_keys_need_no_shares(alone):
    site, shares = alone, alone.path("shares")
    ciphertext, clear = site.encrypt(EAST, site.create_key(EAST)), key_lines(site.output)
    seal = ["root-key", "seal", "--in", EAST, "--kit", site.kit, "--new-shares", "2/3", "--output", shares]
    site.run(*seal)
    sealed, written = site.view(EAST)["root_keys"], {path: path.read_text() for path in shares.glob("*.share")}
    assert "keep them" in site.fails(*seal)
    assert site.view(EAST)["root_keys"] == sealed and all(path.read_text() == text for path, text in written.items())
    site.run(*rotate(site))
    assert key_lines(site.output) == clear and "shred" in site.fails("status")
    for node in site.nodes:
        (node.directory / "root.key").unlink()
    wait_until(lambda: not site.alarms(), "no alarm")

    node = site.nodes[2]
    node.kill()
    site.start(node, wait=False)
    wait_until(lambda: "root-key unlock" in site.alarms(), "the node is locked")
    before = site.view(EAST)["root_keys"]
    assert f"node 3 of {EAST}" in site.fails(*rotate(site)) and site.view(EAST)["root_keys"] == before
    unlock = ["root-key", "unlock", "--in", EAST, "--share", shares / "1.share", "--share", shares / "3.share"]
    site.run(*unlock)
    site.run(*rotate(site))
    site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
    site.kill(EAST)
    # The saved file is all that the nodes need.
    for node in site.nodes:
        shutil.rmtree(node.directory / "delivered")
        install(unpacked / EAST / "root.key", node.directory)
    assert (node.directory / "root.key").read_text().startswith("meridian-sealed")
    site.start(*site.nodes, wait=False, flags=["--root-key-passphrase-file", site.path("none")])
    site.run(*unlock)
    assert_decrypts(site, ciphertext, *site.nodes)


def test_a_key_that_was_sealed_by_hand_is_an_alarm_until_it_is_retired(alone):
    site = alone
    file = shutil.copy(site.nodes[0].directory / "root.key", site.root)
    site.run("root-key", "seal", "--file", file, "--new-passphrase-file", site.passphrase)
    for node in site.nodes[:2]:
        install(site.root / "root.key", node.directory)
    site.restart(*site.nodes[:2])
    assert "node 3 has it in clear" in site.fails("status") and "stored in clear before" in site.alarms()
    assert f"node 3 of {EAST}: it has the root key in clear" in site.fails(*rotate(site))
    install(site.root / "root.key", site.nodes[2].directory)
    site.restart(site.nodes[2])
    site.run(*rotate(site))
    wait_until(lambda: not site.alarms(), "no alarm")


def test_a_node_that_cannot_store_files_gets_them_from_the_operator(alone):
    site, node = alone, alone.nodes[1]
    (node.directory / "delivered").touch()
    before = site.view(EAST)["root_keys"]
    assert "cannot keep files" in site.fails(*rotate(site))
    assert site.view(EAST)["root_keys"] == before and not list(site.output.glob("*/delivered/*"))
    output = site.path("kit")
    replace = ["kit", "replace", "--kit", site.kit, "--output", output, "--confirm", "retire"]
    said = site.fails(*replace)
    assert node.address in said and site.nodes[0].address not in said
    for file in (output / node.directory.name).iterdir():
        install(file, node.directory)
    site.run(*replace)


def test_files_that_are_copied_after_a_delivery_lead_again(alone):
    site = alone
    ciphertext = site.encrypt(EAST, site.create_key(EAST))
    site.run("region", "rekey", EAST, "--kit", site.kit, "--confirm", EAST)
    site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
    rekey = ["region", "rekey", EAST, "--files", unpacked / EAST, "--confirm", EAST]
    site.fails(*rekey)
    for node in site.nodes:
        for name in ("root.key", "signing.key"):
            install(unpacked / EAST / name, node.directory)
    site.run(*rekey)
    site.restart(*site.nodes)
    assert_decrypts(site, ciphertext, *site.nodes)
    site.run(*rotate(site))
    wait_until(lambda: not site.alarms(), "no alarm")


def test_a_copied_file_without_a_key_in_use_is_ignored_with_an_alarm(site):
    (node,), outdated = site.of(WEST), site.path("outdated")
    outdated.mkdir()
    shutil.copy(node.directory / "root.key", outdated)
    site.run("root-key", "rotate", "--in", WEST, "--kit", site.kit)
    before = site.view(WEST)["root_keys"]
    site.run("root-key", "seal", "--file", outdated / "root.key", "--new-passphrase-file", site.passphrase)
    install(outdated / "root.key", node.directory)
    assert "ignores it" in site.fails("root-key", "unlock", "--in", WEST, "--passphrase-file", site.passphrase)
    install(site.nodes[0].directory / "root.key", node.directory)
    site.restart(node)
    assert "ignores it" in site.alarms() and site.view(WEST)["root_keys"] == before
    assert site.view(WEST)["own_root_key"] in before


def test_a_new_node_gets_no_clear_key_after_a_seal_by_hand(alone):
    site = alone
    site.run(*rotate(site))
    site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
    site.run("root-key", "seal", "--file", unpacked / EAST / "root.key", "--new-passphrase-file", site.passphrase)
    for node in site.nodes:
        install(unpacked / EAST / "root.key", node.directory)
    site.restart(*site.nodes)
    assert (site.grow(EAST).directory / "root.key").read_text().startswith("meridian-sealed")


def test_another_deployments_kit_delivers_nothing(alone, tmp_path_factory):
    other = Production(tmp_path_factory.mktemp("other"), {EAST: 1})
    for job in (["root-key", "rotate"], ["cert", "renew"]):
        assert "another deployment" in alone.fails(*job, "--kit", other.kit)
    assert not list(alone.output.glob("*/delivered"))


def test_a_root_secret_is_replaced_without_an_edit(site):
    name, old = site.root_key
    replace = ["secrets", "--replace", name, "--kit", site.kit]
    assert "no root or service" in site.fails("secrets", "--replace", "AKIANONE", "--kit", site.kit)
    assert f"--confirm {name}" in site.fails(*replace) and outcome(site.kms(EAST).list_keys) == "ok"
    site.run(*replace, "--confirm", name)
    profiles = configparser.ConfigParser()
    profiles.read(site.operator / "credentials")
    site.root_key = tuple(profiles["default"].values())
    site.restart(site.nodes[0])
    site.grow(EAST)
    for node in site.of(EAST, WEST):
        until("ok", site.kms(node).list_keys)
        until("InvalidSignatureException", site.kms(node, (name, old)).list_keys)
    site.create_user(EAST)
    assert not site.alarms()


def test_a_root_secret_is_replaced_while_the_home_encrypts_it_anew(binary, tmp_path, monkeypatch):
    with Production(tmp_path, {EAST: 1}) as site:
        library, control = tmp_path / "slow_disk.so", tmp_path / "delay"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SLOW_DISK], check=True)
        with monkeypatch.context() as variables:
            variables.setenv("LD_PRELOAD", str(library))
            variables.setenv("SLOW_DISK_CONTROL", str(control))
            site.restart(*site.nodes)
        # A new domain key starts a renewal within a second, whose entry then waits for the disk.
        control.write_text("700 .seg")
        name = site.root_key[0]
        for delay_s in (0.3, 0.7, 1.1):
            site.run("domain-key", "rotate")
            time.sleep(delay_s)
            site.run("secrets", "--replace", name, "--kit", site.kit, "--confirm", name)


def test_a_region_that_cannot_be_asked_about_thefts_gets_no_secret(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        site.run("root-key", "seal", "--kit", site.kit, "--new-shares", "2/2", "--output", site.path("shares"))
        site.fails("secrets", "--stolen-node", EAST)
        node.kill()
        site.start(node, wait=False)
        wait_until(lambda: "root-key unlock" in site.alarms(), "the node is locked")
        assert "reported as stolen" in site.fails("cert", "renew", "--kit", site.kit)
        assert not list(node.directory.glob("delivered/*/issuer*"))


def change_the_outdated_root_key(node):
    with (node.directory / "root.key").open("a") as file:
        file.write("\n")


@pytest.mark.parametrize("source", ["disk", "backup"])
def test_a_restore_uses_the_delivered_key_although_the_retired_file_was_changed(binary, tmp_path, source):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        ciphertext = site.encrypt(EAST, site.create_key(EAST))
        site.run(*rotate(site))
        before = site.view(EAST)["root_keys"]
        site.wait_for_backups()
        site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
        node.kill()
        change_the_outdated_root_key(node)
        disk = (node.directory / "data").rename(site.path("disk"))
        words = ["--from-disk", disk] if source == "disk" else [site.backups, "--key", unpacked / "backup.key"]
        text = re.sub(r'(?m)^(incarnation = ")[^"]*', rf"\g<1>{uuid.uuid4()}", node.config.read_text())
        node.config.write_text(text)
        site.run("restore", "--config", node.config, *words, "--confirm", EAST)
        site.start(node)
        assert site.view(EAST)["root_keys"] == before
        assert_decrypts(site, ciphertext, node)


def test_a_sealed_model_from_before_a_delivery_needs_the_kit(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        site.run("root-key", "seal", "--kit", site.kit, "--new-passphrase-file", site.passphrase)
        site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
        model = shutil.copytree(site.nodes[0].directory, site.path("model"), ignore=shutil.ignore_patterns("d*"))
        install(unpacked / EAST / "root.key", model)
        site.run(*rotate(site))
        prepare = ["node", "prepare", 2, "--host", "127.0.0.2", "--like", model, "--output", site.path("new")]
        assert "pass --kit" in site.fails(*prepare, "--ca-dir", unpacked)
        other = shutil.copytree(site.operator, site.path("other"), ignore=shutil.ignore_patterns("saved-keys"))
        assert "may predate" in site.fails(*prepare, "--kit", site.kit, operator=other)
        site.run(*prepare, "--kit", site.kit)
        # As on a node that was prepared later, the configured file has the present key.
        [delivered] = site.nodes[0].directory.glob("delivered/*/root.key")
        install(delivered, site.nodes[0].directory)
        assert "may predate" in site.fails(*prepare[:-1], site.path("third"), "--ca-dir", unpacked)


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_surviving_disk_is_recovered_with_its_delivered_keys(binary, tmp_path, is_changed):
    with Production(tmp_path, {EAST: 1}) as site:
        ciphertext = site.encrypt(EAST, site.create_key(EAST))
        site.run("region", "rekey", EAST, "--kit", site.kit, "--confirm", EAST)
        site.kill(EAST)
        if is_changed:
            change_the_outdated_root_key(*site.nodes)
        site.recover(EAST, flags=["--disk", site.nodes[0].directory])
        assert not list(site.operator.glob(f"saved-keys/{EAST}"))
        assert_decrypts(site, ciphertext, *site.nodes)


def test_audit_records_from_before_two_kit_replacements_are_recovered(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        key = site.create_key(EAST)
        for _ in range(2):
            before = set(site.backups.rglob("*.records"))
            site.encrypt(EAST, key)
            wait_until(lambda before=before: set(site.backups.rglob("*.records")) - before, "records are backed up")
            output = site.path("kit")
            site.run("kit", "replace", "--kit", site.kit, "--output", output, "--confirm", "retire")
            follow(site, output)
        site.wait_for_backups()
        site.kill(EAST)
        site.recover(EAST)
        events = site.json("audit", "tail", "--event", "CreateKey", check=False)["events"]
        assert key in str(events)
