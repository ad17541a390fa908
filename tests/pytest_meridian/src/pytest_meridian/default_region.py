"""Finds a test whose fault has missed the program, because the two disagree about the default Region.

The plugin replaces the user's default Region with the cluster's, but code that ran before the test has seen the user's.
A program may compute its Region from either in any way, so every request to one of them is suspect.
"""

import collections
import enum
import os
import sys
import traceback
from collections.abc import Callable
from typing import NamedTuple

from pytest_meridian.cluster import Cluster
from pytest_meridian.profiles import Profiles
from pytest_meridian.redirect import REGION_VARIABLES, ImplicitRegion, LiteralRegion, PluginRegion

SDK_PACKAGES = ("botocore", "aiobotocore", "pytest_meridian")
TEST_FUNCTION, CHILD = "a test function", "a child process"


class RegionSource(enum.Enum):
    #: The client was created without a Region.
    DEFAULT = enum.auto()
    #: The test's code has spelled it out.
    LITERAL = enum.auto()
    UNKNOWN = enum.auto()


class ProgramRequest(NamedTuple):
    """A KMS request after the test's first fault, from a client that is not the plugin's."""

    region: str
    source: RegionSource
    #: Whether a fault of that Region was in force.
    is_under_fault: bool
    #: The file that has called the SDK, `TEST_FUNCTION` or `CHILD`.
    sender: str


def missed_faults(
    faulted: set[str], defaults: set[str], chosen: set[str], requests: set[ProgramRequest]
) -> set[tuple[str, str]]:
    """Pairs each faulted default Region that the program has avoided with the one that it may have taken instead.

    `defaults` are those of the user and of the cluster, and `chosen` those that the test has put in the variables."""

    def is_suspect(request: ProgramRequest) -> bool:
        may_be_default = request.source is RegionSource.UNKNOWN and request.region in defaults
        return (may_be_default or request.source is RegionSource.DEFAULT) and request.region not in faulted | chosen

    def is_failover(target: str, request: ProgramRequest) -> bool:
        # A test may call the Region itself, only to see that it is down.
        own = (other for other in requests if request.sender in (other.sender, TEST_FUNCTION))
        sources = {other.source for other in own if other.region == target and other.is_under_fault}
        # Two clients without a Region disagree only because the plugin has replaced the default.
        return RegionSource.UNKNOWN in sources if request.source is RegionSource.DEFAULT else bool(sources)

    return {
        (target, request.region)
        for target in faulted & (defaults | chosen)
        for request in requests
        if is_suspect(request) and not is_failover(target, request)
    }


class DefaultRegion:
    """Collects the arguments of `missed_faults`."""

    def __init__(self, profiles: Profiles, clusters: Callable[[], list[Cluster]]) -> None:
        self._profiles = profiles
        self._clusters = clusters
        # These would choose the default Region without the plugin.
        self._displaced_regions: set[str] = set()
        self._displaced_profiles: set[str] = set()
        #: The KMS requests of this process since the first fault, by Region and by whether it was under a fault.
        self.sent: collections.Counter[tuple[str, bool]] = collections.Counter()
        self._requests: set[ProgramRequest] = set()
        # The variables' values during those requests, because the test may restore them before it ends.
        self._variable_regions: set[str] = set()

    def note_displaced(self) -> None:
        """Called before the plugin changes the environment."""
        self._displaced_regions |= _variable_regions()
        if "AWS_DEFAULT_REGION" not in os.environ:
            self._displaced_profiles.add(os.getenv("AWS_DEFAULT_PROFILE") or os.getenv("AWS_PROFILE") or "default")

    def note_request(self, region: str) -> None:
        for cluster in self._clusters():
            if not cluster.fault_periods:
                continue
            is_under_fault = region in cluster.faulted_regions and region in cluster.regions_under_fault()
            self.sent[region, is_under_fault] += 1
            if not isinstance(region, PluginRegion):
                self._requests.add(ProgramRequest(region, _source(region), is_under_fault, _sender()))
                self._variable_regions |= _variable_regions()

    def forget(self) -> None:
        self.sent.clear()
        self._requests.clear()
        self._variable_regions.clear()

    def problems(self, cluster: Cluster) -> list[str]:
        if not cluster.faulted_regions:
            return []
        default = cluster.variables["AWS_REGION"]
        defaults = {default, *self._displaced_regions, *self._profiles.regions(self._displaced_profiles)}
        chosen = (self._variable_regions | _variable_regions()) - {default}
        if cluster.faulted_regions.isdisjoint(defaults | chosen):
            return []
        requests = self._requests | self._requests_of_children(cluster)
        # One by one, or a mild fault in one default Region would hide that the program has missed another.
        missed = {it for one in cluster.fault_targets for it in missed_faults(set(one), defaults, chosen, requests)}
        return [
            f"the test has a fault in {target}, but its program has called {region}, which it may have taken for the"
            " default Region, so the fault may have tested nothing. Set AWS_DEFAULT_REGION to the program's Region"
            " before pytest starts, and put that Region first in `meridian_regions`. If the program need not call"
            f' {target}, add `kms_chaos.allow_unused("{target}")` to the test.'
            for target, region in sorted(missed)
            if target not in cluster.allowed_unused_regions
        ]

    def _requests_of_children(self, cluster: Cluster) -> set[ProgramRequest]:
        seen: collections.Counter[tuple[str, bool]] = collections.Counter()
        for call in cluster.calls():
            region = call["region"]
            periods = [regions for start, regions in cluster.fault_periods if start < call["id"]]
            # A caller with a dot is a service.
            if periods and "." not in call["caller"]:
                has_met_fault = bool(call["fault"]) or (call["status"] or 500) >= 500
                seen[region, region in cluster.faulted_regions and (has_met_fault or region in periods[-1])] += 1
        # The gateway may have judged a request of this process the other way.
        disputed = self.sent - seen
        return {
            ProgramRequest(region, RegionSource.UNKNOWN, is_under_fault, CHILD)
            for (region, is_under_fault), count in (seen - self.sent).items()
            if count > disputed[region, not is_under_fault]
        }


def _variable_regions() -> set[str]:
    return {os.environ[name].strip().lower() for name in REGION_VARIABLES if name in os.environ}


def _sender() -> str:
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    callers = (it.f_code for it in frames if it.f_globals.get("__name__", "").partition(".")[0] not in SDK_PACKAGES)
    caller = next(callers)
    return TEST_FUNCTION if caller.co_name.startswith("test") else caller.co_filename


def _source(region: str) -> RegionSource:
    if isinstance(region, ImplicitRegion):
        return RegionSource.DEFAULT
    return RegionSource.LITERAL if isinstance(region, LiteralRegion) else RegionSource.UNKNOWN
