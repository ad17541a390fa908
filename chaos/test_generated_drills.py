"""Generated drills with known outages, judged by an observer that shares no code with the drill."""

import contextlib
import itertools
import json
import random
import threading
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness import clients, settings
from harness.cluster import Cluster, meridian
from harness.drills import on, require_outcome, write_drill
from harness.fixtures import serve
from harness.judging import require, until_judged

REGIONS = settings.REGIONS[:2]
CRYPTO, CHANGE = ("Encrypt", "Decrypt"), "EnableKeyRotation"
# Either side notices the end of a silence up to a second late.
TOLERANCE_S = 1.5
# A drill's client waits this long for a silent Region, and then fails over.
FAILOVER_S = 3
CALL_FAULTS = {"error": "KMSInternalException", "disconnect": True, "silence": True, "delay": "20s"}
NODE_FAULTS = {"kill": "start", "pause": "resume", "disk-hang": None}


@pytest.fixture
def cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", REGIONS, nodes=1), settle=False)


def draw(dice, number):
    """Returns the steps, the operations that no Region serves, whether one Region is silent, and the length."""
    kind = dice.choice([*CALL_FAULTS, *CALL_FAULTS, *NODE_FAULTS]) if number else "error"
    regions = dice.choice([REGIONS, REGIONS, REGIONS[:1]]) if number else REGIONS
    seconds = dice.randint(4, 7)
    hold = {"hold": f"{seconds}s"}
    if kind in NODE_FAULTS:
        regions = regions if kind == "kill" else REGIONS
        ends = [{NODE_FAULTS[kind]: region} for region in regions] if NODE_FAULTS[kind] else [{"heal": []}]
        steps, operations = [*({kind: region} for region in regions), hold, *ends], [*CRYPTO, CHANGE]
    else:
        operations = dice.sample([*CRYPTO, CHANGE], dice.randint(1, 2)) if number else ["Decrypt"]
        fault = {kind: CALL_FAULTS[kind], "operations": operations, "after": dice.random() < 0.3}
        fault |= {} if regions == REGIONS else {"region": regions[0]}
        end = dice.choice([{"heal": []}, {"heal-step": 2}, None]) if number else {"heal": []}
        steps = [{"fail-calls": fault | ({} if end else {"for": f"{seconds}s"})}, hold, end or {"hold": "1s"}]
    is_silent = kind in ("silence", "delay") and regions != REGIONS and operations != [CHANGE]
    out = {name for name in operations if regions == REGIONS or name == CHANGE}
    return [{"hold": "1s"}, *steps], out, is_silent, seconds


@contextlib.contextmanager
def observer(cluster):
    """Calls each operation in each Region. Yields the times of the successes, by operation."""
    key = clients.multi_region_key(cluster, *REGIONS)
    blob = clients.gateway(cluster, REGIONS[0]).encrypt(KeyId=key, Plaintext=b"x")["CiphertextBlob"]
    periods = itertools.count(90)
    calls = {
        "Encrypt": lambda kms: kms.encrypt(KeyId=key, Plaintext=b"x"),
        "Decrypt": lambda kms: kms.decrypt(CiphertextBlob=blob),
        CHANGE: lambda kms: kms.enable_key_rotation(KeyId=key, RotationPeriodInDays=next(periods)),
    }
    served, ended = {name: [] for name in calls}, threading.Event()

    def repeat(name, region):
        kms = clients.kms(cluster.gateway(), region, clients.NONE, read_timeout_s=1)
        while not ended.wait(0.15):
            with contextlib.suppress(BotoCoreError, ClientError):
                calls[name](kms)
                served[name].append(time.time())

    work = [*itertools.product(CRYPTO, REGIONS), (CHANGE, REGIONS[0])]
    threads = [threading.Thread(target=repeat, args=one, daemon=True) for one in work]
    for thread in threads:
        thread.start()
    try:
        yield served
    finally:
        ended.set()
        for thread in threads:
            thread.join()


def outage_s(times, since, until):
    """The longest time without a success that begins in this period."""
    times = [since, *sorted(at for at in times if at > since), time.time()]
    return max(end - begin for begin, end in itertools.pairwise(times) if begin < until)


@pytest.mark.parametrize("number", range(settings.rounds("generated_drills", 3, 50)))
def test_the_report_agrees_with_the_observer(cluster, tmp_path, number):
    until_judged(lambda: compare_with_observer(cluster, tmp_path, number))


def compare_with_observer(cluster, tmp_path, number):
    dice = random.Random(f"{settings.SEED}/{number}")
    steps, out, is_silent, seconds = draw(dice, number)
    targets = {name: dice.choice([2, 30]) for name in ("crypto", "control")}
    file = write_drill(tmp_path, *steps, targets={f"{name}-rto": f"{it}s" for name, it in targets.items()})
    with observer(cluster) as served:
        result = meridian("drill", "run", file, "--json", "--store", tmp_path / "store", *on(cluster), check=False)
    report = json.loads(result.stdout)
    since = (report["started_ms"] + report["steps"][1]["from_ms"]) / 1000
    stalled_s = sum(stall["lost_ms"] for stall in report["stalls"]) / 1000
    errors_s = {}
    for name, operations in (("crypto", CRYPTO), ("control", [CHANGE])):
        observed = max(outage_s(served[operation], since, since + seconds) for operation in operations)
        if is_silent and name == "crypto":
            observed = max(observed, FAILOVER_S)
        reported = report["figures"][f"{name}_rto_ms"] / 1000
        print(f"{name} RTO: reported {reported:.2f} s, observed {observed:.2f} s; {steps[1]}")
        errors_s[f"reported {name} RTO"] = abs(reported - observed)
        [check] = [it for it in report["checks"] if it["name"] == f"target: {name} RTO"]
        assert check["held"] == (reported <= targets[name])
        if out & set(operations):
            errors_s[f"observed {name} outage"] = seconds - observed
    broken = [check for check in report["checks"] if not check["held"]]
    assert all(check["name"].startswith("target: ") for check in broken), broken
    assert result.returncode == min((1 if check["outcome"] == "failed" else 3 for check in broken), default=0)
    assert (report["counts"]["failed_operations"] > 0) == bool(out & set(CRYPTO)) or "error" not in str(steps)
    # Stalls can explain an error only up to their own length.
    error_s = max(errors_s.values())
    stalls = report["stalls"] if error_s < TOLERANCE_S + stalled_s else None
    require(error_s < TOLERANCE_S, f"each error is below {TOLERANCE_S} s: {errors_s}", excuse=stalls)
    require_outcome(report, "failed" if broken else "passed")
