"""Generated lives of a node from `meridian init`: it founds its Region once, and its data keeps its mode.

The judge is a model of what the manual promises. It sees only the process, `/ready`, the log and the KMS API.
"""

import collections
import dataclasses
import json
import random
import shutil

import boto3
import pytest
from botocore.exceptions import ClientError

from harness import settings
from harness.cluster import meridian, wait_until
from harness.machines import Machines

REGION = "us-east-1"
ONE, TWO = f"{REGION}-node-1", f"{REGION}-node-2"
LOCAL = '\n[local]\nwell_known_secret = "test"\n'
OUTCOMES = {
    "founded by the operator",
    "reopened",
    "waits",
    "production data is refused",
    "test data is refused",
}
MAX_LIVES = 200


def set_mode(machines, node, mode):
    path = machines.configuration(node)
    path.write_text(path.read_text().replace(LOCAL, "") + (LOCAL if mode == "test" else ""))


def accepts_the_test_secret(machines, node):
    kms = boto3.client(
        "kms",
        REGION,
        endpoint_url=f"https://{machines.hosts[node]}:8101",
        verify=str(machines.output / "operator" / "api-ca.pem"),
        aws_access_key_id=machines.account(),
        aws_secret_access_key="test",
    )
    try:
        return bool(kms.list_keys())
    except ClientError as error:
        assert error.response["Error"]["Code"] == "UnrecognizedClientException", error
        return False


@dataclasses.dataclass
class Disk:
    mode: str
    ciphertext: bytes


class Life:
    def __init__(self, machines, dice):
        self.machines, self.dice = machines, dice
        self.data = machines.output / ONE / "data"
        self.kms = machines.kms(ONE, attempts=5)
        self.disk = None
        self.mode = dice.choice(["production", "test"])

    def nothing(self):
        """The node is only restarted."""

    def switch_mode(self):
        self.mode = {"production": "test", "test": "production"}[self.mode]

    def lose_disk(self):
        shutil.rmtree(self.data, ignore_errors=True)
        self.disk = None

    def observe(self):
        if self.machines.running[ONE].poll() is not None:
            return "exits"
        if self.machines.is_ready(ONE):
            return "serves"
        return "waits" if "meridian region found" in self.machines.log(ONE) else None

    def run(self):
        """Starts the node, compares it with the model, and yields what the model expected."""
        set_mode(self.machines, ONE, self.mode)
        (self.machines.output / f"{ONE}.log").write_text("")
        self.machines.start(ONE)
        seen = wait_until(self.observe, "the node serves, waits or exits")
        if self.disk and self.disk.mode != self.mode:
            assert seen == "exits" and f"in {self.disk.mode} mode" in self.machines.log(ONE)
            yield f"{self.disk.mode} data is refused"
        elif self.disk:
            assert seen == "serves", self.machines.log(ONE)
            yield "reopened"
            self.use()
        else:
            assert seen == "waits"
            yield "waits"
            if self.dice.random() < 0.5:
                self.machines.operator("region", "found")
                yield "founded by the operator"
                self.use()
        self.machines.kill(ONE)

    def use(self):
        if not self.disk:
            key = self.kms.create_key()["KeyMetadata"]["KeyId"]
            self.disk = Disk(self.mode, self.kms.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"])
        assert self.kms.decrypt(CiphertextBlob=self.disk.ciphertext)["Plaintext"] == b"kept"
        assert accepts_the_test_secret(self.machines, ONE) == (self.disk.mode == "test")


def test_a_node_founds_once_and_keeps_its_mode(binary, tmp_path):
    dice, outcomes = random.Random(settings.SEED), collections.Counter()
    for number in range(MAX_LIVES):
        if number >= settings.rounds("lives", short=3, full=100) and set(outcomes) == OUTCOMES:
            break
        life = Life(Machines(tmp_path / str(number), f"--region={REGION}=127.0.150.1"), dice)
        assert not life.data.exists()
        try:
            for event in dice.choices([life.nothing, life.switch_mode, life.lose_disk], k=4):
                print(f"life {number}: {event.__name__}")
                event()
                outcomes.update(life.run())
        finally:
            life.machines.end()
    print(outcomes)
    assert set(outcomes) == OUTCOMES


@pytest.fixture
def machines(binary, tmp_path):
    made = Machines(tmp_path / "deployment", f"--region={REGION}=127.0.150.2,127.0.150.3,127.0.150.4")
    yield made
    made.end()


def start_all(machines):
    for node in machines.hosts:
        machines.start(node)


def assert_refused(result, mode="production"):
    assert result.returncode == 1 and f"in {mode} mode" in result.stderr, result.stderr


def test_a_node_in_test_mode_neither_founds_nor_joins_a_production_region(machines):
    set_mode(machines, TWO, "test")
    start_all(machines)
    assert_refused(machines.operator("region", "found", check=False))
    machines.kill(TWO)
    set_mode(machines, TWO, "production")
    machines.start(TWO)
    machines.wait_ready()

    machines.kill(TWO)
    shutil.rmtree(machines.output / TWO / "data")
    set_mode(machines, TWO, "test")
    machines.start(TWO)
    assert_refused(machines.operator("node", "replace", "2", check=False))
    assert not machines.is_ready(TWO)


def test_production_data_is_not_restored_in_test_mode(machines):
    start_all(machines)
    machines.wait_ready()
    backup = machines.output / "manual.backup"
    machines.operator("backup", "create", "--output", backup)
    machines.end()
    disk = (machines.output / ONE / "data").rename(machines.output / "disk")
    restore = ["restore", "--config", machines.configuration(ONE), "--others", machines.configuration(TWO)]
    from_backup = [backup, "--key", machines.output / "authority" / "backup.key"]
    set_mode(machines, ONE, "test")
    for source in (from_backup, ["--from-disk", disk]):
        assert_refused(meridian(*restore, *source, "--confirm", REGION, check=False))

    set_mode(machines, ONE, "production")
    meridian(*restore, *from_backup, "--confirm", REGION)
    set_mode(machines, ONE, "test")
    assert_refused(meridian("server", "--config", machines.configuration(ONE), check=False))


def forget_mode(machines, node):
    """Leaves the data directory as an earlier release writes it."""
    owner = machines.output / node / "data" / "node.json"
    fields = json.loads(owner.read_text())
    del fields["mode"]
    owner.write_text(json.dumps(fields))


def test_a_node_is_not_upgraded_into_another_mode_than_the_members_before_it(machines):
    start_all(machines)
    machines.wait_ready()
    machines.kill(TWO)
    forget_mode(machines, TWO)
    set_mode(machines, TWO, "test")
    assert_refused(meridian("server", "--config", machines.configuration(TWO), check=False, timeout_s=30))
    set_mode(machines, TWO, "production")
    machines.start(TWO)
    machines.wait_ready()


@pytest.mark.parametrize("mode, other", [("production", "test"), ("test", "production")])
def test_data_of_an_earlier_release_keeps_the_mode_in_which_it_runs(binary, tmp_path, mode, other):
    machines = Machines(tmp_path / "deployment", f"--region={REGION}=127.0.150.5")
    set_mode(machines, ONE, mode)
    try:
        machines.start(ONE)
        machines.wait_ready()
        machines.kill(ONE)
        forget_mode(machines, ONE)
        machines.start(ONE)
        machines.wait_ready()
    finally:
        machines.end()
    assert ("puts this node in test mode" in machines.log(ONE)) == (mode == "test")
    set_mode(machines, ONE, other)
    assert_refused(meridian("server", "--config", machines.configuration(ONE), check=False), mode)
