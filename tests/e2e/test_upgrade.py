"""A new release comes in node by node, under load, and goes again, until the feature level is raised.

"Previous" is the binary that MERIDIAN_PREVIOUS names, as CI builds it from the last tag; without one, this build, which
then says that it knows level 1 alone (`[local] knows_level`). "Next" is this build."""

import json
import os
import pathlib
import re

import pytest
from harness import settings
from harness.clients import refused
from harness.cluster import wait_until
from harness.key_stores import external
from harness.load import Load
from harness.machines import Machines

REGION = "us-east-1"
NEXT_LEVEL = 4
NODES = [f"{REGION}-node-{number}" for number in (1, 2, 3)]
PREVIOUS = pathlib.Path(os.environ.get("MERIDIAN_PREVIOUS", settings.BINARY))


@pytest.fixture
def machines(binary, tmp_path, monkeypatch):
    """A Region of three nodes of the previous release."""
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    machines = Machines(tmp_path / "deployment", "--region", f"{REGION}=127.0.79.1,127.0.79.2,127.0.79.3")
    for node in NODES:
        machines.configure(node, "[local]\nknows_level = 1")
        machines.start(node, PREVIOUS)
    try:
        machines.wait_ready()
        yield machines
    finally:
        machines.end()


def levels(machines, *arguments, **options) -> dict:
    return json.loads(machines.operator("region", "upgrade", "--json", *arguments, **options).stdout)


def change(machines, node: str, to: str):
    """Stops the node, and starts the other release on its disk."""
    assert machines.stop(node) == 0
    start(machines, node, to)


def start(machines, node: str, to: str):
    path = machines.configuration(node)
    path.write_text(re.sub(r"(?<=knows_level = ).*", str(NEXT_LEVEL) if to == "next" else "1", path.read_text()))
    machines.start(node, settings.BINARY if to == "next" else PREVIOUS)


def roll(machines, to: str):
    for node in NODES:
        change(machines, node, to)
        machines.wait_ready(node)


def test_a_release_comes_in_node_by_node_and_goes_until_its_level_is_raised(machines):
    clients = [machines.kms(node, attempts=10) for node in NODES]
    key = clients[0].create_key()["KeyMetadata"]["KeyId"]

    def work(worker: int, number: int):
        kms = clients[worker]
        sealed = kms.encrypt(KeyId=key, Plaintext=str(number).encode())["CiphertextBlob"]
        assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == str(number).encode()
        kms.update_key_description(KeyId=key, Description=f"{worker} {number}")

    with Load(work, workers=len(clients)) as load:
        change(machines, NODES[2], "next")
        machines.wait_ready()
        some = levels(machines)
        assert (some["level"], some["next_level"]) == (1, 1), "one of three knows more"
        assert sorted(node["knows_level"] for node in some["nodes"]) == [1, 1, NEXT_LEVEL]
        for _ in range(settings.rounds("upgrades", 1, 50)):
            roll(machines, "next")
            roll(machines, "previous")
        roll(machines, "next")
        compared = json.loads(machines.operator("node", "compare", "--json").stdout)
    assert not load.failures, load.failures[:3]
    assert compared["same"] and len(compared["hashes"]) == 3 and load.calls > 0

    ready = levels(machines)
    assert (ready["level"], ready["next_level"]) == (1, NEXT_LEVEL)
    wrong = machines.operator("region", "upgrade", "--confirm", "eu-west-1", check=False)
    assert wrong.returncode == 1 and "typing the name" in wrong.stderr
    # Nothing is written that the previous release could not read.
    create_store = lambda: machines.kms(NODES[0]).create_custom_key_store(**external("new"))  # noqa: E731
    assert "region upgrade" in str(refused(create_store, "LimitExceededException"))
    for _ in range(200):
        clients[0].encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"order": "x" * 5_000})
    found = lambda pattern: list(machines.output.glob(f"*/data/{pattern}"))  # noqa: E731
    wait_until(lambda: found("audit-copies/*/*.jsonl"), "a full audit file is looked after")
    assert not found("audit/*.zst")
    assert levels(machines, "--confirm", REGION)["level"] == NEXT_LEVEL
    wait_until(lambda: found("audit/*.zst"), "it is compressed")
    refused(create_store, "XksProxyUriUnreachableException")
    # There is no way back from here: the previous release says why it does not start, and touches nothing.
    change(machines, NODES[0], "previous")
    said = f"the Region is at feature level {NEXT_LEVEL}, and this release knows levels up to 1"
    wait_until(lambda: said in machines.log(NODES[0]), "it says why")
    assert machines.running.pop(NODES[0]).wait(timeout=30) != 0
    start(machines, NODES[0], "next")
    machines.wait_ready()
    assert json.loads(machines.operator("node", "compare", "--json").stdout)["same"]
