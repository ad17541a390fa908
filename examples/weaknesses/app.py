"""A small program with KMS weaknesses for `meridian test` to find. It needs boto3.

meridian test -- python examples/weaknesses/app.py
"""

import boto3
from botocore.config import Config

kms = boto3.client("kms", config=Config(retries={"total_max_attempts": 2}, read_timeout=2))
key = kms.create_key()["KeyMetadata"]["KeyId"]
ciphertext = kms.encrypt(KeyId=key, Plaintext=b"hello")["CiphertextBlob"]
print(f"encrypted to {len(ciphertext)} bytes")
