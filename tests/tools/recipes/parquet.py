# name: Apache Parquet (PyArrow)
# pypi: pyarrow==26.0.1 boto3==1.45.8
import base64
import os
import pathlib

import boto3
import pyarrow
import pyarrow.parquet as parquet
from pyarrow.parquet import encryption


class Kms(encryption.KmsClient):
    def __init__(self, _):
        super().__init__()
        self.kms = boto3.client("kms")

    def wrap_key(self, key, master):
        return base64.b64encode(self.kms.encrypt(KeyId=master, Plaintext=key)["CiphertextBlob"])

    def unwrap_key(self, wrapped, _):
        return self.kms.decrypt(CiphertextBlob=base64.b64decode(wrapped))["Plaintext"]


factory, connection = encryption.CryptoFactory(Kms), encryption.KmsConnectionConfig()
if pathlib.Path("kept").exists():
    opened = factory.file_decryption_properties(connection, encryption.DecryptionConfiguration())
    assert parquet.read_table("kept", decryption_properties=opened)["a"].to_pylist() == [1, 2]
key = os.environ["KEY"].rpartition(":")[2].removeprefix("key/")
config = encryption.EncryptionConfiguration(footer_key=key, column_keys={key: ["a"]})
sealed = factory.file_encryption_properties(connection, config)
parquet.write_table(pyarrow.table({"a": [1, 2]}), "kept", encryption_properties=sealed)
