"""Compares 17 Regions with 3, and a drop-in with the emulator alone. The two sides alternate."""

import contextlib
import functools
import pathlib
import resource
import statistics
import tempfile
import time
import urllib.request
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from speed import ratios
from speed.local import planned, processor_s
from speed.ratios import Cost, duration_s

from harness import clients, settings
from harness.cluster import wait_until
from harness.services import Caller, EmulatorProcess, emulator_command, install, unique
from harness.traffic import Traffic

Costs = dict[str, float]
# Between two rotations, so that they share no message, and after the last one.
PAUSE_S, TAIL_S = 2, 10
START = "Start to the first key"
RESET_PATHS = {"moto": "/moto-api/reset", "ministack": "/_ministack/reset"}


def print_ratios(sides: str, turns: list[tuple[Costs, Costs]]) -> None:
    for name in turns[0][0]:
        pairs = [(first[name], second[name]) for first, second in turns]
        each = [first / second for first, second in pairs]
        first, second = map(statistics.median, zip(*pairs, strict=True))
        ratio = f"{statistics.median(each):.2f} ({min(each):.2f} to {max(each):.2f})"
        print(f"{name}, {sides}: {first:,.2f} against {second:,.2f}, ratio {ratio}")


def finished_children_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def region_costs(window_s: int, *flags: str) -> Costs:
    with planned(settings.REGIONS, nodes=1) as cluster:
        before_s = finished_children_s()
        cluster.local("up", *flags, "--nodes", 1, "--detach")
        command_s = finished_children_s() - before_s
        status = cluster.status()
        pids = [status["supervisor_pid"], *(node["pid"] for region in status["regions"] for node in region["nodes"])]
        costs = {"Start, CPU-seconds": command_s + processor_s(*pids)}
        traffic = Traffic(cluster)
        home, *others = cluster.data_regions()
        kms = clients.gateway(cluster, home, retries=clients.NONE)
        pairs = [clients.multi_region_key(cluster, home, others[0]) for _ in range((window_s - TAIL_S) // PAUSE_S)]
        everywhere = clients.multi_region_key(cluster, home)
        cluster.settle()

        def window_kb(action: Callable[[], object]) -> float:
            end, before = time.monotonic() + window_s, traffic.total()
            action()
            assert end - time.monotonic() > PAUSE_S, "the machine is too busy to finish within the window"
            time.sleep(end - time.monotonic())
            return (traffic.total() - before) / 1000

        def rotate() -> None:
            for key in pairs:
                kms.rotate_key_on_demand(KeyId=key)
                time.sleep(PAUSE_S)

        def replicate() -> None:
            with ThreadPoolExecutor(len(others)) as pool:
                list(pool.map(lambda region: kms.replicate_key(KeyId=everywhere, ReplicaRegion=region), others))

        before_s = processor_s(*pids)
        idle_kb = window_kb(lambda: None)
        costs["Idle, % of a core"] = 100 * (processor_s(*pids) - before_s) / window_s
        # Several, because the idle traffic of 17 Regions varies by as much as one rotation costs.
        costs["Rotation of a key with two members, kB"] = (window_kb(rotate) - idle_kb) / len(pairs)
        costs["Replication of a key to every Region, kB"] = window_kb(replicate) - idle_kb
        # The results are checked after the count, because every audit record causes traffic too.
        assert all(kms.list_key_rotations(KeyId=key)["Rotations"] for key in pairs), "a rotation has not finished"
        assert {clients.key_state(clients.gateway(cluster, region), everywhere) for region in others} == {"Enabled"}
        return costs


def regions(options: Namespace) -> None:
    """CPU time and traffic of 17 one-node Regions against 3, with their supervisor."""
    window_s = 15 if options.short else 30
    turns = [(region_costs(window_s, "--all-regions"), region_costs(window_s)) for _ in range(options.turns)]
    print_ratios("17 Regions against 3", turns)


@contextlib.contextmanager
def alone(name: str) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as home, contextlib.closing(EmulatorProcess(name, pathlib.Path(home))) as server:
        wait_until(server.is_listening, f"{name} listens", every_s=0.01)
        yield server.url


@contextlib.contextmanager
def behind_meridian(name: str) -> Iterator[str]:
    with planned(settings.REGIONS, nodes=1) as cluster:
        yield cluster.up("--emulator", emulator_command(name, cluster.data_dir.parent))["endpoint"]


def cluster_start_s() -> float:
    began = time.monotonic()
    with planned(settings.REGIONS, nodes=1) as cluster:
        Caller(cluster.up()["endpoint"], "test")("kms").create_key()
        return time.monotonic() - began


def emulator_costs(name: str, server: contextlib.AbstractContextManager[str], samples: int) -> Costs:
    began = time.monotonic()
    with server as endpoint:
        caller = Caller(endpoint, "testing")
        kms = caller("kms")
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        costs = {START: time.monotonic() - began}
        encrypt = functools.partial(kms.encrypt, KeyId=key, Plaintext=bytes(32))
        costs["Encrypt with boto3"] = statistics.median(duration_s(encrypt) for _ in range(10 * samples))

        def reset_after(test: Callable[[], object]) -> float:
            test()
            return duration_s(lambda: urllib.request.urlopen(endpoint + RESET_PATHS[name], b"", timeout=120).close())

        tests = {"CreateKey": kms.create_key, "CreateQueue": lambda: caller("sqs").create_queue(QueueName=unique())}
        for operation, test in tests.items():
            costs[f"Reset after {operation}"] = statistics.median(reset_after(test) for _ in range(samples))
        assert not kms.list_keys()["Keys"], "a key survived the reset"
        assert not caller("sqs").list_queues().get("QueueUrls"), "a queue survived the reset"
        return costs


def emulators(options: Namespace) -> None:
    """Start, request and reset of `local up --emulator`, against moto and MiniStack alone."""
    # Neither side is to pay for loading boto3's model, or for the installation.
    Caller("http://127.0.0.1", "testing")("kms")
    for name in RESET_PATHS:
        install(name)
        measure = functools.partial(emulator_costs, name, samples=1 if options.short else 9)
        turns = []
        for _ in range(options.turns):
            both, emulator = measure(behind_meridian(name)), measure(alone(name))
            turns.append((emulator | {START: max(emulator[START], cluster_start_s())}, both))
        for job in turns[0][0]:
            floor = "the slower of the two alone" if job == START else f"{name} alone"
            ratios.add(f"{job}, with {name}", floor, [(Cost(theirs[job]), Cost(ours[job])) for theirs, ours in turns])


PARTS = (regions, emulators)
