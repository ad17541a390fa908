"""Finds a test whose fault has missed the program, because the two disagree about the default Region.

The plugin replaces the user's default Region with the cluster's, but a client from before the test keeps the user's.
"""

import collections
import itertools
import os
import sys
import traceback
from typing import Any

import pytest

from pytest_meridian.cluster import Cluster
from pytest_meridian.profiles import Profiles
from pytest_meridian.redirect import ImplicitRegion

REGION_VARIABLES = ("AWS_REGION", "AWS_DEFAULT_REGION")
# Through these functions, each new client reads all variables.
SCANS = {"copy", "getproxies_environment"}


class DefaultRegion:
    def __init__(self, monkeypatch: pytest.MonkeyPatch, profiles: Profiles) -> None:
        self._profiles = profiles
        # These would choose the default Region without the plugin.
        self._displaced_regions: set[str | None] = set()
        self._displaced_profiles: set[str | None] = set()
        #: The values that were read from the variables. A program may pass one on as if it were explicit.
        self.reads: set[str] = set()
        #: The KMS requests of this process, by Region.
        self.sent: collections.Counter[str] = collections.Counter()
        self._used: set[str] = set()
        read: Any = type(os.environb).__getitem__

        def note_read(environ: Any, name: str) -> str:
            value = read(environ, name)
            if name in REGION_VARIABLES and SCANS.isdisjoint(_callers()):
                self.reads.add(value)
            return value

        monkeypatch.setattr(type(os.environb), "__getitem__", note_read)

    def note_displaced(self) -> None:
        """Called before the plugin changes the environment."""
        self._displaced_regions |= set(map(os.environ.get, REGION_VARIABLES))
        if "AWS_DEFAULT_REGION" not in os.environ:
            self._displaced_profiles.add(os.getenv("AWS_DEFAULT_PROFILE") or os.getenv("AWS_PROFILE") or "default")

    def note_request(self, region: str) -> None:
        self.sent[region] += 1
        if isinstance(region, ImplicitRegion):
            self._used.add(region)
            self._displaced_profiles.add(region.profile)

    def forget(self) -> None:
        self._used.clear()
        self.reads.clear()

    def problems(self, cluster: Cluster) -> list[str]:
        if not cluster.faulted_regions:
            return []
        default, used, reads = cluster.variables["AWS_REGION"], set(self._used), set(self.reads)
        chosen = {*reads, *(os.environ.get(name, default) for name in REGION_VARIABLES)} - {default}
        of_profiles = map(self._profiles.region, filter(None, self._displaced_profiles))
        faulted = cluster.faulted_regions.intersection(chosen or [default, *self._displaced_regions, *of_profiles])
        if faulted - {default} and not chosen:
            # Nothing shows where another process got its Region from. A caller with a dot is a service.
            calls = [call for call in cluster.calls() if "." not in call["caller"]]
            seen = collections.Counter(call["region"] for call in calls)
            of_children = (seen - self.sent).keys()
            # A read may be a scan of all variables, so it proves nothing against a program that has met the fault.
            met = {call["region"] for call in calls if call["fault"] or (call["status"] or 500) >= 500}
            is_read = reads and default in seen and not faulted & met
            if is_read or (default in of_children and not faulted & of_children):
                used.add(default)
        return [
            f"the test has a fault in {target}, but its program has taken {region} for the default Region, so the fault"
            " has tested nothing. Set AWS_DEFAULT_REGION to the program's Region before pytest starts, and put that"
            " Region first in `meridian_regions`. Or give each client its `region_name`."
            for target in sorted(faulted)
            for region in sorted(used - cluster.faulted_regions)
        ]


def _callers() -> list[str]:
    return [frame.f_code.co_name for frame, _ in itertools.islice(traceback.walk_stack(sys._getframe(2)), 2)]
