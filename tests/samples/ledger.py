"""A ledger that reads and writes records: `ledger.py setup NAME` or `ledger.py KIND NAME PORT`.

GET /new writes a record and reads it back, and GET /old reads the one that the setup stored. The kinds:

correct   fails over
pinned    reads a record only in the Region that wrote it
worker    serves nothing, and wraps each data key in both Regions
standby   uses only the second Region
primary   uses only the first Region
probe     writes one record, and ends
unsealing reads the old record only at its start, and serves it from memory
"""

import contextlib
import http.server
import pathlib
import sys
import time
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

HOME, SPARE = "us-east-1", "eu-west-1"
KIND, ALIAS = sys.argv[1], f"alias/{sys.argv[2]}"
REGIONS = {"standby": [SPARE], "primary": [HOME]}.get(KIND, [HOME, SPARE])
ERRORS = (BotoCoreError, ClientError)
RECORD = pathlib.Path("record.bin")
# A profile's role is assumed in the Region of the first client.
KMS = {
    region: boto3.client("kms", region, config=Config(read_timeout=timeout_s, retries={"total_max_attempts": 1}))
    for region, timeout_s in [(SPARE, 20), (HOME, 20 if KIND == "setup" else 1)]
}


def setup() -> None:
    key = KMS[HOME].create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    KMS[HOME].replicate_key(KeyId=key, ReplicaRegion=SPARE)
    while not is_enabled(key):
        time.sleep(0.1)
    for kms in KMS.values():
        kms.create_alias(AliasName=ALIAS, TargetKeyId=key)
    RECORD.write_bytes(KMS[HOME].encrypt(KeyId=ALIAS, Plaintext=b"old")["CiphertextBlob"])


def is_enabled(key: str) -> bool:
    with contextlib.suppress(ClientError):
        return bool(KMS[SPARE].describe_key(KeyId=key)["KeyMetadata"]["Enabled"])
    return False


def call(regions: list[str], operation: str, **request: object) -> tuple[str, Any]:
    for region in regions[:-1]:
        with contextlib.suppress(*ERRORS):
            return region, getattr(KMS[region], operation)(KeyId=ALIAS, **request)
    return regions[-1], getattr(KMS[regions[-1]], operation)(KeyId=ALIAS, **request)


def work(path: str) -> bool:
    with contextlib.suppress(*ERRORS):
        origin, record = HOME, RECORD.read_bytes()
        if path == "/new":
            origin, key = call([HOME] if KIND == "worker" else REGIONS, "generate_data_key", NumberOfBytes=32)
            record = key["CiphertextBlob"]
            if KIND == "worker":
                call([SPARE], "encrypt", Plaintext=key["Plaintext"])
        call([origin] if KIND == "pinned" else REGIONS, "decrypt", CiphertextBlob=record)
        return True
    return False


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200 if (KIND, self.path) == ("unsealing", "/old") or work(self.path) else 503)
        self.end_headers()


if KIND == "setup":
    setup()
elif KIND == "probe":
    sys.exit(not work("/new"))
elif KIND == "worker":
    while True:
        work("/new")
        work("/old")
        time.sleep(0.3)
elif KIND != "unsealing" or work("/old"):
    http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[3])), Handler).serve_forever()
