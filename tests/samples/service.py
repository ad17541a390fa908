"""A web service that needs KMS for every request: `service.py PORT REGION ...`.

It tries the Regions in order. `notes.py setup` creates its key. With port 0, it makes the same
request in a loop instead of serving. ALIAS names another key. With CACHED set, only its start needs KMS.
OLD is a ciphertext, in hexadecimal, that it tries to read only in a Region that has just failed.
"""

import contextlib
import http.server
import os
import sys
import time

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

PORT, *REGIONS = sys.argv[1:]
CONFIG = Config(read_timeout=5, retries={"total_max_attempts": 1})
CLIENTS = [boto3.client("kms", region, config=CONFIG) for region in REGIONS]


def encrypts() -> bool:
    for client in CLIENTS:
        try:
            client.encrypt(KeyId=os.environ.get("ALIAS", "alias/notes"), Plaintext=b"order")
            return True
        except (BotoCoreError, ClientError) as error:
            print(f"<b>{error}", flush=True)
            if "OLD" in os.environ:
                with contextlib.suppress(BotoCoreError, ClientError):
                    client.decrypt(CiphertextBlob=bytes.fromhex(os.environ["OLD"]))
    return False


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/static" or "CACHED" in os.environ or encrypts() else 500)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


if "CACHED" in os.environ and not encrypts():
    sys.exit("no data key")
while PORT == "0":
    encrypts()
    time.sleep(0.1)
http.server.ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler).serve_forever()
