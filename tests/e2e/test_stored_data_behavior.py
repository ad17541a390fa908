"""This build acts on what a release stored: stops, bounds, backup lineage, a checkpoint and the services' records.

If a test here fails, fix the code, not the fixture.
"""

import contextlib
import json
import shutil

import pytest

from compat.stored import fixture, restrictions, services, watch
from compat.stored.calls import differences
from compat.stored.content import MESSAGE
from compat.stored.deployment import HOME, NODE, REPLICA
from harness import releases
from harness.clients import key_state
from harness.cluster import wait_until


@pytest.fixture(params=releases.since("01c2dc39"))
def unpack(request, binary, tmp_path):
    """Unpacks the release's fixture of a kind."""
    with contextlib.ExitStack() as stack:
        yield lambda kind: stack.enter_context(fixture.unpack(request.param, kind, tmp_path))


def decrypt(stored, deployment, name, region):
    """Returns the plaintext or the error code."""
    (call,) = [call for call in stored.details["restrictions"][name]["decrypts"] if call.region == region]
    response = call.send(deployment)
    return response.get("Error") or response["Plaintext"]


def test_stops_and_bounds_hold_in_an_isolated_region_until_they_are_lifted(unpack):
    stored = unpack("local")
    with stored.deployment(stored.clock()) as cluster:
        # A restart discards the node's lease, which would last for most of the bound.
        for fault in ("isolate", "kill", "start"):
            cluster.operator("local", fault, REPLICA)
        wait_until(lambda: decrypt(stored, cluster, "resumed", REPLICA) == MESSAGE, "the Region serves")
        expected = {
            "bound removed": MESSAGE,
            "stopped": "DisabledException",
            restrictions.LATE_STOP: "DisabledException",
            "bounded": "KeyUnavailableException",
            restrictions.UNCONFIRMED_BOUND: "KeyUnavailableException",
        }
        assert {name: decrypt(stored, cluster, name, REPLICA) for name in expected} == expected

        cluster.operator("local", "heal")
        cluster.operator("key", "resume", stored.keys["stopped"], "--timeout", "60s")
        assert [decrypt(stored, cluster, "stopped", region) for region in cluster.regions] == [MESSAGE] * 2
        for name, has_deadline in (("bounded", True), (restrictions.UNCONFIRMED_BOUND, False)):
            report = cluster.operator("key", "stop", stored.keys[name], "--timeout", "60s")
            assert bool(report["deadline_ms"]) == has_deadline, report


def test_retention_follows_the_lineage_of_the_backups(unpack):
    stored = unpack("production")
    region, location = stored.deployment(stored.clock()), stored.directory / "backups"

    def show(file):
        return json.loads(region.run("backup", "show", file, "--json").stdout)

    headers = {stored.root / name: header for name, header in stored.details["backups"].items()}
    for file, header in headers.items():
        assert not list(differences(header, show(file))), file.name
    (history,) = {header["history"] for header in headers.values()}
    (manual,) = [file for file, header in headers.items() if header["trigger"] == "manual"]
    manual = manual.rename(location / manual.name)
    scheduled = [file for file, header in headers.items() if header["trigger"] == "scheduled"]
    assert history and scheduled

    region.config.write_text(region.config.read_text().replace("\n[backup]\n", "\n[backup]\nkeep = 1\n"))
    with region:
        # Retention deletes only the backups that it can prove the new one to continue.
        wait_until(lambda: not any(file.exists() for file in scheduled), "the scheduled backups are deleted")
        assert manual.exists()
        flags = ["--recipient", stored.directory / "operator" / "backup.key.pub", "--output", location, "--keep", 1]
        assert region.operator("backup", "create", "--in", HOME, *flags)["removed"] == 1 and not manual.exists()
    assert [show(file)["history"] for file in location.glob("*.backup")] == [history] * 2


@pytest.mark.parametrize("source", ["journal", "outbox"])
def test_the_audit_record_of_the_last_change_before_a_crash_is_recovered(unpack, source):
    stored = unpack("killed")
    folder = stored.directory / NODE / "data" / "audit"
    if source == "outbox":
        shutil.rmtree(folder)
    else:
        # As after a power cut: only the journal has been synced.
        (active,) = folder.glob("*.jsonl")
        active.write_bytes(b"".join(active.read_bytes().splitlines(keepends=True)[:-3]))
    with stored.deployment(stored.clock()) as region:
        events = wait_until(
            lambda: region.operator("audit", "tail", "--event", "UpdateKeyDescription")["events"], "it is recovered"
        )
        assert [event["requestID"] for event in events] == [stored.details["last_request"]]
        metadata = region.client().describe_key(KeyId=stored.keys["changed"])["KeyMetadata"]
        assert metadata["Description"] == "the last change"
        stored.compare(region)
        if source == "journal":
            stored.compare_audit(region)


def test_the_watcher_resumes_without_losing_or_repeating_an_alert(unpack):
    stored = unpack("watch")
    key = stored.keys[watch.KEY]
    with stored.deployment(stored.clock()) as cluster, watch.running(cluster, stored.root) as output:
        stored.compare(cluster)
        unread = ["unread 1", "unread 2"]
        assert watch.alerts_until(cluster, key, output, "resumed") == {HOME: unread, REPLICA: unread}
        # One counter needs one more match. The other has alerted, and stays quiet for an hour.
        for group in ["counting"] + ["alerted"] * watch.THRESHOLD:
            watch.encrypt(cluster, key, HOME, group, group)
        assert watch.alerts_until(cluster, key, output, "end")[HOME] == [*unread, "resumed", "counting"]


@pytest.fixture
def cloud(unpack):
    """The `services` fixture and its running cluster."""
    stored = unpack("services")
    cluster = stored.deployment(stored.clock())
    with services.running_emulator(stored.root, cluster.clock) as url:
        try:
            cluster.start("--services", url)
            yield stored, cluster
        finally:
            cluster.stop()


def test_the_resources_of_services_open_whole_and_pending_work_continues(cloud):
    stored, cluster = cloud
    stored.compare(cluster)
    instance = stored.details["terminated_instance"]
    (reservation,) = cluster.client("ec2").describe_instances(InstanceIds=[instance])["Reservations"]
    assert reservation["Instances"][0]["StateReason"]["Code"] == "Client.InvalidKMSKey.InvalidState"

    assert services.replication_result(cluster.client("s3"), "pending") == "COMPLETED"
    far, where = cluster.client("s3", REPLICA), {"Bucket": "destination", "Key": "pending"}
    replica = far.get_object(**where)
    assert replica["Body"].read() == MESSAGE and replica["SSEKMSKeyId"].endswith(stored.keys["destination"])
    assert far.get_object_tagging(**where)["TagSet"] == [{"Key": "team", "Value": "ledger"}]

    for call in stored.details["retire_grant"]:
        (grants,) = stored.recorded(call.subject, "list_grants")
        assert grants.response["Grants"] and "Error" not in call.send(cluster), call
        assert grants.send(cluster)["Grants"] == [], call
    assert cluster.operator("local", "status")["services"]["unchecked"] == {}


def test_each_resource_of_a_service_still_needs_its_own_key(cloud):
    stored, cluster = cloud
    calls = stored.details["need_key"]
    for name, region in dict.fromkeys((call.subject, call.region) for call in calls):
        kms, own = cluster.client(region=region), [call for call in calls if call.subject == name]
        # The refusals come first, because services cache the data keys of successful requests.
        kms.disable_key(KeyId=stored.keys[name])
        for call in own:
            assert call.send(cluster) == call.response, call
        kms.enable_key(KeyId=stored.keys[name])
        for call in own:
            # The emulator does not save multipart uploads. Its error shows that the request passed the key check.
            assert call.send(cluster).get("Error") == ("NoSuchUpload" if name == "upload" else None), call


@pytest.mark.slow
def test_a_local_cluster_returns_to_the_snapshot_that_the_release_took(cloud):
    stored, cluster = cloud
    late = "after the snapshot"
    cluster.operator("local", "reset", "--confirm", stored.directory.name)
    assert key_state(cluster.client(), stored.keys[late]) == "absent"
    stored.compare(cluster, without={late, fixture.LISTINGS, fixture.USAGE})
