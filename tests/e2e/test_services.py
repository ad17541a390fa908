"""The services of moto and MiniStack obey their keys as those of AWS do."""

import base64
import contextlib
import functools
import io
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest

from harness.cluster import meridian, wait_until
from harness.key_stop import confirmed
from harness.services import ACCOUNT, FAR, HOME, OTHER_ACCOUNT, Caller, Cloud, allow, fails, policy, sse, start, unique

RELAYED = "(Service: AWSKMS; Status Code: 400; Error Code: "
ZONE = f"{HOME}a"


@pytest.fixture(scope="module", params=["ministack", pytest.param("moto", marks=pytest.mark.slow)])
def cloud(request: Any, binary: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cloud]:
    yield from start(request.param, tmp_path_factory.mktemp("services"))


def via(service: str, context: dict[str, str]) -> dict[str, str]:
    pairs = {f"kms:EncryptionContext:{name}": value for name, value in context.items()}
    return {"kms:ViaService": f"{service}.{HOME}.amazonaws.com", **pairs}


class TestS3:
    def test_unusable_keys_are_refused_and_nothing_is_stored(self, cloud: Cloud) -> None:
        s3, bucket = cloud.ann("s3"), cloud.bucket()
        s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
        errors: dict[str, tuple] = {
            "disabled": ("KMS.DisabledException", "is disabled"),
            "pending": ("KMS.KMSInvalidStateException", "pending deletion"),
            "absent": ("KMS.NotFoundException",),
            "far": ("KMS.NotFoundException", f"Invalid arn {FAR}"),
            "asymmetric": ("KMS.InvalidKeyUsageException",),
            "denied": ("AccessDenied", "kms:GenerateDataKey", 403),
        }
        for reason, key in cloud.bad_keys.items():
            with fails(*errors[reason]):
                s3.put_object(Bucket=bucket, Key="a", Body=bytes(200_000), **sse(key))
            with fails(*errors[reason]):
                s3.copy_object(Bucket=bucket, Key="a", CopySource=f"{bucket}/plain", **sse(key))
            with fails(*errors[reason]):
                s3.create_multipart_upload(Bucket=bucket, Key="a", **sse(key))
        assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 1

    def test_only_one_team_reads_its_bucket_and_the_audit_log_says_who(self, cloud: Cloud) -> None:
        name = "q 1/ü+%41.csv"
        key = cloud.key(allow(cloud.ann.arn, "GenerateDataKey", "Decrypt", when=via("s3", {"team": "payments"})))
        cloud.kms.create_alias(AliasName="alias/payments", TargetKeyId=key)
        where = {"Bucket": cloud.bucket("alias/payments"), "Key": name}
        ann, bob = cloud.ann("s3"), cloud.user()("s3")
        context = base64.b64encode(b'{"team": "payments"}').decode()
        written = ann.put_object(**where, Body=b"x", Metadata={"a": "b"}, SSEKMSEncryptionContext=context)
        read = ann.get_object(**where)
        assert (read["Body"].read(), read["Metadata"]) == (b"x", {"a": "b"})
        assert written["SSEKMSKeyId"] == bob.head_object(**where)["SSEKMSKeyId"] == key
        for options in ({}, {"Range": "bytes=0-0"}):
            with fails("AccessDenied", "kms:Decrypt", 403):
                bob.get_object(**where, **options)
        with fails("403", status=403):
            bob.head_object(**where, ChecksumMode="ENABLED")
        with fails("AccessDenied", status=403):
            bob.get_object_attributes(**where, ObjectAttributes=["ETag"])
        who = meridian("audit", "who", key, "--data-dir", cloud.cluster.data_dir).stdout
        for part in (cloud.ann.arn.split(":")[-1], "through s3.amazonaws.com", f"{where['Bucket']}/{name}"):
            assert part in who

    def test_each_version_and_each_copy_has_its_own_key(self, cloud: Cloud) -> None:
        s3, bucket, first, second = cloud.root("s3"), cloud.bucket(), cloud.key(), cloud.key()
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        old = s3.put_object(Bucket=bucket, Key="a", Body=b"x", Metadata={"a": "b"}, ContentType="a/b", **sse(first))
        source = {"Bucket": bucket, "Key": "a", "VersionId": old["VersionId"]}
        s3.copy_object(Bucket=bucket, Key="a", CopySource=source, **sse(second))
        s3.copy_object(Bucket=bucket, Key="plain", CopySource=source)
        cloud.kms.disable_key(KeyId=first)
        for name, key in (("a", second), ("plain", None)):
            copy = s3.get_object(Bucket=bucket, Key=name)
            assert (copy.get("SSEKMSKeyId"), copy["Metadata"], copy["ContentType"]) == (key, {"a": "b"}, "a/b")
        with fails("KMS.DisabledException"):
            s3.get_object(**source)
        with fails("KMS.DisabledException"):
            s3.copy_object(Bucket=bucket, Key="b", CopySource=source)

    def test_parts_and_the_checksum_of_an_upload_need_decrypt(self, cloud: Cloud) -> None:
        root, ann = cloud.root("s3"), cloud.ann("s3")
        where = {"Bucket": cloud.bucket(cloud.key(allow(cloud.ann.arn, "GenerateDataKey"))), "Key": "a"}
        upload = where | {"UploadId": ann.create_multipart_upload(**where, ChecksumAlgorithm="CRC32")["UploadId"]}
        with fails("AccessDenied", "kms:Decrypt", 403):
            ann.upload_part(**upload, PartNumber=1, Body=b"x")
        tag = root.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
        part = {"PartNumber": 1, "ETag": tag, "ChecksumCRC32": "jNwWgw=="}
        ann.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        read = root.get_object(**where, ChecksumMode="ENABLED")
        assert read["Body"].read() == b"x" and "ChecksumCRC32" not in read
        with fails("AccessDenied", status=403):
            ann.get_object(**where)

    def test_aws_managed_keys_serve_one_account_and_owned_keys_cause_no_call(self, cloud: Cloud) -> None:
        s3, where = cloud.ann("s3"), {"Bucket": cloud.bucket(), "Key": "a"}
        key = s3.put_object(**where, ServerSideEncryption="aws:kms")["SSEKMSKeyId"]
        assert key == s3.get_object(**where)["SSEKMSKeyId"] == cloud.managed_key("s3")
        with fails("AccessDenied", "kms:GenerateDataKey", 403):
            cloud.other("s3").put_object(**where, **sse(key))
        before = cloud.cluster.local("calls", "--json").stdout
        s3.put_object(**where, ServerSideEncryption="AES256")
        assert s3.get_object(**where)["ServerSideEncryption"] == "AES256"
        assert cloud.cluster.local("calls", "--json").stdout == before

    @staticmethod
    def replicated_buckets(cloud: Cloud, keys: dict[str, str | None]) -> tuple[str, str]:
        """`keys` has the replica key of each prefix."""
        source, target = cloud.bucket(cloud.key()), cloud.bucket(region=FAR)
        rules = []
        for prefix, key in keys.items():
            rule: dict = {"Status": "Enabled", "Prefix": prefix, "Destination": {"Bucket": f"arn:aws:s3:::{target}"}}
            if key:
                rule["Destination"]["EncryptionConfiguration"] = {"ReplicaKmsKeyID": key}
                rule["SourceSelectionCriteria"] = {"SseKmsEncryptedObjects": {"Status": "Enabled"}}
            rules.append(rule)
        s3 = cloud.root("s3")
        for bucket in (source, target):
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        configuration = {"Role": cloud.role({"Service": "s3.amazonaws.com"}), "Rules": rules}
        s3.put_bucket_replication(Bucket=source, ReplicationConfiguration=configuration)
        assert s3.get_bucket_replication(Bucket=source)["ReplicationConfiguration"] == configuration
        return source, target

    @staticmethod
    def wait_status(s3: Any, bucket: str, name: str, status: str | None) -> None:
        wait_until(lambda: s3.head_object(Bucket=bucket, Key=name).get("ReplicationStatus") == status, f"{status}")

    def test_a_replica_is_read_after_its_source_region_is_lost(self, cloud: Cloud) -> None:
        s3, far, key = cloud.root("s3"), cloud.root("s3", FAR), cloud.key(region=FAR)
        absent = cloud.bad_keys["absent"].replace(HOME, FAR)
        source, target = self.replicated_buckets(cloud, {"good": key, "bad": absent, "skipped": None})
        for name, status in (("good", "COMPLETED"), ("bad", "FAILED"), ("skipped", None)):
            s3.put_object(Bucket=source, Key=name, Body=b"x")
            self.wait_status(s3, source, name, status)
        assert cloud.cluster.status()["services"]["replication_failures"] == {f"{target}: DstKmsKeyNotFound": 1}
        with cloud.without_region(HOME):
            for client in (s3, far):
                with fails("ServiceUnavailable", HOME, 503):
                    client.list_objects_v2(Bucket=source)
            read = far.get_object(Bucket=target, Key="good")
            assert (read["Body"].read(), read["SSEKMSKeyId"], read["ReplicationStatus"]) == (b"x", key, "REPLICA")
            assert far.list_objects_v2(Bucket=target)["KeyCount"] == 1

    @pytest.mark.slow
    def test_replication_catches_up_when_the_destination_returns(self, cloud: Cloud) -> None:
        s3 = cloud.root("s3")
        source, target = self.replicated_buckets(cloud, {"a": cloud.key(region=FAR)})
        with cloud.without_region(FAR):
            s3.put_object(Bucket=source, Key="a-deleted", Body=b"x")
            s3.delete_objects(Bucket=source, Delete={"Objects": [{"Key": "a-deleted"}], "Quiet": True})
            version = s3.put_object(Bucket=source, Key="a-gone", Body=b"x")["VersionId"]
            s3.delete_object(Bucket=source, Key="a-gone", VersionId=version)
            s3.put_object(Bucket=source, Key="a", Body=b"x", Tagging="a=b", ServerSideEncryption="AES256")
            self.wait_status(s3, source, "a", "PENDING")
        self.wait_status(s3, source, "a", "COMPLETED")
        assert [it["Key"] for it in s3.list_objects_v2(Bucket=target)["Contents"]] == ["a"]
        assert s3.get_object_tagging(Bucket=target, Key="a")["TagSet"] == [{"Key": "a", "Value": "b"}]
        assert target not in str(cloud.cluster.status()["services"]["replication_failures"])


class TestSecretsManager:
    def test_unusable_keys_leave_no_secret(self, cloud: Cloud) -> None:
        secrets, name = cloud.ann("secretsmanager"), unique()
        errors = {
            "disabled": ("InvalidParameterException", "the specified KMS key is disabled."),
            "pending": ("PreconditionNotMetException", ""),
            "absent": ("InvalidParameterException", RELAYED),
            "far": ("InvalidParameterException", f"invalid KMS key: Invalid arn {FAR}"),
            "asymmetric": ("InvalidRequestException", "asymmetric CMK"),
            "denied": ("AccessDeniedException", "Access to KMS is not allowed"),
        }
        for reason, key in cloud.bad_keys.items():
            with fails(*errors[reason]):
                secrets.create_secret(Name=name, SecretString="x", KmsKeyId=key)
        secrets.create_secret(Name=name, SecretString="y")
        with fails(*errors["disabled"]):
            secrets.update_secret(SecretId=name, KmsKeyId=cloud.bad_keys["disabled"])
        assert secrets.get_secret_value(SecretId=name)["SecretString"] == "y"
        assert "KmsKeyId" not in secrets.describe_secret(SecretId=name)

    def test_a_secret_is_readable_only_while_its_key_is_enabled(self, cloud: Cloud) -> None:
        secrets, name = cloud.ann("secretsmanager"), unique()
        context = {"SecretARN": f"*:{ACCOUNT}:secret:{name}-*", "SecretVersionId": "*"}
        key = cloud.key(allow(cloud.ann.arn, "GenerateDataKey", "Decrypt", when=via("secretsmanager", context)))
        secrets.create_secret(Name=name, SecretString="old", KmsKeyId=key)
        secrets.update_secret(SecretId=name, SecretString="x")
        cloud.kms.disable_key(KeyId=key)
        with fails("DecryptionFailure", RELAYED):
            secrets.get_secret_value(SecretId=name)
        with fails("EncryptionFailure"):
            secrets.put_secret_value(SecretId=name, SecretString="y")
        batch = secrets.batch_get_secret_value(SecretIdList=[name])
        assert (batch["SecretValues"], batch["Errors"][0]["ErrorCode"]) == ([], "DecryptionFailure")
        cloud.kms.enable_key(KeyId=key)
        assert secrets.get_secret_value(SecretId=name)["SecretString"] == "x"

    def test_either_key_decrypts_after_a_change_of_key(self, cloud: Cloud) -> None:
        secrets, name, keys = cloud.root("secretsmanager"), unique(), (cloud.key(), cloud.key())
        secrets.create_secret(Name=name, SecretString="x", KmsKeyId=keys[0])
        secrets.update_secret(SecretId=name, KmsKeyId=keys[1])
        for key in keys:
            cloud.kms.disable_key(KeyId=key)
            assert secrets.get_secret_value(SecretId=name)["SecretString"] == "x"
            cloud.kms.enable_key(KeyId=key)

    def test_a_key_ends_with_its_removal_or_with_the_secret(self, cloud: Cloud) -> None:
        root, ann, name, key = cloud.root("secretsmanager"), cloud.ann("secretsmanager"), unique(), cloud.key()
        for _ in range(2):
            arn = root.create_secret(Name=name, SecretBinary=b"x", KmsKeyId=key)["ARN"]
            root.put_secret_value(SecretId=arn, SecretBinary=b"y")
            for secret, stage in ((name, "AWSCURRENT"), (arn, "AWSPREVIOUS")):
                with fails("AccessDeniedException"):
                    ann.get_secret_value(SecretId=secret, VersionStage=stage)
            root.update_secret(SecretId=name, KmsKeyId="")
            ann.put_secret_value(SecretId=name, SecretBinary=b"z")
            assert ann.get_secret_value(SecretId=name, VersionStage="AWSPREVIOUS")["SecretBinary"] == b"y"
            root.delete_secret(SecretId=name, ForceDeleteWithoutRecovery=True)

    def test_a_replica_depends_on_its_own_key(self, cloud: Cloud) -> None:
        home, far, name = cloud.root("secretsmanager"), cloud.root("secretsmanager", FAR), unique()
        home.create_secret(Name=name, SecretString="x", AddReplicaRegions=[{"Region": FAR, "KmsKeyId": "alias/no"}])
        (status,) = home.describe_secret(SecretId=name)["ReplicationStatus"]
        assert status["Status"] == "Failed" and "can't encrypt the secret value" in status["StatusMessage"]
        with pytest.raises(far.exceptions.ResourceNotFoundException):
            far.get_secret_value(SecretId=name)
        key = cloud.key(region=FAR)
        home.replicate_secret_to_regions(SecretId=name, AddReplicaRegions=[{"Region": FAR, "KmsKeyId": key}])
        home.put_secret_value(SecretId=name, SecretString="y")
        assert far.get_secret_value(SecretId=name)["SecretString"] == "y"
        cloud.root("kms", FAR).disable_key(KeyId=key)
        with fails("DecryptionFailure"):
            far.get_secret_value(SecretId=name)
        if cloud.emulator.name == "moto":  # MiniStack cannot remove a replica.
            home.remove_regions_from_replication(SecretId=name, RemoveReplicaRegions=[FAR])
            home.replicate_secret_to_regions(SecretId=name, AddReplicaRegions=[{"Region": FAR, "KmsKeyId": key}])
            cloud.root("kms", FAR).enable_key(KeyId=key)
            home.put_secret_value(SecretId=name, SecretString="z")
            assert [it["Status"] for it in home.describe_secret(SecretId=name)["ReplicationStatus"]] == ["Failed"]

    def test_a_secret_of_the_same_name_is_no_replica(self, cloud: Cloud) -> None:
        home, far, name = cloud.root("secretsmanager"), cloud.root("secretsmanager", FAR), unique()
        far.create_secret(Name=name, SecretString="far")
        home.create_secret(Name=name, SecretString="x")
        # MiniStack refuses the request, and moto reports a failed replica.
        with contextlib.suppress(home.exceptions.ResourceExistsException):
            home.replicate_secret_to_regions(SecretId=name, AddReplicaRegions=[{"Region": FAR}])
        home.put_secret_value(SecretId=name, SecretString="y")
        assert {it["Status"] for it in home.describe_secret(SecretId=name).get("ReplicationStatus", [])} <= {"Failed"}
        assert far.get_secret_value(SecretId=name)["SecretString"] == "far"


class TestParameterStore:
    def test_unusable_keys_are_refused(self, cloud: Cloud) -> None:
        for reason, key in cloud.bad_keys.items():
            code = "AccessDeniedException" if reason == "denied" else "InvalidKeyId"
            with fails(code, "Invalid keyId." if reason == "asymmetric" else RELAYED):
                cloud.ann("ssm").put_parameter(Name="a", Value="x", Type="SecureString", KeyId=key)

    def test_a_standard_value_is_a_kms_ciphertext(self, cloud: Cloud) -> None:
        ssm, key, value = cloud.root("ssm"), cloud.key(), "ü" * 2048
        ssm.put_parameter(Name="/a/b", Value="first", Type="SecureString")
        ssm.put_parameter(Name="/a/b", Value=value, Overwrite=True, KeyId=key)
        blob = base64.b64decode(ssm.get_parameter(Name="/a/b")["Parameter"]["Value"])
        context = {"PARAMETER_ARN": f"arn:aws:ssm:{HOME}:{ACCOUNT}:parameter/a/b"}
        assert cloud.kms.decrypt(CiphertextBlob=blob, EncryptionContext=context)["Plaintext"].decode() == value
        history = ssm.get_parameter_history(Name="/a/b", WithDecryption=True)["Parameters"]
        assert [it["Value"] for it in history] == ["first", value]
        cloud.kms.disable_key(KeyId=key)
        with fails("InvalidKeyId", RELAYED):
            ssm.get_parameters_by_path(Path="/a", WithDecryption=True)
        assert cloud.ann("ssm").get_parameter(Name="/a/b:1", WithDecryption=True)["Parameter"]["Value"] == "first"

    def test_every_name_of_a_parameter_needs_its_key(self, cloud: Cloud) -> None:
        root, name = cloud.root("ssm"), f"/{unique()}/a"
        root.put_parameter(Name=name, Value="1", Type="SecureString", KeyId=cloud.key(), AllowedPattern=r"^\d$")
        root.label_parameter_version(Name=name, Labels=["live"])
        for selector in (f"{name}:1", f"{name}:live", root.get_parameter(Name=name)["Parameter"]["ARN"]):
            assert root.get_parameter(Name=selector, WithDecryption=True)["Parameter"]["Value"] == "1"
            with fails("AccessDeniedException"):
                cloud.ann("ssm").get_parameter(Name=selector, WithDecryption=True)
        with fails("AccessDeniedException"):
            cloud.ann("ssm").get_parameters(Names=["absent", name], WithDecryption=True)

    @pytest.mark.slow
    def test_an_advanced_value_is_an_encryption_sdk_message(self, cloud: Cloud) -> None:
        import aws_encryption_sdk
        from aws_encryption_sdk.key_providers.kms import KMSMasterKey

        ssm, value = cloud.ann("ssm"), "x" * 8192
        key = cloud.key(allow(cloud.ann.arn, "GenerateDataKey", "Decrypt"))
        ssm.put_parameter(Name="large", Value=value, Type="SecureString", Tier="Advanced", KeyId=key)
        assert ssm.get_parameter(Name="large", WithDecryption=True)["Parameter"]["Value"] == value
        message = base64.b64decode(ssm.get_parameter(Name="large")["Parameter"]["Value"])
        provider = KMSMasterKey(key_id=key, client=cloud.kms)
        plaintext, _ = aws_encryption_sdk.EncryptionSDKClient().decrypt(source=message, key_provider=provider)
        assert plaintext.decode() == value


class TestEbs:
    @staticmethod
    def instance(ec2: Any, name: str) -> dict:
        return ec2.describe_instances(InstanceIds=[name])["Reservations"][0]["Instances"][0]

    def launch(self, ec2: Any, key: str, from_template: bool = False, **volume: str) -> dict:
        device = {"DeviceName": "/dev/sdb", "Ebs": {"VolumeSize": 3, "Encrypted": True, "KmsKeyId": key, **volume}}
        options = {"ImageId": ec2.describe_images()["Images"][0]["ImageId"], "BlockDeviceMappings": [device]}
        if from_template:
            template = {"LaunchTemplateName": unique()}
            ec2.create_launch_template(**template, LaunchTemplateData=options)
            options = {"LaunchTemplate": template, "ImageId": options["ImageId"]}
        return self.instance(ec2, ec2.run_instances(MinCount=1, MaxCount=1, **options)["Instances"][0]["InstanceId"])

    def test_an_instance_starts_only_while_its_key_is_enabled(self, cloud: Cloud) -> None:
        ec2, key = cloud.root("ec2"), cloud.key()
        name = self.launch(ec2, key)["InstanceId"]
        ec2.stop_instances(InstanceIds=[name])
        for change, state in ((cloud.kms.disable_key, "stopped"), (cloud.kms.enable_key, "running")):
            change(KeyId=key)
            ec2.start_instances(InstanceIds=[name])
            assert self.instance(ec2, name)["State"]["Name"] == state
        assert len(cloud.grants(key)) == 1

    def test_the_key_of_a_launch_template_is_checked_or_reported(self, cloud: Cloud) -> None:
        ec2 = cloud.root("ec2")
        assert self.launch(ec2, cloud.key(), from_template=True)["State"]["Name"] == "running"
        if cloud.emulator.name == "moto":
            assert self.launch(ec2, "alias/absent", from_template=True)["State"]["Name"] == "terminated"
        else:  # MiniStack does not store the key.
            assert cloud.cluster.status()["services"]["unchecked"]["ec2:RunInstances"] == 1

    def test_volumes_and_instances_fail_after_a_successful_response(self, cloud: Cloud) -> None:
        ec2 = cloud.ann("ec2")
        for key in cloud.bad_keys.values():
            volume = ec2.create_volume(AvailabilityZone=ZONE, Size=1, Encrypted=True, KmsKeyId=key)
            assert volume["State"] == "creating"
            with fails("InvalidVolume.NotFound"):
                ec2.describe_volumes(VolumeIds=[volume["VolumeId"]])
        instance = self.launch(ec2, cloud.bad_keys["disabled"])
        assert instance["State"]["Name"] == "terminated"
        assert instance["StateReason"]["Code"] == "Client.InvalidKMSKey.InvalidState"

    def test_an_attachment_holds_a_grant(self, cloud: Cloud) -> None:
        ec2, key = cloud.root("ec2"), cloud.key()
        instance = self.launch(ec2, "alias/aws/ebs")["InstanceId"]
        ec2.modify_ebs_default_kms_key_id(KmsKeyId=key)
        ec2.enable_ebs_encryption_by_default()
        volume = ec2.create_volume(AvailabilityZone=ZONE, Size=1)["VolumeId"]
        ec2.disable_ebs_encryption_by_default()
        ec2.reset_ebs_default_kms_key_id()
        assert ec2.describe_volumes(VolumeIds=[volume])["Volumes"][0]["KmsKeyId"] == key
        attachment = {"VolumeId": volume, "InstanceId": instance, "Device": "/dev/sdf"}
        with fails("CustomerKeyHasBeenRevoked"):
            cloud.ann("ec2").attach_volume(**attachment)
        ec2.attach_volume(**attachment)
        assert [it["Constraints"] for it in cloud.grants(key)] == [{"EncryptionContextSubset": {"aws:ebs:id": volume}}]
        cloud.kms.disable_key(KeyId=key)
        ec2.detach_volume(**attachment)
        with fails("CustomerKeyHasBeenRevoked"):
            ec2.attach_volume(**attachment)
        assert cloud.grants(key) == []

    def test_a_snapshot_is_shared_and_copied_across_accounts_and_regions(self, cloud: Cloud) -> None:
        owner, receiver = cloud.root("ec2"), cloud.other("ec2", FAR)
        share = {"Attribute": "createVolumePermission", "OperationType": "add"}

        def copy(ec2: Any, source: str, key: str) -> dict:
            made = ec2.copy_snapshot(SourceRegion=HOME, SourceSnapshotId=source, Encrypted=True, KmsKeyId=key)
            return ec2.describe_snapshots(SnapshotIds=[made["SnapshotId"]])["Snapshots"][0]

        volume = cloud.ann("ec2").create_volume(AvailabilityZone=ZONE, Size=3, Encrypted=True)
        assert volume["KmsKeyId"] == cloud.managed_key("ebs")
        managed = owner.create_snapshot(VolumeId=volume["VolumeId"])["SnapshotId"]
        with fails("OperationNotPermitted", "EBS default key cannot be shared"):
            owner.modify_snapshot_attribute(SnapshotId=managed, UserIds=[OTHER_ACCOUNT], **share)
        needed = ("GenerateDataKey", "DescribeKey", "CreateGrant", "Decrypt", "ReEncrypt*")
        shared_key, partly_shared = (cloud.key(allow(OTHER_ACCOUNT, *it)) for it in (needed, needed[1:]))
        usable, unusable = (copy(owner, managed, key)["SnapshotId"] for key in (shared_key, partly_shared))
        own_key = cloud.other("kms", FAR).create_key()["KeyMetadata"]["Arn"]
        with fails("InvalidSnapshot.NotFound"):
            copy(receiver, usable, own_key)
        with fails("OperationNotPermitted"):
            owner.modify_snapshot_attribute(SnapshotId=usable, GroupNames=["all"], **share)
        for snapshot in (usable, unusable):
            owner.modify_snapshot_attribute(SnapshotId=snapshot, UserIds=[OTHER_ACCOUNT], **share)
        assert cloud.other("ec2").describe_snapshots(SnapshotIds=[usable])["Snapshots"][0]["KmsKeyId"] == shared_key
        assert copy(cloud.other("ec2"), usable, "alias/aws/ebs")["State"] == "completed"
        assert self.launch(cloud.other("ec2"), "alias/aws/ebs", SnapshotId=usable)["State"]["Name"] == "running"
        failed = copy(receiver, unusable, own_key)
        assert (failed["State"], failed["StateMessage"]) == ("error", "Given key ID is not accessible")
        own = copy(receiver, usable, own_key)
        assert (own["OwnerId"], own["KmsKeyId"], own["VolumeSize"]) == (OTHER_ACCOUNT, own_key, 3)
        cloud.kms.disable_key(KeyId=shared_key)
        restored = receiver.create_volume(AvailabilityZone=f"{FAR}a", SnapshotId=own["SnapshotId"])["VolumeId"]
        assert receiver.describe_volumes(VolumeIds=[restored])["Volumes"][0]["KmsKeyId"] == own_key
        assert cloud.grants(shared_key) == []


DATABASE = {"MasterUsername": "admin1", "MasterUserPassword": "password1", "StorageEncrypted": True}


def create_database(caller: Caller, name: str, **options: Any) -> dict:
    size = {"DBInstanceClass": "db.t3.micro", "AllocatedStorage": 20, "Engine": "postgres"}
    return caller("rds").create_db_instance(DBInstanceIdentifier=name, **(size | DATABASE | options))["DBInstance"]


class TestRds:
    def test_unusable_keys_leave_no_database(self, cloud: Cloud) -> None:
        name, rds = unique(), cloud.ann("rds")
        for key in (*cloud.bad_keys.values(), cloud.key(allow(cloud.ann.arn, "DescribeKey"))):
            with fails("KMSKeyNotAccessibleFault", f"The specified KMS key [{key}] does not exist"):
                create_database(cloud.ann, name, KmsKeyId=key, DeletionProtection=True)
            with fails("KMSKeyNotAccessibleFault"):
                rds.create_db_cluster(DBClusterIdentifier=name, Engine="aurora-postgresql", KmsKeyId=key, **DATABASE)
        assert create_database(cloud.ann, name)["KmsKeyId"] == cloud.managed_key("rds")
        rds.create_db_snapshot(DBInstanceIdentifier=name, DBSnapshotIdentifier=name)
        with fails("InvalidParameterValue", "customer managed key"):
            rds.modify_db_snapshot_attribute(
                DBSnapshotIdentifier=name, AttributeName="restore", ValuesToAdd=[OTHER_ACCOUNT]
            )

    def test_a_key_can_be_for_rds_only(self, cloud: Cloud) -> None:
        name, key = unique(), cloud.key(allow(cloud.ann.arn, "*", when=via("rds", {})))
        database = create_database(cloud.ann, name, KmsKeyId=key)
        (grant,) = cloud.grants(key)
        assert grant["Constraints"] == {"EncryptionContextSubset": {"aws:rds:db-id": database["DbiResourceId"]}}
        with fails("AccessDenied", status=403):
            cloud.ann("s3").put_object(Bucket=cloud.bucket(key), Key="a")
        with fails("AccessDeniedException"):
            cloud.ann("kms").encrypt(KeyId=key, Plaintext=b"x")
        cloud.ann("rds").delete_db_instance(DBInstanceIdentifier=name, SkipFinalSnapshot=True)
        assert cloud.grants(key) == []

    def test_copies_and_restores_need_the_key_of_the_snapshot(self, cloud: Cloud) -> None:
        home, far, name, key = cloud.root("rds"), cloud.root("rds", FAR), unique(), cloud.key()
        create_database(cloud.root, name, KmsKeyId=key)
        snapshot = home.create_db_snapshot(DBInstanceIdentifier=name, DBSnapshotIdentifier=name)["DBSnapshot"]
        copy = {"SourceDBSnapshotIdentifier": snapshot["DBSnapshotArn"], "TargetDBSnapshotIdentifier": unique()}
        with fails("InvalidParameterValue"):
            far.copy_db_snapshot(**copy)
        with fails("KMSKeyNotAccessibleFault", "The target KMS key"):
            far.copy_db_snapshot(**copy, KmsKeyId=key)
        if cloud.emulator.name == "moto":  # MiniStack has no CopyDBSnapshot.
            far_key = cloud.key(region=FAR)
            assert far.copy_db_snapshot(**copy, KmsKeyId=far_key)["DBSnapshot"]["KmsKeyId"] == far_key
        granted = allow(cloud.ann.arn, "DescribeKey", "CreateGrant", "Decrypt", "ReEncrypt*", "GenerateDataKey*")
        cloud.kms.put_key_policy(KeyId=key, Policy=policy(allow(ACCOUNT, "*"), granted))
        with fails("KMSKeyNotAccessibleFault", "The target KMS key"):
            cloud.ann("rds").copy_db_snapshot(**copy)
        restored = home.restore_db_instance_from_db_snapshot(DBInstanceIdentifier=unique(), DBSnapshotIdentifier=name)
        assert restored["DBInstance"]["KmsKeyId"] == key
        cloud.kms.disable_key(KeyId=key)
        with fails("KMSKeyNotAccessibleFault", "The source snapshot KMS key"):
            home.copy_db_snapshot(**copy)
        with fails("KMSKeyNotAccessibleFault"):
            home.restore_db_instance_from_db_snapshot(DBInstanceIdentifier=unique(), DBSnapshotIdentifier=name)

    def test_a_read_replica_needs_the_key_and_cannot_recover(self, cloud: Cloud) -> None:
        rds, key, source, plain, name = cloud.root("rds"), cloud.key(), unique(), unique(), unique()
        arn = create_database(cloud.root, source, KmsKeyId=key, DeletionProtection=True)["DBInstanceArn"]
        create_database(cloud.root, plain, StorageEncrypted=False)

        def replicate(client: Any, origin: str, **options: str) -> str:
            names = {"DBInstanceIdentifier": name, "SourceDBInstanceIdentifier": origin}
            return client.create_db_instance_read_replica(**names, **options)["DBInstance"]["KmsKeyId"]

        with fails("KMSKeyNotAccessibleFault"):
            replicate(cloud.ann("rds"), source)
        with fails("KMSKeyNotAccessibleFault"):
            replicate(rds, source, KmsKeyId=cloud.bad_keys["disabled"])
        with fails("InvalidParameterCombination"):
            replicate(rds, plain, KmsKeyId=key)
        with fails("InvalidParameterValue"):
            replicate(cloud.root("rds", FAR), arn)
        assert replicate(rds, source) == key
        if cloud.emulator.name == "moto":  # MiniStack has no replicas in other Regions.
            far_key = cloud.key(region=FAR)
            assert replicate(cloud.root("rds", FAR), arn, KmsKeyId=far_key) == far_key
        cloud.kms.disable_key(KeyId=key)
        cloud.cluster.advance_clock("2h")
        cloud.kms.enable_key(KeyId=key)
        for lost in (source, name):
            (database,) = rds.describe_db_instances(DBInstanceIdentifier=lost)["DBInstances"]
            assert database["DBInstanceStatus"] == "inaccessible-encryption-credentials"
            with fails("InvalidDBInstanceState"):
                rds.start_db_instance(DBInstanceIdentifier=lost)

    def test_snapshots_keep_the_key_of_a_deleted_database(self, cloud: Cloud) -> None:
        rds, key, name = cloud.root("rds"), cloud.key(), unique()
        create_database(cloud.root, name, KmsKeyId=key, BackupRetentionPeriod=1)
        rds.create_db_snapshot(DBInstanceIdentifier=name, DBSnapshotIdentifier=name)
        snapshots = rds.describe_db_snapshots(DBInstanceIdentifier=name)["DBSnapshots"]
        assert len(snapshots) == (2 if cloud.emulator.name == "moto" else 1)  # moto adds an automated one.
        rds.delete_db_instance(DBInstanceIdentifier=name, SkipFinalSnapshot=True, DeleteAutomatedBackups=False)
        cloud.kms.disable_key(KeyId=key)
        for source in (it[member] for it in snapshots for member in ("DBSnapshotIdentifier", "DBSnapshotArn")):
            with fails("KMSKeyNotAccessibleFault"):
                rds.restore_db_instance_from_db_snapshot(DBInstanceIdentifier=unique(), DBSnapshotIdentifier=source)


ITEM = {"id": {"S": "1"}}


def create_table(caller: Caller, key: str) -> str:
    return caller("dynamodb").create_table(
        TableName=unique(),
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
        SSESpecification={"Enabled": True, "SSEType": "KMS", "KMSMasterKeyId": key},
    )["TableDescription"]["TableName"]


class TestDynamoDb:
    def test_unusable_keys_are_refused(self, cloud: Cloud) -> None:
        errors = {
            "disabled": ("ValidationException", "KMS key disabled error: com.amazonaws.services.kms.model.", 400),
            "asymmetric": ("InternalServerError", "KMS internal error: ", 500),
            "denied": ("AccessDeniedException", "KMS key access denied error: ", 400),
        }
        for reason, key in cloud.bad_keys.items():
            with fails(*errors.get(reason, ("ValidationException", "KMS validation error: ", 400))):
                create_table(cloud.ann, key)

    def test_reads_and_writes_need_decrypt(self, cloud: Cloud) -> None:
        root, ann, key = cloud.root("dynamodb"), cloud.ann("dynamodb"), cloud.key()
        table = create_table(cloud.root, key)
        assert [it["GranteePrincipal"] for it in cloud.grants(key)] == [f"dynamodb.{HOME}.amazonaws.com"]
        root.put_item(TableName=table, Item=ITEM)
        for request in (
            lambda: ann.get_item(TableName=table, Key=ITEM),
            lambda: ann.batch_get_item(RequestItems={table: {"Keys": [ITEM]}}),
            lambda: ann.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": ITEM}}]),
            lambda: ann.execute_statement(Statement=f'SELECT * FROM "{table}"'),
        ):
            with fails("AccessDeniedException", "kms:Decrypt"):
                request()
        updated = root.update_table(TableName=table, SSESpecification={"Enabled": True})["TableDescription"]
        assert updated["SSEDescription"]["KMSMasterKeyArn"] == cloud.managed_key("dynamodb")
        assert ann.get_item(TableName=table, Key=ITEM)["Item"] == ITEM
        root.delete_table(TableName=table)
        assert cloud.grants(key) == cloud.grants(cloud.managed_key("dynamodb")) == []

    def test_a_restore_needs_the_key_of_its_source(self, cloud: Cloud) -> None:
        root, key = cloud.root("dynamodb"), cloud.key()
        table = create_table(cloud.root, key)
        root.put_item(TableName=table, Item=ITEM)
        backup = root.create_backup(TableName=table, BackupName=table)["BackupDetails"]["BackupArn"]
        for restore in (
            functools.partial(root.restore_table_from_backup, BackupArn=backup),
            functools.partial(root.restore_table_to_point_in_time, SourceTableName=table, UseLatestRestorableTime=True),
        ):
            inherited, overridden = unique(), unique()
            cloud.kms.disable_key(KeyId=key)
            with fails("ValidationException", "KMS key disabled"):
                restore(TargetTableName=overridden, SSESpecificationOverride={"Enabled": False})
            cloud.kms.enable_key(KeyId=key)
            restore(TargetTableName=overridden, SSESpecificationOverride={"Enabled": True})
            assert cloud.ann("dynamodb").get_item(TableName=overridden, Key=ITEM)["Item"] == ITEM
            assert restore(TargetTableName=inherited)["TableDescription"]["SSEDescription"]["KMSMasterKeyArn"] == key
            with fails("AccessDeniedException"):
                cloud.ann("dynamodb").scan(TableName=inherited)
            root.delete_table(TableName=overridden)

    def test_a_replica_has_a_key_of_its_own_region(self, cloud: Cloud) -> None:
        root, key, far_key = cloud.root("dynamodb"), cloud.key(), cloud.key(region=FAR)
        table = create_table(cloud.root, key)

        def update(action: str, **options: str) -> dict:
            return root.update_table(TableName=table, ReplicaUpdates=[{action: {"RegionName": FAR, **options}}])

        with fails("ValidationException", "KMS validation error"):
            update("Create", KMSMasterKeyId=key)
        description = update("Create", KMSMasterKeyId=far_key)["TableDescription"]
        assert far_key in [it.get("KMSMasterKeyId") for it in description["Replicas"]]
        far, item = cloud.root("dynamodb", FAR), {description["KeySchema"][0]["AttributeName"]: {"S": "a"}}
        replica = far.describe_table(TableName=table)["Table"]
        assert FAR in replica["TableArn"] and replica["SSEDescription"]["KMSMasterKeyArn"] == far_key
        assert table in far.list_tables()["TableNames"]
        far.put_item(TableName=table, Item=item)
        assert root.scan(TableName=table)["Items"] == far.scan(TableName=table)["Items"] == [item]
        cloud.root("kms", FAR).disable_key(KeyId=far_key)
        with fails("ValidationException", "KMS key disabled"):
            Caller(cloud.endpoint, "test")("dynamodb", FAR).scan(TableName=table)
        assert Caller(cloud.endpoint, "test")("dynamodb").scan(TableName=table)["Items"] == [item]
        update("Delete")
        with fails("ResourceNotFoundException"):
            far.scan(TableName=table)
        assert cloud.root("kms", FAR).list_grants(KeyId=far_key)["Grants"] == []


def test_lambda_needs_the_key_of_its_variables(cloud: Cloud) -> None:
    root, ann, key, name = cloud.root("lambda"), cloud.ann("lambda"), cloud.key(), {"FunctionName": unique()}
    code = io.BytesIO()
    with zipfile.ZipFile(code, "w") as archive:
        archive.writestr("app.py", "def run(event, context): return 1")
    environment = {"Variables": {"A": "b"}}
    function = {"Runtime": "python3.12", "Handler": "app.run", "Code": {"ZipFile": code.getvalue()}, **name}
    function |= {"Role": cloud.role({"Service": "lambda.amazonaws.com"}), "Environment": environment}
    for reason, bad in cloud.bad_keys.items():
        error = ("ServiceException", "", 500) if reason == "asymmetric" else ("InvalidParameterValueException", "", 400)
        with fails(*error):
            ann.create_function(**function, KMSKeyArn=bad)
    assert root.create_function(**function, KMSKeyArn=key, Publish=True)["Environment"] == environment
    root.create_alias(**name, Name="live", FunctionVersion="1")
    assert ann.get_function(**name)["Configuration"]["Environment"]["Error"]["ErrorCode"] == "AccessDeniedException"
    cloud.kms.disable_key(KeyId=key)
    hidden = root.get_function_configuration(**name)["Environment"]
    assert "Variables" not in hidden and hidden["Error"]["ErrorCode"] == "DisabledException"
    for qualifier in ("$LATEST", "live"):
        with fails("KMSDisabledException", status=502):
            root.invoke(**name, Qualifier=qualifier)
    with fails("InvalidParameterValueException"):
        root.update_function_configuration(**name, KMSKeyArn="")
    cloud.kms.enable_key(KeyId=key)
    if cloud.emulator.name == "ministack":  # moto needs Docker.
        assert ann.invoke(**name, InvocationType="DryRun")["StatusCode"] == 204
    root.delete_function(**name)
    assert cloud.grants(key) == []
    assert ann.create_function(**function)["Environment"] == environment


def test_logs_needs_a_key_that_allows_its_service_principal(cloud: Cloud) -> None:
    logs, group = cloud.root("logs"), {"logGroupName": "/app"}
    arn, stream = f"arn:aws:logs:{HOME}:{ACCOUNT}:log-group:/app", group | {"logStreamName": "a"}
    for reason, key in cloud.bad_keys.items():
        with fails(*(("AccessDeniedException", arn) if reason == "denied" else ("InvalidParameterException", ""))):
            logs.create_log_group(**group, kmsKeyId=key)
    key = cloud.key(allow(f"logs.{HOME}.amazonaws.com", "*", when={"kms:EncryptionContext:aws:logs:arn": arn}))
    logs.create_log_group(**group)
    logs.associate_kms_key(**group, kmsKeyId=key)
    (description,) = logs.describe_log_groups(logGroupNamePrefix="/app")["logGroups"]
    assert description["kmsKeyId"] == key
    logs.create_log_stream(**stream)
    logs.put_log_events(**stream, logEvents=[{"timestamp": description["creationTime"], "message": "x"}])
    assert logs.get_log_events(**stream)["events"][0]["message"] == "x"
    logs.disassociate_kms_key(**group)
    cloud.kms.disable_key(KeyId=key)
    with fails("InvalidParameterException"):
        logs.get_log_events(**stream)


def test_sqs_checks_the_key_on_send_and_receive(cloud: Cloud) -> None:
    root, ann = cloud.root("sqs"), cloud.ann("sqs")
    queue = {"QueueUrl": root.create_queue(QueueName=unique())["QueueUrl"]}
    codes = {
        "disabled": "Disabled",
        "pending": "InvalidState",
        "asymmetric": "InvalidKeyUsage",
        "denied": "AccessDenied",
    }
    for reason, key in cloud.bad_keys.items():
        root.set_queue_attributes(**queue, Attributes={"KmsMasterKeyId": key})
        with fails(f"KMS.{codes.get(reason, 'NotFound')}Exception", RELAYED):
            ann.send_message(**queue, MessageBody="x")
    root.send_message_batch(**queue, Entries=[{"Id": "1", "MessageBody": "x"}])
    root.set_queue_attributes(**queue, Attributes={"KmsMasterKeyId": "alias/aws/sqs"})
    with pytest.raises(ann.exceptions.KmsAccessDenied):
        ann.receive_message(**queue)
    (message,) = root.receive_message(**queue, WaitTimeSeconds=20)["Messages"]
    root.delete_message(**queue, ReceiptHandle=message["ReceiptHandle"])
    ann.send_message(**queue, MessageBody="y")
    assert ann.receive_message(**queue)["Messages"][0]["Body"] == "y"


def test_a_queue_can_return_to_the_aws_owned_key(cloud: Cloud) -> None:
    sqs = cloud.ann("sqs")
    for change in ({"KmsMasterKeyId": ""}, {"SqsManagedSseEnabled": "true"}):
        url = sqs.create_queue(QueueName=unique(), Attributes={"KmsMasterKeyId": "alias/absent"})["QueueUrl"]
        sqs.set_queue_attributes(QueueUrl=url, Attributes=change)
        assert sqs.send_message(QueueUrl=url, MessageBody="x")["MessageId"]


def test_caches_and_delayed_states_follow_the_clock(cloud: Cloud) -> None:
    s3, sqs, dynamodb, rds = (cloud.root(service) for service in ("s3", "sqs", "dynamodb", "rds"))
    key = cloud.key()
    bucket, name = cloud.bucket(key, bucket_key=True), create_table(cloud.root, key)
    queue = sqs.create_queue(QueueName=name, Attributes={"KmsMasterKeyId": key})["QueueUrl"]
    create_database(cloud.root, name, KmsKeyId=key)
    cached = [
        (lambda: s3.put_object(Bucket=bucket, Key=unique()), "KMS.DisabledException"),
        (lambda: sqs.send_message(QueueUrl=queue, MessageBody="x"), "KMS.DisabledException"),
        (lambda: dynamodb.put_item(TableName=name, Item=ITEM), "ValidationException"),
    ]

    def states_after(time: str) -> tuple[str, str]:
        cloud.cluster.advance_clock(time)
        (database,) = rds.describe_db_instances(DBInstanceIdentifier=name)["DBInstances"]
        return dynamodb.describe_table(TableName=name)["Table"]["TableStatus"], database["DBInstanceStatus"]

    for change in (cloud.kms.enable_key, cloud.kms.disable_key):
        change(KeyId=key)
        for request, _ in cached:
            request()
    inaccessible = "inaccessible-encryption-credentials"
    assert states_after("2h") == ("INACCESSIBLE_ENCRYPTION_CREDENTIALS", f"{inaccessible}-recoverable")
    for request, code in cached:
        with fails(code):
            request()
    with fails("KMSKeyNotAccessibleFault"):
        rds.start_db_instance(DBInstanceIdentifier=name)
    cloud.kms.enable_key(KeyId=key)
    assert states_after("1h") == ("ACTIVE", f"{inaccessible}-recoverable")
    assert rds.start_db_instance(DBInstanceIdentifier=name)["DBInstance"]["DBInstanceStatus"] == "available"
    for command, state in (("stop", "INACCESSIBLE_ENCRYPTION_CREDENTIALS"), ("resume", "ACTIVE")):
        confirmed(cloud.cluster, command, key)
        assert states_after("1h")[0] == state
    for grant in cloud.grants(key):
        cloud.kms.revoke_grant(KeyId=key, GrantId=grant["GrantId"])
    assert states_after("8d") == ("ARCHIVED", inaccessible)


def test_data_keys_survive_a_restart_and_a_deleted_key_ends_all_access(cloud: Cloud) -> None:
    s3, secrets, ssm, key = cloud.root("s3"), cloud.root("secretsmanager"), cloud.root("ssm"), cloud.key()
    name = cloud.bucket(key)
    s3.put_object(Bucket=name, Key="a", Body=b"x")
    secrets.create_secret(Name=name, SecretString="x", KmsKeyId=key)
    ssm.put_parameter(Name=name, Value="x", Type="SecureString", KeyId=key)
    cloud.cluster.down()
    cloud.cluster.up()
    assert secrets.get_secret_value(SecretId=name)["SecretString"] == "x"
    cloud.kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    cloud.cluster.advance_clock("9d")
    with fails("KMS.NotFoundException"):
        s3.get_object(Bucket=name, Key="a")
    with fails("DecryptionFailure"):
        secrets.get_secret_value(SecretId=name)
    with fails("InvalidKeyId"):
        ssm.get_parameter(Name=name, WithDecryption=True)
