"""Whoever takes a member's address, with the files of a stolen node, gets no secret."""

import contextlib
import re
import shutil
import socketserver
import ssl
import subprocess
import threading

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, install

PEM = serialization.Encoding.PEM
SECRET = b"correct horse"


def certify_with_issuer(directory, key):
    """Returns a chain with the node's names, which any node of its Region can make."""
    old = x509.load_pem_x509_certificate((directory / "node.pem").read_bytes())
    issuer = x509.load_pem_x509_certificate((directory / "issuer.pem").read_bytes())
    signer = serialization.load_pem_private_key((directory / "issuer.key").read_bytes(), None)
    new = x509.CertificateBuilder(issuer.subject, old.subject, key.public_key(), x509.random_serial_number())
    new = new.not_valid_before(old.not_valid_before_utc).not_valid_after(old.not_valid_after_utc)
    for extension in old.extensions:
        if not isinstance(extension.value, x509.AuthorityKeyIdentifier):
            new = new.add_extension(extension.value, extension.critical)
    return new.sign(signer, hashes.SHA256()).public_bytes(PEM) + issuer.public_bytes(PEM)


def forge(site, node):
    key, path = ec.generate_private_key(ec.SECP256R1()), site.path("forged.pem")
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(certify_with_issuer(node.directory, key) + private)
    return [path]


@contextlib.contextmanager
def impostor(node, files):
    """Takes the node's address, and yields what each connection has sent after its handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*files)
    context.set_alpn_protocols(["h2"])
    received = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            received.append(sent := bytearray())
            self.request.settimeout(1)
            with contextlib.suppress(OSError), context.wrap_socket(self.request, server_side=True) as stream:
                while piece := stream.recv(65536):
                    sent.extend(piece)

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True

    node.kill()
    with Server((node.host, 9101), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield received
        finally:
            server.shutdown()


def seal(site, region):
    root_key = shutil.copy(site.of(region)[0].directory / "root.key", site.root)
    site.run("root-key", "seal", "--file", root_key, "--new-passphrase-file", site.passphrase)
    for node in site.of(region):
        install(site.root / "root.key", node.directory)


def unlock(site, region=EAST):
    return ["root-key", "unlock", "--in", region, "--passphrase-file", site.passphrase]


def confirm_pins(site, *flags, operator=None):
    plan = site.fails("node", "pin", "--in", EAST, *flags, operator=operator)
    for node in site.of(EAST):
        (own,) = site.json("cert", "status", node.directory / "node.pem")
        assert f"node {node.number} at {node.address}  key {own['key']}" in plan
    (name,) = re.findall(r"--confirm (\w+)", plan)
    site.run("node", "pin", "--in", EAST, *flags, "--confirm", name, operator=operator)


@pytest.fixture
def site(binary, tmp_path):
    site = Production(tmp_path, {EAST: 3})
    seal(site, EAST)
    with site:
        yield site


def test_a_certificate_from_the_issuer_gets_nothing_at_a_members_address(site):
    # An operator directory of the previous release has no pins.
    earlier = site.new_operator()
    node = site.nodes[2]
    with impostor(node, forge(site, node)) as received:
        wait_until(lambda: len(received) > 3, "the other nodes call it")
        said = site.fails(*unlock(site))
        assert not any(received), "the operator or a node has sent it something"
        assert "node 3" in said and "not the key that pins.json has" in said
        assert "not the key that pins.json has" in site.fails("status")
        site.fails(*unlock(site), *site.at(site.nodes[0]))
        replacement = site.path("replacement")
        site.fails("kit", "replace", "--kit", site.kit, "--output", replacement)
        assert not any(received) and not (replacement / node.directory.name).exists()
        site.fails(*unlock(site), operator=earlier)
        assert not any(SECRET in sent for sent in received)


def test_a_replaced_nodes_own_certificate_gets_nothing_from_any_operator(site):
    other, node = shutil.copytree(site.operator, site.path("operator")), site.nodes[2]
    stolen = shutil.copytree(node.directory, site.path("stolen"), ignore=shutil.ignore_patterns("data"))
    node.kill()
    shutil.rmtree(node.directory / "data")
    site.run("cert", "node", EAST, 3, "--ca-dir", site.authority, "--output", new := site.path("certificate"))
    for file in new.glob("node*"):
        file.rename(node.directory / f"node{file.suffix}")
    site.start(node, wait=False)
    site.run("node", "replace", 3, "--in", EAST)
    site.run(*unlock(site))
    with impostor(node, [stolen / "node.pem", stolen / "node.key"]) as received:
        for operator in (site.operator, other):
            assert "node 3" in site.fails(*unlock(site), operator=operator)
        assert not any(SECRET in sent for sent in received)
    site.start(node)
    site.run(*unlock(site), operator=other)


def test_nodes_that_have_renewed_their_own_certificates_get_first_pins_by_confirmation(site):
    for node in site.nodes:
        key = serialization.load_pem_private_key((node.directory / "node.key").read_bytes(), None)
        (node.directory / "node.pem").write_bytes(certify_with_issuer(node.directory, key))
    site.restart(*site.nodes)
    site.run(*unlock(site))
    earlier = site.new_operator()
    site.run("node", "compare", "--in", EAST, operator=earlier)
    assert f"meridian node pin --in {EAST}" in site.fails(*unlock(site), operator=earlier)
    site.fails("node", "pin", "--in", EAST, "--confirm", EAST, operator=earlier)
    confirm_pins(site, operator=earlier)
    site.run(*unlock(site), operator=earlier)


def test_after_a_recovery_an_earlier_operator_directory_needs_the_kit_for_secrets(binary, tmp_path):
    with Production(tmp_path) as site:
        earlier = site.operator
        site.create_user(EAST)
        site.wait_for_backups()
        site.kill(EAST)
        site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
        site.recover(EAST)
        assert site.run("node", "pin", "--in", EAST).stdout.endswith("are pinned.\n")
        site.run("node", "compare", "--in", EAST, operator=earlier)
        failback = ["region", "failback", "--to", EAST, "--kit", site.kit]
        assert "gets no secret" in site.fails(*failback, operator=earlier)
        assert site.view(WEST)["identity"]["home"] == WEST
        assert "pass --kit" in site.fails("node", "pin", "--in", EAST, operator=earlier)
        confirm_pins(site, "--kit", site.kit, operator=earlier)
        site.run(*failback, operator=earlier)


def test_a_new_node_needs_the_authoritys_certificate_or_a_former_members_key(site):
    def certify(node):
        key = serialization.load_pem_private_key((node.directory / "node.key").read_bytes(), None)
        node.kill()
        shutil.rmtree(node.directory / "data", ignore_errors=True)
        (node.directory / "node.pem").write_bytes(certify_with_issuer(node.directory, key))
        site.start(node, wait=False)

    certify(site.nodes[2])
    site.run("node", "replace", 3, "--in", EAST)
    new, add = site.start_new_node(EAST)
    certify(new)
    assert "a new key with a certificate from an issuer" in site.fails(*add)
    assert len(site.view(EAST)["members"]) == 3
    new.kill()
    site.run("cert", "renew", new.directory / "node.pem", "--ca-dir", site.authority)
    site.start(new, wait=False)
    site.run(*add)


def test_a_replacement_that_is_locked_is_not_done(site):
    node = site.nodes[2]
    node.kill()
    shutil.rmtree(node.directory / "data")
    command = [site.binary, "server", "--stop-on-stdin-eof", "--config", node.config]
    node.process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert "meridian root-key unlock" in site.fails("node", "replace", 3, "--in", EAST)
    site.run(*unlock(site))
    site.wait_ready(node)


def test_damaged_pins_are_refused_with_advice_that_works(site):
    pins = site.operator / "pins.json"
    pins.write_text(pins.read_text()[:40])
    assert "delete it and run `meridian node pin`" in site.fails(*unlock(site))
    pins.unlink()
    site.run("node", "pin", "--in", EAST)
    site.run(*unlock(site))


def test_the_new_kit_pins_nodes_that_still_have_the_old_authoritys_certificates(site):
    outdated = shutil.copytree(site.operator, site.path("outdated"))
    new = site.path("replacement")
    assert "Copy the files" in site.fails("kit", "replace", "--kit", site.kit, "--output", new)
    pin = ["node", "pin", "--in", EAST, "--kit", new / "recovery.kit"]
    assert site.run(*pin, operator=new / "operator").stdout.endswith("are pinned.\n")
    assert "certificate" in site.fails(*pin, operator=outdated)


def test_a_stolen_node_at_a_members_address_gets_nothing_from_the_theft_command(binary, tmp_path):
    with Production(tmp_path, {EAST: 5}) as site:
        stolen, node, output = site.nodes.pop(), site.nodes[3], site.path("after")
        stolen.kill()
        theft = ["theft", "--node", 5, "--in", EAST, "--kit", site.kit, "--output", output, "--confirm", f"{EAST}/5"]
        for files in ([stolen.directory / "node.pem", stolen.directory / "node.key"], forge(site, node)):
            with impostor(node, files) as received:
                assert f"node 4 of {EAST}" in site.fails(*theft)
            assert received and not any(received)
        site.start(node, wait=False)
        site.operator = output / "operator"
        wait_until(lambda: "Its root key file is outdated" in site.alarms(), "the node has caught up")
        site.run(*theft)
