# name: Tink
# pypi: tink==1.16.1 boto3==1.45.8
import os
import pathlib

import boto3
from tink import aead
from tink.integration import awskms

aead.register()
uri = f"aws-kms://{os.environ['KEY']}"
remote = awskms.new_client(boto3_client=boto3.client("kms"), key_uri=uri).get_aead(uri)
envelope, kept = aead.KmsEnvelopeAead(aead.aead_key_templates.AES256_GCM, remote), pathlib.Path("kept")
if kept.exists():
    assert envelope.decrypt(kept.read_bytes(), b"") == b"text"
kept.write_bytes(envelope.encrypt(b"text", b""))
