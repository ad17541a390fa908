"""`meridian init`: a deployment from one command, each folder started as it is on a machine with an address of its own."""

import json

import pytest
from botocore.exceptions import ClientError
from harness.cluster import meridian, wait_until
from harness.machines import Machines

HOME, SECOND, WITNESS = "us-east-1", "eu-west-1", "eu-central-1"
SITES = ["--region", f"{HOME}=127.0.77.1,127.0.77.2,127.0.77.3", "--region", f"{SECOND}=127.0.77.4"]


@pytest.fixture
def machines(binary, tmp_path):
    """The folders, and a process for each machine."""
    machines = Machines(tmp_path / "deployment", *SITES, "--witness", f"{WITNESS}=127.0.77.5")
    for node in machines.hosts:
        machines.start(node)
    yield machines
    machines.end()


def done(call):
    """The answer, once the Region knows the key and the caller."""
    try:
        return call()
    except ClientError:
        return None


def test_folders_are_started_as_they_are_and_make_a_deployment(machines):
    machines.wait_ready(*(node for node in machines.hosts if WITNESS not in node))
    home, second = machines.kms(f"{HOME}-node-1"), machines.kms(f"{SECOND}-node-1")
    key = wait_until(lambda: done(lambda: home.create_key(MultiRegion=True)), "the root calls")["KeyMetadata"]["KeyId"]
    wait_until(lambda: done(lambda: home.replicate_key(KeyId=key, ReplicaRegion=SECOND)), "the key is replicated")
    sealed = home.encrypt(KeyId=key, Plaintext=b"first")["CiphertextBlob"]
    opened = wait_until(lambda: done(lambda: second.decrypt(CiphertextBlob=sealed)), "the other Region opens it")
    assert opened["Plaintext"] == b"first"

    # One node shows its Region; the operators' folder all of them, and commands find the leader.
    operator = machines.output / "operator"
    files = ("--ca", operator / "ca.pem", "--cert", operator / "operator.pem", "--key-file", operator / "operator.key")
    view = json.loads(meridian("region", "status", "--admin", "127.0.77.2:9101", *files, "--json").stdout)[0]
    assert len(view["members"]) == 3 and view["directory"]["voters"] == sorted([HOME, SECOND, WITNESS])
    assert not view["alarms"], view["alarms"]
    views = json.loads(machines.operator("region", "status", "--json").stdout)
    assert {view["region"] for view in views} == {HOME, SECOND, WITNESS}
    assert [view["identity"]["lag"] for view in views if view["region"] == WITNESS] == [0]
    assert [line for node in machines.hosts for line in machines.log(node).splitlines() if "ERROR" in line] == []
    moved = meridian("node", "transfer-leader", "--in", HOME, env={"MERIDIAN_OPERATOR": str(operator)})
    assert "is the leader" in moved.stdout
    # What is typed wins: a command that names a test cluster does not go to the deployment.
    local = ("node", "transfer-leader", "--data-dir", machines.output / "none")
    refused = meridian(*local, env={"MERIDIAN_OPERATOR": str(operator)}, check=False)
    assert refused.returncode == 1 and "no local cluster" in refused.stderr
    # The folder names who opens backups, and the nodes know them.
    backup = machines.output / "home.backup"
    machines.operator("backup", "create", "--in", HOME, "--output", backup)
    opened = meridian("backup", "verify", backup, "--key", machines.output / "authority" / "backup.key", "--json")
    assert json.loads(opened.stdout)["about"]["region"] == HOME


def test_what_an_operator_must_keep_is_on_no_node(binary, tmp_path):
    machines = Machines(tmp_path / "deployment", *SITES, "--witness", f"{WITNESS}=127.0.77.5")
    authority = machines.output / "authority"
    expected = {"ca.pem", "ca.key", "api-ca.pem", "api-ca.key", "backup.key", "recovery.kit"}
    assert {path.name for path in authority.iterdir()} == expected | {".gitignore"}
    secrets = [(authority / name).read_text() for name in ("ca.key", "api-ca.key", "backup.key", "recovery.kit")]
    assert len(machines.hosts) == 5
    for folder in (machines.output / node for node in machines.hosts):
        files = {path.name for path in folder.iterdir() if path.is_file()}
        assert {"meridian.toml", "ca.pem", "node.pem", "node.key", "signing.key"} <= files
        assert ("root.key" in files) == (WITNESS not in folder.name)
        texts = [path.read_text() for path in folder.iterdir() if path.is_file()]
        assert not any(secret in text for text in texts for secret in secrets)
        assert all(path.stat().st_mode & 0o077 == 0 for path in folder.iterdir())
    again = meridian("init", "--output", machines.output, "--region", f"{HOME}=127.0.77.1", "--no-backups", check=False)
    assert again.returncode != 0, "nothing is written over"


def test_init_says_that_the_backup_directory_must_exist(binary, tmp_path):
    done = meridian("init", "--output", tmp_path / "deployment", *SITES, "--backup-to", tmp_path / "backups")
    assert f"`{tmp_path / 'backups'}` must exist" in done.stdout
