"""Commands that write keys are killed at each of their file operations and then repeated."""

import itertools
import json
import pathlib
import shutil
import subprocess

import pytest

from harness import kill_points, settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian
from harness.fixtures import serve
from harness.guest import views
from harness.key_stores import write_secret

REGION = "us-east-1"


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("interrupted") / "data", (REGION,), nodes=1))


def keys(path: pathlib.Path) -> list[str]:
    """The keys in a signing key file or a root key file that is not sealed, the newest first."""
    return [line for line in path.read_text().split() if not line.startswith("meridian-")]


def names(directory: pathlib.Path) -> set[str]:
    return {path.name for path in directory.iterdir()}


def interrupt(point: kill_points.KillPoint, *words) -> subprocess.CompletedProcess:
    """Runs the command until it is killed and then once more; the result of the run that was not killed."""
    done = point.run([settings.BINARY, *map(str, words)], stdin=subprocess.DEVNULL)
    if point.killed:
        return meridian(*words, check=False)
    assert kill_points.unsynced(point.operations) == []
    return done


def copy_key_files(cluster: Cluster, to: pathlib.Path) -> pathlib.Path:
    to.mkdir()
    for name in ("root.key", "signing.key"):
        shutil.copy(cluster.data_dir / REGION / name, to)
    return to


def rekey(cluster: Cluster, *flags) -> tuple:
    return ("region", "rekey", REGION, "--confirm", REGION, "--data-dir", cluster.data_dir, *flags)


def test_rekey_puts_one_new_key_into_each_of_the_operators_files(cluster, tmp_path):
    for point in kill_points.each():
        files = copy_key_files(cluster, tmp_path / str(point.number))
        before = {name: keys(files / name) for name in names(files)}
        done = interrupt(point, *rekey(cluster, "--files", files))
        assert done.returncode == 1 and "Put root.key and signing.key in their places" in done.stderr, point
        for name, stolen in before.items():
            newest, *earlier = keys(files / name)
            assert newest not in stolen and earlier == stolen[:1], f"{name}, {point}"
        assert names(files) == {*before, "rekey-in-progress.json"}, point


def test_rekey_ends_with_new_root_signing_and_domain_keys(cluster):
    kms, files = gateway(cluster, REGION), cluster.data_dir / REGION
    sealed = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
    listed = names(files)
    # A round waits for the node to read its files. The test above covers each point of the first half.
    some_points = itertools.chain(map(kill_points.KillPoint, [5, 10, 15]), kill_points.each(first=20))
    points = kill_points.each() if settings.FULL else some_points
    for point in points:
        before, stolen = views(cluster)[REGION], keys(files / "root.key") + keys(files / "signing.key")
        done = interrupt(point, *rekey(cluster))
        assert done.returncode == 0, f"{point}: {done.stderr}"
        after, (root_key,) = views(cluster)[REGION], keys(files / "root.key")
        assert root_key not in stolen and keys(files / "signing.key")[0] not in stolen, point
        assert after["root_keys"] == [after["own_root_key"]] != before["root_keys"], point
        assert after["signing_key"] == after["signing_keys"][0] != before["signing_key"], point
        assert after["domain_keys"][-1]["version"] > before["domain_keys"][-1]["version"], point
        assert names(files) == listed, point
        if not point.killed:
            break
    assert not point.killed
    assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"


def test_rekey_replaces_the_key_of_a_rotation_that_was_under_way_at_the_theft(cluster):
    files = cluster.data_dir / REGION
    meridian("root-key", "rotate", "--file", files / "root.key")
    stolen = keys(files / "root.key") + keys(files / "signing.key")
    meridian(*rekey(cluster))
    assert not {*keys(files / "root.key"), keys(files / "signing.key")[0]} & set(stolen)


@pytest.mark.parametrize("name", ["root.key", "signing.key"])
def test_rekey_refuses_the_file_of_another_deployment(cluster, tmp_path, name):
    files = copy_key_files(cluster, tmp_path / "files")
    meridian("region", "prepare", REGION, "--output", tmp_path / "other")
    shutil.copy(tmp_path / "other" / name, files)
    before = {path: path.read_text() for path in files.iterdir()}
    assert f"{name}` contains no key that" in meridian(*rekey(cluster, "--files", files), check=False).stderr
    assert {path: path.read_text() for path in files.iterdir()} == before


def test_rotate_ends_with_one_new_root_key(cluster):
    path = cluster.data_dir / REGION / "root.key"
    listed = names(path.parent)
    for point in kill_points.some():
        before, enrolled = keys(path), views(cluster)[REGION]["root_keys"]
        done = interrupt(point, "root-key", "rotate", "--data-dir", cluster.data_dir)
        assert done.returncode == 0, f"{point}: {done.stderr}"
        view, (newest,) = views(cluster)[REGION], keys(path)
        assert newest not in before and view["root_keys"] == [view["own_root_key"]] != enrolled, point
        assert names(path.parent) == listed, point


def test_rotate_adds_one_key_to_a_file(cluster, tmp_path):
    for point in kill_points.each():
        path = copy_key_files(cluster, tmp_path / str(point.number)) / "root.key"
        before = keys(path)
        done = interrupt(point, "root-key", "rotate", "--file", path)
        # Offline, it cannot tell the key of an interrupted run from a retired one.
        assert done.returncode == (3 if "no key was added" in done.stderr else 0), point
        assert keys(path)[1:] == before and names(path.parent) == {"root.key", "signing.key"}, point


def two_keys(directory: pathlib.Path) -> tuple[pathlib.Path, str]:
    """A root key file and the name of its newest key, which `rotate` prints for it without changing it."""
    meridian("region", "prepare", REGION, "--output", directory)
    return directory / "root.key", newest_name(directory / "root.key")


def newest_name(path: pathlib.Path, *opener) -> str:
    return json.loads(meridian("root-key", "rotate", "--file", path, "--json", *opener, check=False).stdout)["root_key"]


def test_seal_ends_with_shares_that_open_the_file(binary, tmp_path):
    for point in kill_points.each():
        path, name = two_keys(tmp_path / str(point.number))
        shares = path.with_name("shares")
        done = interrupt(point, "root-key", "seal", "--file", path, "--new-shares", "2/2", "--output", shares)
        assert done.returncode == 0 or "is already sealed for the shares" in done.stderr, f"{point}: {done.stderr}"
        assert path.read_text().startswith("meridian-sealed"), point
        assert names(shares) == {".gitignore", "1.share", "2.share"}, point
        assert newest_name(path, "--share", shares / "1.share", "--share", shares / "2.share") == name, point


@pytest.mark.slow
def test_seal_ends_with_a_passphrase_that_opens_the_file(binary, tmp_path):
    passphrase = write_secret(tmp_path / "passphrase", "correct horse\n")
    for point in kill_points.each():
        path, name = two_keys(tmp_path / str(point.number))
        done = interrupt(point, "root-key", "seal", "--file", path, "--new-passphrase-file", passphrase)
        assert done.returncode == 0 and path.read_text().startswith("meridian-sealed"), f"{point}: {done.stderr}"
        assert newest_name(path, "--passphrase-file", passphrase) == name, point


def test_seal_never_removes_the_shares_of_another_file(binary, tmp_path):
    shares = tmp_path / "shares"
    seal = ("root-key", "seal", "--new-shares", "2/2", "--output", shares, "--file")
    meridian(*seal, two_keys(tmp_path / "first")[0])
    before = {path: path.read_text() for path in shares.iterdir()}
    assert "never overwritten" in meridian(*seal, two_keys(tmp_path / "second")[0], check=False).stderr
    assert {path: path.read_text() for path in shares.iterdir()} == before


def has_finished(point: kill_points.KillPoint, done: subprocess.CompletedProcess) -> bool:
    """Only a command that was killed after its last change refuses to run again."""
    return done.returncode == 0 or (point.operations[-1].name in ("sync", "exit") and "already exists" in done.stderr)


def test_an_authority_is_completed(binary, tmp_path):
    for point in kill_points.each():
        pki = tmp_path / str(point.number)
        done = interrupt(point, "cert", "authority", "--output", pki)
        assert has_finished(point, done) and names(pki) == {".gitignore", "ca.pem", "ca.key"}, f"{point}: {done.stderr}"
        # Refuses a certificate and a key that are not a pair.
        meridian("cert", "operator", "--ca-dir", pki, "--output", pki)
    shutil.copy(tmp_path / "1" / "ca.key", pki)
    mismatched = meridian("cert", "operator", "ann", "--ca-dir", pki, "--output", pki, check=False)
    assert "does not match the certificate" in mismatched.stderr


def test_a_prepared_region_is_completed(binary, tmp_path):
    meridian("cert", "authority", "--output", tmp_path / "pki")
    certificates = ("--ca-dir", tmp_path / "pki", "--nodes", 1)
    expected = {"region.json", "root.key", "signing.key", "node-1.pem", "node-1.key"}
    for point in kill_points.each():
        output = tmp_path / str(point.number)
        done = interrupt(point, "region", "prepare", REGION, "--output", output, *certificates)
        assert has_finished(point, done) and names(output) == expected | {".gitignore"}, f"{point}: {done.stderr}"
        assert json.loads((output / "region.json").read_text())["region"] == REGION
        assert len(keys(output / "root.key")[0]) == len(keys(output / "signing.key")[0]) == 64, point


def test_a_recovery_key_is_completed(cluster, tmp_path):
    for point in kill_points.each():
        output = tmp_path / str(point.number) / "recovery.key"
        output.parent.mkdir()
        done = interrupt(point, "region", "recovery-key", "--output", output, "--data-dir", cluster.data_dir)
        assert has_finished(point, done) and names(output.parent) == {output.name}, f"{point}: {done.stderr}"
        assert len(keys(output)[0]) == 64
