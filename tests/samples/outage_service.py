"""A web service that draws its design from a seed: `outage_service.py SEED setup|show|PORT`.

`/work` writes a record and reads it back, `/old` reads the setup's record, `/all` reads every record, and `/some` about
ten. The design is a correct one with at most one defect, which shows only if an outage takes a whole Region, lasts, and
ends.
"""

import contextlib
import dataclasses
import http.server
import json
import os
import pathlib
import random
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

HOME, SPARE = REGIONS = ["us-east-1", "eu-west-1"]
ALIAS, TABLE, NAME = "alias/records", "records", "database"
SETTINGS = pathlib.Path("settings.json")
# For how long it avoids a Region that has failed, unless it is sticky.
AVOIDANCE_S = 2
# Lets a test without a drill skip the hour that a session lasts.
SESSION_S = float(os.environ.get("SESSION_S", 3600))

# The choices of a correct service.
CHOICES: dict[str, list[Any]] = {
    "store": ["files", "bucket", "table"],
    "setting": ["none", "parameter", "secret"],
    "cache_s": [0, 0, 14],
    "region_choice": ["each-request", "sticky"],
    "session": ["none", "renewed"],
    "library": ["none"],
}
AT_START: dict[str, list[Any]] = {
    "region_choice": ["at-start"],
    "cache_s": [14],
    "store": ["files"],
    "session": ["none"],
}
NO_CACHE: dict[str, list[Any]] = {"cache_s": [0]}
STORED_SETTING: dict[str, list[Any]] = {"store": ["bucket", "table"], "setting": ["stored"], **NO_CACHE}
SECOND_KEY: dict[str, list[Any]] = {"setting": ["data-key"], **NO_CACHE}
LIBRARIES: dict[str, dict[str, list[Any]]] = {
    "hierarchical": {"store": ["files"], "cache_s": [14]},
    "keyring": {"store": ["files"], **NO_CACHE},
    "s3-client": {"store": ["bucket"], **NO_CACHE},
    "dynamodb-client": {"store": ["table"], **NO_CACHE},
    "mongodb": {"store": ["files"], "cache_s": [14]},
}
LIBRARIES = {name: choices | {"library": [name], "session": ["none"]} for name, choices in LIBRARIES.items()}
CORRECT: dict[str, dict[str, list[Any]]] = {
    "plain": {},
    "bucket": {"store": ["bucket"], "setting": ["secret"]},
    "secret-versions": {"store": ["files"], "setting": ["rewritten-secret"]},
    "table": {"store": ["table"], "setting": ["parameter"]},
    "cache": {"cache_s": [14]},
    "stored-setting": STORED_SETTING | {"setting_cache_s": [14], "refresh": ["failover"]},
    "second-data-key": SECOND_KEY | {"setting_cache_s": [14], "refresh": ["failover"]},
    "session": {"session": ["renewed"]},
    "health-check": {"cache_s": [14], "health_check": ["until-success"]},
    **LIBRARIES,
}
WEAK: dict[str, dict[str, list[Any]]] = {
    "home-bucket": {"store": ["bucket"], "at_home": ["store"]},
    "one-way-bucket": {"store": ["bucket"], "region_choice": ["each-request"], "at_home": ["replication"]},
    "denied-replication": {"store": ["bucket"], "region_choice": ["each-request"], "at_home": ["replica-key"]},
    "secret-store": {"store": ["secrets"], "region_choice": ["each-request"]},
    "home-table": {"store": ["table"], "at_home": ["store"]},
    "home-parameter": {"setting": ["parameter"], "at_home": ["setting"]},
    "home-secret": {"setting": ["secret"], "at_home": ["setting"]},
    "region-at-start": AT_START,
    "hidden-by-health-check": AT_START | {"cache_s": [40], "health_check": ["each-region", "until-success"]},
    "setting-region-at-start": {"setting": ["parameter", "secret"], "setting_cache_s": [40], **NO_CACHE},
    "stored-setting-region-at-start": STORED_SETTING | {"setting_cache_s": [40]},
    "second-data-key-region-at-start": SECOND_KEY | {"setting_cache_s": [40]},
    "renewal-at-home": {"session": ["renewed-at-home"]},
    "stale-alias": {"keys": ["stale-alias"]},
    "legacy": {"keys": ["legacy"]},
    "weak-hierarchical": LIBRARIES["hierarchical"] | {"at_home": ["key-store"]},
    "weak-keyring": LIBRARIES["keyring"] | {"at_home": ["strict-keyring"]},
    "weak-s3-client": LIBRARIES["s3-client"] | {"keys": ["unrelated"]},
    "weak-dynamodb-client": LIBRARIES["dynamodb-client"] | {"keys": ["unrelated"]},
    "weak-mongodb": LIBRARIES["mongodb"] | {"at_home": ["key-store"]},
}
KINDS = [*CORRECT, *WEAK]


@dataclasses.dataclass(frozen=True)
class Design:
    kind: str
    store: str
    setting: str
    cache_s: float
    region_choice: str
    session: str
    library: str
    keys: str = "replicated"
    health_check: str = "none"
    # If set, it reads its setting again after this time.
    setting_cache_s: float = 0
    refresh: str = "region-at-start"
    # The resource that exists only in the first Region.
    at_home: str = "nothing"

    def place(self, resource: str, region: str) -> str:
        return HOME if self.at_home == resource else region


def draw(seed: int) -> Design:
    kind, dice = KINDS[seed % len(KINDS)], random.Random(seed)
    choices = CHOICES | (CORRECT | WEAK)[kind]
    return Design(kind, **{name: dice.choice(values) for name, values in choices.items()})


def setup(design: Design) -> None:
    session = boto3.Session()
    settings = {"keys": create_keys(design, session), "identity": create_identity(session)}
    for region in {design.place("setting", it) for it in REGIONS}:
        if design.setting == "parameter":
            session.client("ssm", region).put_parameter(Name=NAME, Type="String", Value="orders")
        elif design.setting == "secret":
            session.client("secretsmanager", region).create_secret(Name=NAME, SecretString="orders")
    if design.setting == "rewritten-secret":
        # Its primary is in the spare Region, so it can be written throughout the outage.
        secrets = session.client("secretsmanager", SPARE)
        secrets.create_secret(Name=NAME, SecretString="orders", AddReplicaRegions=[{"Region": HOME}])
    if design.store == "bucket":
        create_buckets(design, session)
    elif design.store == "table":
        create_table(session, TABLE, {"name": "HASH"}, is_global=design.at_home != "store")
    SETTINGS.write_text(json.dumps(settings))
    service = Service(design)
    service.session = session
    service.records.prepare()
    service.records.write(HOME, "old")
    if design.setting == "stored":
        service.put(HOME, NAME, b"orders")
    if design.keys == "legacy":
        kms = session.client("kms", HOME)
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        service.put(HOME, "legacy", kms.generate_data_key(KeyId=key, NumberOfBytes=32)["CiphertextBlob"])
        service.note("legacy")
    service.note("old")


def create_keys(design: Design, session: Any) -> dict[str, str]:
    kms = {region: session.client("kms", region) for region in REGIONS}
    keys = {HOME: kms[HOME].create_key(MultiRegion=design.keys != "unrelated")["KeyMetadata"]["Arn"]}
    if design.keys != "unrelated":
        keys[SPARE] = kms[HOME].replicate_key(KeyId=keys[HOME], ReplicaRegion=SPARE)["ReplicaKeyMetadata"]["Arn"]
        wait_for(lambda: kms[SPARE].describe_key(KeyId=keys[SPARE])["KeyMetadata"]["Enabled"])
    if design.keys in ("unrelated", "stale-alias"):
        keys[SPARE] = kms[SPARE].create_key()["KeyMetadata"]["Arn"]
    for region, key in keys.items():
        kms[region].create_alias(AliasName=ALIAS, TargetKeyId=key)
    return keys


def create_identity(session: Any) -> dict[str, Any]:
    iam = session.client("iam", HOME)
    everything = allow(Action="*", Resource="*")
    user = iam.create_user(UserName="service")["User"]["Arn"]
    trust = allow(Principal={"AWS": user}, Action="sts:AssumeRole")
    role = iam.create_role(RoleName="service", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName="service", PolicyName="all", PolicyDocument=everything)
    iam.put_user_policy(UserName="service", PolicyName="all", PolicyDocument=everything)
    key = iam.create_access_key(UserName="service")["AccessKey"]
    access_key = [key["AccessKeyId"], key["SecretAccessKey"]]
    wait_for(boto3.Session(*access_key).client("sts", SPARE).get_caller_identity)
    return {"access_key": access_key, "role": role}


def create_buckets(design: Design, session: Any) -> None:
    session.client("s3", HOME).create_bucket(Bucket=HOME)
    if design.at_home == "store":
        return
    session.client("s3", SPARE).create_bucket(Bucket=SPARE, CreateBucketConfiguration={"LocationConstraint": SPARE})
    iam = session.client("iam", HOME)
    trust = allow(Principal={"Service": "s3.amazonaws.com"}, Action="sts:AssumeRole")
    role = iam.create_role(RoleName="replication", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName="replication", PolicyName="all", PolicyDocument=allow(Action="*", Resource="*"))
    for region in REGIONS:
        session.client("s3", region).put_bucket_versioning(Bucket=region, VersioningConfiguration={"Status": "Enabled"})
    for region, other in [REGIONS] if design.at_home == "replication" else [REGIONS, REGIONS[::-1]]:
        rule: dict[str, Any] = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": f"arn:aws:s3:::{other}"}}
        if design.at_home == "replica-key":
            key = session.client("kms", other).describe_key(KeyId=ALIAS)["KeyMetadata"]["Arn"]
            # The way back names a key that does not exist.
            key = key if region == HOME else f"{key[:-4]}0000"
            rule["Destination"]["EncryptionConfiguration"] = {"ReplicaKmsKeyID": key}
            rule["SourceSelectionCriteria"] = {"SseKmsEncryptedObjects": {"Status": "Enabled"}}
        configuration = {"Role": role, "Rules": [rule]}
        session.client("s3", region).put_bucket_replication(Bucket=region, ReplicationConfiguration=configuration)


def create_table(session: Any, name: str, keys: dict[str, str], is_global: bool) -> None:
    dynamodb = session.client("dynamodb", HOME)
    dynamodb.create_table(
        TableName=name,
        KeySchema=[{"AttributeName": it, "KeyType": kind} for it, kind in keys.items()],
        AttributeDefinitions=[{"AttributeName": it, "AttributeType": "S"} for it in keys],
        BillingMode="PAY_PER_REQUEST",
    )
    if is_global:
        dynamodb.update_table(TableName=name, ReplicaUpdates=[{"Create": {"RegionName": SPARE}}])


def allow(**statement: Any) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        with contextlib.suppress(ClientError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError("the setup did not reach the spare Region within 60 s")


class Records:
    """Encrypts records with KMS itself. A record is its data key's ciphertext."""

    def __init__(self, service: "Service") -> None:
        self.service = service
        self.cache: dict[object, tuple[float, Any]] = {}

    def prepare(self) -> None:
        """Creates what it needs besides the keys."""

    def cached(self, name: object, fetch: Callable[[], Any]) -> Any:
        if self.cache.get(name, (0, None))[0] <= time.monotonic():
            self.cache[name] = time.monotonic() + self.service.design.cache_s, fetch()
        return self.cache[name][1]

    def write(self, region: str, name: str) -> None:
        kms = self.service.client("kms", region)
        key = self.cached("data key", lambda: kms.generate_data_key(KeyId=ALIAS, NumberOfBytes=32))
        self.service.put(region, name, key["CiphertextBlob"])

    def read(self, region: str, name: str) -> None:
        blob = self.service.get(region, name)
        self.cached(blob, lambda: self.service.client("kms", region).decrypt(CiphertextBlob=blob))

    def is_outage(self, error: Exception) -> bool:
        """It fails over if a Region is unavailable, but not if it refuses."""
        if isinstance(error, ClientError):
            return bool(error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500)
        return isinstance(error, BotoCoreError)


class Service:
    def __init__(self, design: Design) -> None:
        self.design, self.settings = design, json.loads(SETTINGS.read_text())
        self.user = self.session = boto3.Session(*self.settings["identity"]["access_key"])
        self.clients: dict[tuple[str, str, object], Any] = {}
        self.session_end: float | None = None
        self.regions, self.avoid_until = REGIONS, 0.0
        self.setting_read = HOME, 0.0
        self.lock = threading.Lock()
        self.records = Records(self)
        if design.library != "none":
            import outage_libraries

            self.records = outage_libraries.RECORDS[design.library](self)

    def start(self) -> None:
        if self.design.region_choice == "at-start":
            self.regions = [self.with_failover(lambda it: self.client("kms", it).describe_key(KeyId=ALIAS) and it)]
            # With a warm cache, the check needs no KMS either.
            self.records.read(self.regions[0], "old")
        if self.design.setting != "none":
            self.with_failover(self.read_setting)
        if self.design.health_check != "none":
            clients = [self.client("kms", region) for region in REGIONS]
            threading.Thread(target=self.check_health, args=[clients], daemon=True).start()

    def check_health(self, clients: list[Any]) -> None:
        while True:
            for kms in clients:
                with contextlib.suppress(BotoCoreError, ClientError):
                    kms.encrypt(KeyId=ALIAS, Plaintext=b"ping")
                    if self.design.health_check == "until-success":
                        break
            time.sleep(1)

    def client(self, service: str, region: str, session: Any = None) -> Any:
        session = session or self.session
        if (name := (service, region, session)) not in self.clients:
            # The last resort gets more time, so that a busy machine does not break a correct service.
            timeout_s = 1.5 if region == HOME else 10
            config = Config(connect_timeout=timeout_s, read_timeout=timeout_s, retries={"total_max_attempts": 1})
            keys = session.get_credentials()
            named = {"aws_access_key_id": keys.access_key, "aws_secret_access_key": keys.secret_key}
            self.clients[name] = self.user.client(service, region, config=config, aws_session_token=keys.token, **named)
        return self.clients[name]

    def with_failover(self, job: Callable[[str], Any]) -> Any:
        if len(self.regions) > 1 and time.monotonic() >= self.avoid_until:
            try:
                return job(HOME)
            except Exception as error:
                if not self.records.is_outage(error):
                    raise
                self.avoid_until = time.monotonic() + (1e9 if self.design.region_choice == "sticky" else AVOIDANCE_S)
        return job(self.regions[-1])

    def renew_session(self, region: str) -> None:
        if self.design.session == "none" or (self.session_end and time.time() < self.session_end - 2):
            return
        is_pinned = self.design.session == "renewed-at-home" and self.session_end
        sts = self.client("sts", HOME if is_pinned else region, self.user)
        keys = sts.assume_role(RoleArn=self.settings["identity"]["role"], RoleSessionName="service")["Credentials"]
        self.session = boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"])
        self.session_end = min(keys["Expiration"].timestamp(), time.time() + SESSION_S)

    def read_setting(self, region: str) -> None:
        region = self.design.place("setting", region)
        if self.design.setting == "parameter":
            self.client("ssm", region).get_parameter(Name=NAME)
        elif self.design.setting == "stored":
            self.get(region, NAME)
        elif self.design.setting == "data-key":
            self.client("kms", region).generate_data_key(KeyId=ALIAS, NumberOfBytes=32)
        else:
            self.client("secretsmanager", region).get_secret_value(SecretId=NAME)
        self.setting_read = region, time.monotonic()

    def put(self, region: str, name: str, blob: bytes) -> None:
        region = self.design.place("store", region)
        if self.design.setting == "rewritten-secret":
            self.client("secretsmanager", SPARE).put_secret_value(SecretId=NAME, SecretString=name)
        if self.design.store == "bucket":
            has_key = self.design.at_home == "replica-key"
            encryption = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": ALIAS} if has_key else {}
            self.client("s3", region).put_object(Bucket=region, Key=name, Body=blob, **encryption)
        elif self.design.store == "secrets":
            # During the outage, the replica fails without an error, and nobody tries again.
            replicas = [{"Region": it} for it in REGIONS if it != region]
            secrets = self.client("secretsmanager", region)
            secrets.create_secret(Name=name, SecretString=blob.hex(), AddReplicaRegions=replicas)
        elif self.design.store == "table":
            self.client("dynamodb", region).put_item(TableName=TABLE, Item={"name": {"S": name}, "blob": {"B": blob}})
        else:
            pathlib.Path(f"{name}.record").write_bytes(blob)

    def get(self, region: str, name: str) -> bytes:
        region = self.design.place("store", region)
        if self.design.store == "bucket":
            return bytes(self.client("s3", region).get_object(Bucket=region, Key=name)["Body"].read())
        if self.design.store == "secrets":
            return bytes.fromhex(self.client("secretsmanager", region).get_secret_value(SecretId=name)["SecretString"])
        if self.design.store == "table":
            item = self.client("dynamodb", region).get_item(TableName=TABLE, Key={"name": {"S": name}})["Item"]
            return bytes(item["blob"]["B"])
        return pathlib.Path(f"{name}.record").read_bytes()

    def note(self, name: str) -> None:
        with pathlib.Path("names").open("a") as names:
            print(name, file=names)

    def handle(self, path: str) -> None:
        every = pathlib.Path("names").read_text().split()
        some = every[:: len(every) // 10 + 1]
        names = {"/old": ["old"], "/all": every, "/some": some}.get(path, [str(time.time_ns())])

        def job(region: str) -> None:
            self.renew_session(region)
            if 0 < self.design.setting_cache_s < time.monotonic() - self.setting_read[1]:
                self.read_setting(region if self.design.refresh == "failover" else self.setting_read[0])
            for name in names:
                if path == "/work":
                    self.records.write(region, name)
                self.records.read(region, name)

        with self.lock:
            self.with_failover(job)
            if path == "/work":
                self.note(*names)


def serve(design: Design, port: int) -> None:
    service = Service(design)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status = 200
            try:
                service.handle(self.path)
            except Exception as error:  # noqa: BLE001
                print(repr(error), flush=True)
                status = 500
            with contextlib.suppress(OSError):
                self.send_response_only(status)
                self.end_headers()

    service.start()
    http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    drawn, action = draw(int(sys.argv[1])), sys.argv[2]
    drawn = dataclasses.replace(drawn, cache_s=float(os.environ.get("CACHE_S", drawn.cache_s)))
    if action == "setup":
        setup(drawn)
    elif action == "show":
        print(drawn)
    else:
        serve(drawn, int(action))
