"""Small programs, each with one bug that people have reported, and with its fix.

    chores.py NAME weak|fixed

They need the keys of chores.toml, and a file `input`.
"""

import contextlib
import json
import pathlib
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import botocore.session
from botocore.config import Config
from botocore.exceptions import ClientError

# The same clients as those of boto3, which takes longer to import. The tests start this program hundreds of times.
SESSION = botocore.session.Session()
IS_FIXED = sys.argv[2] == "fixed"
KEY = "alias/data"
ROOT_USER = "arn:aws:iam::000000000000:root"
CURVE_ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
INPUT, OUTPUT = pathlib.Path("input"), pathlib.Path("output")
CONFIG = Config(read_timeout=4, retries={"mode": "standard", "total_max_attempts": 2})
kms = SESSION.create_client("kms", config=CONFIG)


def encrypt(text: bytes, key: str = KEY) -> Any:
    return kms.encrypt(KeyId=key, Plaintext=text)["CiphertextBlob"]


def data_key() -> Any:
    return kms.generate_data_key(KeyId=KEY, KeySpec="AES_256")["Plaintext"]


def key_id() -> Any:
    return kms.describe_key(KeyId=KEY)["KeyMetadata"]["KeyId"]


def once_visible(request: Callable[[], Any]) -> Any:
    for _ in range(3 if IS_FIXED else 0):
        with contextlib.suppress(ClientError):
            return request()
        time.sleep(0.2)
    return request()


def removes_input() -> None:
    text = INPUT.read_bytes()
    if not IS_FIXED:
        INPUT.unlink()
    OUTPUT.write_bytes(encrypt(text))
    INPUT.unlink(missing_ok=True)


def logs_data_key() -> None:
    key = data_key()
    try:
        encrypt(key)
    except ClientError:
        sys.exit(f"cannot make a second copy of {'the key' if IS_FIXED else key!r}")


def stores_plaintext() -> None:
    try:
        key = data_key()
    except ClientError:
        if IS_FIXED:
            raise
        key = bytes(32)
    OUTPUT.write_bytes(bytes(a ^ b for a, b in zip(INPUT.read_bytes(), key, strict=False)))


def stages_plaintext() -> None:
    with tempfile.NamedTemporaryFile(buffering=0, delete=IS_FIXED) as staged:
        staged.write(INPUT.read_bytes())
        OUTPUT.write_bytes(encrypt(pathlib.Path(staged.name).read_bytes()))
    pathlib.Path(staged.name).unlink(missing_ok=True)


def finds_alias() -> None:
    pages = kms.get_paginator("list_aliases").paginate() if IS_FIXED else [kms.list_aliases(Limit=100)]
    assert KEY in (alias["AliasName"] for page in pages for alias in page["Aliases"])


def prints_keys() -> None:
    for page in kms.get_paginator("list_keys").paginate():
        if not page["Keys"] and not IS_FIXED:
            break
        print(page["Keys"])


def uses_new_alias() -> None:
    kms.create_alias(AliasName="alias/new", TargetKeyId=key_id())
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(kms.delete_alias, AliasName="alias/new")
        once_visible(lambda: encrypt(b"text", "alias/new"))


def uses_new_role() -> None:
    iam = SESSION.create_client("iam")
    key = key_id()
    user = iam.create_user(UserName="worker")["User"]["Arn"]
    access = iam.create_access_key(UserName="worker")["AccessKey"]
    trust = {"Effect": "Allow", "Principal": {"AWS": user}, "Action": "sts:AssumeRole"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
    role = iam.create_role(RoleName="reader", AssumeRolePolicyDocument=document)["Role"]["Arn"]
    worker = {"aws_access_key_id": access["AccessKeyId"], "aws_secret_access_key": access["SecretAccessKey"]}
    sts = SESSION.create_client("sts", **worker)
    once_visible(lambda: sts.assume_role(RoleArn=role, RoleSessionName=key))


def borrows_grant() -> None:
    grant = kms.create_grant(KeyId=key_id(), GranteePrincipal=ROOT_USER, Operations=["Encrypt"])
    try:
        encrypt(b"text")
    except ClientError:
        if IS_FIXED:
            kms.retire_grant(GrantToken=grant["GrantToken"])
        raise
    kms.retire_grant(GrantToken=grant["GrantToken"])


def creates_alias() -> None:
    key = key_id()
    try:
        kms.create_alias(AliasName="alias/new", TargetKeyId=key)
    except kms.exceptions.AlreadyExistsException:
        if not IS_FIXED or kms.describe_key(KeyId="alias/new")["KeyMetadata"]["KeyId"] != key:
            raise


def retries_itself() -> None:
    client = SESSION.create_client("kms", config=Config(read_timeout=4, retries={"total_max_attempts": 1}))
    try:
        client.encrypt(KeyId=KEY, Plaintext=b"text")
    except ClientError as error:
        is_server_error = error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
        if "Throttling" not in str(error) and not (is_server_error and IS_FIXED):
            raise
        client.encrypt(KeyId=KEY, Plaintext=b"text")


def ensures_key() -> None:
    missing = kms.exceptions.NotFoundException if IS_FIXED else ClientError
    try:
        key_id()
    except missing:
        kms.create_key()


def enables_rotation() -> None:
    try:
        kms.enable_key_rotation(KeyId=key_id())
    except ClientError as error:
        if IS_FIXED or "AccessDenied" not in str(error):
            raise


def serves_queue() -> None:
    pending, is_available = [b"one", b"two", b"three"], True
    for _ in range(5):
        try:
            if pending and is_available:
                encrypt(pending[-1])
                pending.pop()
        except ClientError:
            is_available = IS_FIXED
            time.sleep(0.2)
    sys.exit(IS_FIXED and bool(pending))


def takes_lock() -> None:
    lock = pathlib.Path("lock")
    lock.touch(exist_ok=False)
    with contextlib.ExitStack() as cleanup:
        if IS_FIXED:
            cleanup.callback(lock.unlink)
        OUTPUT.write_bytes(encrypt(b"text"))
    lock.unlink(missing_ok=True)


def signs() -> None:
    """Converts a signature to the 64 bytes that Ethereum accepts."""
    der = kms.sign(KeyId="alias/signing", Message=b"text", SigningAlgorithm="ECDSA_SHA_256")["Signature"]
    r, s = der[4 : 4 + der[3]][-32:], der[6 + der[3] :][-32:]
    if IS_FIXED:
        r, s = r.rjust(32, b"\0"), min(int.from_bytes(s), CURVE_ORDER - int.from_bytes(s)).to_bytes(32)
    assert len(r + s) == 64 and int.from_bytes(s) <= CURVE_ORDER // 2


def trims_data_key() -> None:
    assert len(data_key() if IS_FIXED else data_key().strip()) == 32


def works_in_parallel() -> None:
    """Has no bug. Twelve equal requests in four threads time out and are retried side by side."""
    with ThreadPoolExecutor(4) as pool:
        keys = [pool.submit(data_key) for _ in range(12)]
    OUTPUT.write_bytes(b"".join(encrypt(key.result()) for key in keys))


globals()[sys.argv[1]]()
