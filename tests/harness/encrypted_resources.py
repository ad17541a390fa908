"""Resources that can have a KMS key, behind one interface. An empty key means none."""

import abc
import time
from typing import Any

from harness.services import Caller


class Resource(abc.ABC):
    service: str
    stack_type = ""

    def __init__(self, caller: Caller, name: str):
        self.client, self.name = caller(self.service), name

    @abc.abstractmethod
    def create(self, key: str) -> None: ...

    @abc.abstractmethod
    def change_key(self, key: str) -> None: ...

    @abc.abstractmethod
    def write(self, text: str) -> None: ...

    @abc.abstractmethod
    def read(self) -> Any: ...

    @abc.abstractmethod
    def delete(self) -> None: ...

    def properties(self, key: Any) -> dict[str, Any]:
        """Returns the resource's properties in a template."""
        raise NotImplementedError


def given(**members: Any) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value}


class Bucket(Resource):
    service, stack_type = "s3", "AWS::S3::Bucket"

    def create(self, key: str) -> None:
        self.client.create_bucket(Bucket=self.name)
        self.change_key(key)

    def change_key(self, key: str) -> None:
        rules = [{"ApplyServerSideEncryptionByDefault": self.default(key)}]
        self.client.put_bucket_encryption(Bucket=self.name, ServerSideEncryptionConfiguration={"Rules": rules})

    def write(self, text: str) -> None:
        self.client.put_object(Bucket=self.name, Key="a", Body=text.encode())

    def read(self) -> Any:
        return self.client.get_object(Bucket=self.name, Key="a")["Body"].read().decode()

    def empty(self) -> None:
        self.client.delete_object(Bucket=self.name, Key="a")

    def delete(self) -> None:
        self.empty()
        self.client.delete_bucket(Bucket=self.name)

    def properties(self, key: Any) -> dict[str, Any]:
        rules = [{"ServerSideEncryptionByDefault": self.default(key)}]
        return {"BucketName": self.name, "BucketEncryption": {"ServerSideEncryptionConfiguration": rules}}

    def default(self, key: Any) -> dict[str, Any]:
        return given(SSEAlgorithm="aws:kms" if key else "AES256", KMSMasterKeyID=key)


class Table(Resource):
    service, stack_type = "dynamodb", "AWS::DynamoDB::Table"

    def create(self, key: str) -> None:
        self.client.create_table(**self.properties(key, "Enabled"))

    def change_key(self, key: str) -> None:
        encryption = self.properties(key, "Enabled")["SSESpecification"]
        self.client.update_table(TableName=self.name, SSESpecification=encryption)

    def write(self, text: str) -> None:
        self.client.put_item(TableName=self.name, Item={"id": {"S": "a"}, "text": {"S": text}})

    def read(self) -> Any:
        return self.client.get_item(TableName=self.name, Key={"id": {"S": "a"}}).get("Item")

    def delete(self) -> None:
        self.client.delete_table(TableName=self.name)

    def properties(self, key: Any, switch: str = "SSEEnabled") -> dict[str, Any]:
        return given(
            TableName=self.name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            SSESpecification=key and {switch: True, "SSEType": "KMS", "KMSMasterKeyId": key},
        )


class LogGroup(Resource):
    service, stack_type = "logs", "AWS::Logs::LogGroup"

    def create(self, key: str) -> None:
        self.client.create_log_group(**given(logGroupName=self.name, kmsKeyId=key))

    def change_key(self, key: str) -> None:
        self.client.associate_kms_key(logGroupName=self.name, kmsKeyId=key)

    def write(self, text: str) -> None:
        stream = {"logGroupName": self.name, "logStreamName": text}
        self.client.create_log_stream(**stream)
        self.client.put_log_events(**stream, logEvents=[{"timestamp": int(time.time() * 1000), "message": text}])

    def read(self) -> Any:
        return sorted(it["message"] for it in self.client.filter_log_events(logGroupName=self.name)["events"])

    def delete(self) -> None:
        self.client.delete_log_group(logGroupName=self.name)

    def properties(self, key: Any) -> dict[str, Any]:
        return given(LogGroupName=self.name, KmsKeyId=key)


class Queue(Resource):
    service, stack_type = "sqs", "AWS::SQS::Queue"

    def create(self, key: str) -> None:
        self.client.create_queue(**given(QueueName=self.name, Attributes=given(KmsMasterKeyId=key)))

    def change_key(self, key: str) -> None:
        self.client.set_queue_attributes(QueueUrl=self.url(), Attributes={"KmsMasterKeyId": key})

    def write(self, text: str) -> None:
        self.client.send_message(QueueUrl=self.url(), MessageBody=text)

    def read(self) -> Any:
        received = self.client.receive_message(QueueUrl=self.url(), MaxNumberOfMessages=10, VisibilityTimeout=0)
        return sorted({it["Body"] for it in received.get("Messages", [])})

    def delete(self) -> None:
        self.client.delete_queue(QueueUrl=self.url())

    def properties(self, key: Any) -> dict[str, Any]:
        return given(QueueName=self.name, KmsMasterKeyId=key)

    def url(self) -> str:
        return self.client.get_queue_url(QueueName=self.name)["QueueUrl"]

    def arn(self) -> str:
        return self.client.get_queue_attributes(QueueUrl=self.url(), AttributeNames=["All"])["Attributes"]["QueueArn"]


class Secret(Resource):
    service, stack_type = "secretsmanager", "AWS::SecretsManager::Secret"

    def create(self, key: str) -> None:
        self.client.create_secret(**self.properties(key))

    def change_key(self, key: str) -> None:
        self.client.update_secret(SecretId=self.name, KmsKeyId=key)

    def write(self, text: str) -> None:
        self.client.put_secret_value(SecretId=self.name, SecretString=text)

    def read(self) -> Any:
        return self.client.get_secret_value(SecretId=self.name)["SecretString"]

    def delete(self) -> None:
        self.client.delete_secret(SecretId=self.name, ForceDeleteWithoutRecovery=True)

    def properties(self, key: Any) -> dict[str, Any]:
        return given(Name=self.name, SecretString="first", KmsKeyId=key)


class Parameter(Resource):
    service = "ssm"

    def create(self, key: str, text: str = "first", overwrite: bool = False) -> None:
        self.client.put_parameter(
            Type="SecureString", **given(Name=self.name, Value=text, KeyId=key, Overwrite=overwrite)
        )

    def change_key(self, key: str) -> None:
        self.client.get_parameter(Name=self.name)
        self.create(key, overwrite=True)

    def write(self, text: str) -> None:
        self.client.get_parameter(Name=self.name)
        key = self.client.get_parameter_history(Name=self.name)["Parameters"][-1].get("KeyId", "")
        self.create(key, text, overwrite=True)

    def read(self) -> Any:
        return self.client.get_parameter(Name=self.name, WithDecryption=True)["Parameter"]["Value"]

    def delete(self) -> None:
        self.client.delete_parameter(Name=self.name)


KINDS: list[type[Resource]] = [Bucket, Table, LogGroup, Queue, Secret, Parameter]
