"""Every rotation and rekey replaces the root key, whichever copy of the files the operator starts from."""

import pathlib
import shutil

import pytest

from harness import kill_points, settings
from harness.cluster import meridian, wait_until
from harness.production import EAST, WEST, Production, install, outcome, until


def copy_files(site, source) -> pathlib.Path:
    directory = site.path("copy")
    directory.mkdir()
    for name in ("root.key", "signing.key"):
        shutil.copy(source / name, directory)
    return directory


def distribute(site, region, *files):
    for node in site.of(region):
        for file in files:
            install(file, node.directory)


def restart_with(site, node, file):
    node.kill()
    install(file, node.directory)
    site.start(node, wait=False)


def assert_does_not_unlock(site, node, file, ciphertext):
    def has_given_up():
        assert outcome(site.kms(node).decrypt, CiphertextBlob=ciphertext) != "ok", f"{file} unlocks the node"
        return node.process.poll() is not None or "cannot unwrap domain key" in site.alarms()

    restart_with(site, node, file)
    wait_until(has_given_up, "the node says that its root key is wrong")


@pytest.mark.parametrize("source", ["node", "operator"])
@pytest.mark.parametrize("form", ["plain", "sealed"])
def test_after_each_of_five_rotations_no_earlier_file_unlocks_a_node(binary, tmp_path, source, form):
    # The file's Region is not the first, which commands default to.
    with Production(tmp_path, {EAST: 1, WEST: 3 if settings.FULL else 1}, scheduled_backups=False) as site:
        node, opener = site.of(WEST)[-1], []
        ciphertext = site.encrypt(WEST, site.create_key(WEST))
        file = copy_files(site, node.directory) / "root.key"
        if form == "sealed":
            site.run("root-key", "seal", "--file", file, "--new-passphrase-file", site.passphrase)
            opener = ["--passphrase-file", site.passphrase]
            for each in site.of(WEST):
                restart_with(site, each, file)
            site.wait_ready(*site.of(WEST))
        earlier = []
        for _ in range(5):
            earlier.append(copy_files(site, node.directory) / "root.key")
            if source == "node":
                shutil.copy(earlier[-1], file)
            in_use = site.view(WEST)["root_keys"]
            first, repeated = (site.json("root-key", "rotate", "--file", file, *opener) for _ in range(2))
            assert repeated["root_key"] == first["root_key"] not in in_use
            distribute(site, WEST, file)
            site.run("root-key", "retire", "--file", file, "--in", WEST, *opener)

            current = copy_files(site, node.directory) / "root.key"
            for old in earlier:
                assert_does_not_unlock(site, node, old, ciphertext)
            if form == "sealed":
                assert "was retired" in site.fails("root-key", "unlock", "--in", WEST, *opener)
            restart_with(site, node, current)
            until("ok", site.kms(node).decrypt, CiphertextBlob=ciphertext)


@pytest.fixture
def site(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        yield site


def test_a_rotation_that_added_no_key_does_not_end_in_success(site):
    node = site.nodes[0].directory
    file, original = (copy_files(site, node) / "root.key" for _ in range(2))
    in_use = site.view(EAST)["root_keys"]
    meridian("root-key", "rotate", "--file", file)
    distribute(site, EAST, file)
    assert site.json("root-key", "retire", "--file", file)["retired"] == in_use

    outdated = copy_files(site, node) / "root.key"
    shutil.copy(outdated, file)
    offline = meridian("root-key", "rotate", "--file", file, check=False)
    assert offline.returncode == 3 and "not checked" in offline.stderr and "Copy it" not in offline.stdout
    assert "outdated" in site.fails("root-key", "rotate", "--file", original)
    assert "nothing was retired" in site.fails("root-key", "retire", "--file", file)

    added = site.json("root-key", "rotate", "--file", file)
    assert (added["status"], added["dropped"]) == ("added", in_use)
    distribute(site, EAST, file)
    wait_until(lambda: added["root_key"] in site.view(EAST)["root_keys"], "the node has enrolled it")
    assert "first finish that rotation" in site.fails("root-key", "rotate", "--file", outdated)
    site.run("root-key", "retire", "--file", file)
    assert "outdated" in site.fails("root-key", "rotate", "--file", outdated)
    assert "itself retired" in site.fails("root-key", "retire", "--file", outdated)


def test_an_interrupted_retire_is_resumed_and_names_the_key(site):
    file = copy_files(site, site.nodes[0].directory) / "root.key"
    retire = ["root-key", "retire", "--file", file, "--operator", site.operator]
    for point in kill_points.some():
        [old] = site.view(EAST)["root_keys"]
        site.run("root-key", "rotate", "--file", file)
        distribute(site, EAST, file)
        said = point.run([site.binary, *retire]).stdout
        if old not in said or file.with_suffix(".key.retiring").exists():
            said = site.run(*retire).stdout
        assert f"Retired root key {old}" in said, point
        assert "nothing was retired" in site.fails(*retire), point


def test_the_journal_of_a_rekey_that_was_finished_elsewhere_does_not_skip_the_next(site):
    node = site.nodes[0].directory
    first = copy_files(site, node)
    rekey = ["region", "rekey", EAST, "--confirm", EAST, "--files"]
    # More rounds than a root key file has room for retired keys.
    for is_mistyped in (False, True, False, True):
        before = site.view(EAST)
        assert "Put root.key and signing.key in their places" in site.fails(*rekey, first)
        distribute(site, EAST, first / "signing.key", first / "root.key")
        wait_until(lambda: len(site.view(EAST)["root_keys"]) == 2, "the node has read the files")
        if is_mistyped:
            site.fails("region", "rekey", EAST, "--confirm", "typo", "--files", first)
        site.run(*rekey, copy_files(site, node))
        after = site.view(EAST)
        assert after["signing_key"] != before["signing_key"] and before["own_root_key"] not in after["root_keys"]


@pytest.mark.parametrize("has_journal", [True, False])
def test_a_theft_replaces_the_keys_of_a_routine_rekey_that_were_on_the_nodes(site, has_journal):
    node = site.nodes[0].directory
    files = copy_files(site, node)
    rekey = ["region", "rekey", EAST, "--confirm", EAST, "--files"]

    def begin(enrolled, *flags):
        assert "Put root.key and signing.key in their places" in site.fails(*rekey, files, *flags)
        distribute(site, EAST, files / "signing.key", files / "root.key")
        wait_until(lambda: len(site.view(EAST)["root_keys"]) == enrolled, "the node has read the files")

    begin(2)
    stolen = site.view(EAST)
    files = files if has_journal else copy_files(site, node)
    begin(3, "--stolen")
    site.run(*rekey, files if has_journal else copy_files(site, node), "--stolen")
    after = site.view(EAST)
    assert after["signing_key"] not in stolen["signing_keys"] and not {*after["root_keys"]} & {*stolen["root_keys"]}
