"""What other Regions remember of the audit logs: who owns a Region cannot change what was recorded (G2)."""

import json
import pathlib
import random

import pytest
from harness import settings
from harness.clients import node
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve

HOME, OTHER = settings.REGIONS[:2]


NODES = (1, 2, 3)
CALLS = 200
# Records that others remember only after the first look at them are left alone.
NEWEST = 60


@pytest.fixture
def cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (HOME, OTHER), nodes="3,1", witness=True))


def verify(cluster: Cluster, expect: int) -> dict:
    result = meridian("audit", "verify", "--data-dir", cluster.data_dir, "--json", check=False)
    assert result.returncode == expect, result.stdout + result.stderr
    return {log["log"]: log for log in json.loads(result.stdout)["logs"]}


def records(cluster: Cluster, number: int) -> pathlib.Path:
    return cluster.data_dir / HOME / f"node-{number}" / "data" / "audit" / f"audit-{number}.jsonl"


def test_the_owner_of_a_region_changes_no_record_unseen(cluster):
    for number in NODES:
        kms = node(cluster, HOME, number)
        for _ in range(CALLS):
            kms.generate_random(NumberOfBytes=8)

    def are_covered() -> bool:
        logs = verify(cluster, 0)
        return all(logs.get(f"{HOME}-{number}", {}).get("genuine", 0) >= CALLS for number in NODES)

    wait_until(are_covered, "other Regions remember the records", every_s=0.5)
    cluster.down()
    for number in NODES:
        assert not any(records(cluster, number).with_suffix(".journal").read_bytes()[:16]), "a stop empties the journal"
    genuine = {number: records(cluster, number).read_text().splitlines(keepends=True) for number in NODES}
    chosen = random.Random(settings.SEED)
    for _ in range(1_000 if settings.FULL else 60):
        number = chosen.choice(NODES)
        lines = genuine[number].copy()
        at = chosen.randrange(len(lines) - NEWEST)
        kind = chosen.choice(["changed", "gone", "moved"])
        if kind == "changed":
            lines[at] = lines[at].replace("GenerateRandom", "ListKeys") if "GenerateRandom" in lines[at] else "{}\n"
        line = None if kind == "changed" else lines.pop(at)
        if kind == "moved":
            lines.insert(at + chosen.randrange(2, 50), line)
        records(cluster, number).write_text("".join(lines))
        logs = verify(cluster, 1)
        problems = logs[f"{HOME}-{number}"]["problems"]
        assert len(problems) == 1 and f"record {at} " in problems[0] and kind in problems[0], (at, kind, problems)
        assert all(not logs[f"{HOME}-{other}"]["problems"] for other in NODES if other != number)
        records(cluster, number).write_text("".join(genuine[number]))
    records(cluster, 2).write_text("".join(genuine[2][:10] + genuine[2][20:]))
    assert verify(cluster, 1)[f"{HOME}-2"]["problems"] == ["records 10 to 19 are gone"]
    excuse = {"eventName": "DeleteAuditRecords", "requestParameters": {"deletedUntil": 99_999}}
    records(cluster, 2).write_text(json.dumps(excuse) + "\n")
    assert verify(cluster, 1)[f"{HOME}-2"]["deletedUntil"] == 0
    records(cluster, 2).write_text("".join(genuine[2]))
    for name in ("x", "02", "2.old", "9"):
        planted = records(cluster, 2).with_name(f"audit-{name}.jsonl")
        planted.write_text(genuine[2][0])
        verify(cluster, 1)
        planted.unlink()
    verify(cluster, 0)
    whole = records(cluster, 3).parent
    away = whole.rename(whole.with_name("away"))
    everything = ("audit", "verify", "--data-dir", cluster.data_dir, "--json")
    gone = meridian(*everything, check=False)
    [missing] = json.loads(gone.stdout)["missing"]
    assert gone.returncode == 1 and missing.startswith(f"{HOME}-3-")
    assert json.loads(meridian(*everything, "--lost", missing).stdout)["unseen"] == [missing]
    keepers = [word for path in cluster.data_dir.glob("*/*/data/remembered") for word in ("--remembered", path)]
    assert "Not checked: the log" in meridian("audit", "verify", "--log", away, *keepers).stdout
    assert str(whole) in meridian("audit", "verify", "--log", whole, *keepers, check=False).stderr
    records(cluster, 1).write_text("".join(genuine[1][:10] + genuine[1][11:]))
    # The node starts with what is there, and the others do not go along.
    cluster.up()
    node(cluster, HOME, 1).generate_random(NumberOfBytes=8)
    logs = lambda: "".join(path.read_text() for path in cluster.log_files())  # noqa: E731
    wait_until(lambda: "cannot countersign" in logs() or "lacks records" in logs(), "an alarm")

    # Node 3 has begun another log, which does not stand for the one before.
    node(cluster, HOME, 3).generate_random(NumberOfBytes=8)
    alone = lambda: meridian("audit", "verify", "--log", whole, *keepers, "--json", check=False)  # noqa: E731
    wait_until(lambda: json.loads(alone().stdout or "{}").get("logs"), "the new log is remembered", every_s=0.5)
    assert alone().returncode == 1 and json.loads(alone().stdout)["missing"] == [missing]
