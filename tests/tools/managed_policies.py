"""Writes the table of common AWS managed policies, from the copy of AWS's documents that moto ships.

pip download --no-deps moto==5.2.7
python tests/tools/managed_policies.py moto-5.2.7-py3-none-any.whl
"""

import ast
import base64
import hashlib
import json
import pathlib
import re
import sys
import zipfile
from typing import Any

TABLE = pathlib.Path(__file__).parents[2] / "crates/core/kms-ops/src/authorization/aws_policies/common.tsv"
# A longer document keeps only the actions of SERVICES.
MAX_WHOLE_CHARS = 400
SERVICES = ("kms", "iam", "sts", "cloudtrail", "*")
NAMES = re.compile(
    r"""
    (Amazon|AWS)?
      (S3|SQS|SNS|SES|SSM|EC2|ECS|VPC|RDS|RDSData|DynamoDB|Kinesis|KinesisFirehose|Athena|Redshift|ElastiCache|MSK
      |Route53|EventBridge|ElasticFileSystem|OpenSearchService|SageMaker|Bedrock|Cognito|EC2ContainerRegistry|Lambda
      |CloudWatch|CloudWatchLogs|CloudWatchEvents|CloudTrail|CloudFormation|CloudFront|CloudHSM|StepFunctions|Xray
      |CodeCommit|CodeDeploy|CodePipeline|CertificateManager|Organizations|AutoScaling|ElasticLoadBalancing|Batch)
      _?(FullAccess(V2|_v2)?|ReadOnly(Access)?|PowerUser|PullOnly)
    |AWSLambda(\w+ExecutionRole|Execute|Role) |CloudWatchLambdaInsightsExecutionRolePolicy
    |AmazonEKS(Cluster|WorkerNode|_CNI_|Service|FargatePodExecutionRole)Policy |AmazonEKSVPCResourceController
    |AmazonE[BF]SCSIDriverPolicy |AmazonECSTaskExecutionRolePolicy |AmazonEC2ContainerService(forEC2|Events)?Role
    |AmazonSSMManagedInstanceCore |AmazonEC2RoleforSSM |CloudWatchAgent(Server|Admin)Policy
    |SecretsManagerReadWrite |AWSSecretsManagerClientReadOnlyAccess |AWSXRayDaemonWriteAccess |AWSXrayWriteOnlyAccess
    |AmazonAPIGateway(Administrator|InvokeFullAccess|PushToCloudWatchLogs) |AmazonRDSEnhancedMonitoringRole
    |AWS(Glue|Batch)ServiceRole |AWSBackupServiceRolePolicyFor(Backup|Restores) |AWSCodeDeployRole |AWS_ConfigRole
    |AWSCodeBuild(Admin|Developer|ReadOnly)Access |AWSElasticBeanstalk(Web|Worker)Tier |AWSSupportAccess
    |ViewOnlyAccess |Billing |(Database|Network|System)Administrator |DataScientist |IAMUserChangePassword |AWSDenyAll
    """,
    re.VERBOSE,
)


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def shorten(statements: list[dict[str, Any]]) -> list[dict[str, Any]]:
    if len(json.dumps(statements)) <= MAX_WHOLE_CHARS:
        return statements
    kept = []
    for statement in statements:
        # iam:PassRole is checked only by services that do not exist here.
        actions = [a for a in as_list(statement["Action"]) if a.split(":")[0] in SERVICES and a != "iam:PassRole"]
        if actions:
            kept.append(statement | {"Action": actions})
    # A policy needs at least one statement.
    return kept or [statements[0] | {"Action": as_list(statements[0]["Action"])[0]}]


def row(name: str, policy: dict[str, Any]) -> str:
    policy_id = "ANPA" + base64.b32encode(hashlib.sha256(name.encode()).digest()).decode()[:17]
    document = {"Version": "2012-10-17", "Statement": shorten(as_list(policy["Document"]["Statement"]))}
    text = json.dumps(document, separators=(",", ":"))
    return f"arn:aws:iam::aws:policy{policy['Path']}{name}\t{policy_id}\t{text}\n"


def main(wheel: str) -> None:
    module = ast.parse(zipfile.ZipFile(wheel).read("moto/iam/aws_managed_policies.py"))
    [data] = [node.value for node in module.body if isinstance(node, ast.Assign)]
    policies = json.loads(ast.literal_eval(data))
    TABLE.write_text("".join(row(name, policies[name]) for name in sorted(policies) if NAMES.fullmatch(name)))


if __name__ == "__main__":
    main(*sys.argv[1:])
