"""`meridian agent`: unmodified boto3 with one address, through the loss of the Region that it knows."""

import contextlib
import os
import subprocess
import threading
import time

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from harness import settings
from harness.clients import CREDENTIALS, gateway, multi_region_key, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.identities import iam, keys_of, kms, policy

HOME, SECOND = settings.REGIONS[:2]


@pytest.fixture(scope="module")
def regions(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("agent") / "data", regions=(HOME, SECOND), nodes=1))


@contextlib.contextmanager
def agent(cluster, *flags, **variables: str):
    """Runs one in front of both Regions; its address."""
    command = [settings.BINARY, "agent", "--listen", "127.0.0.1:0", *flags]
    for region in (HOME, SECOND):
        command += ["--region", f"{region}={cluster.region_endpoint(region)}"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    environment |= {name.upper(): value for name, value in CREDENTIALS.items()} | variables
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
    try:
        yield process.stdout.readline().split("AWS_ENDPOINT_URL_KMS=")[1].strip()
    finally:
        process.terminate()
        assert process.wait(10) == 0


def client(address: str, credentials=None, region=HOME, pool=10):
    config = Config(retries={"total_max_attempts": 1}, max_pool_connections=pool, read_timeout=30)
    session = boto3.session.Session(**(credentials or CREDENTIALS))
    return session.client("kms", region_name=region, endpoint_url=address, config=config)


def test_calls_go_on_when_their_region_is_lost(regions):
    key = multi_region_key(regions, HOME, SECOND)
    own = gateway(regions, HOME)
    own.create_alias(AliasName="alias/moves", TargetKeyId=key)
    single = own.create_key()["KeyMetadata"]["KeyId"]
    with agent(regions) as address:
        calls = client(address)
        sealed = calls.encrypt(KeyId="alias/moves", Plaintext=b"before")
        alone = calls.encrypt(KeyId=single, Plaintext=b"alone")["CiphertextBlob"]
        assert sealed["KeyId"].split(":")[3] == HOME
        regions.kill(HOME)
        try:
            opened = calls.decrypt(CiphertextBlob=sealed["CiphertextBlob"])
            assert opened["Plaintext"] == b"before" and opened["KeyId"] == sealed["KeyId"]
            # An alias is of its own Region, and means there what it meant.
            again = calls.encrypt(KeyId="alias/moves", Plaintext=b"during")
            assert again["KeyId"] == sealed["KeyId"]
            assert calls.describe_key(KeyId=key)["KeyMetadata"]["Arn"] == sealed["KeyId"]
            for call in (
                lambda: calls.decrypt(CiphertextBlob=alone),
                lambda: calls.disable_key(KeyId=key),
                lambda: calls.get_key_policy(KeyId=key),
            ):
                refused(call, "ServiceUnavailableException")
        finally:
            regions.start(HOME)
            regions.wait_ready(HOME)
        assert calls.decrypt(CiphertextBlob=again["CiphertextBlob"])["Plaintext"] == b"during"
        assert calls.decrypt(CiphertextBlob=alone)["Plaintext"] == b"alone"


def test_an_agent_that_starts_during_the_outage_fails_over_an_alias(regions, tmp_path):
    key, other_key = (multi_region_key(regions, HOME, SECOND) for _ in range(2))
    for region, name, target in (
        (HOME, "same", key),
        (SECOND, "same", key),
        (HOME, "only-home", key),
        (HOME, "differs", key),
        (SECOND, "differs", other_key),
        (SECOND, "unshared", multi_region_key(regions, SECOND)),
    ):
        gateway(regions, region).create_alias(AliasName=f"alias/{name}", TargetKeyId=target)
    # An access key that the first agent never sees, and that may not call DescribeKey.
    iam(regions).create_user(UserName="renewed")
    iam(regions).put_user_policy(UserName="renewed", PolicyName="use", PolicyDocument=policy("kms:Encrypt"))
    renewed = keys_of(iam(regions).create_access_key(UserName="renewed"))

    def encrypt(address, name, credentials=None):
        return client(address, credentials).encrypt(KeyId=f"alias/{name}", Plaintext=b"a")

    def is_known_in_second():
        with contextlib.suppress(ClientError):
            return client(regions.region_endpoint(SECOND), renewed, SECOND).encrypt(KeyId=key, Plaintext=b"a")

    wait_until(is_known_in_second, "the access key is replicated")
    with agent(regions, "--state-dir", tmp_path) as address:
        encrypt(address, "only-home")
        before = encrypt(address, "differs")
        wait_until(lambda: "differs" in (tmp_path / f"agent-{HOME}.json").read_text(), "it saves while it runs")
    regions.kill(HOME)
    try:
        for name in ("only-home", "differs"):
            with agent(regions, "--state-dir", tmp_path, **{k.upper(): v for k, v in renewed.items()}) as address:
                assert encrypt(address, name, renewed)["KeyId"] == before["KeyId"]
        with agent(regions, "--alias", f"alias/differs={before['KeyId']}") as address:
            assert encrypt(address, "differs")["KeyId"] == before["KeyId"]
            decrypted = client(address).decrypt(KeyId="alias/same", CiphertextBlob=before["CiphertextBlob"])
            assert decrypted["Plaintext"] == b"a"
            with pytest.raises(ClientError, match=r"--alias .* --trust-fallback-aliases"):
                encrypt(address, "same")
        with agent(regions, "--trust-fallback-aliases") as address:
            assert encrypt(address, "same")["KeyId"] == before["KeyId"]
            refused(lambda: encrypt(address, "unshared"), "ServiceUnavailableException")
    finally:
        regions.start(HOME)
        regions.wait_ready(HOME)


def test_a_wrong_pin_or_state_file_is_explained(regions, tmp_path):
    arn = f"arn:aws:kms:{HOME}:{settings.ACCOUNT}:key/mrk-{'1' * 32}"
    (tmp_path / f"agent-{HOME}.json").write_text("{")
    for flag, message in (
        (f"--alias=a={arn}", "use alias/NAME="),
        (f"--alias=alias/a={arn.replace(HOME, SECOND)}", "check --region"),
        (f"--alias=alias/a={arn},alias/a={arn[:-1]}2", "two keys"),
        (f"--state-dir={tmp_path}", "delete the file"),
    ):
        command = ["agent", "--listen=127.0.0.1:0", f"--region={HOME}={regions.region_endpoint(HOME)}", flag]
        assert message in meridian(*command, check=False).stderr


def test_a_caller_stays_who_it_is(regions, tmp_path):
    iam(regions).create_user(UserName="ann")
    ann = keys_of(iam(regions).create_access_key(UserName="ann"))
    iam(regions).put_user_policy(UserName="ann", PolicyName="use", PolicyDocument=policy("kms:Encrypt"))
    key = kms(regions).create_key()["KeyMetadata"]["KeyId"]
    profiles = tmp_path / "credentials"
    profiles.write_text("[ann]\n" + "".join(f"{name} = {value}\n" for name, value in ann.items()))
    with agent(regions, AWS_SHARED_CREDENTIALS_FILE=str(profiles)) as address:
        sealed = client(address, ann).encrypt(KeyId=key, Plaintext=b"a")["CiphertextBlob"]
        refused(lambda: client(address, ann).decrypt(CiphertextBlob=sealed), "AccessDeniedException")
        stranger = {**ann, "aws_secret_access_key": "wrong"}
        refused(lambda: client(address, stranger).encrypt(KeyId=key, Plaintext=b"a"), "InvalidSignatureException")
        nobody = {"aws_access_key_id": "AKIANOBODY", "aws_secret_access_key": "x"}
        refused(lambda: client(address, nobody).encrypt(KeyId=key, Plaintext=b"a"), "UnrecognizedClientException")
        refused(lambda: client(address, region="ap-south-1").list_keys(), "InvalidSignatureException")


def test_nobody_waits_long_for_a_region_that_is_lost(regions):
    """Errors and the longest gap, as a program without any retries sees them."""
    key = multi_region_key(regions, HOME, SECOND)
    threads, seconds = 8, 6
    errors, ends, stop = [], [[] for _ in range(threads)], threading.Event()
    with agent(regions) as address:
        calls = client(address, pool=threads)

        def load(times: list):
            while not stop.is_set():
                try:
                    calls.encrypt(KeyId=key, Plaintext=b"a")
                except Exception as error:  # noqa: BLE001: every kind counts
                    errors.append(error)
                times.append(time.monotonic())

        workers = [threading.Thread(target=load, args=(times,)) for times in ends]
        for worker in workers:
            worker.start()
        try:
            time.sleep(seconds / 3)
            regions.kill(HOME)
            time.sleep(seconds / 3)
            regions.start(HOME)
            time.sleep(seconds / 3)
        finally:
            stop.set()
            for worker in workers:
                worker.join()
            regions.wait_ready(HOME)
    gaps = [later - earlier for times in ends for earlier, later in zip(times, times[1:], strict=False)]
    print(f"{len(gaps) / seconds:.0f} calls a second, {len(errors)} errors, longest gap {max(gaps) * 1000:.0f} ms")
    assert not errors, errors[:3]
    assert max(gaps) < 2
