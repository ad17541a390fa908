"""A local cluster in front of moto or MiniStack, with users and keys for its tests."""

import contextlib
import functools
import json
import pathlib
import shlex
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import clients, emulator, settings
from harness.cluster import Cluster, wait_until
from harness.daemons import free_port
from harness.fixtures import serve

HOME, FAR = "us-east-1", "eu-west-1"
ACCOUNT, OTHER_ACCOUNT = "000000000000", "111111111111"
MOTO = (
    "moto==5.2.7 blinker==1.9.0 certifi==2026.10.19.post1 charset-normalizer==3.5.3 click==8.5.1 docker==7.2.0 "
    "Flask==3.1.3 flask-cors==6.0.5 idna==3.22 itsdangerous==2.2.0 Jinja2==3.1.6 MarkupSafe==3.0.4 "
    "py-partiql-parser==0.6.3 requests==2.34.2 responses==0.26.3 Werkzeug==3.1.9 xmltodict==1.1.1 "
    # CloudFormation imports most other services.
    "antlr4-python3-runtime==4.13.2 joserfc==1.8.0 jsonpath-ng==1.18.0 pyparsing==3.3.4 graphql-core==3.3.2 "
    "openapi-spec-validator==0.9.0 openapi-schema-validator==0.9.0 jsonschema-path==0.5.0 pathable==0.6.0 "
    "lazy-object-proxy==1.13.1 rfc3339-validator==0.1.4 pydantic==2.14.4 pydantic_core==2.50.5 "
    "pydantic-settings==2.16.4 annotated-types==0.8.0 typing-inspection==0.4.5 python-dotenv==1.2.5"
)


def install(name: str) -> pathlib.Path:
    """Returns the directory that holds the emulator's packages."""
    directory = settings.ROOT / "target" / name
    emulator.install(MOTO if name == "moto" else emulator.PACKAGES, directory)
    return directory


def emulator_command(name: str, home: pathlib.Path, **variables: str) -> str:
    """Returns a value for `--emulator`."""
    env = emulator.environment(home, 0) | {"PYTHONPATH": str(install(name))} | variables
    del env["GATEWAY_PORT"]
    module = "moto.server" if name == "moto" else name
    return shlex.join(["env", *map("=".join, env.items()), sys.executable, "-m", module])


class EmulatorProcess:
    """`name` is `moto` or `ministack`. Its functions call `front`, or else itself."""

    def __init__(self, name: str, home: pathlib.Path, front: str = ""):
        self.name = name
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        installed = install(name)
        env = emulator.environment(home, self.port) | {"PYTHONPATH": str(installed)}
        env["AWS_ENDPOINT_URL"] = front or self.url
        module = ["moto.server", "-H", "127.0.0.1", "-p", str(self.port)] if name == "moto" else [name]
        with (home / "emulator.log").open("w") as log:
            self.process = subprocess.Popen([sys.executable, "-m", *module], env=env, cwd=home, stdout=log, stderr=log)

    def is_listening(self) -> bool:
        assert self.process.poll() is None, f"{self.name} has exited; see emulator.log"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Caller:
    """`caller("s3")` is a client that does not retry."""

    def __init__(self, endpoint: str, key: str, secret: str = "test", token: str | None = None, arn: str = ""):
        self.endpoint, self.arn = endpoint, arn
        self.credentials = {"aws_access_key_id": key, "aws_secret_access_key": secret, "aws_session_token": token}
        self.clients: dict[str, Any] = {}

    def __call__(self, service: str, region: str = HOME, **options: Any) -> Any:
        name = f"{service} {region} {options}"
        if name not in self.clients:
            config = Config(retries=clients.NONE, **options)
            self.clients[name] = clients.client(service, self.endpoint, region, self.credentials, config)
        return self.clients[name]


class Cloud:
    def __init__(self, cluster: Cluster, process: EmulatorProcess):
        self.cluster, self.emulator = cluster, process
        self.endpoint = cluster.gateway()
        self.root = Caller(self.endpoint, ACCOUNT)
        self.other = Caller(self.endpoint, OTHER_ACCOUNT)
        self.kms = self.root("kms")

    def user(self) -> Caller:
        """Creates a user without any permission in IAM."""
        name, iam = unique(), self.root("iam")
        arn = iam.create_user(UserName=name)["User"]["Arn"]
        key = iam.create_access_key(UserName=name)["AccessKey"]
        return Caller(self.endpoint, key["AccessKeyId"], key["SecretAccessKey"], arn=arn)

    @functools.cached_property
    def ann(self) -> Caller:
        return self.user()

    def role(self, principal: dict[str, str]) -> str:
        """Creates a role that may use every key, and waits until the other Region knows it."""
        name, iam = unique(), self.root("iam")
        trust = policy({"Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole"})
        arn = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
        permissions = policy({"Effect": "Allow", "Action": "kms:*", "Resource": "*"})
        iam.put_role_policy(RoleName=name, PolicyName="kms", PolicyDocument=permissions)
        far = Caller(self.cluster.region_endpoint(FAR), ACCOUNT)("iam", FAR)

        def has_arrived() -> bool:
            with contextlib.suppress(far.exceptions.NoSuchEntityException):
                return bool(far.list_role_policies(RoleName=name)["PolicyNames"])
            return False

        wait_until(has_arrived, "the role is replicated")
        return arn

    def key(self, *statements: dict, region: str = HOME, **options: Any) -> str:
        document = policy(allow(ACCOUNT, "*"), *statements)
        return self.root("kms", region).create_key(Policy=document, **options)["KeyMetadata"]["Arn"]

    @functools.cached_property
    def bad_keys(self) -> dict[str, str]:
        """Keys that `ann` and CloudWatch Logs cannot use, by reason."""
        users = allow(self.ann.arn, "*"), allow(f"logs.{HOME}.amazonaws.com", "*")
        keys = {
            "disabled": self.key(*users),
            "pending": self.key(*users),
            "absent": f"arn:aws:kms:{HOME}:{ACCOUNT}:key/{uuid.uuid4()}",
            "far": self.key(region=FAR),
            "asymmetric": self.key(*users, KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT"),
            "denied": self.key(),
        }
        self.kms.disable_key(KeyId=keys["disabled"])
        self.kms.schedule_key_deletion(KeyId=keys["pending"])
        return keys

    def bucket(self, key: str | None = None, region: str = HOME, bucket_key: bool = False) -> str:
        name, s3 = unique(), self.root("s3", region)
        location = {} if region == HOME else {"CreateBucketConfiguration": {"LocationConstraint": region}}
        s3.create_bucket(Bucket=name, **location)
        if key:
            default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}
            rule = {"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": bucket_key}
            s3.put_bucket_encryption(Bucket=name, ServerSideEncryptionConfiguration={"Rules": [rule]})
        return name

    def managed_key(self, service: str) -> str:
        return self.kms.describe_key(KeyId=f"alias/aws/{service}")["KeyMetadata"]["Arn"]

    def grants(self, key: str) -> list[dict]:
        return self.kms.list_grants(KeyId=key)["Grants"]

    def env(self) -> dict[str, str]:
        return json.loads(self.cluster.local("env", "--json").stdout)

    @contextlib.contextmanager
    def without_region(self, region: str) -> Iterator[None]:
        self.cluster.kill(region)
        try:
            yield
        finally:
            self.cluster.start(region)
            wait_until(lambda: all(node["ready"] for node in self.cluster.nodes(region)), f"{region} serves")


def start(name: str, home: pathlib.Path) -> Iterator[Cloud]:
    with contextlib.closing(EmulatorProcess(name, home)) as process:
        for cluster in serve(Cluster(home / "data", regions=(HOME, FAR), nodes=1), "--services", process.url):
            wait_until(process.is_listening, f"{name} listens", timeout_s=180)
            yield Cloud(cluster, process)


def unique() -> str:
    return f"t{uuid.uuid4().hex[:12]}"


def policy(*statements: dict) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(principal: str, *operations: str, when: dict[str, str] | None = None) -> dict:
    return {
        "Effect": "Allow",
        "Principal": {"Service" if principal.endswith(".com") else "AWS": principal},
        "Action": [f"kms:{name}" for name in operations],
        "Resource": "*",
        **({"Condition": {"StringLike": when}} if when else {}),
    }


def sse(key: str) -> dict[str, str]:
    return {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key}


@contextlib.contextmanager
def fails(code: str, message: str = "", status: int = 400) -> Iterator[None]:
    with pytest.raises(ClientError) as caught:
        yield
    response = caught.value.response
    assert (response["Error"]["Code"], response["ResponseMetadata"]["HTTPStatusCode"]) == (code, status), caught.value
    assert message in response["Error"]["Message"], caught.value
