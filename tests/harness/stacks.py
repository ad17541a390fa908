"""CloudFormation stacks in an emulator."""

import json
from typing import Any

from harness.cluster import wait_until
from harness.services import HOME, Caller, allow, policy


def key_policy(account: str) -> str:
    return policy(allow(f"arn:aws:iam::{account}:root", "*"), allow(f"logs.{HOME}.amazonaws.com", "*"))


def trust(principal: str) -> str:
    kind = "Service" if principal.endswith(".com") else "AWS"
    return policy({"Effect": "Allow", "Principal": {kind: principal}, "Action": "sts:AssumeRole"})


USE_KEYS = policy({"Effect": "Allow", "Action": "kms:*", "Resource": "*"})


def resource(kind: str, **properties: Any) -> dict[str, Any]:
    return {"Type": kind, "Properties": properties}


def deploy(caller: Caller, name: str, template: dict | str, verb: str = "create") -> dict[str, str]:
    """Returns the stack's outputs, and its `Status`."""
    body = template if isinstance(template, str) else json.dumps(template)
    call = getattr(caller("cloudformation"), f"{verb}_stack")
    return settled(caller, call(StackName=name, TemplateBody=body, Capabilities=["CAPABILITY_NAMED_IAM"])["StackId"])


def destroy(caller: Caller, name: str) -> str:
    stack = caller("cloudformation").describe_stacks(StackName=name)["Stacks"][0]["StackId"]
    caller("cloudformation").delete_stack(StackName=name)
    return settled(caller, stack)["Status"]


def settled(caller: Caller, stack: str) -> dict[str, str]:
    def describe() -> dict[str, Any]:
        return caller("cloudformation").describe_stacks(StackName=stack)["Stacks"][0]

    wait_until(lambda: not describe()["StackStatus"].endswith("IN_PROGRESS"), f"{stack} is done")
    found = describe()
    return {"Status": found["StackStatus"]} | {it["OutputKey"]: it["OutputValue"] for it in found.get("Outputs", [])}


def assume(caller: Caller, role: str) -> Caller:
    issued = caller("sts").assume_role(RoleArn=role, RoleSessionName="test")["Credentials"]
    return type(caller)(caller.endpoint, issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])
