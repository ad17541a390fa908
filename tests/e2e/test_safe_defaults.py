"""A user who passes no safety option leaks no secret, and recovers a Region no less strict than it was."""

import datetime
import pathlib
import shutil
import socket
import ssl
import struct
import subprocess
import time
import tomllib

import botocore.httpsession
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from compat.stored.clock import Clock
from harness import releases
from harness.cluster import Cluster, meridian, wait_until
from harness.production import EAST, WEST, Production, outcome

ONE_NODE = f"--region={EAST}=127.0.0.1"


def test_git_stages_no_secret_that_a_command_wrote(binary, tmp_path):
    def git(*words):
        return subprocess.check_output(["git", *words], cwd=tmp_path, text=True).split()

    meridian("init", "--output", tmp_path / "deployment", ONE_NODE, "--no-backups", "--new-shares", "2/3")
    git("init", "--quiet")
    meridian("init", "--output", tmp_path, ONE_NODE, "--no-backups")
    meridian("backup", "key", tmp_path / "second.key")
    meridian("cert", "operator", "--ca-dir", tmp_path / "authority", "--output", tmp_path)
    meridian("region", "prepare", "eu-west-1", "--output", tmp_path / "joining")
    meridian("kit", "create", "--from", tmp_path, "--output", tmp_path / "second.kit")
    cluster = Cluster(tmp_path / "cluster", (EAST,), nodes=1)
    try:
        cluster.up()
    finally:
        cluster.down()
    git("add", "-A")
    assert git("ls-files") == [".gitignore", "operator.pem", "second.key.pub"]


def test_a_sealed_kit_has_no_unsealed_keys_beside_it(binary, tmp_path):
    (passphrase := tmp_path / "passphrase").touch(0o600)
    passphrase.write_text("correct horse battery staple\n")
    meridian("init", "--output", tmp_path / "new", ONE_NODE, "--no-backups", "--new-passphrase-file", passphrase)
    authority = tmp_path / "new" / "authority"
    assert {path.name for path in authority.iterdir()} == {".gitignore", "recovery.kit"}
    refused = meridian("cert", "operator", "--ca-dir", authority, "--output", tmp_path / "ann", check=False)
    assert refused.returncode and "kit unpack" in refused.stderr


def test_init_needs_a_decision_about_backups(binary, tmp_path):
    refused = meridian("init", "--output", tmp_path / "new", ONE_NODE, check=False)
    assert refused.returncode == 2 and "--backup-to" in refused.stderr and "--no-backups" in refused.stderr
    assert not (tmp_path / "new").exists()
    meridian("init", "--output", tmp_path / "new", ONE_NODE, "--no-backups")
    assert tomllib.loads((tmp_path / "new" / f"{EAST}-node-1" / "meridian.toml").read_text())["no_backups"]


@pytest.mark.full
def test_a_key_without_a_backup_is_an_alarm_after_five_minutes_until_a_manual_backup(binary, tmp_path):
    site = Production(tmp_path, {EAST: 1}, scheduled_backups=False)
    [node] = site.nodes
    node.config.write_text(node.config.read_text().replace("no_backups = true\n", ""))
    with site:
        site.create_key(EAST)
        created = time.monotonic()
        wait_until(lambda: "no backup has" in site.alarms(), "the alarm", timeout_s=330, every_s=5)
        assert time.monotonic() - created > 290 and node.is_ready()
        assert site.run("status", check=False).returncode == 1
        site.back_up()
        site.restart(node)
        wait_until(lambda: site.run("status", check=False).returncode == 0, "the backup counts after a restart")


def test_a_node_without_tls_refuses_other_addresses_than_loopback_and_names_the_line(binary, tmp_path):
    site = Production(tmp_path, {EAST: 1})
    [node] = site.nodes
    tables = node.config.read_text().split("\n\n")
    node.config.write_text("\n\n".join(table for table in tables if not table.startswith("[api_tls]")))
    said = site.fails("server", "--config", node.config, "--listen-api", "0.0.0.0:0")
    assert "`allow_plaintext_api = true`" in said


def alarms_when_reachable(site, *flags):
    """Restarts the only node on an address that is not loopback's."""
    [node] = site.nodes
    with socket.socket() as free:
        free.bind(("", 0))
        port = free.getsockname()[1]
    node.kill()
    site.start(node, flags=["--listen-cluster", f"0.0.0.0:{port}", *flags])
    return site.run("region", "status", "--admin", f"{node.host}:{port}", *site.at(node)[2:], check=False).stdout


def add_setting(node, table, line):
    node.config.write_text(node.config.read_text().replace(table, f"{table}\n{line}"))


def test_backups_on_the_disk_of_a_reachable_nodes_data_are_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        assert "allow_same_disk" in alarms_when_reachable(site)
        add_setting(*site.nodes, "[backup]", "allow_same_disk = true")
        assert "allow_same_disk" not in alarms_when_reachable(site)


def test_a_passphrase_on_the_disk_of_a_reachable_nodes_root_key_is_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        site.run("root-key", "seal", "--kit", site.kit, "--new-passphrase-file", site.passphrase)
        add_setting(node, "[backup]", "allow_same_disk = true")
        flags = "--root-key-passphrase-file", site.passphrase
        assert "passphrase is on the same file system" in alarms_when_reachable(site, *flags)
        add_setting(node, "[root_key]", "allow_weak_seal = true")
        assert "allow_weak_seal" not in alarms_when_reachable(site, *flags)


def test_plain_http_beside_tls_on_a_reachable_node_is_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        node.config.write_text(node.config.read_text().replace("plain_http = false", "plain_http = true"))
        assert "`plain_http`" not in alarms_when_reachable(site)
        flags = "--listen-api", "0.0.0.0:0"
        assert "`plain_http`" in alarms_when_reachable(site, *flags)
        node.config.write_text(f"allow_plaintext_api = true\n{node.config.read_text()}")
        assert "`plain_http`" not in alarms_when_reachable(site, *flags)


def test_a_credential_that_only_some_nodes_have_or_that_an_added_region_has_copied_is_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 2}) as site:
        node = site.nodes[1]
        original = node.config.read_text()
        node.config.write_text(f'{original}\n[[credential]]\naccount = "444455556666"\naccess_key_id = "AKIAOTHER"\n')
        site.restart(node)
        assert "different [[credential]]" in site.fails("status")
        node.config.write_text(original)
        site.restart(node)

        site.add_region(WEST)
        [added] = site.of(WEST)
        wait_until(lambda: not site.alarms(), "no alarm")
        add_setting(added, "[[credential]]", f'secret_access_key = "{site.root_key[1]}"')
        added.config.chmod(0o600)
        site.restart(added)
        wait_until(lambda: "Only the identity home needs it" in site.alarms(), "the alarm")


def test_a_command_never_guesses_the_region_that_it_changes_or_explains(binary, tmp_path):
    with Production(tmp_path, {EAST: 2, WEST: 1}) as site:
        before = site.view(EAST)
        of_keys = ["domain-key", "rotate"], ["root-key", "rotate", "--kit", site.kit], ["root-key", "unlock"]
        for command in (["node", "remove", 2], *of_keys):
            refused = site.run(*command, check=False)
            assert refused.returncode == 2 and f"--in with one of {EAST}, {WEST}" in refused.stderr
        after = site.view(EAST)
        assert len(after["members"]) == 2 and after["domain_keys"] == before["domain_keys"]
        arn = site.kms(WEST).describe_key(KeyId=site.create_key(EAST, WEST))["KeyMetadata"]["Arn"]
        user, _ = site.create_user(EAST)
        assert arn in site.run("authz", "explain", "--principal", user, "--action", "Decrypt", "--key", arn).stdout


def test_a_region_with_a_clear_root_key_joins_a_sealed_deployment_only_by_choice(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        seal = ["root-key", "seal", "--new-passphrase-file", site.passphrase]
        site.run(*seal, "--kit", site.kit)
        site.run("region", "prepare", WEST, "--output", new := site.path(WEST))
        invite = ["region", "invite", new, "--node", f"{next(site.hosts)}:9101"]
        assert "--unsealed" in site.fails(*invite) and not site.view(EAST)["directory"].get("pending")
        site.run(*invite, "--unsealed")
        site.run(*seal, "--file", new / "root.key")
        site.run(*invite)


@pytest.mark.parametrize("every_s", [1, pytest.param(3600, marks=pytest.mark.full)])
def test_a_backup_directory_that_is_not_the_leaders_is_an_alarm(binary, tmp_path, every_s):
    with Production(tmp_path, {EAST: 3}) as site:
        node, own = site.nodes[2], site.path("own")
        own.mkdir()
        site.run("node", "transfer-leader", 1)
        node.config.write_text(node.config.read_text().replace(str(site.backups), str(own)))
        add_setting(node, "[backup]", f"every_s = {every_s}\nallow_same_disk = true")
        site.restart(node)
        wait_until(lambda: "cannot find the leader's backups" in site.alarms(), "the alarm", timeout_s=120)
        own.rename(site.path("moved"))
        own.symlink_to(site.backups)
        wait_until(lambda: not site.alarms(), "no alarm")


@pytest.mark.parametrize("name", ["audit-1.jsonl.0.unplaced", "audit-1.lost"])
def test_audit_records_that_no_query_reads_are_an_alarm(binary, tmp_path, name):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        file = node.directory / "data" / "audit" / name
        file.touch()
        site.restart(node)
        assert file.name in site.fails("status")
        file.unlink()
        wait_until(lambda: not site.alarms(), "no alarm")


def test_the_deletion_of_a_stopped_key_is_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        key = site.create_key(EAST)
        site.kms(EAST).schedule_key_deletion(KeyId=key)
        assert not site.alarms()
        site.run("key", "stop", key)
        assert "CancelKeyDeletion" in site.fails("status")
        site.kms(EAST).cancel_key_deletion(KeyId=key)
        assert not site.alarms()


def request_through_proxy(site, source, claimed):
    """Passes TLS through as a balancer at `source` would, and returns the status line."""
    host = site.nodes[0].host
    headers = {"X-Amz-Target": "TrentService.ListKeys", "Content-Type": "application/x-amz-json-1.1", "Host": host}
    request = AWSRequest("POST", f"https://{host}/", headers, b"{}")
    SigV4Auth(Credentials(*site.root_key), "kms", EAST).add_auth(request)
    lines = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    addresses = socket.inet_aton(claimed) + socket.inet_aton(host) + struct.pack(">HH", 1, 443)
    with socket.create_connection((host, 8101), 10, (source, 0)) as plain:
        plain.sendall(b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + struct.pack(">H", len(addresses)) + addresses)
        with ssl.create_default_context(cafile=site.bundle).wrap_socket(plain, server_hostname=host) as tls:
            tls.sendall(f"POST / HTTP/1.1\r\n{lines}Content-Length: 2\r\n\r\n{{}}".encode())
            return tls.recv(12)


def test_only_a_trusted_balancer_reports_the_clients_address_with_the_proxy_protocol(binary, tmp_path):
    site = Production(tmp_path, {EAST: 1})
    [node] = site.nodes
    node.config.write_text(f'proxy_protocol_from = ["127.0.0.2"]\n{node.config.read_text()}')
    with site:
        assert request_through_proxy(site, "127.0.0.2", "203.0.113.7") == b"HTTP/1.1 200"
        with pytest.raises(OSError):
            request_through_proxy(site, "127.0.0.3", "203.0.113.8")
        with pytest.raises(OSError), socket.create_connection((node.host, 8101), 10, ("127.0.0.2", 0)) as bare:
            ssl.create_default_context(cafile=site.bundle).wrap_socket(bare, server_hostname=node.host)
        log = (node.directory / "data" / "audit" / "audit-1.jsonl").read_text()
        assert '"sourceIPAddress":"203.0.113.7"' in log and "203.0.113.8" not in log


def lose(site):
    site.kill(EAST)
    shutil.rmtree(site.nodes[0].directory / "data")


def test_a_recovered_region_keeps_its_client_authority_and_needs_a_new_seal(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [node] = site.nodes
        site.create_key(EAST)
        shutil.copy(site.operator / "ca.pem", node.directory / "clients.pem")
        restricted = '[api_tls]\nclient_ca = "clients.pem"\nclient_names = ["app.example.com"]\n'
        node.config.write_text(node.config.read_text().replace("[api_tls]\n", restricted))
        site.restart(node)
        # Both change while the node runs.
        site.run("root-key", "seal", "--file", node.directory / "root.key", "--new-passphrase-file", site.passphrase)
        shutil.copy(site.operator / "api-ca.pem", node.directory / "clients.pem")
        site.back_up()
        lose(site)

        assert site.json(*site.recover_command(flags=["--rehearse"]))["status"] == "verified"
        output = site.path("refused")
        command = [*site.recover_command(EAST), "--output", output]
        said = site.fails(*command, "--confirm", site.json(*command, check=False)["plan"]["id"])
        assert "--unsealed" in said and "--client-ca" not in said and not output.exists()
        public = ["--client-ca", botocore.httpsession.get_cert_path(True), "--waive", "api_tls.client_names"]
        assert "is a public CA" in site.fails(*command, *public)

        site.recover(EAST, flags=["--new-passphrase-file", site.passphrase])
        [new] = site.nodes
        assert "sealed" in (new.directory / "root.key").read_text().splitlines()[0]
        tls = tomllib.loads(new.config.read_text())["api_tls"]
        assert tls["client_names"] == ["app.example.com"]
        assert (new.directory / tls["client_ca"]).read_text() == (node.directory / "clients.pem").read_text()
        site.clients.clear()
        assert outcome(site.kms(EAST).list_keys) != "ok"


def test_a_restore_of_a_sealed_region_needs_a_seal_or_accepts_its_loss(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        [node] = site.nodes
        root_key = node.directory / "root.key"
        key = site.create_key(EAST)
        site.run("root-key", "seal", "--file", root_key, "--new-passphrase-file", site.passphrase)
        site.back_up()
        lose(site)
        root_key.unlink()
        restore = ["restore", site.backups, "--key", site.authority / "backup.key", "--confirm", EAST]
        restore += ["--config", node.config, "--others", node.config]
        assert "--unsealed" in site.fails(*restore) and not root_key.exists()

        seal = ["--new-passphrase-file", site.passphrase]
        site.run("region", "prepare", EAST, "--output", prepared := site.path("prepared"))
        shutil.copy(prepared / "root.key", root_key)
        assert "other copies would open" in site.fails(*restore, *seal)
        root_key.unlink()
        shares = sorted(pathlib.Path(site.json(*restore, *seal, "--new-shares", "2/3")["shares"]).glob("*.share"))
        copy = shutil.copy(root_key, tmp_path)
        assert "sealed" in root_key.read_text().splitlines()[0]
        site.run("root-key", "seal", "--file", copy, "--share", shares[0], "--share", shares[2], *seal)
        site.start(node)
        assert site.encrypt(EAST, key)


@pytest.mark.full
def test_a_backup_that_does_not_record_its_seal_needs_a_decision(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, binary=releases.binary("57ab45ca"), scheduled_backups=False) as site:
        [node] = site.nodes
        site.run("root-key", "seal", "--file", node.directory / "root.key", "--new-passphrase-file", site.passphrase)
        site.back_up()
        lose(site)
        site.binary = binary
        command = [*site.recover_command(EAST), "--output", site.path("refused")]
        assert "--unsealed" in site.fails(*command, "--confirm", site.json(*command, check=False)["plan"]["id"])


def test_a_labs_copy_does_not_pass_for_the_successor_of_a_region_that_ran_on(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        key, [production] = site.create_key(EAST), site.nodes
        site.wait_for_backups()
        operator = site.operator
        production.kill()
        site.recover(site.placed(EAST))
        site.kill(EAST)
        site.nodes, site.operator = [production], operator
        site.start(production)
        site.kms(EAST).create_alias(AliasName="alias/later", TargetKeyId=key)
        site.back_up()
        production.kill()
        assert "--history" in site.fails(*site.recover_command(EAST))


def test_a_jump_of_the_clocks_is_confirmed_only_if_the_operators_clock_agrees(binary, tmp_path, monkeypatch):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        site.kill(EAST)
        later = Clock.starting_at(Clock().now() + datetime.timedelta(days=30), tmp_path)
        with monkeypatch.context() as patch:
            for name, value in later.environment.items():
                patch.setenv(name, value)
            site.start(*site.nodes)
        confirm = ["region", "clock", "--confirm", EAST]
        assert "no longer match" in site.fails(*confirm)
        assert site.json(*confirm, "--clocks", site.json("region", "clock")["clocks"])["held_back_ms"] < 3_600_000


def test_a_sync_does_not_default_to_aws_while_a_deployment_is_selected(binary, tmp_path):
    # The proxy keeps a faulty build from reaching AWS.
    env = {"HOME": str(tmp_path), "HTTPS_PROXY": "http://127.0.0.1:1", "AWS_EC2_METADATA_DISABLED": "true"}
    env |= {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "MERIDIAN_OPERATOR": str(tmp_path)}
    command = [binary, "key", "sync", "alias/a", "--from", EAST]
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode and "MERIDIAN_OPERATOR is set" in done.stderr, done.stderr
