"""Conditions on the target of an IAM action. The unit tests of kms-ops go through every action and key."""

import uuid

import pytest

from harness.clients import refused
from harness.identities import document, iam, keys_of, policy


@pytest.mark.parametrize("key", ["aws:ResourceTag/protected", "iam:ResourceTag/protected"])
def test_a_deny_on_the_tags_of_the_target_holds(cluster, key):
    root = iam(cluster)
    admin, protected, ordinary = (f"{name}-{uuid.uuid4().hex[:8]}" for name in ("admin", "protected", "ordinary"))
    root.create_user(UserName=admin)
    root.create_user(UserName=ordinary)
    root.create_user(UserName=protected, Tags=[{"Key": "protected", "Value": "yes"}])
    statements = [
        {"Effect": "Allow", "Action": "iam:*", "Resource": "*"},
        {"Effect": "Deny", "Action": "iam:*", "Resource": "*", "Condition": {"StringEquals": {key: "yes"}}},
    ]
    root.put_user_policy(UserName=admin, PolicyName="admin", PolicyDocument=document(statements))
    caller = iam(cluster, keys_of(root.create_access_key(UserName=admin)))
    inline = {"PolicyName": "use", "PolicyDocument": policy("kms:Decrypt")}
    # User names are matched without regard to case.
    for name in (protected, protected.upper()):
        refused(lambda name=name: caller.create_access_key(UserName=name), "AccessDenied")
        refused(lambda name=name: caller.put_user_policy(UserName=name, **inline), "AccessDenied")
    caller.create_access_key(UserName=ordinary)
    caller.put_user_policy(UserName=ordinary, **inline)
