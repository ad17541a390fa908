"""`--emulator` and `--drop-in`: suites that were written for an emulator, and the state that both sides share."""

import contextlib
import io
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import zipfile

import pytest
import urllib3
from botocore.exceptions import ClientError

from harness import programs, settings, terraform
from harness.cluster import Cluster, meridian, wait_until
from harness.encrypted_resources import Bucket, LogGroup, Parameter, Queue, Secret, Table, given
from harness.fixtures import serve
from harness.services import FAR, HOME, OTHER_ACCOUNT, Caller, allow, emulator_command, fails, policy, sse, unique
from harness.stacks import USE_KEYS, assume, deploy, key_policy, resource, trust

ACCOUNTS = {"moto": "123456789012", "ministack": "000000000000"}
RESET_PATHS = {"moto": "/moto-api/reset", "ministack": "/_ministack/reset"}


class DropIn:
    def __init__(self, cluster, emulator):
        self.cluster, self.emulator, self.account = cluster, emulator, ACCOUNTS[emulator]
        self.endpoint, self.root = cluster.gateway(), f"arn:aws:iam::{self.account}:root"
        self.caller = Caller(self.endpoint, "testing", "testing", "testing")
        self.direct = Caller(cluster.status()["services"]["emulator"], "testing")
        self.kms, self.iam = self.caller("kms"), self.caller("iam")

    def key(self, *statements):
        return self.kms.create_key(Policy=policy(allow(self.root, "*"), *statements))["KeyMetadata"]["Arn"]

    def role(self, principal):
        return self.iam.create_role(RoleName=unique(), AssumeRolePolicyDocument=trust(principal))["Role"]

    def reset(self, **headers):
        return urllib3.request("POST", self.endpoint + RESET_PATHS[self.emulator], headers=headers, timeout=120).status

    def unchecked(self):
        return self.cluster.status()["services"]["unchecked"]


@pytest.fixture(scope="module", params=["ministack", pytest.param("moto", marks=pytest.mark.slow)])
def emulator(request, binary):
    return request.param


@contextlib.contextmanager
def started(emulator, home, *flags, **variables):
    command = emulator_command(emulator, home, MOTO_IAM_LOAD_MANAGED_POLICIES="true", **variables)
    cluster = Cluster(home / "data", regions=[HOME], nodes=1)
    with contextlib.contextmanager(serve)(cluster, "--emulator", command, *flags):
        yield DropIn(cluster, emulator)


@pytest.fixture(scope="module")
def cloud(emulator, tmp_path_factory):
    with started(emulator, tmp_path_factory.mktemp("drop-in")) as cloud:
        yield cloud


def is_listening(url):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", urllib3.util.parse_url(url).port)) == 0


def test_placeholders_are_an_administrator_of_the_emulators_account(cloud):
    name, role = unique(), cloud.role(cloud.root)["Arn"]
    Queue(cloud.direct, name).create("")
    for key in ("test", "testing", "AKIAIOSFODNN7EXAMPLE"):
        caller = Caller(cloud.endpoint, key, "anything")
        assert caller("sts").get_caller_identity()["Arn"] == f"arn:aws:iam::{cloud.account}:user/meridian"
        assert Queue(caller, name).url()
        assert "assumed-role" in assume(caller, role)("sts").get_caller_identity()["Arn"]


def test_a_denial_of_a_services_call_is_explained(cloud):
    through = {"StringEquals": {"kms:ViaService": f"secretsmanager.{HOME}.amazonaws.com"}}
    key = cloud.key(allow("*", "GenerateDataKey") | {"Effect": "Deny", "Condition": through})
    with pytest.raises(ClientError):
        cloud.caller("secretsmanager").create_secret(Name=unique(), SecretString="x", KmsKeyId=key)
    target = ("--data-dir", cloud.cluster.data_dir)
    newest = json.loads(meridian("audit", "denied", "--json", *target).stdout)["events"][0]
    assert meridian("authz", "explain", newest["eventID"], *target, check=False).stdout.startswith("denied")


@pytest.mark.slow
def test_a_secret_that_is_read_as_a_parameter_obeys_its_key_and_a_wipe_leaves_nothing(binary, tmp_path):
    with started("moto", tmp_path, "--strict") as cloud:
        key, ssm = cloud.key(), cloud.caller("ssm")
        cloud.caller("secretsmanager").create_secret(Name="db", SecretString="x", KmsKeyId=key)
        request = {"Name": "/aws/reference/secretsmanager/db", "WithDecryption": True}
        assert ssm.get_parameter(**request)["Parameter"]["Value"] == "x"
        cloud.kms.disable_key(KeyId=key)
        with pytest.raises(ClientError, match="DecryptionFailure"):
            ssm.get_parameter(**request)
        cloud.caller("secretsmanager").update_secret(SecretId="db", SecretString="y", KmsKeyId=cloud.key())
        assert ssm.get_parameter(**request)["Parameter"]["Value"] == "y"
        with pytest.raises(ClientError, match="DecryptionFailure"):
            ssm.get_parameter(Name=request["Name"] + ":AWSPREVIOUS", WithDecryption=True)
        cloud.cluster.local("down", "--wipe", "--confirm", "data")
        assert not cloud.cluster.data_dir.exists()


def test_an_issued_key_is_never_a_placeholder(cloud):
    user = cloud.iam.create_user(UserName=unique())["User"]["UserName"]
    key = cloud.iam.create_access_key(UserName=user)["AccessKey"]
    caller = Caller(cloud.endpoint, key["AccessKeyId"], key["SecretAccessKey"])
    with fails("AccessDeniedException"):
        caller("kms").create_key()
    with fails("SignatureDoesNotMatch", status=403):
        Caller(cloud.endpoint, key["AccessKeyId"], "wrong")("s3").list_buckets()
    for remove in (lambda: cloud.iam.delete_access_key(UserName=user, AccessKeyId=key["AccessKeyId"]), cloud.reset):
        remove()
        with fails("UnrecognizedClientException"):
            caller("kms").list_keys()
        with fails("InvalidAccessKeyId", status=403):
            caller("s3").list_buckets()


@pytest.mark.parametrize("version", [None, "2000-01-01"])
def test_a_malformed_iam_request_is_not_repeated_as_root(cloud, version):
    user = cloud.iam.create_user(UserName=unique())["User"]["UserName"]
    key = cloud.iam.create_access_key(UserName=user)["AccessKey"]
    iam = Caller(cloud.endpoint, key["AccessKeyId"], key["SecretAccessKey"])("iam")

    def change_version(params, **_):
        params["body"] = given(**params["body"] | {"Version": version})

    iam.meta.events.register("before-call", change_version)
    with fails("InvalidAction"):
        iam.put_user_policy(UserName=user, PolicyName="all", PolicyDocument=USE_KEYS)
    assert cloud.iam.list_user_policies(UserName=user)["PolicyNames"] == []


def test_a_key_that_the_emulator_has_issued_acts_as_its_user(cloud):
    user = cloud.iam.create_user(UserName=unique())["User"]
    key = cloud.direct("iam").create_access_key(UserName=user["UserName"])["AccessKey"]["AccessKeyId"]
    deploy(cloud.caller, unique(), {"Resources": {"Queue": resource(Queue.stack_type)}})
    caller = Caller(cloud.endpoint, key)
    assert caller("sts").get_caller_identity()["Arn"] == user["Arn"]
    with fails("AccessDenied", status=403):
        caller("iam").create_user(UserName=unique())
    cloud.direct("iam").delete_access_key(UserName=user["UserName"], AccessKeyId=key)
    with fails("UnrecognizedClientException"):
        caller("kms").list_keys()


def test_keys_from_before_drop_in_outlast_a_reset(binary, tmp_path):
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    with contextlib.contextmanager(serve)(cluster):
        cluster.local("snapshot")
        caller = Caller(cluster.gateway(), "test")
        key = caller("kms").create_key()["KeyMetadata"]["Arn"]
        caller("iam").create_user(UserName="earlier")
        cluster.down()
        cluster.up("--emulator", emulator_command("ministack", tmp_path))
        cloud = DropIn(cluster, "ministack")
        assert cloud.reset() == 200
        assert cloud.kms.describe_key(KeyId=key) and cloud.iam.delete_user(UserName="earlier")


def test_a_reset_of_either_side_resets_both(cloud):
    for reset in (cloud.reset, lambda: cloud.cluster.local("reset", "--confirm", "data"), cloud.reset):
        cloud.iam.create_role(RoleName="again", AssumeRolePolicyDocument=trust(cloud.root))
        cloud.kms.create_alias(AliasName="alias/again", TargetKeyId=cloud.key())
        Table(cloud.caller, "again").create("alias/again")
        assert cloud.reset(Origin="http://example.test") == 403
        assert cloud.kms.describe_key(KeyId="alias/again")
        reset()
        assert cloud.kms.list_keys()["Keys"] == cloud.caller("dynamodb").list_tables()["TableNames"] == []


def test_a_cdk_stack_works_and_obeys_its_key(cloud):
    outputs = deploy(cloud.caller, unique(), (programs.SAMPLES / "cdk-stack.yaml").read_text())
    session = assume(cloud.caller, outputs["Role"])
    bucket, table = Bucket(session, outputs["Bucket"]), Table(session, outputs["Table"])
    for it in (bucket, table):
        it.write("written")
        assert "written" in str(it.read())
    with fails("AccessDenied", "kms:Decrypt", 403):
        Bucket(assume(cloud.caller, cloud.role(cloud.root)["Arn"]), bucket.name).read()
    cloud.kms.disable_key(KeyId=outputs["Key"])
    cloud.cluster.advance_clock("6m")
    with fails("KMS.DisabledException"):
        bucket.read()
    with fails("ValidationException", "disabled"):
        table.read()


def test_properties_that_the_emulator_drops_come_from_the_template(cloud):
    name, key = unique(), cloud.key()
    cloud.caller("ssm").put_parameter(Name=name, Type="String", Value=key)
    bucket, table, own_key = Bucket(cloud.caller, name), Table(cloud.caller, name), {"Fn::GetAtt": ["Key", "Arn"]}
    role = {"RoleName": name, "AssumeRolePolicyDocument": json.loads(trust(cloud.root))}
    resources = {
        "Key": resource("AWS::KMS::Key", KeyPolicy=json.loads(key_policy(cloud.account))),
        "Policy": resource("AWS::IAM::ManagedPolicy", PolicyDocument=json.loads(USE_KEYS)),
        "Role": resource("AWS::IAM::Role", ManagedPolicyArns=[{"Ref": "Policy"}], **role),
        "Bucket": resource(Bucket.stack_type, **bucket.properties("{{resolve:ssm:" + name + "}}")),
        "Table": resource(Table.stack_type, **table.properties(own_key)),
    }
    deploy(cloud.caller, name, {"Resources": resources})
    session = assume(cloud.caller, f"arn:aws:iam::{cloud.account}:role/{name}")
    assert session("s3").put_object(Bucket=name, Key="a")["SSEKMSKeyId"] == key
    resources["Key"]["Properties"]["Enabled"] = False
    deploy(cloud.caller, name, {"Resources": resources}, "update")
    with fails("ValidationException", "disabled"):
        table.read()


def test_the_emulator_finds_our_roles_and_keys(cloud):
    role, key, tag = cloud.role(cloud.root), cloud.key(), unique()
    cloud.kms.tag_resource(KeyId=key, Tags=[{"TagKey": tag, "TagValue": "a"}])
    found = cloud.caller("resourcegroupstaggingapi").get_resources(TagFilters=[{"Key": tag}])
    assert [it["ResourceARN"] for it in found["ResourceTagMappingList"]] == [key]
    inline = resource("AWS::IAM::Policy", PolicyName="a", PolicyDocument=json.loads(USE_KEYS), Roles=[role["RoleName"]])
    deploy(cloud.caller, unique(), {"Resources": {"Policy": inline}})
    assert assume(cloud.caller, role["Arn"])("kms").encrypt(KeyId=key, Plaintext=b"x")["KeyId"] == key


def test_the_emulators_iam_actions_and_managed_policies_remain(cloud):
    role = {"RoleName": cloud.role("ec2.amazonaws.com")["RoleName"]}
    cloud.iam.create_instance_profile(InstanceProfileName="profile")
    cloud.iam.add_role_to_instance_profile(InstanceProfileName="profile", **role)
    assert len(cloud.iam.list_instance_profiles_for_role(**role)["InstanceProfiles"]) == 1
    assert cloud.iam.create_saml_provider(Name="idp", SAMLMetadataDocument="a" * 1000)["SAMLProviderArn"]
    arn = cloud.direct("iam").list_policies(Scope="AWS")["Policies"][-1]["Arn"]
    cloud.iam.attach_role_policy(PolicyArn=arn, **role)
    assert cloud.iam.list_attached_role_policies(**role)["AttachedPolicies"][0]["PolicyArn"] == arn
    assert not [name for name in cloud.unchecked() if "not shared" in name]


# The counters outlive a test, so the next three come after the one that expects none.
def test_what_a_template_computes_and_the_emulator_may_drop_is_counted(cloud):
    queue, first, second = Queue(cloud.caller, unique()), cloud.key(), cloud.key()
    policy = cloud.iam.create_policy(PolicyName=queue.name, PolicyDocument=USE_KEYS)["Policy"]["Arn"]
    role = {"RoleName": queue.name, "AssumeRolePolicyDocument": json.loads(trust(cloud.root))}
    resources = {"Role": resource("AWS::IAM::Role", ManagedPolicyArns=[{"Fn::Select": [0, [policy]]}], **role)}
    for verb, key in (("create", first), ("update", {"Fn::Select": [0, [second]]})):
        resources["Queue"] = resource(Queue.stack_type, **queue.properties(key))
        deploy(cloud.caller, queue.name, {"Resources": resources}, verb)
    counted = {name.partition(" was not shared")[0] for name in cloud.unchecked()}
    cloud.caller("cloudformation").delete_stack(StackName=queue.name)
    assert counted >= {"a managed policy of a role", "the new key of a resource"}


def test_a_read_under_a_computed_key_is_refused_or_counted(cloud):
    queue, key = Queue(cloud.caller, unique()), cloud.key()
    for verb, expression in (("create", ""), ("update", {"Fn::Select": [0, [key]]})):
        resources = {"Queue": resource(Queue.stack_type, **queue.properties(expression))}
        deploy(cloud.caller, queue.name, {"Resources": resources}, verb)
    queue.write("secret")
    cloud.kms.disable_key(KeyId=key)
    cloud.cluster.advance_clock("6m")
    before = cloud.unchecked().get("sqs:ReceiveMessage", 0)
    # moto ignores the update of a queue's key.
    with contextlib.nullcontext() if cloud.emulator == "moto" else fails("KMS.DisabledException"):
        queue.read()
        assert cloud.unchecked().get("sqs:ReceiveMessage", 0) > before


@pytest.mark.parametrize("change", ["first key", "expression", "mapping", "another property"])
def test_an_update_to_a_computed_key_is_counted_whatever_the_old_key(cloud, change):
    def count():
        return sum(times for name, times in cloud.unchecked().items() if name.startswith("the new key of a resource"))

    def template(key, mapped, **others):
        resources = {"Queue": resource(Queue.stack_type, **queue.properties(key), **others)}
        return {"Mappings": {"Keys": {"Queue": {"Arn": mapped}}}, "Resources": resources}

    queue, first, second = Queue(cloud.caller, unique()), cloud.key(), cloud.key()
    lookup = {"Fn::FindInMap": ["Keys", "Queue", "Arn"]}
    old = {
        "first key": template("", second),
        "expression": template({"Fn::Select": [0, [first]]}, second),
        "mapping": template(lookup, first),
        "another property": template(lookup, second, DelaySeconds=1),
    }
    before = count()
    deploy(cloud.caller, queue.name, old[change])
    assert count() == before
    assert deploy(cloud.caller, queue.name, template(lookup, second), "update")["Status"] == "UPDATE_COMPLETE"
    assert count() == before + (change != "another property")


@pytest.mark.parametrize("kind", [Table, LogGroup])
def test_a_record_does_not_outlive_its_resource(cloud, kind):
    key = cloud.kms.create_key(Policy=key_policy(cloud.account))["KeyMetadata"]["Arn"]
    it = kind(cloud.caller, unique())
    deploy(cloud.caller, it.name, {"Resources": {"It": resource(kind.stack_type, **it.properties(key))}})
    kind(cloud.direct, it.name).write("secret")
    cloud.kms.disable_key(KeyId=key)
    with fails("ValidationException" if kind is Table else "InvalidParameterException"):
        it.read()
    cloud.kms.enable_key(KeyId=key)
    it = kind(cloud.caller, unique())
    it.create(key)
    cloud.kms.disable_key(KeyId=key)
    kind(cloud.direct, it.name).delete()
    kind(cloud.direct, it.name).create("")
    it.write("plain")
    assert "plain" in str(it.read())


@pytest.mark.parametrize("kind", [Bucket, Table, Queue, Secret, Parameter])
def test_what_the_emulator_has_written_itself_obeys_its_key_and_its_reader(cloud, kind):
    reader, other = (cloud.role(cloud.root)["Arn"] for _ in range(2))
    # The root cannot use it, and so cannot give the data a data key afterwards.
    key = cloud.kms.create_key(
        Policy=policy(allow(cloud.root, "Disable*", "Put*"), allow(reader, "Decrypt")),
    )["KeyMetadata"]["Arn"]
    name, before = unique(), cloud.unchecked()
    kind(cloud.direct, name).create(key)
    kind(cloud.direct, name).write("secret")
    allowed, denied = (kind(assume(cloud.caller, it), name) for it in (reader, other))
    assert "secret" in str(allowed.read())
    with pytest.raises(ClientError, match="AccessDenied"):
        denied.read()
    cloud.kms.disable_key(KeyId=key)
    with pytest.raises(ClientError, match=r"(?i)disabled|DecryptionFailure"):
        allowed.read()
    assert cloud.unchecked() == before


def test_a_message_that_the_emulator_has_written_obeys_the_key_of_its_time(cloud):
    queue, first, second, before = Queue(cloud.caller, unique()), cloud.key(), cloud.key(), cloud.unchecked()
    queue.create("")
    queue.write("plain")
    Queue(cloud.direct, queue.name).write("also plain")
    queue.change_key(first)
    cloud.kms.disable_key(KeyId=first)
    assert queue.read() == ["also plain", "plain"]
    Queue(cloud.direct, queue.name).write("secret")
    for key in (first, second, ""):
        queue.change_key(key)
        with fails("KMS.DisabledException"):
            queue.read()
    cloud.kms.enable_key(KeyId=first)
    for names in ([], ["SenderId"], ["SentTimestamp"]):
        request = {"QueueUrl": queue.url(), "VisibilityTimeout": 0, "MessageSystemAttributeNames": names}
        assert list(queue.client.receive_message(**request)["Messages"][0].get("Attributes", [])) == names
    assert cloud.unchecked() == before


# MiniStack demands a key.
@pytest.mark.parametrize("emulator", [pytest.param("moto", marks=pytest.mark.slow)], indirect=True)
def test_an_object_that_the_emulator_has_written_under_the_aws_managed_key_is_read(cloud):
    bucket = Bucket(cloud.caller, unique())
    bucket.create("")
    cloud.direct("s3").put_object(Bucket=bucket.name, Key="a", Body=b"x", ServerSideEncryption="aws:kms")
    assert bucket.read() == "x"


FUNCTION = """
import boto3
def handler(event, context):
    parameter = boto3.client("ssm").get_parameter(Name=event["name"], WithDecryption=True)["Parameter"]["Value"]
    return [parameter, boto3.client("secretsmanager").get_secret_value(SecretId=event["name"])["SecretString"]]
"""


# moto runs functions only in Docker.
@pytest.mark.parametrize("emulator", ["ministack"], indirect=True)
def test_a_function_calls_the_front_as_its_role(cloud):
    name, key, code, client = unique(), cloud.key(), io.BytesIO(), cloud.caller("lambda")
    Parameter(cloud.caller, name).create(cloud.key())
    Secret(cloud.caller, name).create(key)
    with zipfile.ZipFile(code, "w") as archive:
        archive.writestr("app.py", FUNCTION)
    role, code = cloud.role("lambda.amazonaws.com")["Arn"], {"ZipFile": code.getvalue()}
    client.create_function(
        FunctionName=name, Runtime="python3.11", Role=role, Handler="app.handler", Code=code, Timeout=50
    )

    def invoke():
        return json.load(client.invoke(FunctionName=name, Payload=json.dumps({"name": name}))["Payload"])

    assert "AccessDenied" in str(invoke())
    decrypt = policy({"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"})
    cloud.caller("iam").put_role_policy(RoleName=role.rpartition("/")[2], PolicyName="keys", PolicyDocument=decrypt)
    assert invoke() == ["first", "first"]
    cloud.kms.disable_key(KeyId=key)
    assert "DecryptionFailure" in str(invoke())
    assert not any(name.startswith("lambda:Invoke") for name in cloud.unchecked())


def test_sns_and_s3_deliver_only_under_a_key_that_allows_them(cloud):
    sns, bucket = cloud.caller("sns"), Bucket(cloud.caller, unique())
    bucket.create("")
    shared = cloud.key(*(allow(f"{name}.amazonaws.com", "GenerateDataKey", "Decrypt") for name in ("sns", "s3")))
    for key in ("alias/aws/sqs", cloud.key(), shared):
        queue, topic = Queue(cloud.caller, unique()), sns.create_topic(Name=unique())["TopicArn"]
        queue.create(key)
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue.arn())
        sns.publish(TopicArn=topic, Message="published")
        wait_until(Queue(cloud.direct, queue.name).read, "the emulator has delivered")
        assert len(queue.read()) == (key == shared)
        events = {"QueueConfigurations": [{"QueueArn": queue.arn(), "Events": ["s3:ObjectCreated:*"]}]}
        with contextlib.nullcontext() if key == shared else fails("InvalidArgument", "Unable to validate"):
            bucket.client.put_bucket_notification_configuration(Bucket=bucket.name, NotificationConfiguration=events)
    bucket.write("a")
    wait_until(lambda: "ObjectCreated" in str(queue.read()), "the event arrives")
    for change in (cloud.kms.disable_key, cloud.kms.enable_key):
        sns.publish(TopicArn=topic, Message="twice")
        change(KeyId=shared)
    wait_until(lambda: str(Queue(cloud.direct, queue.name).read()).count("twice") == 2, "the emulator has delivered")
    assert str(queue.read()).count("twice") == 1


def test_a_queue_has_only_one_kind_of_encryption(cloud):
    with fails("InvalidAttributeName", "one type"):
        both = {"KmsMasterKeyId": cloud.key(), "SqsManagedSseEnabled": "true"}
        cloud.caller("sqs").create_queue(QueueName=unique(), Attributes=both)


def test_another_account_reads_a_secret_only_under_a_shared_key(cloud):
    ours, theirs = cloud.caller("secretsmanager"), Caller(cloud.endpoint, OTHER_ACCOUNT)("secretsmanager")
    sharing = policy(allow(OTHER_ACCOUNT) | {"Action": "secretsmanager:GetSecretValue"})
    for key, expectation in (
        ({}, fails("InvalidRequestException", "default KMS")),
        ({"KmsKeyId": cloud.key()}, fails("AccessDeniedException", "KMS")),
        ({"KmsKeyId": cloud.key(allow(OTHER_ACCOUNT, "Decrypt"))}, contextlib.nullcontext()),
    ):
        arn = ours.create_secret(Name=unique(), SecretString="shared", **key)["ARN"]
        with fails("AccessDeniedException", "resource-based"):
            theirs.get_secret_value(SecretId=arn)
        ours.put_resource_policy(SecretId=arn, ResourcePolicy=sharing)
        with expectation:
            assert theirs.get_secret_value(SecretId=arn)["SecretString"] == "shared"


def test_a_region_is_added_when_a_key_is_needed_there(cloud):
    assert cloud.caller("sqs", FAR).create_queue(QueueName=unique())
    assert cloud.cluster.data_regions() == [HOME]
    assert FAR in cloud.caller("kms", FAR).create_key()["KeyMetadata"]["Arn"]
    cloud.cluster.kill(HOME)
    with pytest.raises(ClientError, match=f"{HOME} is down"):
        cloud.caller("kms", "ca-central-1").create_key()
    assert cloud.reset() == 200 and cloud.key()


def test_an_emulator_that_loses_its_state_takes_no_key_with_it(cloud):
    stack = {"Resources": {"Key": resource("AWS::KMS::Key", KeyPolicy=json.loads(key_policy(cloud.account)))}}
    key = deploy(cloud.caller, unique(), stack | {"Outputs": {"Key": {"Value": {"Ref": "Key"}}}})["Key"]
    cloud.caller("cloudformation").create_stack(StackName=unique(), TemplateBody=json.dumps(stack))
    urllib3.request("POST", cloud.direct.endpoint + RESET_PATHS[cloud.emulator], timeout=120)
    deploy(cloud.caller, unique(), stack)
    assert cloud.kms.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]


def test_an_emulator_that_loses_its_state_gets_iam_again(cloud):
    role = {"RoleName": cloud.role(cloud.root)["RoleName"]}
    for use in (cloud.iam.list_roles, cloud.caller("cloudformation").list_stacks):
        urllib3.request("POST", cloud.direct.endpoint + RESET_PATHS[cloud.emulator], timeout=120)
        use()
        assert cloud.direct("iam").get_role(**role)


def test_a_deletion_that_only_the_emulator_refuses_is_reported_and_stays_in_force(binary, tmp_path):
    with started("ministack", tmp_path, PERSIST_STATE="1", STATE_DIR=str(tmp_path / "state")) as cloud:
        role, user = cloud.role(cloud.root), {"UserName": "ann"}
        all_iam = policy({"Effect": "Allow", "Action": "iam:*", "Resource": "*"})
        cloud.iam.put_role_policy(RoleName=role["RoleName"], PolicyName="iam", PolicyDocument=all_iam)
        cloud.iam.create_user(**user)
        cloud.direct("iam").create_access_key(**user)
        assume(cloud.caller, role["Arn"])("iam").delete_user(**user)
        # The first request in a Region adopts what such an emulator may have loaded.
        cloud.caller("sqs", FAR).list_queues()
        assert cloud.iam.list_users()["Users"] == []
        assert any(name.startswith("iam:DeleteUser was not shared") for name in cloud.unchecked())


@pytest.mark.parametrize("account", [ACCOUNTS["ministack"], OTHER_ACCOUNT])
def test_the_nodes_start_beside_the_emulator_and_get_its_account(binary, tmp_path, account):
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    wait = f"until find {cluster.data_dir} -name node.pid | grep -q .; do sleep 0.05; done"
    command = emulator_command("ministack", tmp_path, MINISTACK_ACCOUNT_ID=account)
    with contextlib.contextmanager(serve)(cluster, "--emulator", shlex.join(["sh", "-c", f"{wait}; exec {command}"])):
        for endpoint in (cluster.gateway(), f"http://{cluster.nodes(HOME)[0]['api']}"):
            assert Caller(endpoint, "test")("kms").create_key()["KeyMetadata"]["AWSAccountId"] == account


def test_strict_mode_refuses_a_read_and_the_emulator_ends_with_the_cluster(binary, tmp_path):
    with started("ministack", tmp_path, "--strict") as cloud:
        bucket = Bucket(cloud.caller, unique())
        bucket.create("")
        # Meridian cannot check a key that only the emulator has.
        theirs = cloud.direct("kms").create_key()["KeyMetadata"]["Arn"]
        cloud.direct("s3").put_object(Bucket=bucket.name, Key="a", Body=b"x", **sse(theirs))
        with fails("MeridianUncheckedRead", "--strict", 403):
            bucket.read()
        cloud.cluster.down()
        assert not is_listening(cloud.direct.endpoint)
        cloud.cluster.up()
        assert is_listening(cloud.direct.endpoint)
        os.kill(cloud.cluster.status()["supervisor_pid"], signal.SIGKILL)
        wait_until(lambda: not is_listening(cloud.direct.endpoint), "the emulator has ended")


def test_an_emulator_that_cannot_work_is_explained(binary, tmp_path):
    for flags, says in (
        (["--emulator", "moto_server -p 5000"], "{port}"),
        (["--emulator", "sh -c 'echo no such module; exit 3'"], "no such module"),
        (["--emulator", str(tmp_path / "absent")], "absent"),
        (["--strict"], "--services"),
        (["--port", "5760", "--services", "http://127.0.0.1:5760"], "own port"),
    ):
        result = Cluster(tmp_path / unique()).local("up", "--detach", *flags, check=False)
        assert result.returncode and says in result.stderr, result.stderr


def test_the_port_of_an_emulator_that_is_still_starting_stays_free(binary, tmp_path):
    cluster, port = Cluster(tmp_path / "data", regions=[HOME], nodes=1), 5730
    emulator = f"http://127.0.0.1:{port + 1}"
    with contextlib.contextmanager(serve)(cluster, "--port", port, "--services", emulator):
        assert cluster.gateway().endswith(f":{port}") and not is_listening(emulator)


@pytest.mark.slow
def test_meridian_test_starts_each_run_from_the_setups_state(emulator, tmp_path):
    flags = ["--emulator", emulator_command(emulator, tmp_path), "--only", "throttle:Decrypt", "--only", "key-disabled"]
    flags += ["--setup", shlex.join(programs.python("runs_once.py", "setup"))]
    run = programs.python("runs_once.py", "run")
    result = meridian("test", *flags, "--", *run, env=programs.environment(tmp_path), check=False, timeout_s=280)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.full
def test_a_drill_starts_the_emulator(emulator, tmp_path):
    flags = ["--quick", "--nodes", "1", "--json", "--store", tmp_path / "store"]
    flags += ["--emulator", emulator_command(emulator, tmp_path)]
    for flag, action in (("--setup", "setup"), ("--probe-command", "read")):
        flags += [flag, shlex.join(programs.python("documents.py", action, "documents"))]
    # A quick drill without a check or a role cannot show these.
    flags += ["--waive", "serving,earlier-data,permissions"]
    result = meridian("drill", "region-loss", *flags, env=programs.environment(tmp_path), timeout_s=280)
    assert json.loads(result.stdout)["passed"]


@pytest.mark.full
def test_the_pytest_plugin_resets_the_emulator_between_tests(emulator, tmp_path):
    (tmp_path / "test_app.py").write_text(
        "import boto3, pytest\n"
        "@pytest.mark.parametrize('_', range(2))\n"
        "def test_app(kms_fresh, _):\n"
        f"    assert kms_fresh.account == '{ACCOUNTS[emulator]}'\n"
        "    boto3.client('secretsmanager').create_secret(Name='a', SecretString='b')\n"
    )
    env = programs.environment(tmp_path) | {"PYTHONPATH": str(settings.ROOT / "tests" / "pytest_meridian" / "src")}
    flags = [f"--meridian-binary={settings.BINARY}", f"--meridian-emulator={emulator_command(emulator, tmp_path)}"]
    subprocess.run([sys.executable, "-m", "pytest", *flags], env=env, cwd=tmp_path, check=True, timeout=280)


@pytest.mark.full
def test_opentofu_applies_and_destroys_a_role_and_a_user(cloud, tmp_path):
    (tmp_path / "main.tf").write_text((programs.SAMPLES / "iam.tf").read_text())
    env = programs.environment(tmp_path) | json.loads(cloud.cluster.local("env", "--json").stdout)
    tofu = terraform.in_folder(tmp_path, env | {"HTTP_PROXY": cloud.endpoint, "HTTPS_PROXY": cloud.endpoint})
    tofu("apply", "-auto-approve")
    cloud.iam.create_access_key(UserName="deploy")
    assert "5 destroyed" in tofu("destroy", "-auto-approve")
    with fails("NoSuchEntity", status=404):
        cloud.iam.get_user(UserName="deploy")
