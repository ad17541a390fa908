"""Retention deletes only what a new backup continues, and restore never chooses a history by itself."""

import contextlib
import fcntl
import json
import os
import pathlib
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.backup_site import REGION, BackupSite
from harness.cluster import meridian, wait_until


@pytest.fixture
def folder(tmp_path):
    path = tmp_path / "backups"
    path.mkdir()
    return path


@pytest.fixture
def new_site(binary, tmp_path, folder):
    key = tmp_path / "backup.key"
    meridian("backup", "key", key)
    sites = []

    def create() -> BackupSite:
        sites.append(BackupSite(tmp_path / f"site-{len(sites)}", key))
        sites[-1].back_up_to(folder)
        return sites[-1]

    yield create
    for site in sites:
        site.stop()


def names(folder) -> set[str]:
    return {path.name for path in folder.glob(f"{REGION}-*")}


def histories(refused) -> dict[int, str]:
    """The names of the histories that a command has listed, by their number of keys."""
    assert refused.returncode == 1 and "--history" in refused.stderr, refused.stdout + refused.stderr
    return {int(keys): name for name, keys in re.findall(r"^  (\S+)  (\d+) keys", refused.stderr, re.MULTILINE)}


def test_manual_backups_share_the_location_with_scheduled_ones(new_site, folder):
    site = new_site()
    site.serve()
    first = pathlib.Path(site.manual_backup(folder)["file"])
    site.create_key(folder)
    assert json.loads(site.verify(folder, "--json").stdout)["about"]["keys"] == 1, "the later changes count"
    assert "higher log position" in site.verify(first).stderr

    scheduled = names(folder) - {first.name}
    site.stop()
    site.serve()
    assert first.exists(), "retention deletes no manual backup"
    assert not scheduled & names(folder), "it deletes the scheduled ones that the new leader continues"
    assert site.status()["alarms"] == []

    scheduled = {name for name in names(folder) if name.endswith(".backup")} - {first.name}
    assert site.manual_backup(folder, "--keep", "1")["removed"] == 1
    assert not first.exists() and scheduled <= names(folder)


def test_backups_that_begin_together_get_a_name_each(new_site, folder):
    site = new_site()
    site.serve()
    with ThreadPoolExecutor(6) as pool:
        files = set(pool.map(lambda _: site.manual_backup(folder)["file"], range(12)))
    assert len(files) == 12
    assert all(site.verify(file).returncode == 0 for file in files)
    assert not list(folder.glob(".backup.*")), "no temporary file is left"


def test_a_backup_to_a_file_removes_only_abandoned_temporary_files(new_site, tmp_path):
    site = new_site()
    site.serve()
    for suffix in ("1", "2", "of-the-user"):
        (tmp_path / f".kms.backup.partial-{suffix}").write_text("half")
    with (tmp_path / ".kms.backup.partial-2").open() as in_progress:
        fcntl.flock(in_progress, fcntl.LOCK_EX)
        site.manual_backup(tmp_path / "kms.backup")
    left = {path.name for path in tmp_path.glob("*kms.backup*")}
    assert left == {"kms.backup", ".kms.backup.partial-2", ".kms.backup.partial-of-the-user"}
    assert site.verify(tmp_path / "kms.backup").returncode == 0
    assert "or name a file" in site.verify(tmp_path).stderr


def test_a_backup_to_a_file_keeps_what_another_command_wrote_there_meanwhile(new_site, tmp_path):
    site = new_site()
    site.serve()
    target, newer, recipient = (tmp_path / name for name in ("kms.backup", "newer.backup", "recipient"))
    site.manual_backup(target)
    # The command reads its recipient after the target, and waits there for this pipe.
    os.mkfifo(recipient)

    def open_pipe():
        with contextlib.suppress(OSError):
            return os.open(recipient, os.O_WRONLY | os.O_NONBLOCK)

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.operator, "backup", "create", "--recipient", recipient, "--output", target)
        with open(wait_until(open_pipe, "the command reads its recipient"), "w") as pipe:
            newer.write_text("of another command")
            newer.rename(target)
            pipe.write(pathlib.Path(f"{site.key}.pub").read_text())
        assert "is kept as" in waiting.result().stderr
    assert [path.read_text() for path in tmp_path.glob("kms.backup.replaced-*")] == ["of another command"]


def test_a_deployment_that_shares_the_location_deletes_nothing_and_raises_an_alarm(new_site, folder, tmp_path):
    production, staging = new_site(), new_site()
    production.serve()
    production.create_key(folder)
    production.manual_backup(folder)
    single = tmp_path / "nightly.backup"
    for _ in range(2):
        production.manual_backup(single)
    assert list(tmp_path.glob("nightly.backup*")) == [single], "a backup replaces one that it continues"
    production.stop()
    theirs, nightly = names(folder), single.read_bytes()

    staging.serve()
    assert theirs <= names(folder)
    assert f"{len(theirs)} backup files" in staging.alarm("another history")
    assert staging.metric("meridian_backup_foreign_files") == len(theirs)
    taken = staging.manual_backup(folder, "--keep", "1")
    assert (taken["removed"], taken["lacks_settings"]) == (0, False)
    staging.manual_backup(single)
    assert [path.read_bytes() for path in tmp_path.glob("nightly.backup.replaced-*")] == [nightly]
    assert histories(staging.verify(folder)).keys() == {0, 1}


def test_restore_lists_the_histories_and_restores_the_one_that_is_named(new_site, folder, tmp_path):
    site = new_site()
    site.serve()
    keys = {site.create_key(folder) for _ in range(2)}
    site.stop()
    # An empty disk founds the Region again where nothing tells it of the earlier one.
    shutil.rmtree(site.data)
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    site.back_up_to(elsewhere)
    site.serve()
    site.stop()
    shutil.copytree(elsewhere, folder, dirs_exist_ok=True)
    shutil.rmtree(site.data)
    site.back_up_to(folder)
    before = names(folder)

    listed = histories(site.verify(folder))
    assert listed.keys() == {0, 2}
    source = (folder, "--key", site.key)
    assert histories(site.restore(*source, "--confirm", REGION, check=False)) == listed
    assert histories(site.restore(*source, "--history", "mistyped", check=False)) == listed
    site.renew_identity(*source, "--history", listed[2])
    site.restore(*source, "--history", listed[2], "--confirm", REGION)
    site.serve()
    assert site.keys() == keys
    assert before < names(folder), "the restored Region deletes nothing of the earlier histories"

    # Its incarnation has been used now, also for a restore of an earlier history.
    site.stop()
    shutil.rmtree(site.data)
    assert "new incarnation" in site.restore(*source, "--history", listed[2], check=False).stderr


def test_a_region_without_a_successful_backup_says_so_at_once(new_site, tmp_path):
    site = new_site()
    site.back_up_to(tmp_path / "not-mounted")
    site.start(1)
    site.wait_ready(1)
    assert "no backup to" in site.alarm("No such file or directory")
    assert site.metric("meridian_backup_succeeded") == 0
