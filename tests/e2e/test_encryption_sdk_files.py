"""`meridian decrypt` on the kinds of message that the AWS Encryption SDK writes."""

import os
import pathlib
import subprocess
from typing import Any

import pytest
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders, models
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_encryption_sdk import CommitmentPolicy, EncryptionSDKClient
from aws_encryption_sdk.identifiers import AlgorithmSuite

from harness import javascript, public_keys, settings
from harness.clients import gateway
from harness.cluster import Cluster, meridian

# Exactly two frames of the default size.
PLAINTEXT = os.urandom(8192)
PROVIDERS = AwsCryptographicMaterialProviders(MaterialProvidersConfig())
UNSIGNED = AlgorithmSuite.AES_256_GCM_HKDF_SHA512_COMMIT_KEY


class Reader:
    """A symmetric key, and `meridian decrypt`."""

    def __init__(self, cluster: Cluster, folder: pathlib.Path):
        self.kms = gateway(cluster, settings.REGIONS[0])
        self.key = self.kms.create_key()["KeyMetadata"]["Arn"]
        self.keyring = PROVIDERS.create_aws_kms_keyring(
            models.CreateAwsKmsKeyringInput(kms_key_id=self.key, kms_client=self.kms)
        )
        self.env = cluster.env() | {"AWS_ENDPOINT_URL": cluster.gateway(), "AWS_EC2_METADATA_DISABLED": "true"}
        self.input, self.output = folder / "file.encrypted", folder / "file"

    def run(self, message: bytes, *flags: str) -> subprocess.CompletedProcess:
        self.input.write_bytes(message)
        self.output.unlink(missing_ok=True)
        any_key = [] if "--key" in flags else ["--any-key"]
        return meridian("decrypt", self.input, *any_key, *flags, env=self.env, check=False)

    def decrypt(self, message: bytes, *flags: str) -> bytes:
        result = self.run(message, *flags)
        assert result.returncode == 0, result.stderr
        return self.output.read_bytes()

    def refusal(self, message: bytes, *flags: str) -> str:
        result = self.run(message, *flags)
        assert result.returncode == 1 and not self.output.exists()
        return result.stderr


@pytest.fixture(scope="module")
def reader(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Reader:
    return Reader(cluster, tmp_path_factory.mktemp("messages"))


def encrypt(suite: AlgorithmSuite = UNSIGNED, **options: Any) -> bytes:
    policy = "REQUIRE_ENCRYPT_REQUIRE_DECRYPT" if suite.is_committing() else "FORBID_ENCRYPT_ALLOW_DECRYPT"
    client = EncryptionSDKClient(commitment_policy=CommitmentPolicy[policy])
    return client.encrypt(source=PLAINTEXT, algorithm=suite, **options)[0]


@pytest.mark.parametrize("suite", [suite for suite in AlgorithmSuite if suite.allowed], ids=lambda suite: suite.name)
def test_every_suite_decrypts_with_and_without_frames(reader: Reader, suite: AlgorithmSuite) -> None:
    flags = [] if suite.is_committing() else ["--allow-uncommitted"]
    for frame_length in (4096, 0):
        message = encrypt(suite, keyring=reader.keyring, frame_length=frame_length)
        assert reader.decrypt(message, *flags) == PLAINTEXT
        assert "it was modified" in reader.refusal(message[:-1] + bytes([message[-1] ^ 1]), *flags)
    if flags:
        assert "pass --allow-uncommitted" in reader.refusal(message)


def test_the_length_of_a_non_framed_body_is_checked(reader: Reader) -> None:
    message = encrypt(keyring=reader.keyring, frame_length=0)
    assert "truncated" in reader.refusal(message[:-1])
    before_length = message[: -(8 + len(PLAINTEXT) + 16)]
    assert "the limit is 1073741824" in reader.refusal(before_length + b"\xff" * 8)


@pytest.mark.parametrize("suite", [UNSIGNED, AlgorithmSuite.AES_256_GCM_HKDF_SHA512_COMMIT_KEY_ECDSA_P384])
def test_a_required_encryption_context_must_be_given(reader: Reader, suite: AlgorithmSuite) -> None:
    default = PROVIDERS.create_default_cryptographic_materials_manager(
        models.CreateDefaultCryptographicMaterialsManagerInput(keyring=reader.keyring)
    )
    manager = PROVIDERS.create_required_encryption_context_cmm(
        models.CreateRequiredEncryptionContextCMMInput(required_encryption_context_keys=["id"], underlying_cmm=default)
    )
    message = encrypt(suite, materials_manager=manager, encryption_context={"id": "7", "stored": "yes"})
    assert reader.decrypt(message, "--context=id=7") == PLAINTEXT
    assert reader.decrypt(message, "--context=id=7", "--context=stored=yes") == PLAINTEXT
    assert "required encryption context" in reader.refusal(message)
    assert "required encryption context" in reader.refusal(message, "--context=id=8")
    assert "does not contain stored=no" in reader.refusal(message, "--context=id=7", "--context=stored=no")


def test_the_kms_rsa_keyring_decrypts_with_either_padding(reader: Reader) -> None:
    key = reader.kms.create_key(KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT")["KeyMetadata"]["Arn"]
    pem = public_keys.pem(reader.kms.get_public_key(KeyId=key)["PublicKey"])
    for padding, context in [("RSAES_OAEP_SHA_1", {}), ("RSAES_OAEP_SHA_256", {"tenant": "blue"})]:
        keyring = PROVIDERS.create_aws_kms_rsa_keyring(
            models.CreateAwsKmsRsaKeyringInput(
                kms_key_id=key, public_key=pem, encryption_algorithm=padding, kms_client=reader.kms
            )
        )
        message = encrypt(keyring=keyring, encryption_context=context)
        assert reader.decrypt(message, "--key", key) == PLAINTEXT
    assert "encryption context" in reader.refusal(message.replace(b"blue", b"pink"))
    assert key in reader.refusal(message, "--key", reader.key)


def test_an_unsupported_keyring_is_named(reader: Reader) -> None:
    raw = PROVIDERS.create_raw_aes_keyring(
        models.CreateRawAesKeyringInput(
            key_namespace="vault", key_name="k", wrapping_key=bytes(32), wrapping_alg="ALG_AES256_GCM_IV12_TAG16"
        )
    )
    assert "a raw or custom keyring (`vault`)" in reader.refusal(encrypt(keyring=raw))
    both = PROVIDERS.create_multi_keyring(
        models.CreateMultiKeyringInput(generator=raw, child_keyrings=[reader.keyring])
    )
    assert reader.decrypt(encrypt(keyring=both)) == PLAINTEXT


@pytest.mark.slow
def test_every_suite_of_the_javascript_sdk_decrypts(reader: Reader, tmp_path: pathlib.Path) -> None:
    if reason := javascript.missing():
        pytest.skip(reason)
    javascript.install(tmp_path, javascript.SOURCES / "encryption-sdk")
    for plaintext in (b"", PLAINTEXT, PLAINTEXT + b"more"):
        (tmp_path / "data").write_bytes(plaintext)
        command = ["node", "encrypt.mjs", reader.env["AWS_ENDPOINT_URL"], reader.key, "data"]
        subprocess.run(command, cwd=tmp_path, env=reader.env, check=True, timeout=300)
        messages = [path.read_bytes() for path in tmp_path.glob("data.*")]
        assert [reader.decrypt(message, "--allow-uncommitted") for message in messages] == [plaintext] * 11
