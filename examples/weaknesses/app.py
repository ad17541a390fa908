"""Encrypts a file in place. It works, and it has a bug for `meridian test` to find. It needs boto3.

meridian test --seed keys.toml -- python app.py notes.txt
"""

import pathlib
import sys

import boto3
from botocore.config import Config

kms = boto3.client("kms", config=Config(retries={"total_max_attempts": 2}, read_timeout=2))
path = pathlib.Path(sys.argv[1])
text = path.read_bytes()
with path.open("wb") as file:
    file.write(kms.encrypt(KeyId="alias/notes", Plaintext=text)["CiphertextBlob"])
