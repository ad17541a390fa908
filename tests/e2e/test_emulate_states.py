"""Resets and restarts of `meridian local emulate`, in drawn sequences that a model of its keys judges."""

import concurrent.futures
import contextlib
import datetime
import hashlib
import json
import random
import shutil
import subprocess
import threading
import time

import pytest
import urllib3
from botocore.exceptions import BotoCoreError, ClientError

from compat.stored import archive
from compat.stored import emulation as stored
from compat.stored.clock import Clock
from harness import network, services, settings
from harness.cluster import wait_until
from harness.emulation import TOKEN, Emulation, caller, key_ids, round_trip
from harness.emulator_projects import KEY_ID, SEED, make_records_legacy
from harness.encrypted_resources import Queue
from harness.services import FAR, HOME

pytestmark = pytest.mark.slow

KEYS_HOOK = f"""
import boto3
home, far = (boto3.client("kms", region) for region in ("{HOME}", "{FAR}"))
word = home.create_key(MultiRegion=True, Tags=[{{"TagKey": "_custom_id_", "TagValue": "mrk-orders"}}])["KeyMetadata"]
assert home.replicate_key(KeyId="mrk-orders", ReplicaRegion="{FAR}")["ReplicaKeyMetadata"]["KeyId"] == word["KeyId"]
far.create_alias(AliasName="alias/drawn", TargetKeyId=far.create_key()["KeyMetadata"]["KeyId"])
"""
SERVICES_HOOK = """
import io
boto3.client("s3").create_bucket(Bucket="hook")
boto3.client("s3").put_object(Bucket="hook", Key="a", Body=b"kept", ServerSideEncryption="aws:kms")
boto3.client("s3").upload_fileobj(io.BytesIO(bytes(9 << 20)), "hook", "in-parts")
boto3.client("secretsmanager").create_secret(Name="hook", SecretString="kept")
"""
A_DAY = datetime.timedelta(days=1)
VARIABLES = {"MERIDIAN_CONTROL_TOKEN": TOKEN, "MERIDIAN_REGIONS": HOME}


@pytest.fixture
def emulator(request, tmp_path):
    """Comes before `emulation`, whose network does not reach a package index."""
    return request.param and (request.param, services.emulator_command(request.param, tmp_path))


@pytest.fixture
def emulation(binary, tmp_path):
    with network.isolated(tmp_path):
        yield Emulation(tmp_path)


def buckets(port=4566):
    return {it["Name"] for it in caller(port)("s3").list_buckets()["Buckets"]}


@pytest.mark.parametrize("emulator", [None, "moto", pytest.param("ministack", marks=pytest.mark.full)], indirect=True)
def test_each_reset_returns_to_its_own_state(emulator, emulation):
    draw = random.Random(settings.SEED)
    emulation.write("init/ready.d/1.py", KEYS_HOOK + (SERVICES_HOOK if emulator else ""))
    variables = VARIABLES | ({"MERIDIAN_EMULATOR": emulator[1]} if emulator else {})
    client = caller()

    def state():
        return {it: key_ids(client("kms", it)) for it in (HOME, FAR)}, buckets() if emulator else set()

    with emulation.ready(**variables):
        assert "failed" not in emulation.log()
        saved, first = state(), {HOME: [], FAR: []}
        assert len(saved[0][FAR]) == 2
        steps = ["reset", "snapshot", "fault"] + ["emulator's reset"] * bool(emulator)
        drawn = draw.choices(steps, k=settings.rounds("emulate_resets", 2, 25))
        for number, step in enumerate(["reset", *steps[3:], "reset", *drawn, "snapshot", "reset"]):
            print(step)
            region = draw.choice([HOME, FAR])
            client("kms", region).create_key()
            if emulator:
                client("s3").create_bucket(Bucket=f"bucket-{number}")
            if step == "snapshot":
                saved = state()
                assert emulation.control("POST", "snapshot") == {"saved": True}
                assert state() == saved
                first = saved[0]
            elif step == "emulator's reset":
                path = "moto-api" if emulator[0] == "moto" else "_ministack"
                assert urllib3.request("POST", f"http://127.0.0.1:4566/{path}/reset").status == 200
                assert state() == (first, set())
            else:
                if step == "fault":
                    emulation.kill(region)
                assert emulation.control("POST", "reset") == {"reset": True}
                assert state() == saved
                if "hook" in saved[1]:
                    assert client("s3").get_object(Bucket="hook", Key="a")["Body"].read() == b"kept"
                    assert client("secretsmanager").get_secret_value(SecretId="hook")["SecretString"] == "kept"


def test_no_request_fails_during_the_snapshots(emulation):
    emulation.write("init/ready.d/1.sh", "sleep 1")
    is_over = threading.Event()

    def work():
        kms, count = caller(8080)("kms"), 0
        while not is_over.is_set():
            round_trip(kms, "alias/orders")
            assert urllib3.request("GET", "http://127.0.0.1:4566/_localstack/health", retries=False).status == 200
            count += 1
        return count

    seed = emulation.write("seed.yaml", SEED)
    with emulation.starting(KMS_SEED_PATH=seed, **VARIABLES), concurrent.futures.ThreadPoolExecutor(1) as pool:
        try:
            wait_until(lambda: "running" in emulation.log(), "the hook runs")
            worker = pool.submit(work)
            wait_until(lambda: "\nReady.\n" in emulation.log(), "it is ready")
            emulation.control("POST", "snapshot")
            for _ in range(100):
                emulation.control("POST", "reset")
        finally:
            is_over.set()
        assert worker.result() > 0


@pytest.mark.full
def test_the_start_keeps_what_an_emulator_at_a_url_has(binary, tmp_path):
    services.install("moto")
    with network.isolated(tmp_path), contextlib.closing(services.EmulatorProcess("moto", tmp_path)) as moto:
        wait_until(moto.is_listening, "moto listens")
        caller(moto.port)("s3").create_bucket(Bucket="before")
        with Emulation(tmp_path).ready(MERIDIAN_EMULATOR=moto.url):
            assert buckets(moto.port) == {"before"}


@pytest.mark.parametrize("emulator", [None, pytest.param("moto", marks=pytest.mark.full)], indirect=True)
def test_hooks_repeat_themselves_without_effect_and_no_reset_loses_an_earlier_key(emulator, emulation, binary):
    emulation.write("init/ready.d/1.py", KEYS_HOOK + (SERVICES_HOOK if emulator else ""))
    variables = VARIABLES | {"MERIDIAN_PERSIST": "volume", "KMS_SEED_PATH": emulation.write("seed.yaml", SEED)}
    variables |= {"MERIDIAN_EMULATOR": emulator[1]} if emulator else {}
    home, far = caller()("kms"), caller()("kms", FAR)
    with emulation.ready("--data-dir", "link", **variables):
        own = home.create_key()["KeyMetadata"]["KeyId"]
        names = [(home, "mrk-orders"), (far, "alias/drawn"), (home, own)]
        before = [round_trip(kms, name) for kms, name in names], key_ids(home)
        caller(8080)("kms").schedule_key_deletion(KeyId=KEY_ID)
        with emulation.starting(**variables, GATEWAY_LISTEN=4567, PORT=8081, MERIDIAN_CONTROL_PORT=7598) as second:
            assert second.wait(60) == 1
    with emulation.ready("--data-dir", "link", **variables):
        assert "failed" not in emulation.log() and "alias/drawn keeps the key" in emulation.log()
        subprocess.run([binary, "local", "reset", "--data-dir", emulation.home / "link", "--confirm=link"], check=True)
        if emulator:
            assert caller()("s3").get_object(Bucket="hook", Key="a")["Body"].read() == b"kept"
            assert urllib3.request("POST", "http://127.0.0.1:4566/moto-api/reset").status == 200
        assert ([round_trip(kms, name) for kms, name in names], key_ids(home)) == before
        with services.fails("AlreadyExistsException"):
            far.create_alias(AliasName="alias/drawn", TargetKeyId=before[0][1])


@pytest.mark.parametrize("path", sorted(archive.DATA.glob(f"*-{stored.KIND}.tar.xz")), ids=lambda it: it.name)
def test_the_directory_of_an_earlier_release_opens_whole(emulation, path):
    archive.unpack(path, emulation.home)
    manifest = json.loads((emulation.home / stored.MANIFEST).read_text())
    clock = Clock.starting_at(datetime.datetime.fromisoformat(manifest["written_at"]) + A_DAY, emulation.home)
    with emulation.ready(MERIDIAN_PERSIST=stored.VOLUME, **clock.environment):
        for region in stored.REGIONS:
            kms, recorded = caller()("kms", region), manifest["regions"][region]
            assert key_ids(kms) == recorded["keys"]
            ciphertext = bytes.fromhex(recorded["ciphertext"])
            assert kms.decrypt(KeyId=stored.WORDS[0], CiphertextBlob=ciphertext)["Plaintext"] == b"kept"


@pytest.mark.parametrize("variable", ["KMS_DATA_PATH", "LOCALSTACK_DATA_DIR"])
def test_the_emulators_own_variables_keep_the_keys(emulation, variable):
    with emulation.ready(**{variable: "volume"}):
        kms = caller(8080)("kms")
        ciphertext = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
    with emulation.ready(**{variable: "volume"}):
        assert caller(8080)("kms").decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"
    assert "warning" not in emulation.log()
    with emulation.starting(DATA_DIR="volume", SERVICES="kms,s3") as process:
        assert process.wait(60) != 0 and "MERIDIAN_PERSIST=volume" in emulation.log()


COGNITO_HOOK = """
import boto3
cognito, queues = boto3.client("cognito-idp"), boto3.client("sqs")
pool = cognito.create_user_pool(PoolName="hook")["UserPool"]["Id"]
app = cognito.create_user_pool_client(UserPoolId=pool, ClientName="app")["UserPoolClient"]["ClientId"]
cognito.admin_create_user(UserPoolId=pool, Username="ann")
cognito.admin_set_user_password(UserPoolId=pool, Username="ann", Password="Secret-1234", Permanent=True)
queues.send_message(QueueUrl=queues.create_queue(QueueName="hook")["QueueUrl"], MessageBody=app)
"""


@pytest.mark.parametrize("emulator", ["moto"], indirect=True)
def test_after_a_reset_an_id_works_in_an_unsigned_login_and_stays_in_a_message(emulator, emulation):
    emulation.write("init/ready.d/1.py", COGNITO_HOOK)
    with emulation.ready(**VARIABLES, MERIDIAN_EMULATOR=emulator[1]):
        sqs = caller()("sqs")
        queue = {"QueueUrl": sqs.get_queue_url(QueueName="hook")["QueueUrl"]}
        app = sqs.receive_message(**queue)["Messages"][0]["Body"]
        digest = hashlib.md5(app.encode(), usedforsecurity=False).hexdigest()
        assert emulation.control("POST", "reset") == {"reset": True}
        assert sqs.send_message(**queue, MessageBody=app)["MD5OfMessageBody"] == digest
        messages = sqs.receive_message(**queue, MaxNumberOfMessages=10)["Messages"]
        assert [(it["Body"], it["MD5OfBody"]) for it in messages] == [(app, digest)] * 2
        login = {"AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": {"USERNAME": "ann", "PASSWORD": "Secret-1234"}}
        assert caller()("cognito-idp").initiate_auth(ClientId=app, **login)["AuthenticationResult"]["AccessToken"]


PAYLOADS_HOOK = """
import boto3, json
s3, ssm, sqs = map(boto3.client, ["s3", "ssm", "sqs"])
vpc = boto3.client("ec2").create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
s3.create_bucket(Bucket="hook")
s3.put_object(Bucket="hook", Key=f"by/{vpc}", Body=b"kept", ACL="public-read")
for name in ("/only/clients", "/for/stack"):
    ssm.put_parameter(Name=name, Type="String", Value=vpc + " " * (name == "/only/clients"))
subnet = {"Type": "AWS::EC2::Subnet", "Properties": {"VpcId": {"Ref": "Vpc"}, "CidrBlock": "10.0.0.0/24"}}
written = {"Type": "AWS::SSM::Parameter", "Properties": {"Name": "by-stack", "Type": "String", "Value": {"Ref": "Net"}}}
inputs = {"Vpc": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/for/stack"}}
template = {"Parameters": inputs, "Resources": {"Net": subnet, "Written": written}}
boto3.client("cloudformation").create_stack(StackName="hook", TemplateBody=json.dumps(template))
queue = {"QueueUrl": sqs.create_queue(QueueName="hook")["QueueUrl"]}
sqs.send_message(**queue, MessageBody="plain")
sqs.set_queue_attributes(**queue, Attributes={"KmsMasterKeyId": "alias/absent"})
"""


@pytest.mark.parametrize("emulator", ["moto"], indirect=True)
def test_after_a_reset_only_a_stacks_ids_are_translated(emulator, emulation):
    emulation.write("init/ready.d/1.py", PAYLOADS_HOOK)
    with emulation.ready(**VARIABLES, MERIDIAN_EMULATOR=emulator[1]):
        s3, ssm, direct = caller()("s3"), caller()("ssm"), emulation.past_the_front

        def value(name, client=ssm):
            return client.get_parameter(Name=name)["Parameter"]["Value"]

        vpc, subnet = value("/for/stack"), value("by-stack")
        assert emulation.control("POST", "reset") == {"reset": True}
        assert (value("/for/stack"), value("by-stack")) == (vpc, subnet)
        assert value("/only/clients", direct("ssm")) == f"{vpc} "
        drawn = value("by-stack", direct("ssm"))
        ssm.put_parameter(Name="drawn", Type="String", Value=f"is {drawn}")
        assert drawn != subnet and value("drawn") == f"is {drawn}"
        s3.copy_object(Bucket="hook", Key=drawn, CopySource=f"hook/by/{vpc}")
        assert urllib3.request("GET", f"http://127.0.0.1:4566/hook/by/{vpc}").data == b"kept"
        for prefix, more in (("", [drawn]), (f"by/{vpc[:-1]}", []), (f"by/{vpc}", [])):
            listed = s3.list_objects_v2(Bucket="hook", Prefix=prefix)["Contents"]
            assert [it["Key"] for it in listed] == [f"by/{vpc}", *more]
        s3.delete_objects(Bucket="hook", Delete={"Objects": [{"Key": f"by/{vpc}"}, {"Key": drawn}]})
        assert s3.list_objects_v2(Bucket="hook")["KeyCount"] == 0
        assert Queue(caller(), "hook").read() == ["plain"]


def test_a_record_without_an_account_does_not_excuse_another_one(emulation):
    variables = VARIABLES | {"MERIDIAN_PERSIST": "volume", "KMS_SEED_PATH": emulation.write("seed.yaml", SEED)}
    with emulation.ready(**variables):
        key = round_trip(caller(8080)("kms"), "alias/orders")
    make_records_legacy(emulation.home / "volume/meridian")
    with emulation.starting(**variables, KMS_ACCOUNT_ID="4" * 12) as process:
        assert process.wait(60) != 0 and "already exists" in emulation.log()
    with emulation.ready(**variables):
        assert round_trip(caller(8080)("kms"), "alias/orders") == key


def test_a_later_start_obeys_the_seed_or_ends_with_a_remedy(emulation, binary):
    seed, other = emulation.write("seed.yaml", SEED), SEED.replace(KEY_ID, "other")
    variables = VARIABLES | {"MERIDIAN_PERSIST": "volume", "KMS_SEED_PATH": seed}
    with emulation.ready(**variables):
        key = round_trip(caller(8080)("kms"), "alias/orders")
    with emulation.starting(**variables, KMS_ACCOUNT_ID="4" * 12) as process:
        assert process.wait(60) != 0 and "was seeded in account 111122223333" in emulation.log()
    seed.write_text(other)
    with emulation.ready(**variables) as process:
        assert round_trip(caller(8080)("kms"), "alias/orders") != key == round_trip(caller(8080)("kms"), key)
        wipe = ["local", "down", "--wipe", "--confirm=meridian", "--data-dir", emulation.home / "volume/meridian"]
        subprocess.run([binary, *wipe], check=True)
        process.wait(60)
    emulation.write("volume/meridian/supervisor.lock", "")
    with emulation.ready(**variables):
        assert KEY_ID not in key_ids(caller(8080)("kms"))
    seed.write_text(other.replace("5a", "5b"))
    with emulation.starting(**variables) as process:
        assert process.wait(60) != 0 and "delete the folder `meridian`" in emulation.log()
    shutil.rmtree(emulation.home / "volume/meridian")
    with emulation.ready(**variables):
        round_trip(caller(8080)("kms"), "alias/orders")


def test_an_edit_of_enabled_applies_once_to_a_key_that_is_kept(emulation):
    kms, disabled = caller(8080)("kms"), SEED.replace("Metadata:", "Metadata:\n          Enabled: false")
    # A client's change stays until the seed is edited.
    for text, is_enabled, change in (
        (SEED, True, kms.enable_key),
        (disabled, False, kms.enable_key),
        (disabled, True, kms.disable_key),
        (SEED, True, kms.enable_key),
    ):
        with emulation.ready(KMS_DATA_PATH="volume", KMS_SEED_PATH=emulation.write("seed.yaml", text)):
            assert kms.describe_key(KeyId=KEY_ID)["KeyMetadata"]["Enabled"] == is_enabled
            change(KeyId=KEY_ID)
    with emulation.starting(KMS_SEED_PATH="absent.yaml") as process:
        assert process.wait(60) != 0 and "absent.yaml" in emulation.log()


def test_a_reset_fails_if_the_state_at_the_end_of_the_hooks_was_not_saved(emulation, binary):
    emulation.write("init/ready.d/1.sh", f"{binary} local kill {HOME}")
    with emulation.ready(**VARIABLES):
        assert "no snapshot" in emulation.control("POST", "reset", 409)["error"]


class Workload(threading.Thread):
    """Creates keys in drawn Regions, and notes those that no reset may have discarded."""

    def __init__(self, emulation, draw, regions):
        super().__init__()
        self.emulation, self.draw, self.regions = emulation, draw, regions
        self.kept, self.recent = [], []

    def run(self):
        # The kill ends the work, with any of these errors.
        with contextlib.suppress(BotoCoreError, ClientError, urllib3.exceptions.HTTPError, AssertionError):
            while True:
                self.step(self.draw.choices(["key", "reset", "snapshot"], [12, 1, 1])[0])

    def step(self, step):
        if step == "key":
            region = self.draw.choice(self.regions)
            kms = caller()("kms", region)
            self.recent.append((region, kms.create_key()["KeyMetadata"]["KeyId"], None))
            ciphertext = kms.encrypt(KeyId=self.recent[-1][1], Plaintext=b"kept")["CiphertextBlob"]
            self.recent[-1] = (*self.recent[-1][:2], ciphertext)
        elif step == "reset":
            self.recent = []
            self.emulation.control("POST", step)
        else:
            self.emulation.control("POST", step)
            self.kept, self.recent = self.kept + self.recent, []


@pytest.mark.parametrize("emulator", [None, pytest.param("ministack", marks=pytest.mark.full)], indirect=True)
def test_every_acknowledged_key_outlasts_a_kill_at_any_moment(emulator, emulation):
    draw = random.Random(settings.SEED)
    variables = VARIABLES | {"MERIDIAN_PERSIST": "volume"} | ({"MERIDIAN_EMULATOR": emulator[1]} if emulator else {})
    others = ["eu-west-1", "us-west-2", "sa-east-1", "eu-north-1"]
    keys, kills = [], settings.rounds("emulate_kills", 3, 20)
    for number in range(kills + 1):
        with emulation.starting(**variables):
            time.sleep(draw.uniform(0, 1.5) ** 3 / 2)
        with emulation.ready(**variables):
            assert "warning" not in emulation.log()
            emulation.control("POST", "reset")
            for region, key, ciphertext in keys:
                kms = caller()("kms", region)
                assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] if ciphertext else round_trip(kms, key)
            workload = Workload(emulation, random.Random(draw.random()), [HOME, *others[: 1 + number // 5]])
            workload.step("key")
            workload.step("snapshot")
            workload.start()
            time.sleep(draw.uniform(0, 4) * (number < kills))
            assert workload.is_alive()
        workload.join()
        keys += workload.kept + workload.recent
    assert len(keys) > kills
