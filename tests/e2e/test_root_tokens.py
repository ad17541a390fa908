"""A Region whose root key two PKCS#11 tokens hold, and a cluster of HSMs that not every node reaches."""

import json
import shutil

import pytest
from harness.clients import refused
from harness.cluster import meridian, wait_until
from harness.key_stores import connect, write_secret
from harness.machines import Machines
from harness.tokens import PIN, Tokens

NODES = [f"us-east-1-node-{number}" for number in (1, 2, 3)]
CLUSTER = "cluster-aaaaaaaaaaa"


@pytest.fixture(scope="module")
def tokens(tmp_path_factory):
    tokens = Tokens(tmp_path_factory.mktemp("tokens"))
    for label in ("first", "second", "keys"):
        tokens.add(label)
    write_secret(tokens.home / "pin", PIN + "\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SOFTHSM2_CONF", str(tokens.configuration))
        patch.setenv("SECOND_PIN", PIN)
        yield tokens


def entry(tokens, label: str) -> str:
    pin = f'pin_file = "{tokens.home}/pin"' if label == "first" else 'pin_variable = "SECOND_PIN"'
    return f'[[root_key.token]]\nmodule = "{tokens.module}"\nlabel = "{label}"\n{pin}\n'


@pytest.fixture(scope="module")
def machines(binary, tokens, tmp_path_factory):
    machines = Machines(tmp_path_factory.mktemp("held") / "all", "--region", "us-east-1=127.0.81.1,127.0.81.2,127.0.81.3")
    for node in NODES:
        machines.configure(node, entry(tokens, "first") + entry(tokens, "second"))
        module = tokens.module if node == NODES[2] else "missing.so"
        cluster = f'id = "{CLUSTER}"\naccount = "{machines.account()}"\nlabel = "keys"\ntrust_anchor = "ca.pem"'
        if node != NODES[1]:  # Which has not been told of the cluster yet.
            machines.configure(node, f'[[hsm_cluster]]\n{cluster}\nmodule = "{module}"')
    shutil.copy(machines.output / NODES[0] / "root.key", machines.output)
    root_key(machines, "seal", "--new-tokens", machines.configuration(NODES[0]))
    try:
        restart(machines)
        machines.settle()
        yield machines
    finally:
        machines.end()


@pytest.fixture(scope="module")
def serves(machines):
    """Asserts that every node opens what was sealed in the beginning."""
    clients = [machines.kms(node, attempts=5) for node in NODES]
    key = clients[0].create_key()["KeyMetadata"]["KeyId"]
    sealed = clients[0].encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]

    def check():
        machines.wait_ready()
        assert [kms.decrypt(CiphertextBlob=sealed)["Plaintext"] for kms in clients] == [b"kept"] * 3

    return check


def root_key(machines, *words):
    """Changes the operator's copy of the file, and puts it on every node."""
    file = machines.output / "root.key"
    meridian("root-key", *words, "--file", file, "--tokens", machines.configuration(NODES[0]))
    for node in NODES:
        shutil.copy(file, machines.output / node)


def restart(machines):
    machines.kill(*machines.running)
    for node in NODES:
        (machines.output / f"{node}.log").write_text("")
        machines.start(node)


def status(machines) -> str:
    return machines.operator("region", "status", check=False).stdout


def until_all_log(machines, text: str, times: int = 1):
    wait_until(lambda: all(machines.log(node).count(text) >= times for node in NODES), f"every node says `{text}`")


def test_one_token_alone_is_refused(machines, tokens, tmp_path):
    (tmp_path / "one.toml").write_text(entry(tokens, "first") * 2)
    with pytest.raises(AssertionError, match="one token is not enough"):
        root_key(machines, "seal", "--new-tokens", tmp_path / "one.toml")


def test_no_tenant_gets_a_token_of_the_root_key(machines):
    path = machines.configuration(NODES[2])
    shared = write_secret(path.with_name("shared.toml"), path.read_text().replace('label = "keys"', 'label = "first"'))
    assert "token `first` is named twice" in meridian("server", "--config", shared, check=False).stderr


def test_it_is_rotated_and_outlives_one_of_its_tokens(machines, tokens, serves):
    wait_until(lambda: "held by tokens first, second" in status(machines), "both hold")
    assert "never extractable" in tokens.objects("first")
    enrolled = lambda: json.loads(machines.operator("region", "status", "--json", check=False).stdout)[0]["root_keys"]  # noqa: E731
    before = enrolled()
    root_key(machines, "seal", "--new-tokens", machines.configuration(NODES[0]))
    root_key(machines, "rotate")
    until_all_log(machines, "enrolled the root key")
    root_key(machines, "retire", "--operator", machines.output / "operator")
    assert len(enrolled()) == 1 and enrolled() != before

    with tokens.without("first"):
        wait_until(lambda: "token `first` cannot unlock the root key" in status(machines), "the loss shows")
        restart(machines)
        serves()
        wait_until(lambda: "held by tokens second" in status(machines), "one holds")
    wait_until(lambda: "held by tokens first, second" in status(machines), "it is back")


def test_all_files_without_the_tokens_open_nothing(machines, tokens, serves):
    with tokens.without("first", "second"):
        restart(machines)
        until_all_log(machines, "cannot unlock the root key", times=2)
        assert not any(map(machines.is_ready, NODES))
        with pytest.raises(AssertionError, match="no token can unlock"):
            root_key(machines, "rotate")
    serves()


def test_a_refused_pin_is_sent_once_by_three_nodes_that_restart(machines, tokens, serves):
    machines.kill(*NODES)
    write_secret(tokens.home / "pin", "mistyped")
    for _ in range(2):
        restart(machines)
        until_all_log(machines, "the PIN was rejected")
        serves()
    assert tokens.wrong_pins() == 1
    write_secret(tokens.home / "pin", PIN)
    wait_until(lambda: "held by tokens first, second" in status(machines), "the right one is sent")


def test_a_byte_order_mark_is_no_part_of_a_pin_and_costs_no_attempt(machines, tokens, serves):
    before = tokens.wrong_pins()
    write_secret(tokens.home / "pin", f"\ufeff{PIN}\r\n")
    root_key(machines, "rotate")
    restart(machines)
    wait_until(lambda: "held by tokens first, second" in status(machines), "both hold")
    assert tokens.wrong_pins() == before


def test_a_token_whose_pin_begins_with_a_byte_order_mark_still_opens_the_file(tokens, tmp_path):
    pin = write_secret(tmp_path / "pin", "\ufeffmarked\n")
    tokens.run("softhsm2-util", "--init-token", "--free", "--label", "marked", "--pin", "\ufeffmarked", "--so-pin", "12345678")
    entries = write_secret(tmp_path / "tokens.toml", f'[[root_key.token]]\nmodule = "{tokens.real}"\nlabel = "marked"\npin_file = "{pin}"')
    meridian("region", "prepare", "us-east-1", "--output", tmp_path)
    file = ("--file", tmp_path / "root.key")
    meridian("root-key", "seal", *file, "--new-tokens", entries, "--new-shares", "2/2", "--output", tmp_path / "shares")
    assert "begins with root key" in meridian("root-key", "rotate", *file, "--tokens", entries).stdout


def test_nodes_without_the_module_pass_calls_to_the_one_that_has_it(machines):
    first, second = (machines.kms(node, attempts=5) for node in NODES[:2])
    anchor = (machines.output / "operator" / "ca.pem").read_text()
    members = {"CloudHsmClusterId": CLUSTER, "KeyStorePassword": PIN, "TrustAnchorCertificate": anchor}
    store = first.create_custom_key_store(CustomKeyStoreName="hsm", **members)["CustomKeyStoreId"]
    assert connect(first, store) == "CONNECTED"
    key = first.create_key(Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)["KeyMetadata"]["KeyId"]
    sealed = first.encrypt(KeyId=key, Plaintext=b"far")["CiphertextBlob"]
    assert second.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"far"
    assert machines.stop(NODES[2]) == 0
    refused(lambda: second.decrypt(CiphertextBlob=sealed), "KMSInvalidStateException")
