"""`restore` does what its plan showed or fails, and no node serves from a restore that has not finished."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import tomllib
import uuid

import pytest

from harness import kill_points, s3, settings
from harness.backup_site import REGION, BackupSite
from harness.cluster import meridian


@pytest.fixture(scope="module")
def lost(binary, tmp_path_factory):
    """A Region that has lost its disk and its keys. It has two manual backups with no key, and changes with one."""
    home = tmp_path_factory.mktemp("lost")
    key, folder = home / "backup.key", home / "backups"
    meridian("backup", "key", key)
    folder.mkdir()
    site = BackupSite(home / "site", key)
    site.back_up_to(folder)
    try:
        site.serve()
        site.manual_backup(folder)
        site.manual_backup(folder)
        created = site.create_key(folder)
    finally:
        site.stop()
    site.lose_disks(1)
    return site, folder, created, site.configuration(1).read_text()


def reset(lost):
    site, _, _, configuration = lost
    shutil.rmtree(site.data, ignore_errors=True)
    for path in [*site.home.glob("root.key*"), *site.home.glob("signing.key*")]:
        path.unlink()
    site.configuration(1).write_text(configuration)


@pytest.fixture
def site(lost):
    reset(lost)
    yield lost[0]
    lost[0].stop()


@pytest.fixture
def folder(lost, tmp_path):
    return shutil.copytree(lost[1], tmp_path / "backups")


def scheduled_chain(folder) -> str:
    """The common beginning of the names of the scheduled backup and its changes."""
    return next(folder.glob("*.changes")).name.split(".")[0]


def assert_server_refuses(site, context=""):
    command = [settings.BINARY, "server", "--config", site.configuration(1)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1 and "has not finished" in done.stderr, f"{context}: {done.stderr}"


def test_several_backups_can_be_named_as_a_shell_pattern_does(site, folder):
    source = (*sorted(folder.glob("*.backup")), "--key", site.key)
    site.renew_identity(*source)
    assert json.loads(site.restore(*source, "--confirm", REGION, "--json").stdout)["about"]["keys"] == 1


def test_a_node_refuses_the_directory_of_a_restore_that_failed(site, folder, tmp_path):
    site.renew_identity(folder, "--key", site.key)
    meridian("backup", "key", tmp_path / "wrong.key")
    assert site.restore(folder, "--key", tmp_path / "wrong.key", "--confirm", REGION, check=False).returncode == 1
    assert_server_refuses(site)


def test_an_older_state_is_restored_only_by_the_plan_that_showed_it(site, folder):
    source = (folder, "--key", site.key)
    site.renew_identity(*source)

    def plan() -> str:
        return json.loads(site.restore(*source, "--json", check=False).stdout)["plan"]

    intact = {path: path.read_bytes() for path in folder.glob("*.changes")}
    for path, content in intact.items():
        path.write_bytes(content[:-1])
    refused = site.restore(*source, "--confirm", REGION, check=False)
    assert refused.returncode == 1 and "accept their loss" in refused.stderr
    with_loss = plan()
    for path, content in intact.items():
        path.write_bytes(content)
    complete = plan()

    # Files that disappear after the plan was shown leave no trace but another plan.
    for path in intact:
        path.unlink()
    refused = site.restore(*source, "--confirm", REGION, "--plan", complete, check=False)
    assert refused.returncode == 1 and "the plan is now" in refused.stderr
    for path, content in intact.items():
        path.write_bytes(content[:-1])
    done = json.loads(site.restore(*source, "--confirm", REGION, "--plan", with_loss, "--json").stdout)
    assert done["about"]["keys"] == 0 and done["left_out"]


@pytest.fixture
def bucket(site, folder):
    site.renew_identity(folder, "--key", site.key)
    with s3.S3() as server:
        files = filter(pathlib.Path.is_file, folder.rglob("*"))
        server.objects.update({f"kms/{path.relative_to(folder)}": path.read_bytes() for path in files})
        yield server


def test_a_throttled_object_is_not_taken_for_a_lost_one(site, folder, bucket):
    # Without the manual backups, the changes follow the last whole backup.
    chain = scheduled_chain(folder)
    bucket.objects = {name: content for name, content in bucket.objects.items() if f"{chain}." in name}
    restore = ("s3://backups/kms", "--key", site.key, "--confirm", REGION, "--json")
    env = {**os.environ, **bucket.environment()}
    bucket.throttled = (".changes",)
    refused = site.restore(*restore, env=env, check=False)
    assert refused.returncode == 1 and "SlowDown" in refused.stderr
    bucket.throttled = ()
    assert json.loads(site.restore(*restore, env=env).stdout)["about"]["keys"] == 1


def test_the_s3_endpoint_of_the_configuration_is_used(site, bucket):
    endpoint = bucket.environment()["AWS_ENDPOINT_URL_S3"]
    site.back_up_to("s3://backups/kms", s3_endpoint=endpoint, s3_region=s3.REGION)
    with s3.S3() as empty:
        env = {**os.environ, **empty.environment(), "AWS_REGION": "us-west-2"}
        site.restore("s3://backups/kms", "--key", site.key, "--confirm", REGION, env=env)


def test_a_restore_that_is_killed_anywhere_is_finished_by_repeating_it(lost, site, folder, tmp_path):
    _, _, created, configuration = lost
    old = site.option(1, "incarnation")
    files = [site.configuration(1), tmp_path / "node-2.toml", tmp_path / "node-3.toml"]
    backup = folder / f"{scheduled_chain(folder)}.backup"
    arguments = [backup, "--key", site.key, "--others", files[1], "--others", files[2], "--confirm", REGION]
    # With this configuration, `restore --from-disk` reads the result and writes nothing.
    probe = files[0].with_name("probe.toml")
    probe.touch(0o600)
    unused = re.sub(r"(?m)^data_dir = .*", f'data_dir = "{tmp_path}/unused"', configuration)
    probe.write_text(unused.replace(old, str(uuid.uuid4())))

    for point in kill_points.some():
        reset(lost)
        for path in files[1:]:
            path.write_text(configuration)
        first = point.run([settings.BINARY, "restore", *arguments, "--config", files[0]])
        if point.killed:
            is_untouched = not any(site.data.glob("*")) and all(it.read_text() == configuration for it in files)
            has_finished = (site.data / "node.json").exists() and not (site.data / "restore-unfinished").exists()
            if not (is_untouched or has_finished):
                assert_server_refuses(site, point)
            again = site.restore(*arguments, check=False)
            if has_finished:
                assert again.returncode == 1 and "has finished, start the node" in again.stderr, point
            else:
                assert again.returncode == 0, f"{point}: {again.stderr}"
                assert again.stdout.count("has been generated") == 2, point
        else:
            assert first.returncode == 0, first.stderr
            assert kill_points.unsynced(point.operations) == []
        written = [tomllib.loads(path.read_text()) for path in files]
        incarnation = json.loads((site.data / "node.json").read_text())["incarnation"]
        assert {it["incarnation"] for it in written} == {incarnation} != {old}, point
        read = meridian("restore", "--from-disk", site.data, "--config", probe, check=False)
        assert ": 1 keys" in read.stdout, f"{point}: {read.stderr}"

    site.start(1)
    site.wait_ready(1)
    assert site.keys() == {created}
