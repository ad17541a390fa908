"""Credentials of a new IAM role, for tests of a policy."""

import json
import uuid
from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError

from pytest_meridian.waiting import wait_until


def assume_new_role(client: Callable[..., Any], region: str, policy: dict[str, Any] | str) -> dict[str, str]:
    """Returns boto3's arguments for a session of a role that has only `policy`, once `region` knows both."""
    iam, name = client(region, "iam"), f"test-{uuid.uuid4().hex}"
    # As on AWS, the root cannot assume a role.
    user = iam.create_user(UserName=name)["User"]["Arn"]
    trust = {"Effect": "Allow", "Principal": {"AWS": user}, "Action": "sts:AssumeRole"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
    role = iam.create_role(RoleName=name, AssumeRolePolicyDocument=document)["Role"]["Arn"]
    document = policy if isinstance(policy, str) else json.dumps(policy)
    iam.put_role_policy(RoleName=name, PolicyName="test", PolicyDocument=document)
    # IAM changes arrive in order, so a Region that knows this key also knows the policy.
    key = iam.create_access_key(UserName=name)["AccessKey"]
    sts = client(region, "sts", **_arguments(key))

    def assume() -> Any:
        try:
            return sts.assume_role(RoleArn=role, RoleSessionName="test")["Credentials"]
        except ClientError as error:
            if error.response["Error"]["Code"] != "InvalidClientTokenId":
                raise
            return None

    session = wait_until(assume, f"{region} knows the role {name}")
    iam.delete_access_key(UserName=name, AccessKeyId=key["AccessKeyId"])
    iam.delete_user(UserName=name)
    return _arguments(session)


def _arguments(key: dict[str, Any]) -> dict[str, Any]:
    return {
        "aws_access_key_id": key["AccessKeyId"],
        "aws_secret_access_key": key["SecretAccessKey"],
        "aws_session_token": key.get("SessionToken"),
    }
