"""The `services` fixture: the records of `local up --services`, and the emulator's resources that they describe.

The emulator's state is part of the fixture, because it holds the data keys of S3 objects and SecureStrings.
"""

import contextlib
import io
import pathlib
import socket
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from typing import Any

from compat.stored.calls import Call
from compat.stored.clock import Clock
from compat.stored.content import MESSAGE, Content
from compat.stored.deployment import HOME, REPLICA
from harness import emulator, identities
from harness.cluster import wait_until
from harness.daemons import free_port
from harness.services import ACCOUNT, OTHER_ACCOUNT, allow, policy, sse

ITEM = {"id": {"S": "1"}}


@contextlib.contextmanager
def running_emulator(root: pathlib.Path, clock: Clock) -> Iterator[str]:
    """Runs MiniStack on the fixture's folder `emulator`, to which it saves its state at the end. Yields its URL."""
    emulator.install()
    home, port = root / "emulator", free_port()
    home.mkdir(exist_ok=True)
    url = f"http://127.0.0.1:{port}"
    environment = emulator.environment(home, port) | clock.environment | {"AWS_ENDPOINT_URL": url}
    environment |= {"PERSIST_STATE": "1", "STATE_DIR": "state", "S3_PERSIST": "1", "S3_DATA_DIR": "s3"}
    process = subprocess.Popen([sys.executable, "-m", "ministack"], env=environment, cwd=home)

    def is_listening() -> bool:
        assert process.poll() is None, "MiniStack has exited"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_until(is_listening, "MiniStack listens", timeout_s=180)
        yield url
        process.terminate()
        process.wait(timeout=60)
    finally:
        process.kill()
        process.wait()


class ServiceResources:
    """Creates a resource for each kind of record. Each has a key of its own, named as the subject of its calls."""

    def __init__(self, content: Content) -> None:
        self.content, self.cluster, self.client = content, content.deployment, content.deployment.client
        # Requests that succeed only while their key is enabled, each with its error otherwise. None has been sent.
        content.details["need_key"] = []
        # Requests that retire the only grant of their key. None has been sent.
        content.details["retire_grant"] = []

    def add_all(self) -> None:
        self._add_s3()
        self._add_s3_replication()
        self._add_secrets()
        self._add_parameters()
        self._add_ebs()
        self._add_rds()
        self._add_dynamodb()
        self._add_lambda()
        self._add_logs()
        self._add_sqs()
        # A table and a database become inaccessible some time after they have lost their keys.
        for name in ("inaccessible-table", "inaccessible-database"):
            self.content.kms.disable_key(KeyId=self.content.keys[name])
        self.cluster.operator("local", "clock", "advance", "3h")

    def add_pending_replication(self) -> None:
        """Stops the destination's Region, so it must be the last step."""
        self.cluster.operator("local", "stop", REPLICA)
        s3, where = self.client("s3"), {"Bucket": "source", "Key": "pending"}
        s3.put_object(**where, Body=MESSAGE, Tagging="team=ledger", **sse(self.content.key_arn("source")))
        assert s3.head_object(**where)["ReplicationStatus"] == "PENDING"

    def _add_s3(self) -> None:
        s3, bucket, disabled = self.client("s3"), {"Bucket": "files"}, "KMS.DisabledException"
        s3.create_bucket(**bucket)
        s3.put_object(**bucket, Key="a", Body=MESSAGE, Metadata={"of": "object"}, **sse(self._key("object")))
        self._read("object", "s3.get_object", disabled, **bucket, Key="a")
        upload = s3.create_multipart_upload(**bucket, Key="b", **sse(self._key("upload")))["UploadId"]
        self._needs_key("upload", "s3.upload_part", disabled, **bucket, Key="b", UploadId=upload, PartNumber=1)
        default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": self._key("bucket")}
        rule = {"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": True}
        s3.put_bucket_encryption(**bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
        s3.put_object(**bucket, Key="c", Body=MESSAGE)
        self._read("bucket", "s3.get_object", disabled, **bucket, Key="c")
        self._read("bucket", "s3.get_bucket_encryption", **bucket)
        self._needs_key("bucket", "s3.put_object", disabled, **bucket, Key="new")

    def _add_s3_replication(self) -> None:
        s3, far, iam = self.client("s3"), self.client("s3", REPLICA), self.content.iam
        trust = identities.trust({"Service": "s3.amazonaws.com"})
        role = iam.create_role(RoleName="replication", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
        iam.put_role_policy(RoleName="replication", PolicyName="kms", PolicyDocument=identities.policy("kms:*"))
        s3.create_bucket(Bucket="source")
        far.create_bucket(Bucket="destination", CreateBucketConfiguration={"LocationConstraint": REPLICA})
        for client, bucket in ((s3, "source"), (far, "destination")):
            client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        encryption = {"ReplicaKmsKeyID": self._key("destination", REPLICA)}
        rule = {
            "Status": "Enabled",
            "Prefix": "",
            "Destination": {"Bucket": "arn:aws:s3:::destination", "EncryptionConfiguration": encryption},
            "SourceSelectionCriteria": {"SseKmsEncryptedObjects": {"Status": "Enabled"}},
        }
        s3.put_bucket_replication(Bucket="source", ReplicationConfiguration={"Role": role, "Rules": [rule]})
        key = self._key("source")

        def replicate() -> bool:
            # Replication fails until the destination's Region has received the role.
            s3.put_object(Bucket="source", Key="done", Body=MESSAGE, **sse(key))
            return replication_result(s3, "done") == "COMPLETED"

        wait_until(replicate, "an object is replicated", every_s=1)
        self._read("source", "s3.get_bucket_replication", Bucket="source")
        self._read("source", "s3.get_object", Bucket="source", Key="done")
        self._read("destination", "s3.get_object", region=REPLICA, Bucket="destination", Key="done")

    def _add_secrets(self) -> None:
        secrets, secret = self.client("secretsmanager"), {"SecretId": "secret"}
        replicas = [{"Region": REPLICA, "KmsKeyId": self._key("secret replica", REPLICA)}]
        secrets.create_secret(Name="secret", SecretString="1", KmsKeyId=self._key("secret"), AddReplicaRegions=replicas)
        secrets.put_secret_value(**secret, SecretString="2")
        get = "secretsmanager.get_secret_value"
        self._read("secret replica", get, "DecryptionFailure", REPLICA, **secret)
        for stage in ("AWSCURRENT", "AWSPREVIOUS"):
            self._read("secret", get, "DecryptionFailure", **secret, VersionStage=stage)
        secrets.create_secret(
            Name="failed", SecretString="3", AddReplicaRegions=[replicas[0] | {"KmsKeyId": "alias/no"}]
        )
        self._read("secret", "secretsmanager.describe_secret", SecretId="failed")

    def _add_parameters(self) -> None:
        for tier in ("Standard", "Advanced"):
            name = f"{tier.lower()}-parameter"
            self.client("ssm").put_parameter(
                Name=name, Value=tier, Type="SecureString", Tier=tier, KeyId=self._key(name)
            )
            self._read(name, "ssm.get_parameter", "InvalidKeyId", Name=name, WithDecryption=True)
        # Only the record tells the account of this key.
        other = self.client(credentials=identities.OTHER_ROOT)
        key = other.create_key(Policy=policy(allow(identities.OTHER_ACCOUNT, "*"), allow(ACCOUNT, "*")))["KeyMetadata"]
        self.client("ssm").put_parameter(Name="shared", Value="shared", Type="SecureString", KeyId=key["Arn"])
        self._read("key of another account", "ssm.get_parameter", Name="shared", WithDecryption=True)

    def _add_ebs(self) -> None:
        ec2 = self.client("ec2")
        launch = {"ImageId": ec2.describe_images()["Images"][0]["ImageId"], "MinCount": 1, "MaxCount": 1}
        instance = ec2.run_instances(**launch)["Instances"][0]["InstanceId"]
        attachments = {}
        for name, device in (("volume", "/dev/sdf"), ("attached volume", "/dev/sdg")):
            volume = ec2.create_volume(AvailabilityZone=f"{HOME}a", Size=3, Encrypted=True, KmsKeyId=self._key(name))
            attachments[name] = {"VolumeId": volume["VolumeId"], "InstanceId": instance, "Device": device}
            self._read(name, "ec2.describe_volumes", VolumeIds=[volume["VolumeId"]])
        self._needs_key("volume", "ec2.attach_volume", "CustomerKeyHasBeenRevoked", **attachments["volume"])
        ec2.attach_volume(**attachments["attached volume"])
        self._retires_grant("attached volume", "ec2.detach_volume", **attachments["attached volume"])

        snapshot = ec2.create_snapshot(VolumeId=attachments["volume"]["VolumeId"])["SnapshotId"]
        permission = {"SnapshotId": snapshot, "Attribute": "createVolumePermission"}
        ec2.modify_snapshot_attribute(**permission, OperationType="add", UserIds=[OTHER_ACCOUNT])
        receiver = {"aws_access_key_id": OTHER_ACCOUNT, "aws_secret_access_key": "test"}
        self.content.reads.append(
            Call("volume", "describe_snapshots", {"SnapshotIds": [snapshot]}, "ec2", HOME, receiver)
        )
        absent = {"Encrypted": True, "KmsKeyId": "alias/absent"}
        failed = ec2.copy_snapshot(SourceRegion=HOME, SourceSnapshotId=snapshot, **absent)["SnapshotId"]
        self._read("volume", "ec2.describe_snapshots", SnapshotIds=[snapshot, failed])
        devices = [{"DeviceName": "/dev/sdb", "Ebs": {"VolumeSize": 2, **absent}}]
        terminated = ec2.run_instances(**launch, BlockDeviceMappings=devices)["Instances"][0]["InstanceId"]
        self.content.details["terminated_instance"] = terminated

        ec2.modify_ebs_default_kms_key_id(KmsKeyId=self._key("EBS default"))
        ec2.enable_ebs_encryption_by_default()
        self._read("EBS default", "ec2.get_ebs_default_kms_key_id")
        self._read("EBS default", "ec2.get_ebs_encryption_by_default")

    def _add_rds(self) -> None:
        rds = self.client("rds")
        options = {"DBInstanceClass": "db.t3.micro", "AllocatedStorage": 20, "Engine": "postgres"}
        options |= {"MasterUsername": "admin1", "MasterUserPassword": "password1", "StorageEncrypted": True}
        for name in ("database", "inaccessible-database"):
            rds.create_db_instance(DBInstanceIdentifier=name, KmsKeyId=self._key(name), **options)
            self._read(name, "rds.describe_db_instances", DBInstanceIdentifier=name)
        rds.create_db_snapshot(DBInstanceIdentifier="database", DBSnapshotIdentifier="snapshot")
        names: dict[str, Any] = {"DBInstanceIdentifier": "restored", "DBSnapshotIdentifier": "snapshot"}
        self._needs_key("database", "rds.restore_db_instance_from_db_snapshot", "KMSKeyNotAccessibleFault", **names)
        self._retires_grant(
            "database", "rds.delete_db_instance", DBInstanceIdentifier="database", SkipFinalSnapshot=True
        )

    def _add_dynamodb(self) -> None:
        dynamodb = self.client("dynamodb")
        for name in ("table", "inaccessible-table"):
            dynamodb.create_table(
                TableName=name,
                KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
                BillingMode="PAY_PER_REQUEST",
                SSESpecification={"Enabled": True, "SSEType": "KMS", "KMSMasterKeyId": self._key(name)},
            )
            self._read(name, "dynamodb.describe_table", TableName=name)
        dynamodb.put_item(TableName="table", Item=ITEM)
        self._read("table", "dynamodb.get_item", "ValidationException", TableName="table", Key=ITEM)
        backup = dynamodb.create_backup(TableName="table", BackupName="backup")["BackupDetails"]["BackupArn"]
        restore = {"BackupArn": backup, "TargetTableName": "restored", "SSESpecificationOverride": {"Enabled": False}}
        self._needs_key("table", "dynamodb.restore_table_from_backup", "ValidationException", **restore)
        self._retires_grant("table", "dynamodb.delete_table", TableName="table")

    def _add_lambda(self) -> None:
        code = io.BytesIO()
        with zipfile.ZipFile(code, "w") as archive:
            archive.writestr("app.py", "def run(event, context): return 1")
        self.client("lambda").create_function(
            FunctionName="function",
            Runtime="python3.12",
            Handler="app.run",
            Code={"ZipFile": code.getvalue()},
            Role=self.content.arn("role/app"),
            Environment={"Variables": {"of": "function"}},
            KMSKeyArn=self._key("function"),
            Publish=True,
        )
        for version in ("$LATEST", "1"):
            function: dict[str, Any] = {"FunctionName": "function", "Qualifier": version}
            self._read("function", "lambda.get_function_configuration", **function)
            self._needs_key("function", "lambda.invoke", "KMSDisabledException", InvocationType="DryRun", **function)
        self._retires_grant("function", "lambda.delete_function", FunctionName="function")

    def _add_logs(self) -> None:
        logs = self.client("logs")
        stream: dict[str, Any] = {"logGroupName": "group", "logStreamName": "stream"}
        key = self._key("log group", Policy=policy(allow(ACCOUNT, "*"), allow(f"logs.{HOME}.amazonaws.com", "*")))
        logs.create_log_group(logGroupName="group", kmsKeyId=key)
        logs.create_log_stream(**stream)
        now_ms = int(self.cluster.clock.now().timestamp() * 1000)
        logs.put_log_events(**stream, logEvents=[{"timestamp": now_ms, "message": "event"}])
        self._read("log group", "logs.describe_log_groups", logGroupNamePrefix="group")
        self._read("log group", "logs.get_log_events", "InvalidParameterException", **stream)

    def _add_sqs(self) -> None:
        sqs = self.client("sqs")
        url = sqs.create_queue(QueueName="queue", Attributes={"KmsMasterKeyId": self._key("message")})["QueueUrl"]
        sqs.send_message(QueueUrl=url, MessageBody="message")
        sqs.set_queue_attributes(QueueUrl=url, Attributes={"KmsMasterKeyId": self._key("queue")})
        # The queue's record is written at its first use after a change.
        sqs.send_message(QueueUrl=url, MessageBody="second message")
        self._needs_key("message", "sqs.receive_message", "KMS.DisabledException", QueueUrl=url)
        self._needs_key("queue", "sqs.send_message", "KMS.DisabledException", QueueUrl=url, MessageBody="new")

    def _key(self, name: str, region: str = HOME, **parameters: Any) -> str:
        metadata = self.client(region=region).create_key(Description=name, **parameters)["KeyMetadata"]
        self.content.keys[name] = metadata["KeyId"]
        self._read(name, "kms.list_grants", region=region, KeyId=metadata["KeyId"])
        return metadata["Arn"]

    def _read(self, key: str, action: str, error: str = "", region: str = HOME, **parameters: Any) -> None:
        """Adds a request whose response is recorded. With `error`, it also needs its key."""
        self.content.reads.append(_call(key, action, region, parameters))
        if error:
            self._needs_key(key, action, error, region, **parameters)

    def _needs_key(self, key: str, action: str, error: str, region: str = HOME, **parameters: Any) -> None:
        call = _call(key, action, region, parameters)
        call.response = {"Error": error}
        self.content.details["need_key"].append(call)

    def _retires_grant(self, key: str, action: str, **parameters: Any) -> None:
        self.content.details["retire_grant"].append(_call(key, action, HOME, parameters))


def replication_result(s3: Any, name: str) -> str | None:
    """Waits until an object of the bucket `source` is no longer pending, and returns its status."""

    def status() -> str | None:
        return s3.head_object(Bucket="source", Key=name).get("ReplicationStatus")

    wait_until(lambda: status() != "PENDING", f"the replication of `{name}` ends")
    return status()


def _call(subject: str, action: str, region: str, parameters: dict[str, Any]) -> Call:
    service, operation = action.split(".")
    return Call(subject, operation, parameters, service, region)
