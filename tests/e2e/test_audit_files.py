"""What becomes of full audit files: copies on a second node and where the operator wants them, and an end that shows."""

import contextlib
import json
import secrets
import shutil

import pytest
from botocore.config import Config
from harness import settings
from harness.audit import files_in, whole_lines
from harness.clients import CREDENTIALS, client, node
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve

HOME, OTHER = settings.REGIONS[:2]
# Some 6 KB a record: 180 of them fill a file, of which more than 0.4 MiB are left when it is compressed.
CONTEXT_BYTES = 2_500
CALLS = 1_000


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


@pytest.fixture(scope="module")
def cluster(binary, archive, tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
        patch.setenv("MERIDIAN_AUDIT_KEEP_MIB", "1")
        patch.setenv("MERIDIAN_AUDIT_ARCHIVE", str(archive))
        yield from serve(Cluster(tmp_path_factory.mktemp("files") / "data", (HOME, OTHER), nodes="3,1"))


@pytest.fixture(scope="module")
def key(cluster, archive):
    """Used so often through node 1 that its log has five full files, of which it keeps two at most."""
    kms = node(cluster, HOME, 1)
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    for _ in range(CALLS):
        kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"order": secrets.token_hex(CONTEXT_BYTES)})
    wait_until(lambda: len(list(archive.glob(f"{HOME}-audit-1-*.jsonl.zst"))) >= 5, "full files are archived")
    return key


def full_files(directory) -> list:
    return [path.name for path in files_in(directory, "audit-1-*")]


def recorded_deletions(directory) -> set[str]:
    """The files whose deletion is on record in this folder."""
    lines = []
    for path in files_in(directory, "*audit-1*"):
        # It is in the archive by then.
        with contextlib.suppress(FileNotFoundError):
            lines += whole_lines(path)
    return {json.loads(line)["requestParameters"]["file"] for line in lines if "DeleteAuditRecords" in line}


def audit(cluster, *words, **options) -> dict:
    return json.loads(meridian("audit", *words, "--data-dir", cluster.data_dir, "--json", **options).stdout)


def verified(cluster) -> dict:
    return next(log for log in audit(cluster, "verify")["logs"] if log["log"] == f"{HOME}-1")


def test_old_files_are_deleted_once_they_are_archived_and_the_rest_verifies(cluster, archive, key):
    own = cluster.data_dir / HOME / "node-1" / "data" / "audit"
    wait_until(lambda: len(full_files(own)) <= 2, "what is too much is deleted")
    archived = {path.name.removeprefix(f"{HOME}-") for path in files_in(archive, "*")}
    assert set(full_files(own)) < archived
    said = verified(cluster)
    assert said["problems"] == [] and said["deletedUntil"] > 300
    deleted = meridian("audit", "tail", "--event", "DeleteAuditRecords", "--data-dir", cluster.data_dir).stdout
    assert "DeleteAuditRecords" in deleted
    # How many of these records the node still has depends on how fast its files were filled.
    gone = archived - set(full_files(own))
    assert len(gone) >= 3 and gone <= recorded_deletions(own) | recorded_deletions(archive)


def test_a_record_is_proven_to_somebody_who_sees_nothing_else(cluster, key, tmp_path):
    event = audit(cluster, "tail", "--key", key, "--limit", "1")["events"][0]["eventID"]
    prove = ("audit", "prove", event, "--out", tmp_path, "--data-dir", cluster.data_dir)
    wait_until(lambda: meridian(*prove, check=False).returncode == 0, "other Regions remember it", every_s=0.5)
    keys = tmp_path / "keys"
    keys.write_text(meridian("audit", "keys", "--data-dir", cluster.data_dir).stdout)
    record, proof = tmp_path / f"{event}.json", tmp_path / f"{event}.tlog-proof"
    check = ("audit", "check", record, proof, "--keys", keys)
    assert f"{HOME}, {OTHER} signed it" in meridian(*check).stdout
    genuine = record.read_text()
    record.write_text(genuine.replace("Encrypt", "Decrypt"))
    assert meridian(*check, check=False).returncode == 1
    # With the key of somebody else.
    record.write_text(genuine)
    keys.write_text("\n".join(f"{name} {'ab' * 32}" for name in (HOME, OTHER)))
    assert "has not signed it" in meridian(*check, check=False).stderr


def test_a_lost_machine_does_not_take_its_records_with_it(cluster, key, tmp_path):
    before = audit(cluster, "who", key)
    assert before["unseen"] == []
    own = cluster.data_dir / HOME / "node-1" / "data" / "audit"
    copies = lambda: [full_files(path) for path in (cluster.data_dir / HOME).glob("*/data/audit-copies/1")]  # noqa: E731
    wait_until(lambda: full_files(own) in copies(), "another node has a copy of each full file")
    cluster.kill(f"{HOME}/1")
    found = audit(cluster, "who", key, check=False)
    calls = sum(use["done"].get("Encrypt", 0) for use in found["uses"])
    assert calls > 100
    [unseen] = found["unseen"]
    assert unseen["node"] == 1 and "from a copy" in unseen["why"]
    verdict = meridian("key", "safe-to-delete", key, "--data-dir", cluster.data_dir, "--json", check=False)
    assert json.loads(verdict.stdout)["verdict"] != "safe"
    tail = meridian("audit", "tail", "--data-dir", cluster.data_dir, "--json", check=False)
    assert tail.returncode == 3 and "Not searched: the records of node 1" in tail.stderr

    copy = max((cluster.data_dir / HOME).glob("*/data/audit-copies/1"), key=lambda path: len(full_files(path)))
    event = json.loads(whole_lines(files_in(copy)[-1])[0])["eventID"]
    shutil.rmtree(own)
    meridian("audit", "prove", event, "--out", tmp_path, "--data-dir", cluster.data_dir)
    remembered = cluster.data_dir / OTHER / "node-1" / "data" / "remembered"
    [log] = audit(cluster, "verify", "--log", copy, "--remembered", remembered, check=False)["logs"]
    assert log["log"] == f"{HOME}-1" and log["genuine"] > 100
    assert all(problem.endswith(" gone") for problem in log["problems"]), "what was not copied, or not any more"


@pytest.fixture
def three(binary, tmp_path, monkeypatch):
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    yield from serve(Cluster(tmp_path / "data", (HOME,), nodes=3))


def fill_a_file(cluster, number: int, key: str):
    kms = node(cluster, HOME, number)
    for _ in range(200):
        kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"order": "x" * 5_000})


def copied_calls(cluster, holder: int, number: int) -> int:
    """How many calls of Encrypt through node `number` are in the copies of node `holder`."""
    folder = cluster.data_dir / HOME / f"node-{holder}" / "data" / "audit-copies" / str(number)
    try:
        paths = files_in(folder) + [path for path in folder.glob("*.part") if ".jsonl" not in path.name]
        return sum('"eventName":"Encrypt"' in line for path in paths for line in whole_lines(path))
    except FileNotFoundError:
        # A partial copy was completed meanwhile.
        return 0


def test_the_records_of_nodes_that_were_replaced_or_removed_stay_in_the_answers(three):
    copies = lambda holder, folder: files_in(three.data_dir / HOME, f"node-{holder}/data/audit-copies/{folder}/*")  # noqa: E731
    key = node(three, HOME, 2).create_key()["KeyMetadata"]["KeyId"]
    who = lambda: audit(three, "who", key, check=False)  # noqa: E731
    calls = lambda: sum(use["done"].get("Encrypt", 0) for use in who()["uses"])  # noqa: E731
    for number in (1, 3):
        fill_a_file(three, number, key)
    wait_until(lambda: copies(2, 1) and copies(1, 3), "the next node has a copy")
    assert calls() == 400
    lines = whole_lines(copies(2, 1)[0])
    wait_until(lambda: copied_calls(three, 2, 1) == copied_calls(three, 1, 3) == 200, "the active files are copied")

    three.kill(f"{HOME}/1")
    shutil.rmtree(three.data_dir / HOME / "node-1" / "data")
    three.local("start", f"{HOME}/1", check=False)
    meridian("node", "replace", 1, "--in", HOME, "--data-dir", three.data_dir)
    three.wait_ready()
    assert calls() == 400
    [unseen] = who()["unseen"]
    assert (unseen["node"], unseen["former"]) == (1, True)
    trail = client("cloudtrail", three.gateway(), HOME, CREDENTIALS, Config())
    wanted = {"AttributeKey": "EventId", "AttributeValue": json.loads(lines[-1])["eventID"]}
    assert len(trail.lookup_events(LookupAttributes=[wanted])["Events"]) == 1
    wait_until(lambda: copies("*", 3), "what the old node had a copy of has one again")

    fill_a_file(three, 1, key)
    wait_until(lambda: copies(2, "1-*") and copies(2, 1), "the two logs of node 1 lie apart")
    assert calls() == 600
    wait_until(lambda: copied_calls(three, 1, 3) == 200, "the new node 1 has the whole log of node 3")
    meridian("node", "remove", 3, "--in", HOME, "--confirm", f"{HOME}/3", "--data-dir", three.data_dir)
    three.kill(f"{HOME}/3")
    assert calls() == 600


@pytest.fixture
def alone(binary, tmp_path, monkeypatch):
    """One node that is told not to compress, and archives into `tmp_path`."""
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    monkeypatch.setenv("MERIDIAN_AUDIT_KEEP_MIB", "10")
    monkeypatch.setenv("MERIDIAN_AUDIT_COMPRESS", "false")
    monkeypatch.setenv("MERIDIAN_AUDIT_ARCHIVE", str(tmp_path))
    yield from serve(Cluster(tmp_path / "data", (HOME,), nodes=1))


def test_plain_files_of_earlier_times_are_compressed_and_lose_nothing(alone, tmp_path, monkeypatch):
    own = alone.data_dir / HOME / "node-1" / "data" / "audit"
    key = node(alone, HOME, 1).create_key()["KeyMetadata"]["KeyId"]
    fill_a_file(alone, 1, key)
    [archived] = wait_until(lambda: files_in(tmp_path, "*"), "a full file is archived")
    [full] = files_in(own, "audit-1-*")
    assert archived.read_bytes() == full.read_bytes()

    alone.down()
    monkeypatch.delenv("MERIDIAN_AUDIT_COMPRESS")
    alone.up()
    wait_until(lambda: not full.exists(), "it is compressed")
    assert whole_lines(full) == whole_lines(archived)
    assert full.with_suffix(".jsonl.zst").stat().st_size < archived.stat().st_size / 20
    assert sum(use["done"].get("Encrypt", 0) for use in audit(alone, "who", key)["uses"]) == 200
    fill_a_file(alone, 1, key)
    wait_until(lambda: len(files_in(tmp_path, "*")) == 2, "the next one is archived")
    assert len(list(tmp_path.glob("*.zst"))) == 1, "the first is archived a second time"


def test_files_that_nobody_asks_for_grow_old_and_their_damage_is_found(alone, monkeypatch):
    data = alone.data_dir / HOME / "node-1" / "data"
    alone.down()
    old = data / "audit-copies" / "7" / "audit-7-20200101T000000Z.jsonl"
    old.parent.mkdir(parents=True)
    old.write_text('{"eventTime":"2020-01-01T00:00:00Z","eventID":"1"}\n')
    damaged = data / "audit-copies" / "8" / "audit-8-20200101T000000Z.jsonl.zst"
    damaged.parent.mkdir()
    damaged.write_bytes(bytes(100))
    monkeypatch.setenv("MERIDIAN_AUDIT_KEEP_DAYS", "30")
    alone.up()
    status = lambda: meridian("region", "status", "--data-dir", alone.data_dir, check=False).stdout  # noqa: E731
    wait_until(lambda: not old.exists(), "the copy from a node that is long gone is deleted")
    wait_until(lambda: f"{damaged}` is damaged" in status(), "an alarm", every_s=0.5)
    damaged.unlink()
    wait_until(lambda: "is damaged" not in status(), "the alarm ends", every_s=0.5)
