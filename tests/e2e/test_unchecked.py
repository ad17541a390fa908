"""Commands do not report success for what they could not read, write or check."""

import codecs
import contextlib
import datetime
import json
import os
import resource
import socket
import subprocess
import urllib.parse

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness import settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian
from harness.fixtures import serve

HOME, SECOND, _ = settings.REGIONS
LIMIT_BYTES = 16 << 20
DRILL = 'version = 1\nname = "ours"\ndescription = "A drill."\nsteps = [{steps}]\n'

pytestmark = pytest.mark.usefixtures("binary")


@pytest.mark.parametrize(
    "command",
    [
        "server --config {file}",
        "drill show {file}",
        "drill run leader-loss --dry-run --on {file}",
        "local up --detach --nodes 1 --data-dir {data} --seed {file}",
        "local up --detach --nodes 1 --data-dir {data} --latency {file}",
        "authz simulate --data-dir {data} --principal 111122223333 --action kms:Decrypt --key-policy {file}",
    ],
)
def test_a_file_over_the_size_limit_is_refused(command, tmp_path):
    file, data = tmp_path / "large.toml", tmp_path / "data"
    file.write_bytes(b"#" * (LIMIT_BYTES + 1))
    try:
        result = meridian(*command.format(file=file, data=data).split(), check=False)
    finally:
        meridian("local", "down", "--data-dir", data, check=False)
    assert result.returncode == 1
    assert str(file) in result.stderr and "limit of 16 MiB" in result.stderr, result.stderr[:300]


def test_a_file_saved_on_windows_gives_the_same_result(tmp_path):
    text, file = DRILL.format(steps='{ hold = "1s" }'), tmp_path / "drill.toml"
    windows = text.replace("\n", "\r\n")
    for content in (text.encode(), codecs.BOM_UTF8 + windows.encode(), windows.encode("utf-16")):
        file.write_bytes(content)
        assert meridian("drill", "show", file).stdout == text


def test_output_that_cannot_be_written_fails_the_command():
    with open("/dev/full", "w") as full:
        command = [settings.BINARY, "drill", "list", "--json"]
        result = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert result.returncode == 1 and "output is incomplete" in result.stderr


def test_a_drill_that_checks_nothing_fails_also_when_nobody_reads_its_output(tmp_path):
    file, store = tmp_path / "drill.toml", tmp_path / "store"
    steps = [f'{{ kill = "{HOME}" }}', f'{{ kill = "{SECOND}" }}', '{ check = "in the dark" }']
    file.write_text(DRILL.format(steps=", ".join(steps)))
    flags = ["--regions", f"{HOME},{SECOND}", "--nodes", "1", "--quick", "--store", store, "--json"]
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "w") as unread:
        command = [settings.BINARY, "drill", "run", file, *flags]
        result = subprocess.run(command, stdout=unread, timeout=300, check=False)
    report = json.loads((store / "ours" / "latest" / "report.json").read_text())
    assert [check["held"] for check in report["checks"] if "in the dark" in check["name"]] == [False]
    assert result.returncode == 1


def test_a_trend_names_the_reports_that_it_cannot_read(tmp_path):
    (tmp_path / "ours" / "run").mkdir(parents=True)
    (tmp_path / "ours" / "run" / "report.json").write_text('{"verdict": "fai')
    result = meridian("drill", "trend", "ours", "--store", tmp_path, check=False)
    assert result.returncode == 3 and "run/report.json` is left out" in result.stderr


def test_cert_status_names_an_expired_and_a_damaged_certificate(tmp_path):
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=old")
    start = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, start, start + datetime.timedelta(days=1))
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    (tmp_path / "old.pem").write_bytes(pem)
    result = meridian("cert", "status", tmp_path, check=False)
    assert result.returncode == 1 and "EXPIRED on 2020-01-02" in result.stdout
    (tmp_path / "cut.pem").write_bytes(pem[:100])
    result = meridian("cert", "status", tmp_path, check=False)
    assert result.returncode == 1 and "cut.pem" in result.stderr


@pytest.fixture
def cluster_with_few_descriptors(tmp_path):
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
    with contextlib.ExitStack() as stack:
        try:
            started = stack.enter_context(contextlib.contextmanager(serve)(Cluster(tmp_path / "data", (HOME,), 1)))
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        yield started


def test_idle_connections_do_not_block_the_gateway(cluster_with_few_descriptors):
    cluster = cluster_with_few_descriptors
    address = urllib.parse.urlsplit(cluster.gateway())
    with contextlib.ExitStack() as idle:
        for _ in range(300):
            idle.enter_context(socket.create_connection((address.hostname, address.port), timeout=10))
        assert gateway(cluster, HOME, read_timeout_s=10).list_keys()["Keys"] == []
