"""What a test can do to a cluster, and how it is undone afterwards.

A target is a Region (`eu-west-1`), a node (`eu-west-1/2`), or whoever leads (`eu-west-1/leader`).
"""

import collections
import pathlib
import re
import sys
import tempfile
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import botocore.session

from pytest_meridian.waiting import wait_until

if TYPE_CHECKING:
    from pytest_meridian.cluster import Cluster

FAULT_TIMEOUT_S = 30


class FaultTarget(NamedTuple):
    regions: frozenset[str]
    #: Whether they are down as a whole.
    is_outage: bool


def regions_named(*arguments: str) -> set[str]:
    return {name for word in arguments for name in re.findall(r"(?:^|[,=])([a-z][\w-]+-\d+)", str(word))}


class Chaos:
    """Faults of one cluster. `undo` takes back every fault that lasts; the `kms_chaos` fixture calls it."""

    def __init__(self, cluster: "Cluster"):
        self.cluster = cluster
        #: The faults that were injected through this object.
        self.fault_ids: list[int] = []
        self._links_touched = False
        self._disk_touched = False

    def inject(self, fault: str, *arguments: str, may_miss: bool = False, **options: object) -> int | None:
        """Injects any fault of `meridian local`, and returns its id; None if it only ends others.

        Each option is a flag: `inject("delay", "us-east-1", "eu-west-1", "80ms", one_way=True)`. `for_` is `--for`.
        A `fail-calls` that no request matches fails the test, unless it `may_miss`."""
        flags = []
        for name, value in options.items():
            flag = "--" + name.rstrip("_").replace("_", "-")
            text = ",".join(value) if isinstance(value, (list, tuple)) else value
            if value is not None and value is not False:
                flags.append(flag if value is True else f"{flag}={text}")
        self._links_touched = True
        self._disk_touched |= fault.startswith("disk-")
        injected = self._inject(fault, *arguments, *flags)
        if fault == "fail-calls" and may_miss:
            self.cluster.unchecked_faults.remove(injected["id"])
        # Not a Python warning, which some projects turn into an error.
        for warning in injected.get("warnings", []):
            print(f"meridian: warning: {warning}", file=sys.stderr)
        return injected.get("id")

    def allow_unused(self, region: str) -> None:
        """Lets the test pass although a fault in `region` may have missed its program."""
        self.cluster.allowed_unused_regions.add(region)

    def hits(self, fault_id: int) -> int | None:
        """The number of requests or transmissions that a fault has affected, also after it has ended."""
        faults = self.cluster.command("local", "faults", "--all")["faults"]
        return {fault["id"]: fault["hits"] for fault in faults}[fault_id]

    def injected(self) -> list[dict[str, Any]]:
        """The faults that were injected through this object, as `meridian local faults --json` lists them."""
        return [fault for fault in self._listed() if fault["id"] in self.fault_ids]

    def matches(self) -> collections.Counter[int]:
        """The number of requests that each `fail_calls` of the cluster has matched."""
        return collections.Counter({fault["id"]: fault.get("matches") or 0 for fault in self._listed()})

    def unmatched(self, fault_ids: list[int] | None = None) -> list[str]:
        """A message for each `fail_calls` of the cluster that no request has matched, unless it may miss."""
        fault_ids = self.cluster.unchecked_faults if fault_ids is None else fault_ids
        listed = {fault["id"]: fault for fault in self._listed()} if fault_ids else {}
        messages = []
        for fault_id in fault_ids:
            fault = listed.get(fault_id, {})
            if "matches" not in fault:
                messages.append(f"cannot check fault {fault_id}, because the cluster does not list its matches")
            elif fault["matches"] <= self.cluster.helper_matches[fault_id]:
                messages.append(
                    f"no request matched fault {fault_id} ({fault['description']}), so it has tested nothing."
                    " Requests of the plugin's helpers do not count, nor those that an older fault always takes."
                    " Correct its selection, or pass may_miss=True."
                )
        return messages

    def heal_fault(self, fault_id: int) -> None:
        """Ends one fault, and leaves the others."""
        self.cluster.command("local", "heal", "--id", str(fault_id))

    def kill(self, target: str):
        """Ends `target` with SIGKILL; it stays down until `start`."""
        nodes = self._inject("kill", target)["nodes"]
        self._wait(nodes, "is gone", lambda node: node["state"] == "killed" and node["pid"] is None)

    def start(self, target: str):
        """Starts a `target` that is down, on its old data; returns when it serves."""
        self.cluster.command("local", "start", target)
        self.cluster.wait_ready(target)

    def pause(self, target: str):
        """Freezes `target` with SIGSTOP: connections stay open, and nothing answers."""
        nodes = self._inject("pause", target)["nodes"]
        self._wait(nodes, "is paused", lambda node: node["state"] == "paused")

    def resume(self, target: str):
        """Lets a paused `target` run on; returns when it serves."""
        self.cluster.command("local", "resume", target)
        self.cluster.wait_ready(target)

    def partition(self, one: str, other: str, one_way: bool = False):
        """Cuts every link between two targets, or only what `one` sends to `other`."""
        return self.inject("partition", one, other, one_way=one_way)

    def isolate(self, target: str):
        """Cuts `target` off from everything else in the cluster; clients still reach it."""
        return self.inject("isolate", target)

    def delay(self, one: str, other: str, by_ms: int, jitter_ms: int = 0, **options: object):
        """Delays everything between two targets."""
        return self.inject("delay", one, other, f"{by_ms}ms", jitter=f"{jitter_ms}ms", **options)

    def loss(self, one: str, other: str, percent: float, **options: object):
        """Loses a share of what two targets send to each other, at each try; what is lost is sent again, later."""
        return self.inject("loss", one, other, f"{percent}%", **options)

    def rate(self, one: str, other: str, bits_per_s: int, **options: object):
        """Lets only so much pass between two targets, in each direction, all connections together."""
        return self.inject("rate", one, other, f"{bits_per_s}bit", **options)

    def latency(self, round_trips_ms: dict[tuple[str, str], float]):
        """Sets round-trip times between Regions: `{("us-east-1", "eu-west-1"): 80}`. Half is spent each way."""
        self._add_regions(*(region for pair in round_trips_ms for region in pair))
        with tempfile.NamedTemporaryFile("w", prefix="meridian-latency-") as matrix:
            matrix.writelines(f"{one} {other} {ms}ms\n" for (one, other), ms in round_trips_ms.items())
            matrix.flush()
            self.inject("latency", matrix.name)

    def slow_replication(self, one: str, other: str, by_ms: int, **options: object):
        """Key material waits before it is installed on the other side, and a Region before it takes over a key:
        `Creating` and `Updating` last for as long."""
        return self.inject("slow-replication", one, other, f"{by_ms}ms", **options)

    def disk_full(self, target: str):
        """None of the files of `target` can grow from now on. A node that has to write ends, until `disk_free`."""
        return self.inject("disk-full", target)

    def disk_slow(self, target: str, by_ms: int) -> int | None:
        """Each write to the logs of `target` takes this much longer, until `disk_free`."""
        return self.inject("disk-slow", target, f"{by_ms}ms")

    def disk_hang(self, target: str) -> int | None:
        """No write to the logs of `target` returns, until `disk_free`."""
        return self.inject("disk-hang", target)

    def disk_free(self, target: str):
        """Makes room again; a node that ended for want of it is started. Returns when `target` serves."""
        self.cluster.command("local", "disk-free", target)
        self.cluster.wait_ready(target)

    def skew(self, target: str, ahead_s: int):
        """Sets the clocks of `target` so many seconds ahead, or behind; 0 ends it. Region time follows a majority."""
        return self.inject("skew", target, f"{ahead_s:+}s" if ahead_s else "0")

    def fail_calls(
        self,
        *operations: str,
        error: str | None = None,
        delay_ms: int | None = None,
        disconnect: bool = False,
        after: bool = False,
        region: str | None = None,
        key: str | None = None,
        share_percent: float = 100,
        times: int | None = None,
        service: str | None = None,
        **options: object,
    ):
        """Calls of these operations (all, if none is named) fail with an error of the API, are answered later, or are
        closed without an answer; with `after` only once they have had their effect. Ends with `heal`.
        `service`, such as `sts`, `iam` or `s3`, selects that service instead of KMS. Other options are those of `inject`,
        such as `may_miss=True`, `silence=True`, `caller`, `skip`, `seed`, `flap="2s"` and `for_="30s"`."""
        delay = None if delay_ms is None else f"{delay_ms}ms"
        named = {"error": error, "delay": delay, "disconnect": disconnect, "after": after, "times": times}
        named |= {"operation": operations or None, "service": service, "region": region, "key": key}
        return self.inject("fail-calls", **named | {"share": f"{share_percent}%"} | options)

    def eventual_consistency(self, **options: object) -> int | None:
        """Hides recent changes as AWS may: `delay="5s"`, `requests=1`, `alternate=True`.
        It may have no hits, because a program that waits or passes a grant token never misses a change."""
        return self.inject("eventual-consistency", **options)

    def faults(self) -> list[str]:
        """What is in force, a line each, as `meridian local status` prints it."""
        return self.cluster.status()["faults"]

    def heal(self, one: str | None = None, other: str | None = None):
        """Ends every fault of the network between two targets; without targets, everything but kills and pauses."""
        self.cluster.command("local", "heal", *(target for target in (one, other) if target))

    def advance_clock(self, days: float):
        """Moves the time of every Region forward; returns when what fell due has happened. It does not go back."""
        # The clock of a test is moved to have keys deleted, too.
        name = pathlib.Path(self.cluster.data_dir).name
        self.cluster.command("local", "clock", "advance", f"{round(float(days) * 86_400)}s", "--confirm", name)

    def promote(self, lost: str, region: str):
        """Makes `region` primary of every multi-Region key that has a replica there, and whose primary was `lost`."""
        self.cluster.command("region", "promote", lost, "--in", region)

    def undo(self):
        """Heals, resumes and starts everything, and waits until every node serves. Promotions and the clock stay."""
        if self._links_touched or self._disk_touched:
            self.heal()
        # A node that ended for want of room has just been started.
        disturbed = self._disk_touched
        self._links_touched = self._disk_touched = False
        if self._revive(self._down_nodes()) or disturbed:
            self.cluster.wait_ready()

    def in_force(self) -> set[int | str]:
        """The names of the nodes that are down, and the ids of the other active faults."""
        ids = [fault["id"] for fault in self._listed() if fault["active"] and fault["kind"] != "process"]
        return {*ids, *self._down_nodes()}

    def undo_later_faults(self) -> Callable[[], None]:
        """Returns a function that undoes what is injected from now on. Later tests rely on the present faults."""
        kept = self.in_force() if self.fault_ids else set()

        def undo() -> None:
            if self.fault_ids:
                self.undo_except(kept)

        return undo

    def undo_except(self, kept: set[int | str]) -> None:
        if kept:
            self.end(self.in_force() - kept)
        else:
            self.undo()

    def end(self, faults: set[int | str]) -> None:
        """Ends those of these that are still `in_force`."""
        for fault in faults and faults & self.in_force():
            if isinstance(fault, int):
                self.heal_fault(fault)
        down = self._down_nodes() if faults else {}
        revived = self._revive({name: state for name, state in down.items() if name in faults})
        # A Region may not serve while its other nodes are down.
        for region in regions_named(*revived) - regions_named(*down.keys() - faults):
            self.cluster.wait_ready(region)

    def _down_nodes(self) -> dict[str, str]:
        regions = self.cluster.control("GET", "/v1/status")["regions"]
        states = {f"{region['name']}/{node['id']}": node["state"] for region in regions for node in region["nodes"]}
        return {name: state for name, state in states.items() if state != "running"}

    def _revive(self, states: dict[str, str]) -> list[str]:
        for name, state in states.items():
            self.cluster.command("local", "resume" if state == "paused" else "start", name)
        return list(states)

    def _listed(self) -> list[dict[str, Any]]:
        return self.cluster.control("GET", "/v1/faults?all=true")["faults"]

    def _inject(self, fault: str, *arguments: str) -> dict[str, Any]:
        self._add_regions(*arguments)
        injected = self.cluster.command("local", fault, *arguments)
        self.fault_ids += [injected["id"]] if "id" in injected else []
        return injected

    def _add_regions(self, *arguments: str) -> None:
        """Where Regions are added on demand, a target is a demand. Only AWS's count, so that a typo is an error."""
        named = regions_named(*(word for word in arguments if not str(word).startswith("--")))
        if not (named and self.cluster.adds_regions):
            return
        for region in sorted(named - {region["name"] for region in self.cluster.status()["regions"]}):
            aws = botocore.session.get_session()
            if any(region in aws.get_available_regions("kms", name) for name in aws.get_available_partitions()):
                self.cluster.command("local", "add-region", region, "--nodes", "1")

    def _wait(self, names: list[str], what: str, holds):
        def reached():
            return all(holds(node) for name in names for node in self.cluster.nodes(name))

        wait_until(reached, f"{', '.join(names)} {what}", FAULT_TIMEOUT_S)
