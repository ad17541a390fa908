# name: AWS Encryption SDK for Python
# pypi: aws-encryption-sdk==4.0.7 aws-cryptographic-material-providers==1.11.3 six==1.17.0
import os
import pathlib

import aws_encryption_sdk
import boto3
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_cryptographic_material_providers.mpl.models import CreateAwsKmsDiscoveryKeyringInput, CreateAwsKmsKeyringInput

providers = AwsCryptographicMaterialProviders(config=MaterialProvidersConfig())
asked = CreateAwsKmsKeyringInput(kms_key_id=os.environ["KEY"], kms_client=boto3.client("kms"))
keyring = providers.create_aws_kms_keyring(input=asked)
client, kept = aws_encryption_sdk.EncryptionSDKClient(), pathlib.Path("kept")
if kept.exists():
    any_key = providers.create_aws_kms_discovery_keyring(CreateAwsKmsDiscoveryKeyringInput(kms_client=asked.kms_client))
    assert client.decrypt(source=kept.read_bytes(), keyring=any_key)[0] == b"text"
kept.write_bytes(client.encrypt(source=b"text", keyring=keyring)[0])
