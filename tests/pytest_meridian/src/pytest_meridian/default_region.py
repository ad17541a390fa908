"""Finds a test whose fault has missed the program, because the two disagree about the default Region.

The plugin replaces the user's default Region with the cluster's, but code that ran before the test has seen the user's.
A program may compute its Region from either in any way, so every request to one of them is suspect.
"""

import collections
import enum
import os
import traceback
from collections.abc import Callable
from typing import NamedTuple

from pytest_meridian.cluster import Cluster
from pytest_meridian.profiles import Profiles
from pytest_meridian.redirect import REGION_VARIABLES, ImplicitRegion


class RegionSource(enum.Enum):
    #: The client was created without a Region.
    DEFAULT = enum.auto()
    #: The test function has spelled it out.
    LITERAL = enum.auto()
    UNKNOWN = enum.auto()


class ProgramRequest(NamedTuple):
    """A KMS request after the test's first fault, from a client that is not the plugin's."""

    region: str
    source: RegionSource
    #: Whether a fault of that Region was in force.
    is_under_fault: bool


def missed_faults(
    faulted: set[str], defaults: set[str], chosen: set[str], requests: set[ProgramRequest]
) -> set[tuple[str, str]]:
    """Pairs each faulted default Region that the program has avoided with the one that it may have taken instead.

    `defaults` are those of the user and of the cluster, and `chosen` those that the test has put in the variables."""

    def is_suspect(request: ProgramRequest) -> bool:
        may_be_default = request.source is RegionSource.UNKNOWN and request.region in defaults
        return (may_be_default or request.source is RegionSource.DEFAULT) and request.region not in faulted | chosen

    def is_failover(target: str, request: ProgramRequest) -> bool:
        sources = {other.source for other in requests if other.region == target and other.is_under_fault}
        # Two clients without a Region disagree only because the plugin has replaced the default.
        return bool(sources - {RegionSource.DEFAULT} if request.source is RegionSource.DEFAULT else sources)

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
        #: The KMS requests of this process, by Region.
        self.sent: collections.Counter[str] = collections.Counter()
        self._requests: set[ProgramRequest] = set()
        # The variables' values during those requests, because the test may restore them before it ends.
        self._variable_regions: set[str] = set()

    def note_displaced(self) -> None:
        """Called before the plugin changes the environment."""
        self._displaced_regions |= _variable_regions()
        if "AWS_DEFAULT_REGION" not in os.environ:
            self._displaced_profiles.add(os.getenv("AWS_DEFAULT_PROFILE") or os.getenv("AWS_PROFILE") or "default")

    def note_request(self, region: str, is_direct: bool) -> None:
        self.sent[region] += 1
        for cluster in self._clusters():
            if cluster.faulted_regions and not is_direct:
                is_under_fault = region in cluster.faulted_regions and region in cluster.regions_under_fault()
                self._requests.add(ProgramRequest(region, _source(region), is_under_fault))
                self._variable_regions |= _variable_regions()

    def forget(self) -> None:
        self._requests.clear()
        self._variable_regions.clear()

    def problems(self, cluster: Cluster) -> list[str]:
        if not cluster.faulted_regions:
            return []
        default = cluster.variables["AWS_REGION"]
        defaults = {default, *self._displaced_regions, *self._profiles.regions(self._displaced_profiles)}
        chosen = (self._variable_regions | _variable_regions()) - {default}
        faulted = cluster.faulted_regions
        if faulted.isdisjoint(defaults | chosen):
            return []
        requests = self._requests | self._requests_of_children(cluster)
        return [
            f"the test has a fault in {target}, but its program has called {region}, which it may have taken for the"
            " default Region, so the fault may have tested nothing. Set AWS_DEFAULT_REGION to the program's Region"
            " before pytest starts, and put that Region first in `meridian_regions`. If the program need not call"
            f' {target}, add `kms_chaos.allow_unused("{target}")` to the test.'
            for target, region in sorted(missed_faults(faulted, defaults, chosen, requests))
            if target not in cluster.allowed_unused_regions
        ]

    def _requests_of_children(self, cluster: Cluster) -> set[ProgramRequest]:
        # A caller with a dot is a service.
        calls = [call for call in cluster.calls() if "." not in call["caller"]]
        met = {call["region"] for call in calls if call["fault"] or (call["status"] or 500) >= 500}
        regions = collections.Counter(call["region"] for call in calls) - self.sent
        return {ProgramRequest(region, RegionSource.UNKNOWN, region in met) for region in regions}


def _variable_regions() -> set[str]:
    return {os.environ[name].strip().lower() for name in REGION_VARIABLES if name in os.environ}


def _source(region: str) -> RegionSource:
    if isinstance(region, ImplicitRegion):
        return RegionSource.DEFAULT
    tests = (frame.f_code for frame, _ in traceback.walk_stack(None) if frame.f_code.co_name.startswith("test"))
    # By identity, because a string that comes from a variable is equal to the literal, but never the same object.
    is_literal = any(region is constant for test in tests for constant in test.co_consts)
    return RegionSource.LITERAL if is_literal else RegionSource.UNKNOWN
