"""A node's memory levels off under a steady load with faults, while the number of keys stays the same.

The test runs for an hour; MERIDIAN_SOAK_SECONDS sets another duration. Node 1 is the one that is measured. It is
paused and cut off, but never killed, since a restart would hide a leak.

A node takes a snapshot and purges its log every 4,096 entries. Memory rises and falls with that period, and levels off
only after about five periods. A run of 20 minutes therefore needs a machine that is not overloaded.
"""

import os
import pathlib
import statistics
import time

import pytest
from botocore.config import Config

from harness import clients, settings
from harness.audited_changes import connect_to
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.load import Load

REGION = settings.REGIONS[0]
DURATION_S = float(os.environ.get("MERIDIAN_SOAK_SECONDS", 3600))
KEYS = 20
WRITES_PER_ROUND = 8
FAULT_EVERY_S = 30
FAULT_S = 4
# The last quarter of the run may be this much above the quarter before it.
MAX_GROWTH = 0.05


@pytest.fixture
def region(binary, tmp_path, monkeypatch):
    # Small audit files, so that they are rotated, compressed, copied and deleted many times.
    monkeypatch.setenv("MERIDIAN_AUDIT_FILE_MIB", "1")
    monkeypatch.setenv("MERIDIAN_AUDIT_KEEP_MIB", "1")
    yield from serve(Cluster(tmp_path / "data", (REGION,), nodes=3), settle=False)


def heap_mib(pid: int) -> float:
    """Resident memory without mapped files: the kernel takes pages of the program back whenever it likes."""
    fields = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    return sum(int(fields[name].split()[0]) for name in ("RssAnon", "VmSwap")) / 1024


def workload(region, keys):
    nodes = [connect_to(region, REGION, number) for number in (1, 2, 3)]
    config = Config(retries=clients.NONE, connect_timeout=5, read_timeout=10)
    patient = [connect("kms", config) for connect in nodes]
    impatient = nodes[0]("kms", config.merge(Config(read_timeout=0.005)))
    trail = nodes[0]("cloudtrail", config)

    def work(_, number):
        kms, key = patient[number % 3], keys[number % len(keys)]
        context = {"request": str(number)}
        sealed = kms.encrypt(KeyId=key, Plaintext=b"soak", EncryptionContext=context)["CiphertextBlob"]
        kms.decrypt(CiphertextBlob=sealed, EncryptionContext=context)
        for write in range(WRITES_PER_ROUND):
            kms.tag_resource(KeyId=key, Tags=[{"TagKey": "round", "TagValue": f"{number}.{write}"}])
        if number % 100 == 0:
            trail.lookup_events(MaxResults=5)
        if number % 10 == 1:
            impatient.update_key_description(KeyId=key, Description=str(number))

    return work


def inject_fault(region, dice) -> str:
    kind = dice.choice(["kill", "pause", "isolate"])
    number = dice.choice([2, 3] if kind == "kill" else [1, 2, 3])
    target = f"{REGION}/{number}"
    region.local(kind, target)
    time.sleep(FAULT_S)
    if kind == "kill":
        wait_until(lambda: not region.nodes(REGION)[number - 1]["pid"], "the node is dead", every_s=1)
    region.local(*{"kill": ("start", target), "pause": ("resume", target), "isolate": ("heal",)}[kind])
    region.wait_ready(timeout_s=180)
    return f"{kind} {target}"


@pytest.mark.full
def test_memory_levels_off_under_faults_with_a_constant_number_of_keys(region, dice):
    kms = clients.gateway(region, REGION)
    keys = [kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(KEYS)]
    pid = region.nodes(REGION)[0]["pid"]
    began = time.monotonic()
    # One sample per fault would be too few: their median would depend on where in the period they fall.
    samples = Load(lambda *_: (time.monotonic() - began, heap_mib(pid)), workers=1, pause_s=1)
    with Load(workload(region, keys), workers=1, tolerate=True, pause_s=0.3) as load, samples:
        while (elapsed_s := time.monotonic() - began) < DURATION_S:
            mib = heap_mib(pid)
            fault = inject_fault(region, dice)
            print(f"{elapsed_s:5.0f} s {mib:6.1f} MiB, {load.calls} rounds, {load.failed} failed; {fault}", flush=True)
            time.sleep(FAULT_EVERY_S - FAULT_S)
    assert not samples.failures, "the measured node has exited"
    quarters = [[mib for at_s, mib in samples.noted if 4 * at_s // DURATION_S == number] for number in range(4)]
    medians = [statistics.median(quarter) for quarter in quarters]
    print("median of each quarter, in MiB:", ", ".join(f"{median:.1f}" for median in medians))
    assert region.nodes(REGION)[0]["pid"] == pid, "the measured node was restarted"
    assert load.calls > DURATION_S, "too few writes succeeded to tell a leak from a log that has not been purged yet"
    assert len(kms.list_keys()["Keys"]) == KEYS
    assert medians[3] <= medians[2] * (1 + MAX_GROWTH), f"memory still grows: {medians}"
