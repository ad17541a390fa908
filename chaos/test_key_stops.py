"""No request succeeds that began after the time that `key stop` reported for its Region (B6, B7)."""

import collections
import concurrent.futures
import math
import pathlib
import random
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from harness import settings
from harness.clients import NONE, kms, multi_region_key
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.key_stop import SERVED, confirmed, key_command, operator_folder, try_key
from harness.load import Load

REGIONS = settings.REGIONS[:2]
FAULTS = ("partition", "killed leader", "delay", "wrong clocks", "one-way partition")
# Each round stops four keys, two of which have a bound.
ROUNDS = settings.rounds("key_stops", short=1, full=25)
AGENT = "agent"


@pytest.fixture
def regions(binary: pathlib.Path, tmp_path: pathlib.Path) -> Iterator[Cluster]:
    yield from serve(Cluster(tmp_path / "data", REGIONS, nodes="3,1", witness=True), settle=False)


@pytest.fixture
def agent(regions: Cluster) -> Iterator[str]:
    command = [str(settings.BINARY), "agent", "--listen", "127.0.0.1:0"]
    for region in REGIONS:
        command += ["--region", f"{region}={regions.region_endpoint(region)}"]
    environment = regions.env() | {"AWS_EC2_METADATA_DISABLED": "true"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            assert process.stdout
            yield process.stdout.readline().split("AWS_ENDPOINT_URL_KMS=")[1].strip()
        finally:
            process.terminate()


def inject(cluster: Cluster, fault: str, victim: str, dice: random.Random) -> None:
    others = ",".join(region["name"] for region in cluster.status()["regions"] if region["name"] != victim)
    if fault == "killed leader":
        cluster.kill(f"{victim}/leader")
    elif fault == "delay":
        cluster.local("delay", victim, others, f"{dice.randint(200, 2_000)}ms")
    elif fault == "one-way partition":
        cluster.local("partition", others, victim, "--one-way")
    else:
        cluster.local("isolate", victim)
        if fault == "wrong clocks":
            cluster.local("skew", victim, dice.choice(["+90s", "-90s"]))


def stopped_at_ms(report: dict[str, Any], region: str) -> float:
    # The agent may use either Region.
    if region == AGENT:
        return max(stopped_at_ms(report, name) for name in REGIONS)
    return min(report["regions"][region]["confirmed_at_ms"] or math.inf, report["deadline_ms"] or math.inf)


def test_no_request_succeeds_after_the_reported_time(
    regions: Cluster, agent: str, dice: random.Random, tmp_path: pathlib.Path
) -> None:
    keys = [multi_region_key(regions, *REGIONS) for _ in range(4)]
    for key in keys[:2]:
        confirmed(regions, "bound", key, "3s")
    clients = [(AGENT, kms(agent, REGIONS[0], retries=NONE))]
    clients += [(r, kms(f"http://{node['api']}", r, retries=NONE)) for r in REGIONS for node in regions.nodes(r)]
    without = {region: operator_folder(regions, tmp_path / region, unreachable=region) for region in REGIONS}
    requests: list[tuple[str, str, float, str]] = []
    late_responses: collections.Counter[str] = collections.Counter()

    def use_key(worker: int, number: int) -> None:
        (region, client), key = clients[worker], keys[number % len(keys)]
        began_ms = time.time() * 1000
        requests.append((key, region, began_ms, try_key(client, key)))
        time.sleep(0.03)

    def all_respond(expected: str) -> bool:
        return all(try_key(client, key) == expected for _, client in clients for key in keys)

    for number in range(ROUNDS):
        wait_until(lambda: all_respond(SERVED), "every node serves every key")
        fault, victim = FAULTS[number % len(FAULTS)], REGIONS[number % len(REGIONS)]
        # The operator reaches the victim for only one key of each kind.
        accesses = [without[victim], ["--data-dir", regions.data_dir]] * 2
        requests.clear()
        with Load(use_key, workers=len(clients)) as load, concurrent.futures.ThreadPoolExecutor(len(keys)) as pool:
            inject(regions, fault, victim, dice)
            stops = pool.map(lambda key, access: key_command("stop", key, *access, "--timeout", "4s"), keys, accesses)
            reports = dict(zip(keys, stops, strict=True))
            deadline_ms = max(report["deadline_ms"] or 0 for report in reports.values())
            time.sleep(max(0, deadline_ms / 1000 - time.time()))
            for worker in range(len(clients)):
                use_key(worker, 0)
            regions.local("heal", "--all")
            wait_until(lambda: all_respond("DisabledException"), "every node has every stop")
        assert not load.failures, load.failures[:3]
        for key, region, began_ms, response in requests:
            if began_ms >= stopped_at_ms(reports[key], region):
                assert response != SERVED, f"{fault} of {victim}: {region} served at {began_ms}: {reports[key]}"
                late_responses[response] += 1
        for key in keys:
            confirmed(regions, "resume", key)
    print(f"{ROUNDS * len(keys)} stops; responses after the reported times: {dict(late_responses)}")
    assert late_responses["DisabledException"] and late_responses["KeyUnavailableException"]
