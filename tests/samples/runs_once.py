"""Works only on the state that its setup has left: runs_once.py setup|run"""

import pathlib
import sys

import boto3

session = boto3.Session("testing", "testing", region_name="us-east-1")
secrets, saved = session.client("secretsmanager"), pathlib.Path("secret-arn")
if sys.argv[1] == "setup":
    key = session.client("kms").create_key()["KeyMetadata"]["Arn"]
    saved.write_text(secrets.create_secret(Name="token", SecretString="unused", KmsKeyId=key)["ARN"])
else:
    session.client("iam").create_user(UserName="once")
    assert secrets.get_secret_value(SecretId=saved.read_text())["SecretString"] == "unused"
    secrets.put_secret_value(SecretId="token", SecretString="used")
