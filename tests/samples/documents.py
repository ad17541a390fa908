"""Keeps a document in a replicated bucket: documents.py setup|read|read-primary BUCKET"""

import json
import sys
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

HOME, FAR = "us-east-1", "eu-west-1"


def client(service: str, region: str) -> Any:
    return boto3.client(service, region, config=Config(retries={"total_max_attempts": 1}, read_timeout=20))


def policy(**statement: Any) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def setup(bucket: str) -> None:
    iam, home, far, replica = client("iam", HOME), client("s3", HOME), client("s3", FAR), f"{bucket}-replica"
    trust = policy(Principal={"Service": "s3.amazonaws.com"}, Action="sts:AssumeRole")
    role = iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    permissions = policy(Action=["kms:Decrypt", "kms:Encrypt"], Resource="*")
    iam.put_role_policy(RoleName=bucket, PolicyName="kms", PolicyDocument=permissions)
    home_key, far_key = (client("kms", region).create_key()["KeyMetadata"]["Arn"] for region in (HOME, FAR))
    home.create_bucket(Bucket=bucket)
    far.create_bucket(Bucket=replica, CreateBucketConfiguration={"LocationConstraint": FAR})
    for s3, name in ((home, bucket), (far, replica)):
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    rule = {
        "Status": "Enabled",
        "Prefix": "",
        "SourceSelectionCriteria": {"SseKmsEncryptedObjects": {"Status": "Enabled"}},
        "Destination": {"Bucket": f"arn:aws:s3:::{replica}", "EncryptionConfiguration": {"ReplicaKmsKeyID": far_key}},
    }
    home.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": role, "Rules": [rule]})
    home.put_object(Bucket=bucket, Key="document", Body=b"text", ServerSideEncryption="aws:kms", SSEKMSKeyId=home_key)
    far.get_waiter("object_exists").wait(Bucket=replica, Key="document")


def read(region: str, bucket: str) -> None:
    assert client("s3", region).get_object(Bucket=bucket, Key="document")["Body"].read() == b"text"


def main(action: str, bucket: str) -> None:
    if action == "setup":
        setup(bucket)
        return
    try:
        read(HOME, bucket)
    except (BotoCoreError, ClientError):
        if action == "read-primary":
            raise
        read(FAR, f"{bucket}-replica")


if __name__ == "__main__":
    main(*sys.argv[1:])
