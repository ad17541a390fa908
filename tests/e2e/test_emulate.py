"""`meridian local emulate`, with a second network namespace in the place of its container."""

import contextlib
import json
import os
import signal
import socket

import pytest
import urllib3

from harness import daemons, network, programs, services
from harness.cluster import Cluster, wait_until
from harness.emulator_projects import HOOK, KEY_ID, SEED
from harness.services import Caller, fails

pytestmark = pytest.mark.slow

TOKEN = "0123456789abcdef"


class Container:
    def __init__(self, binary, home, host):
        self.binary, self.home, self.host = binary, home, host
        (home / "tmp").mkdir()

    @contextlib.contextmanager
    def run(self, *flags, log="log", **variables):
        variables |= programs.environment(self.home) | {"TMPDIR": self.home / "tmp"}
        env = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        command = self.host.command(*env, self.binary, "local", "emulate", *flags)
        with daemons.running(self.home / log, *command) as process:
            yield process
            process.terminate()
            process.wait(60)

    def is_healthy(self):
        with self.run("--check", log="check") as process:
            return process.wait(60) == 0

    def log(self):
        return (self.home / "log").read_text()

    def wait_for(self, text):
        wait_until(lambda: text in self.log(), f"{self.home}/log has `{text}`")

    def url(self, port):
        return f"http://{self.host.address}:{port}"

    def get(self, port, path, **headers):
        response = urllib3.PoolManager().request("GET", self.url(port) + path, headers=headers, retries=False)
        return response.status, response.data.decode()


@pytest.fixture
def ministack(tmp_path):
    """Comes before `container`, whose network does not reach a package index."""
    return services.emulator_command("ministack", tmp_path)


@pytest.fixture
def moto(tmp_path):
    return services.emulator_command("moto", tmp_path)


@pytest.fixture
def container(binary, tmp_path):
    with network.isolated(tmp_path) as hosts:
        yield Container(binary, tmp_path, hosts.add("kms"))


def round_trip(kms, key):
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    result = kms.decrypt(CiphertextBlob=ciphertext)
    assert result["Plaintext"] == b"kept"
    return result["KeyId"]


def test_both_conventions_are_served_to_another_machine(container, tmp_path):
    os.mkfifo(tmp_path / "gate")
    files = {
        "seed.yaml": SEED,
        "ready.d/1-Ready.sh": f"read <{tmp_path}/gate; exit 3",
        "ready.d/2.sh": HOOK.replace("awslocal", "aws --region us-east-1"),
        "shutdown.d/1.py": "print('goodbye')",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    variables = {"KMS_SEED_PATH": tmp_path / "seed.yaml", "MERIDIAN_CONTROL_TOKEN": TOKEN, "SERVICES": "kms"}
    with container.run("--drop-in-remote", "--init-dir", tmp_path, **variables) as process:
        container.wait_for("Local KMS started on 0.0.0.0:8080\n")
        assert '"kms": "available"' in container.get(4566, "/_localstack/health")[1]
        seeded = round_trip(Caller(container.url(8080), "9" * 12)("kms", "us-west-2"), "alias/orders")
        assert seeded == f"arn:aws:kms:eu-west-2:111122223333:key/{KEY_ID}"
        assert container.get(8080, "/")[0] == 405

        assert '"completed": false' in container.get(4566, "/_localstack/init/ready")[1]
        assert "Ready" not in container.log() and not container.is_healthy()
        (tmp_path / "gate").write_text("\n")
        container.wait_for("\nReady.\n")
        ready = container.get(4566, "/_localstack/init/ready")[1]
        assert all(it in ready for it in ('"completed": true', "ERROR", "SUCCESSFUL")) and container.is_healthy()
        assert '"kms": "running"' in container.get(4566, "/_localstack/health")[1]

        dummy = Caller(container.url(4566), "dummy", "dummy")
        assert round_trip(dummy("kms"), "alias/orders") == f"arn:aws:kms:us-east-1:000000000000:key/{KEY_ID}"
        with fails("NotImplemented", "SERVICES", 501):
            dummy("s3").list_buckets()
        assert container.get(7599, "/v1/status")[0] == 401
        assert container.get(7599, "/v1/status", Authorization=f"Bearer {TOKEN}")[0] == 200
        fault = {"headers": {"Authorization": f"Bearer {TOKEN}"}, "json": {"fault": "kill", "target": "eu-west-2"}}
        assert urllib3.PoolManager().request("POST", f"{container.url(7599)}/v1/faults", **fault).status == 200
        for region in ("eu-west-2", "sa-east-1"):
            with fails("ServiceUnavailableException", status=503):
                dummy("kms", region).list_keys()
    assert process.returncode == 0 and "goodbye" in container.log()
    assert "warning: anybody" in container.log() and TOKEN not in container.log()
    assert not list((tmp_path / "tmp").iterdir())


def test_no_variable_opens_it_to_other_machines_and_a_stop_ends_the_hook(container, tmp_path):
    (tmp_path / "ready.d").mkdir()
    (tmp_path / "ready.d/1.sh").write_text(f"flock {tmp_path}/lock sh -c 'echo hanging; sleep 120'; true")
    with container.run(
        "--init-dir", tmp_path, SERVICES="kms", GATEWAY_LISTEN="0.0.0.0:4566", MERIDIAN_CONTROL_TOKEN=TOKEN
    ):
        container.wait_for("hanging")
        for port in (4566, 8080, 7599):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection((container.host.address, port))
    network.run("flock", "--wait", 60, tmp_path / "lock", "true")


def test_a_seed_that_cannot_be_honoured_ends_the_start(container, tmp_path):
    (tmp_path / "seed.yaml").write_text(SEED.replace("5a", "5"))
    with container.run(SEED_PATH=tmp_path / "seed.yaml") as process:
        assert process.wait(60) != 0
    assert "BackingKeys" in container.log() and "started" not in container.log() and "Ready" not in container.log()


@pytest.mark.full
def test_a_seed_outlasts_the_reset_of_an_emulator_whose_end_is_unhealthy(ministack, container, tmp_path):
    ministack = f"sh -c 'echo $$ >{tmp_path}/pid; exec {ministack}'"
    (tmp_path / "seed.yaml").write_text(SEED)
    with container.run("--drop-in-remote", SEED_PATH=tmp_path / "seed.yaml", MERIDIAN_EMULATOR=ministack):
        container.wait_for("Ready.")
        assert urllib3.PoolManager().request("POST", f"{container.url(4566)}/_ministack/reset").status == 200
        assert KEY_ID in round_trip(Caller(container.url(8080), "AKIA" + "X" * 16)("kms"), "alias/orders")
        assert container.is_healthy()
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
        wait_until(lambda: not container.is_healthy(), "the health check fails")


@pytest.mark.full
def test_the_emulators_hosts_and_access_keys_keep_their_meaning(moto, container):
    with container.run("--drop-in-remote", MERIDIAN_EMULATOR=moto, KMS_REGION=services.HOME, LOCALSTACK_HOST="kms.ci"):
        container.wait_for("Ready.")
        dummy = Caller(container.url(4566), "dummy")
        dummy("s3").create_bucket(Bucket="site")
        dummy("s3").put_object(Bucket="site", Key="health", Body=b"the application's", ACL="public-read")
        assert container.get(4566, "/health", Host="site.localhost") == (200, "the application's")
        assert container.get(4566, "/ready", Host="kms.ci")[0] == 200
        assert container.get(4566, "/ready", Host="shop.example")[0] != 200
        for host, path in [("kms", "/health"), ("kms.localhost", "/health"), ("a.elb.example", "/_localstack/health")]:
            status, body = container.get(4566, path, Host=host)
            assert status == 200 and '"edition": "meridian"' in body
        form = f"Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn:aws:iam::{'0' * 12}:role/r"
        headers = {"Host": "a.elb.example", "Content-Type": "application/x-www-form-urlencoded"}
        form += "&RoleSessionName=ann&WebIdentityToken=invalid"
        assert (
            b"InvalidIdentityToken"
            in urllib3.PoolManager().request("POST", container.url(4566), form, headers=headers).data
        )

        resources = {
            "User": {"Type": "AWS::IAM::User", "Properties": {"UserName": "ann"}},
            "Key": {"Type": "AWS::IAM::AccessKey", "Properties": {"UserName": {"Ref": "User"}}},
        }
        dummy("cloudformation").create_stack(StackName="users", TemplateBody=json.dumps({"Resources": resources}))
        key = dummy("iam").list_access_keys(UserName="ann")["AccessKeyMetadata"][0]["AccessKeyId"]
        ann = Caller(container.url(8080), key)
        assert ann("sts").get_caller_identity()["Arn"].endswith(":user/ann")
        dummy("iam").delete_access_key(UserName="ann", AccessKeyId=key)
        with fails("UnrecognizedClientException"):
            ann("kms").list_keys()
        made_up = Caller(container.url(8080), "AKIA" + "X" * 16)
        assert made_up("sts").get_caller_identity()["Arn"] == "arn:aws:iam::111122223333:root"


@pytest.mark.parametrize("is_detached_emulator", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_drop_in_is_healthy_only_with_all_keys_of_its_seed(binary, tmp_path, request, is_detached_emulator):
    (tmp_path / "seed.toml").write_text("".join(f'[[key]]\naliases = ["alias/{it}"]\n' for it in range(50)))
    flags = [
        "--drop-in",
        "--regions",
        services.HOME,
        "--gateway-port",
        4566,
        "--seed",
        "seed.toml",
        "--data-dir",
        "data",
    ]
    if is_detached_emulator:
        flags += ["--detach", "--emulator", request.getfixturevalue("ministack")]
        request.addfinalizer(Cluster(tmp_path / "data").end)
    url = "http://127.0.0.1:4566"

    def is_healthy():
        with contextlib.suppress(urllib3.exceptions.NewConnectionError):
            return urllib3.PoolManager().request("GET", f"{url}/health", retries=False).status == 200

    kms = Caller(url, "dummy")("kms")
    with network.isolated(tmp_path), daemons.running(tmp_path / "log", binary, "local", "up", *flags):
        wait_until(is_healthy, "the health route reports success")
        assert len(kms.list_keys()["Keys"]) == 50
