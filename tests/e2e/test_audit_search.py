"""Who used which key, on what, and when: `meridian audit`, `key safe-to-delete` and CloudTrail's LookupEvents."""

import json

import boto3
import pytest
from harness import settings
from harness.clients import gateway, node, refused, wait_state
from harness.cluster import meridian, wait_until
from harness.guest import views

pytestmark = pytest.mark.cluster(3, 1)

HOME, SECOND, _ = settings.REGIONS


def audit(cluster, *words, check=True):
    found = meridian(*words, "--data-dir", cluster.data_dir, "--json", check=check)
    return json.loads(found.stdout) if found.returncode == 0 else found


def safe_to_delete(cluster, key) -> dict:
    flags = ["--accept-idle", "--data-dir", cluster.data_dir, "--json"]
    return json.loads(meridian("key", "safe-to-delete", key, *flags, check=False).stdout)


def events_client(cluster, credentials, region=HOME):
    return boto3.client("cloudtrail", region_name=region, endpoint_url=cluster.gateway(), **credentials)


@pytest.fixture(scope="module")
def root():
    return {"aws_access_key_id": "test", "aws_secret_access_key": "test"}


@pytest.fixture(scope="module")
def key(cluster):
    """Used through every node of its Region, and in another one."""
    kms = gateway(cluster, HOME)
    key = kms.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    kms.create_alias(AliasName="alias/audited", TargetKeyId=key)
    kms.replicate_key(KeyId=key, ReplicaRegion=SECOND)
    wait_state(gateway(cluster, SECOND), key)
    for number in (1, 2, 3):
        sealed = node(cluster, HOME, number).encrypt(
            KeyId=key, Plaintext=b"x", EncryptionContext={"tenant": f"t{number}"}
        )["CiphertextBlob"]
    gateway(cluster, SECOND).decrypt(CiphertextBlob=sealed, EncryptionContext={"tenant": "t3"})
    refused(lambda: kms.decrypt(CiphertextBlob=sealed), "InvalidCiphertextException")
    return key


def test_who_used_a_key_is_known_from_all_nodes_of_all_regions(cluster, key):
    for name in (key, "alias/audited"):
        found = audit(cluster, "audit", "who", name)
        assert found["unseen"] == []
        done = {name: 0 for name in ("Encrypt", "Decrypt")}
        for use in found["uses"]:
            assert use["key"].endswith(key)
            # What the service does by itself has a record as well.
            assert use["caller"].endswith(":root") or use["caller"] == "AWS Internal"
            for event in done:
                done[event] += use["done"].get(event, 0)
        assert done == {"Encrypt": 3, "Decrypt": 1}
        contexts = set().union(*(use["contexts"] for use in found["uses"]))
        assert {"tenant=t1", "tenant=t3"} <= contexts
    of_root = audit(cluster, "audit", "who", "root", "--in", HOME)
    assert any(use["key"].endswith(key) for use in of_root["uses"])


def test_refusals_and_newest_records_are_found_by_what_they_are_about(cluster, key):
    denied = audit(cluster, "audit", "denied", "--key", key)["events"]
    assert [event["errorCode"] for event in denied] == ["InvalidCiphertextException"]
    sealed = audit(cluster, "audit", "tail", "--key", "alias/audited", "--event", "Encrypt", "--context", "tenant=t2")
    assert [event["requestParameters"]["encryptionContext"] for event in sealed["events"]] == [{"tenant": "t2"}]
    in_words = meridian("audit", "tail", "-n", "3", "--data-dir", cluster.data_dir).stdout
    assert len(in_words.splitlines()) == 4 and "records, the oldest from" in in_words
    assert "No record matches" in meridian("audit", "denied", "--by", "nobody", "--data-dir", cluster.data_dir).stdout
    unknown = audit(cluster, "audit", "who", "alias/nobody", check=False)
    assert unknown.returncode == 1 and "alias/nobody" in unknown.stderr


def test_a_key_is_called_safe_only_when_everybody_was_asked(cluster, key):
    kms = gateway(cluster, HOME)
    unused = kms.create_key()["KeyMetadata"]["KeyId"]
    assert audit(cluster, "key", "safe-to-delete", unused, "--accept-idle")["verdict"] == "safe"
    used = safe_to_delete(cluster, key)
    assert used["verdict"] == "in use" and used["aliases"] == ["alias/audited"]
    # The statement that is offered does what it says.
    policy = json.loads(kms.get_key_policy(KeyId=key, PolicyName="default")["Policy"])
    policy["Statement"].append(used["statement"])
    kms.put_key_policy(KeyId=key, PolicyName="default", Policy=json.dumps(policy))
    refused(lambda: kms.schedule_key_deletion(KeyId=key, PendingWindowInDays=7), "AccessDeniedException")
    # One address leads to one Region, and the others may have used the key.
    access = cluster.operator_access(views(cluster)[HOME]["members"][0]["cluster"])
    alone = meridian("key", "safe-to-delete", unused, "--accept-idle", *access, "--json", check=False)
    assert json.loads(alone.stdout)["verdict"] == "unknown" and SECOND in alone.stdout
    follower = next(n for n in cluster.region(HOME)["nodes"] if n["id"] != cluster.region(HOME)["leader"])["id"]
    cluster.kill(f"{HOME}/{follower}")
    try:
        doubted = safe_to_delete(cluster, unused)
        assert doubted["verdict"] == "unknown"
        assert f"node {follower} of {HOME} could not be checked" in doubted["unknown"][0]
    finally:
        cluster.start(f"{HOME}/{follower}")
        cluster.wait_ready()


def test_lookup_events_pages_through_the_regions_records(cluster, key, root):
    trail = events_client(cluster, root)
    attribute = [{"AttributeKey": "ResourceName", "AttributeValue": key}]
    first = trail.lookup_events(LookupAttributes=attribute, MaxResults=2)
    assert len(first["Events"]) == 2 and first["NextToken"]
    pages = trail.get_paginator("lookup_events").paginate(LookupAttributes=attribute, PaginationConfig={"PageSize": 2})
    events = [event for page in pages for event in page["Events"]]
    assert [event["EventTime"] for event in events] == sorted((e["EventTime"] for e in events), reverse=True)
    assert len({event["EventId"] for event in events}) == len(events)
    sealed = [event for event in events if event["EventName"] == "Encrypt"]
    assert len(sealed) == 3, "of all nodes"
    assert sealed[0]["ReadOnly"] == "true" and sealed[0]["Resources"][0]["ResourceType"] == "AWS::KMS::Key"
    record = json.loads(sealed[0]["CloudTrailEvent"])
    assert record["eventID"] == sealed[0]["EventId"] and record["awsRegion"] == HOME
    one = trail.lookup_events(LookupAttributes=[{"AttributeKey": "EventId", "AttributeValue": record["eventID"]}])
    assert [event["EventId"] for event in one["Events"]] == [record["eventID"]]
    refused(lambda: trail.lookup_events(NextToken=first["NextToken"]), "InvalidNextTokenException")
    refused(lambda: trail.lookup_events(StartTime=2, EndTime=1), "InvalidTimeRangeException")


def test_only_who_may_look_sees_only_its_own_account(cluster, key, root):
    iam = boto3.client("iam", region_name=HOME, endpoint_url=cluster.gateway(), **root)
    iam.create_user(UserName="auditor")
    made = iam.create_access_key(UserName="auditor")["AccessKey"]
    auditor = {"aws_access_key_id": made["AccessKeyId"], "aws_secret_access_key": made["SecretAccessKey"]}

    def allowed():
        try:
            return events_client(cluster, auditor).lookup_events(MaxResults=1)["Events"]
        except boto3.client("cloudtrail", region_name=HOME).exceptions.ClientError as error:
            assert error.response["Error"]["Code"] == "AccessDeniedException", error
            return None

    wait_until(lambda: allowed() is None, "the new key is known")
    allow = {"Effect": "Allow", "Action": "cloudtrail:LookupEvents", "Resource": "*"}
    iam.put_user_policy(
        UserName="auditor", PolicyName="look", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [allow]})
    )
    wait_until(allowed, "the policy counts")
    other = {"aws_access_key_id": "222233334444", "aws_secret_access_key": "test"}
    assert all(
        json.loads(event["CloudTrailEvent"])["recipientAccountId"] != settings.ACCOUNT
        for event in events_client(cluster, other).lookup_events()["Events"]
    )
