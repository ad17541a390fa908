"""Key, share, passphrase and PEM files work as editors on any system save them."""

import json
import pathlib
import shutil

import pytest

from harness.cluster import meridian
from harness.key_stores import write_secret
from harness.machines import Machines

REGION = "us-east-1"
NODE = f"{REGION}-node-1"


def as_on_windows(path: pathlib.Path, encoding: str):
    path.write_text(f"\ufeff{path.read_text().rstrip()}\n", encoding, newline="\r\n")


@pytest.fixture(params=["utf-8", "utf-16-le"])
def encoding(request) -> str:
    return request.param


@pytest.fixture
def root_key(binary, tmp_path) -> pathlib.Path:
    meridian("region", "prepare", REGION, "--output", tmp_path)
    return tmp_path / "root.key"


def rotate(root_key: pathlib.Path, *opener):
    return meridian("root-key", "rotate", "--file", root_key, *opener, check=False)


def test_a_passphrase_is_the_same_with_and_without_a_byte_order_mark_and_crlf(root_key, encoding):
    plain, marked = (write_secret(root_key.with_name(name), "correct horse\n") for name in ("plain", "marked"))
    as_on_windows(marked, encoding)
    clear = root_key.read_text()
    for sealed_with, opened_with in ((marked, plain), (plain, marked)):
        root_key.write_text(clear)
        meridian("root-key", "seal", "--file", root_key, "--new-passphrase-file", sealed_with)
        assert rotate(root_key, "--passphrase-file", opened_with).returncode == 0
    plain.write_text("correct horse \n")
    assert "wrong passphrase or shares" in rotate(root_key, "--passphrase-file", plain).stderr


def test_shares_and_root_key_files_are_read_with_a_byte_order_mark_and_crlf(root_key, encoding):
    shares = [root_key.parent / "shares" / f"{number}.share" for number in (1, 2)]
    as_on_windows(root_key, encoding)
    meridian("root-key", "seal", "--file", root_key, "--new-shares", "2/2", "--output", shares[0].parent)
    for path in (root_key, *shares):
        as_on_windows(path, encoding)
    assert rotate(root_key, "--share", shares[0], "--share", shares[1]).returncode == 0


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        pytest.param("correct horse\r\n".encode("utf-16-le"), "not Unicode text", id="utf-16-without-mark"),
        pytest.param("caf\u00e9\n".encode("cp1252"), "save it as UTF-8", id="code-page"),
        pytest.param(b"\xef\xbb\xbf\r\n", "is empty", id="empty"),
        pytest.param(b"a" * (4 * 2**20 + 1), "limit of 4 MiB", id="large"),
    ],
)
def test_an_unusable_passphrase_seals_nothing_and_the_cause_is_named(root_key, content, cause):
    passphrase, before = write_secret(root_key.with_name("passphrase"), ""), root_key.read_text()
    passphrase.write_bytes(content)
    refused = meridian("root-key", "seal", "--file", root_key, "--new-passphrase-file", passphrase, check=False)
    assert refused.returncode == 1 and cause in refused.stderr
    assert root_key.read_text() == before


def test_a_key_file_that_is_not_unicode_is_refused_by_that_name(root_key):
    root_key.write_bytes(root_key.read_text().encode("utf-16-le"))
    assert "not Unicode text" in rotate(root_key).stderr


def test_a_deployment_runs_with_a_byte_order_mark_and_crlf_in_every_key_and_certificate(binary, tmp_path, encoding):
    machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.141.1")
    for path in machines.output.rglob("*"):
        # The client of this test reads api-ca.pem.
        if path.suffix in (".key", ".pem", ".pub") and path.name != "api-ca.pem":
            as_on_windows(path, encoding)
    authority = machines.output / "authority"
    renewed = meridian("cert", "renew", machines.output / "operator" / "operator.pem", "--ca-dir", authority, "--json")
    assert json.loads(renewed.stdout)[0]["owner"]
    try:
        machines.start(NODE)
        machines.wait_ready()
        assert machines.kms(NODE, attempts=5).create_key()["KeyMetadata"]["KeyId"]
        machines.operator("backup", "create", "--output", tmp_path / "one.backup")
        meridian("backup", "verify", tmp_path / "one.backup", "--key", authority / "backup.key")
    finally:
        machines.end()


def test_a_restore_with_a_configuration_in_utf_16_gives_advice_that_works(binary, tmp_path):
    machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.141.2")
    config, backup = machines.configuration(NODE), tmp_path / "one.backup"
    try:
        machines.start(NODE)
        machines.wait_ready()
        key = machines.kms(NODE, attempts=5).create_key()["KeyMetadata"]["KeyId"]
        machines.operator("backup", "create", "--output", backup)
        machines.stop(NODE)
        shutil.rmtree(config.with_name("data"))
        as_on_windows(config, "utf-16-le")
        restore = ["restore", backup, "--key", machines.output / "authority" / "backup.key", "--config", config]
        assert f"--others {config}" in meridian(*restore, "--confirm", REGION, check=False).stderr
        meridian(*restore, "--confirm", REGION, "--others", config)
        machines.start(NODE)
        machines.wait_ready()
        assert machines.kms(NODE, attempts=5).describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
    finally:
        machines.end()
