"""`meridian init`, the systemd unit and the operator's commands agree about a node's files."""

import datetime
import json
import pathlib
import re
import resource
import shutil
import socket
import ssl
import subprocess
import tempfile
import tomllib
import urllib.request

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from harness import debian, settings
from harness.cluster import meridian, wait_until
from harness.machines import Machines
from harness.sandbox import USER, Service

UNIT = settings.ROOT / "deploy/systemd/meridian.service"
NODE = Service.NODE


def expire(certificate, authority_key):
    old = x509.load_pem_x509_certificate(certificate.read_bytes())
    end = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=1)
    new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), x509.random_serial_number())
    new = new.not_valid_before(old.not_valid_before_utc).not_valid_after(end)
    for extension in old.extensions:
        new = new.add_extension(extension.value, extension.critical)
    key = serialization.load_pem_private_key(authority_key.read_bytes(), None)
    certificate.write_bytes(new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


def fails(*arguments, **options) -> str:
    result = meridian(*arguments, check=False, **options)
    assert result.returncode != 0
    return result.stderr


@pytest.fixture
def deploy(binary, tmp_path, request):
    def init(host, *flags):
        machines = Machines(tmp_path / host, "--region", f"us-east-1={host}", *flags)
        request.addfinalizer(machines.end)
        return machines

    return init


def test_a_node_with_a_read_only_configuration_keeps_its_keys_and_renews_its_certificate(binary, tmp_path):
    service = Service(tmp_path, "127.0.145.1")
    state = service.use_unit(UNIT)
    expire(service.configuration / "node.pem", service.machines.output / "authority/ca.key")
    service.assert_keeps_keys_across_a_restart()
    assert (state / "data/node-renewed.pem").exists() and not (service.configuration / "data").exists()


def test_a_restore_typed_by_hand_writes_where_the_unit_reads(binary, tmp_path):
    service = Service(tmp_path, "127.0.145.2", "--backup-to", "/var/backups/meridian", "--backup-keep", "2")
    state, backups = service.use_unit(UNIT), service.volume("/var/backups/meridian")
    key = service.machines.output / "authority/backup.key"
    with service.running():
        ciphertext = service.encrypt()

        def has_the_key():
            result = meridian("backup", "verify", backups, "--key", key, "--json", check=False)
            return result.returncode == 0 and json.loads(result.stdout)["about"]["keys"]

        wait_until(has_the_key, "the key is backed up", every_s=0.5)
    shutil.rmtree(state / "data")
    shutil.chown(shutil.copy(key, state), USER)
    file = service.configuration / "meridian.toml"
    text = file.read_text()
    file.write_text(text.replace(tomllib.loads(text)["incarnation"], "0e9b5b36-5f4a-4d63-8f0f-2a3c9d1e7b01"))
    flags = ["--key=/var/lib/meridian/backup.key", "--config=/etc/meridian/meridian.toml", "--confirm=us-east-1"]
    restored = service.sandbox.run(service.command[0], "restore", "/var/backups/meridian", *flags)
    assert restored.returncode == 0, restored.stderr
    with service.running():
        service.assert_decrypts(ciphertext)


def test_the_unit_keeps_a_delivered_key_and_the_rest_stays_read_only(binary, tmp_path):
    service = Service(tmp_path, "127.0.145.21")
    service.use_unit(UNIT)
    assert "-/etc/meridian/delivered" in UNIT.read_text()
    rotate = ["root-key", "rotate", "--kit", service.machines.output / "authority/recovery.kit"]
    with service.running():
        ciphertext = service.encrypt()
        assert "Read-only file system" in service.machines.operator(*rotate, check=False).stderr
    (service.configuration / "delivered").mkdir()
    service.volume("/etc/meridian/delivered")
    with service.running():
        service.machines.operator(*rotate)
    with service.running():
        service.assert_decrypts(ciphertext)


def test_a_root_key_may_be_readable_by_its_group_only_if_root_provides_it(binary, tmp_path):
    service = Service(tmp_path, "127.0.145.3")
    service.use_unit(UNIT)
    key = service.configuration / "root.key"
    for owner, mode in [(USER, 0o440), (0, 0o444), (0, 0o460)]:
        shutil.chown(key, owner)
        key.chmod(mode)
        assert f"has mode {mode:04o}" in service.sandbox.run(*service.command).stderr
    key.chmod(0o440)
    with service.running():
        service.assert_decrypts(service.encrypt())
    assert "is not writable" in service.sandbox.run(*service.command, "--node-data-dir=/etc/meridian/data").stderr


@pytest.mark.slow
def test_systemd_accepts_the_unit(binary, tmp_path):
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/local/bin/meridian", str(binary)))
    result = subprocess.run([debian.program("systemd-analyze", "systemd"), "verify", unit], capture_output=True)
    assert result.returncode == 0 and b"meridian" not in result.stderr, result.stderr


@pytest.mark.parametrize("protection", ["nothing", "sealing", "scheduled backups"])
def test_only_a_backup_recipient_ends_the_alarm_about_disaster_recovery(deploy, tmp_path, monkeypatch, protection):
    (tmp_path / "backups").mkdir()
    has_backups = protection == "scheduled backups"
    machines = deploy("127.0.145.10", *(["--backup-to", tmp_path / "backups"] if has_backups else []))
    file = machines.configuration(NODE)
    file.write_text(re.sub(r"(?m)^backup_recipients = .*", "", file.read_text()))
    file.with_name("kit.pub").unlink()
    if protection == "sealing":
        passphrase = tmp_path / "passphrase"
        passphrase.touch(0o600)
        passphrase.write_text("correct horse battery staple")
        meridian("root-key", "seal", "--file", file.with_name("root.key"), "--new-passphrase-file", passphrase)
        monkeypatch.setenv("MERIDIAN_ROOT_KEY_PASSPHRASE", passphrase.read_text())
    machines.start(NODE)
    machines.wait_ready()
    (view,) = json.loads(machines.operator("region", "status", "--json", check=False).stdout)
    assert any("NO DISASTER RECOVERY" in alarm for alarm in view["alarms"]) != has_backups


def test_the_agent_writes_no_core_file(binary, request):
    aws = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
    aws |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    agent = subprocess.Popen([binary, "agent", "--region=us-east-1", "--listen=127.0.145.11:0"], env=aws)
    request.addfinalizer(agent.wait)
    request.addfinalizer(agent.kill)
    # Linux pipes a core file to a crash handler at every limit but 1.
    limits = (int(resource.getrlimit(resource.RLIMIT_CORE)[1] != 0),) * 2
    wait_until(lambda: resource.prlimit(agent.pid, resource.RLIMIT_CORE) == limits, "the limit is set", timeout_s=10)


def test_an_existing_node_keeps_its_data_directory(deploy, tmp_path, monkeypatch):
    machines = deploy("127.0.145.4")
    machines.start(NODE)
    machines.wait_ready()
    key = machines.kms(NODE, attempts=5).create_key()["KeyMetadata"]
    machines.stop(NODE)
    monkeypatch.setenv("MERIDIAN_STATE_DIR", str(tmp_path / "state"))
    machines.start(NODE)
    machines.wait_ready()
    assert machines.kms(NODE, attempts=5).describe_key(KeyId=key["KeyId"])["KeyMetadata"] == key
    machines.stop(NODE)
    shutil.copytree(machines.output / NODE / "data", tmp_path / "state/data")
    assert "hold data; set `data_dir`" in fails("server", "--config", machines.configuration(NODE))


def test_a_new_data_directory_on_tmpfs_needs_permission_and_an_existing_one_does_not(deploy, monkeypatch):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        machines = deploy("127.0.145.5", "--node-data-dir", f"{memory}/data")
        assert "--allow-volatile-data-dir" in fails("server", "--config", machines.configuration(NODE), env={})
        assert not list(pathlib.Path(memory).iterdir())
        for allowed in ("true", "false"):
            monkeypatch.setenv("MERIDIAN_ALLOW_VOLATILE_DATA_DIR", allowed)
            machines.start(NODE)
            machines.wait_ready()
            machines.stop(NODE)
        assert machines.log(NODE).count("the data directory is in memory") == 1


def test_chosen_ports_are_served_and_the_api_certificate_is_renewed_without_a_restart(deploy):
    host = "127.0.145.6"
    machines = deploy(host, "--api-port=8443", "--health-port=8444", "--cluster-port=8445", "--api-name=KMS.example")
    certificate, authority = machines.output / NODE / "api.pem", machines.output / "authority"
    expire(certificate, authority / "api-ca.key")
    machines.start(NODE)
    machines.found()
    assert f"{host}:8445" in machines.operator("region", "status", "--json", check=False).stdout
    assert urllib.request.urlopen(f"http://{host}:8444/health", timeout=30).status == 200
    tls = ssl.create_default_context(cafile=machines.output / "operator/api-ca.pem")

    def is_trusted(name):
        try:
            with socket.create_connection((host, 8443), 30) as tcp, tls.wrap_socket(tcp, server_hostname=name):
                return True
        except ssl.SSLCertVerificationError:
            return False

    assert not is_trusted(host)
    assert "824 days left" in meridian("cert", "renew", certificate, "--ca-dir", authority).stdout
    wait_until(lambda: is_trusted(host), "the node loads the certificate")
    assert is_trusted("kms.example") and not is_trusted("other.example")


def test_an_api_authority_certifies_only_its_hosts_and_renews_only_its_certificates(deploy, tmp_path):
    machines = deploy("127.0.145.7")
    first, second = machines.output / "authority", tmp_path / "second"
    renew = ["cert", "renew", machines.output / NODE / "api.pem", "--ca-dir", second]
    assert "meridian cert api-authority" in fails(*renew)
    meridian("cert", "api-authority", "kms.example", "--output", second)
    assert "its own issuer" in fails(*renew)
    for authority, host in [(first, "192.0.2.8"), (first, "kms.example"), (second, "127.0.145.7")]:
        assert "cannot certify" in fails("cert", "api", host, "--ca-dir", authority, "--output", tmp_path)
    assert "days left" in meridian("cert", "api", "a.kms.example", "--ca-dir", second, "--output", tmp_path).stdout


def test_init_configures_backups_in_data_regions_only(deploy):
    table = {"to": "s3://a/b", "every_s": 60, "keep": 3, "s3_endpoint": "http://127.0.0.1:9", "s3_region": "local"}
    flags = [f"--backup-{name.replace('_', '-')}={value}" for name, value in table.items()]
    machines = deploy("kms.example.", "--witness=eu-central-1=127.0.145.9", *flags)
    tables = [tomllib.loads(machines.configuration(node).read_text()).get("backup") for node in machines.hosts]
    assert tables == [table | {"recipients": ["backup.key.pub"]}, None]


@pytest.mark.parametrize(
    ("flags", "advice"),
    [
        ("--api-port=9101", "must differ"),
        ("--health-port=0", "--health-port"),
        ("--backup-to=backups", "absolute path"),
        ("--backup-keep=3", "--backup-to"),
        ("--backup-to=/backups --backup-s3-region=local", "s3://"),
        ("--api-name=https://kms.example", "without a scheme"),
        ("--api-name=eu-west-1=kms.example", "no --region names"),
    ],
)
def test_init_writes_nothing_for_wrong_options(binary, tmp_path, flags, advice):
    flags += "" if "--backup" in flags else " --no-backups"
    assert advice in fails("init", "--output", tmp_path, "--region=us-east-1=127.0.145.9", *flags.split())
    assert not list(tmp_path.iterdir())
