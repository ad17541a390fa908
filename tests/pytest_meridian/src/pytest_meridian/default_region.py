"""Finds a test whose fault may have missed the program, because the two disagree about the default Region.

The plugin replaces the user's default Region with the cluster's, but code that ran before the test has seen the user's.
A program may compute its Region from either in any way, and no request shows which one it took.
"""

import os
from collections.abc import Callable, Set
from typing import NamedTuple

from pytest_meridian import region_reads
from pytest_meridian.chaos import FaultTarget
from pytest_meridian.cluster import Cluster
from pytest_meridian.profiles import Profiles
from pytest_meridian.redirect import REGION_VARIABLES, PluginRegion


class RegionEvidence(NamedTuple):
    """What a test and its program may take for the default Region."""

    #: The Regions that the test may.
    defaults: Set[str]
    #: Those of them that the program may have read.
    read: Set[str]
    #: Every Region that some code has read as a default, as in an earlier test.
    ever_read: Set[str]
    #: The cluster's, if its variables may have overridden the program's own choice of any Region.
    overriding: Set[str]
    called: Set[str]

    def missed(self, fault: FaultTarget) -> set[tuple[str, str]]:
        """Pairs each faulted Region with another that the program has called, and may have taken instead."""

        def rivals(target: str) -> Set[str]:
            if target not in self.defaults:
                return self.overriding if fault.is_outage else set()
            is_unmet = fault.is_outage and target not in self.called
            return self.read | self.ever_read if is_unmet else self.read

        return {(target, it) for target in fault.regions for it in (rivals(target) & self.called) - fault.regions}


class DefaultRegion:
    """Collects the `RegionEvidence` of a test."""

    def __init__(self, profiles: Profiles, clusters: Callable[[], list[Cluster]]) -> None:
        self._profiles = profiles
        self._clusters = clusters
        # These would choose the default Region without the plugin.
        self._displaced_regions: set[str] = set()
        self._displaced_profiles: set[str] = set()
        self._pid = os.getpid()
        self._called: set[str] = set()
        # The variables' values during the requests, because the test may restore them before it ends.
        self._variable_regions: set[str] = set()

    def note_displaced(self) -> None:
        """Called before the plugin changes the environment."""
        self._displaced_regions |= _variable_regions()
        if "AWS_DEFAULT_REGION" not in os.environ:
            self._displaced_profiles.add(os.getenv("AWS_DEFAULT_PROFILE") or os.getenv("AWS_PROFILE") or "default")

    def note_request(self, region: str) -> bool:
        """Returns `False` in a forked child or a worker, whose notes the test would never see."""
        has_faults = any(cluster.children_before_faults is not None for cluster in self._clusters())
        if has_faults and not isinstance(region, PluginRegion):
            self._called.add(region)
            self._variable_regions |= _variable_regions()
        return bool(self._clusters()) and os.getpid() == self._pid

    def forget(self) -> None:
        self._called.clear()
        self._variable_regions.clear()

    def problems(self, cluster: Cluster) -> list[str]:
        if not cluster.fault_targets:
            return []
        default = cluster.variables["AWS_REGION"]
        user = (self._displaced_regions | self._profiles.regions(self._displaced_profiles)) - {default}
        chosen = (self._variable_regions | _variable_regions()) - {default}
        by_children = cluster.called_by_children()
        child = "a child process" if default in by_children else None
        overrider = child or region_reads.variable_readers.get(default)
        readers = region_reads.readers | {region: region_reads.reader_of(region) for region in user}
        readers[default] = overrider or readers.get(default)
        read = set(filter(readers.get, readers)) - chosen
        evidence = RegionEvidence(
            defaults={default} | user | chosen,
            read=read & ({default} | user),
            ever_read=read,
            overriding={default} if overrider else set(),
            called=self._called | by_children,
        )
        # One by one, or a mild fault in one default Region would hide that the program has missed another.
        missed = {it for fault in cluster.fault_targets for it in evidence.missed(fault)}
        return [
            f"the test has a fault in {target}, but its program has called {region}, which it may have taken for the"
            f" default Region (read by {readers[region]}), so the fault may have tested nothing. Put the program's"
            " Region first in `meridian_regions`, and also in AWS_DEFAULT_REGION and AWS_REGION before pytest starts."
            f" If the program is meant to call {region},"
            f' add `kms_chaos.allow_unused("{target}")` to the test.'
            for target, region in sorted(missed)
            if target not in cluster.allowed_unused_regions
        ]


def _variable_regions() -> set[str]:
    return {os.environ[name].strip().lower() for name in REGION_VARIABLES if name in os.environ}
