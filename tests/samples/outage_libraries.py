"""The records of outage_service.py, as client-side encryption libraries write them.

Each library is imported by the class that uses it, because loading all of them would slow every start.
"""

import os
import pathlib
import socket
import ssl
import urllib.parse
from typing import Any

from outage_service import HOME, REGIONS, TABLE, Records, create_table

TEXT = b"one record"


class LibraryRecords(Records):
    def is_outage(self, error: Exception) -> bool:
        """These libraries wrap the errors of their clients."""
        return True

    def key(self, region: str) -> str:
        return str(self.service.settings["keys"][region])


class Keyring(LibraryRecords):
    """The Encryption SDK, with one KMS keyring for each Region."""

    def is_outage(self, error: Exception) -> bool:
        return "No Encrypted Data Keys found to match" not in repr(error)

    def keyring(self, providers: Any, region: str) -> Any:
        from aws_cryptographic_material_providers.mpl import models

        key = {"kms_key_id": self.key(region), "kms_client": self.service.client("kms", region)}
        if self.service.design.at_home == "strict-keyring" and region == HOME:
            return providers.create_aws_kms_keyring(models.CreateAwsKmsKeyringInput(**key))
        return providers.create_aws_kms_mrk_keyring(models.CreateAwsKmsMrkKeyringInput(**key))

    def call(self, region: str, operation: str, source: bytes) -> bytes:
        import aws_encryption_sdk
        from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders
        from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig

        if region not in self.cache:
            self.cache[region] = 0, self.keyring(AwsCryptographicMaterialProviders(MaterialProvidersConfig()), region)
        client = aws_encryption_sdk.EncryptionSDKClient()
        suite = os.environ.get("SUITE") if operation == "encrypt" else None
        options = {"algorithm": aws_encryption_sdk.Algorithm[suite]} if suite else {}
        return bytes(getattr(client, operation)(source=source, keyring=self.cache[region][1], **options)[0])

    def write(self, region: str, name: str) -> None:
        self.service.put(region, name, self.call(region, "encrypt", TEXT))

    def read(self, region: str, name: str) -> None:
        assert self.call(region, "decrypt", self.service.get(region, name)) == TEXT


class Hierarchical(Keyring):
    """The Encryption SDK, with branch keys in a DynamoDB table."""

    def key_store(self, region: str) -> Any:
        from aws_cryptographic_material_providers.keystore import KeyStore
        from aws_cryptographic_material_providers.keystore.config import KeyStoreConfig
        from aws_cryptographic_material_providers.keystore.models import KMSConfigurationKmsMRKeyArn

        config = KeyStoreConfig(
            ddb_client=self.service.client("dynamodb", self.service.design.place("key-store", region)),
            ddb_table_name="branch-keys",
            logical_key_store_name="branch-keys",
            kms_client=self.service.client("kms", region),
            kms_configuration=KMSConfigurationKmsMRKeyArn(self.key(region)),
        )
        return KeyStore(config)

    def prepare(self) -> None:
        from aws_cryptographic_material_providers.keystore.models import CreateKeyInput

        keys = {"branch-key-id": "HASH", "type": "RANGE"}
        create_table(self.service.session, "branch-keys", keys, is_global=self.service.design.at_home != "key-store")
        self.key_store(HOME).create_key(CreateKeyInput(branch_key_identifier="main", encryption_context={"a": "b"}))

    def keyring(self, providers: Any, region: str) -> Any:
        from aws_cryptographic_material_providers.mpl.models import CreateAwsKmsHierarchicalKeyringInput

        store, ttl_s = self.key_store(region), int(self.service.design.cache_s)
        settings = CreateAwsKmsHierarchicalKeyringInput(key_store=store, branch_key_id="main", ttl_seconds=ttl_s)
        return providers.create_aws_kms_hierarchical_keyring(settings)


class S3Client(LibraryRecords):
    def client(self, region: str) -> Any:
        from s3_encryption import S3EncryptionClient, S3EncryptionClientConfig
        from s3_encryption.materials.kms_keyring import KmsKeyring

        if region not in self.cache:
            config = S3EncryptionClientConfig(keyring=KmsKeyring(self.service.client("kms", region), self.key(region)))
            self.cache[region] = 0, S3EncryptionClient(self.service.client("s3", region), config)
        return self.cache[region][1]

    def write(self, region: str, name: str) -> None:
        self.client(region).put_object(Bucket=region, Key=name, Body=TEXT)

    def read(self, region: str, name: str) -> None:
        assert self.client(region).get_object(Bucket=region, Key=name)["Body"].read() == TEXT


class DynamoDbClient(LibraryRecords):
    def client(self, region: str) -> Any:
        from dynamodb_encryption_sdk.encrypted.client import EncryptedClient
        from dynamodb_encryption_sdk.material_providers.aws_kms import AwsKmsCryptographicMaterialsProvider

        if region not in self.cache:
            clients = {region: self.service.client("kms", region)}
            provider = AwsKmsCryptographicMaterialsProvider(key_id=self.key(region))
            # The provider has no public way to take a client with timeouts.
            provider._regional_clients.update(clients)
            self.cache[region] = 0, EncryptedClient(self.service.client("dynamodb", region), provider)
        return self.cache[region][1]

    def write(self, region: str, name: str) -> None:
        self.client(region).put_item(TableName=TABLE, Item={"name": {"S": name}, "text": {"B": TEXT}})

    def read(self, region: str, name: str) -> None:
        assert self.client(region).get_item(TableName=TABLE, Key={"name": {"S": name}})["Item"]["text"]["B"] == TEXT


class MongoDb(LibraryRecords):
    """Explicit field encryption by libmongocrypt. Each Region has a key vault, with the same data key."""

    def encrypter(self, region: str) -> Any:
        import bson
        from pymongocrypt.mongocrypt import MongoCryptOptions
        from pymongocrypt.state_machine import MongoCryptCallback
        from pymongocrypt.synchronous.explicit_encrypter import ExplicitEncrypter

        file = pathlib.Path(f"{self.service.design.place('key-store', region)}.vault")

        class KeyVault(MongoCryptCallback):  # type: ignore[misc]
            def kms_request(self, request: Any) -> None:
                host, port = request.endpoint.rsplit(":", 1)
                tls = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
                with (
                    socket.create_connection(("127.0.0.1", int(port)), timeout=1.5 if region == HOME else 3) as plain,
                    tls.wrap_socket(plain, server_hostname=host) as stream,
                ):
                    stream.sendall(request.message)
                    while request.bytes_needed > 0:
                        request.feed(stream.recv(request.bytes_needed))

            def insert_data_key(self, key: bytes) -> Any:
                file.write_bytes(bson.encode(bson.decode(key) | {"_id": bson.Binary(bytes(16), 4)}))
                return bson.Binary(bytes(16), 4)

            def fetch_keys(self, _: bytes) -> list[bytes]:
                return [file.read_bytes()]

            bson_encode = staticmethod(bson.encode)
            collection_info = mark_command = close = None

        keys = self.service.session.get_credentials()
        providers = {"aws": {"accessKeyId": keys.access_key, "secretAccessKey": keys.secret_key}}
        if region not in self.cache:
            options = MongoCryptOptions(providers, key_expiration_ms=int(self.service.design.cache_s * 1000))
            self.cache[region] = 0, ExplicitEncrypter(KeyVault(), options)
        return self.cache[region][1]

    def prepare(self) -> None:
        port, material = urllib.parse.urlsplit(os.environ["AWS_ENDPOINT_URL_KMS"]).port, os.urandom(96)
        for region in {self.service.design.place("key-store", it) for it in REGIONS}:
            master = {"region": region, "key": self.key(region), "endpoint": f"kms.localhost:{port}"}
            self.encrypter(region).create_data_key("aws", master, key_material=material)

    def write(self, region: str, name: str) -> None:
        import bson

        algorithm = "AEAD_AES_256_CBC_HMAC_SHA_512-Random"
        self.service.put(region, name, self.encrypter(region).encrypt(bson.encode({"v": TEXT}), algorithm, bytes(16)))

    def read(self, region: str, name: str) -> None:
        assert TEXT in self.encrypter(region).decrypt(self.service.get(region, name))


RECORDS = {
    "hierarchical": Hierarchical,
    "keyring": Keyring,
    "s3-client": S3Client,
    "dynamodb-client": DynamoDbClient,
    "mongodb": MongoDb,
}
