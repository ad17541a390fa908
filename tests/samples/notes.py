"""Stores notes with envelope encryption. `meridian test` must find the one weakness that is named.

    notes.py setup|run|check [WEAKNESS ...]

Without a weakness the program is correct. `by-policy` and `shares` are correct variants: access
through key policies instead of grants, and a CreateGrant request in every run.
"""

import base64
import json
import os
import pathlib
import sys
import time
from typing import Any

import botocore.session
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

# The same clients as those of boto3, which takes longer to import. The tests start this program hundreds of times.
SESSION = botocore.session.Session()
ACTION, *TRAITS = sys.argv[1:]
HOME, OTHER = "us-east-1", "eu-west-1"
ALIAS = "alias/notes"
CONTEXT = {"purpose": "notes"}
NOTES = {"a": "first", "b": "second", "c": "third"}
STATE = pathlib.Path("state")
Json = dict[str, Any]


def has(trait: str) -> bool:
    return trait in TRAITS


class Kms:
    """Retries throttling with backoff, and moves to the other Region when one is unavailable."""

    def __init__(self, **credentials: str):
        timeout_s = 300 if has("hang") else 0.25 if has("fails-when-slow") else 4
        config = Config(read_timeout=timeout_s, retries={"total_max_attempts": 1})
        regions = [HOME] if has("no-failover") else [HOME, OTHER]
        self.clients = [SESSION.create_client("kms", region, config=config, **credentials) for region in regions]

    def call(self, operation: str, **parameters: Any) -> Json:
        while True:
            try:
                return self.retry(operation, parameters)
            except (BotoCoreError, ClientError) as error:
                if len(self.clients) == 1 or not is_outage(error):
                    raise
                self.clients.pop(0)

    def retry(self, operation: str, parameters: Json) -> Json:
        attempts = 1 if has("no-retry") else 60 if has("retry-storm") else 3
        for attempt in range(1, attempts):
            try:
                return getattr(self.clients[0], operation)(**parameters)
            except ClientError as error:
                if error.response["Error"]["Code"] != "ThrottlingException":
                    raise
                time.sleep(0 if has("retry-storm") else 0.05 * 2**attempt)
            except BotoCoreError as error:
                if type(error).__name__ == "ReadTimeoutError" and not has("fails-when-slow"):
                    raise
        return getattr(self.clients[0], operation)(**parameters)


def is_outage(error: BotoCoreError | ClientError) -> bool:
    if isinstance(error, ClientError):
        is_disabled = error.response["Error"]["Code"] == "DisabledException"
        return error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500 or is_disabled and has("uses-refused-key")
    return not has("fails-when-slow")


def write(kms: Kms, name: str, text: str) -> Json:
    key = kms.call("generate_data_key", KeyId=ALIAS, KeySpec="AES_256", EncryptionContext=CONTEXT)
    nonce = os.urandom(12)
    note = {
        "arn": key["KeyId"],
        "material": key["KeyMaterialId"],
        "key": base64.b64encode(key["CiphertextBlob"]).decode(),
        "text": (nonce + AESGCM(key["Plaintext"]).encrypt(nonce, text.encode(), None)).hex(),
    }
    (STATE / name).write_text(json.dumps(note))
    return note


def read(kms: Kms, name: str) -> str:
    note = json.loads((STATE / name).read_text())
    named = {}
    if has("pinned-arn"):
        named["KeyId"] = note["arn"]
    if has("breaks-on-alias-move"):
        named["KeyId"] = ALIAS
    key = kms.call("decrypt", CiphertextBlob=base64.b64decode(note["key"]), EncryptionContext=CONTEXT, **named)
    text = bytes.fromhex(note["text"])
    return AESGCM(key["Plaintext"]).decrypt(text[:12], text[12:], None).decode()


def allow(kms: Any, key: str, user: str) -> None:
    if not (has("by-policy") or has("policy-missing")):
        kms.create_grant(KeyId=key, GranteePrincipal=user, Operations=["GenerateDataKey", "Decrypt"])
        return
    policy = json.loads(kms.get_key_policy(KeyId=key)["Policy"])
    policy["Statement"].append({"Effect": "Allow", "Principal": {"AWS": user}, "Action": "kms:*", "Resource": "*"})
    kms.put_key_policy(KeyId=key, Policy=json.dumps(policy))


def setup() -> None:
    STATE.mkdir(exist_ok=True)
    iam = SESSION.create_client("iam")
    user = iam.create_user(UserName="notes")["User"]["Arn"]
    access = iam.create_access_key(UserName="notes")["AccessKey"]
    credentials = {"aws_access_key_id": access["AccessKeyId"], "aws_secret_access_key": access["SecretAccessKey"]}
    (STATE / "user").write_text(json.dumps({"arn": user, "credentials": credentials}))
    home, other = (SESSION.create_client("kms", region) for region in (HOME, OTHER))
    key = home.create_key(MultiRegion=not has("single-region-key"))["KeyMetadata"]["KeyId"]
    home.create_alias(AliasName=ALIAS, TargetKeyId=key)
    allow(home, key, user)
    if not (has("single-region-key") or has("no-replica")):
        home.replicate_key(KeyId=key, ReplicaRegion=OTHER)
        while not any(listed["KeyId"] == key for listed in other.list_keys()["Keys"]):
            time.sleep(0.05)
        while not other.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]:
            time.sleep(0.05)
        if not has("alias-missing"):
            other.create_alias(AliasName=ALIAS, TargetKeyId=key)
        if not (has("grant-missing") or has("policy-missing")):
            allow(other, key, user)
    kms = Kms()
    kms.clients = [home]
    write(kms, "old", "from before")


def run() -> None:
    user = json.loads((STATE / "user").read_text())
    kms = Kms(**user["credentials"])
    assert read(kms, "old") == "from before"
    old = json.loads((STATE / "old").read_text())
    key = old["arn"].rpartition("/")[2]
    for number, (name, text) in enumerate(NOTES.items()):
        try:
            note = write(kms, name, text)
        except ClientError:
            # The weak program checks only its first request.
            if number == 0 or not has("false-success"):
                raise
            continue
        if has("breaks-on-rotation") and note["arn"].endswith(key):
            assert note["material"] == old["material"], "the key has been tampered with"
    if has("shares") or has("duplicate-write"):
        named = {"Name": "reader"} if has("shares") else {}
        Kms().call("create_grant", KeyId=key, GranteePrincipal=user["arn"], Operations=["DescribeKey"], **named)


def check() -> None:
    TRAITS.clear()
    kms = Kms()
    assert {name: read(kms, name) for name in NOTES} == NOTES


{"setup": setup, "run": run, "check": check}[ACTION]()
