# name: AWS SDK for Python (boto3)
# pypi: boto3==1.45.8
import os
import pathlib

import boto3

kms, kept = boto3.client("kms"), pathlib.Path("kept")
if kept.exists():
    assert kms.decrypt(CiphertextBlob=kept.read_bytes())["Plaintext"] == b"text"
kept.write_bytes(kms.encrypt(KeyId=os.environ["KEY"], Plaintext=b"text")["CiphertextBlob"])
