"""Finds a test whose fault has missed the program, because the two disagree about the default Region.

The plugin replaces the user's default Region with the cluster's, but a client from before the test keeps the user's.
"""

import collections
import os
from collections.abc import Callable
from typing import Any

import pytest

from pytest_meridian.cluster import Cluster
from pytest_meridian.profiles import Profiles
from pytest_meridian.redirect import REGION_VARIABLES, ImplicitRegion


class DefaultRegion:
    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, profiles: Profiles, clusters: Callable[[], list[Cluster]]
    ) -> None:
        self._profiles = profiles
        self._clusters = clusters
        # These would choose the default Region without the plugin.
        self._displaced_regions: set[str | None] = set()
        self._displaced_profiles: set[str | None] = set()
        #: The values that were read from the variables. They show a choice that the test has since undone.
        self.reads: set[str] = set()
        #: The KMS requests of this process, by Region.
        self.sent: collections.Counter[str] = collections.Counter()
        self._used: set[str] = set()
        # The Regions that the program has named and called during their faults.
        self._called: set[str] = set()
        read: Any = type(os.environb).__getitem__

        def note_read(environ: Any, name: str) -> str:
            value = read(environ, name)
            if name in REGION_VARIABLES:
                self.reads.add(value)
            return value

        monkeypatch.setattr(type(os.environb), "__getitem__", note_read)

    def note_displaced(self) -> None:
        """Called before the plugin changes the environment."""
        self._displaced_regions |= set(map(os.environ.get, REGION_VARIABLES))
        if "AWS_DEFAULT_REGION" not in os.environ:
            self._displaced_profiles.add(os.getenv("AWS_DEFAULT_PROFILE") or os.getenv("AWS_PROFILE") or "default")

    def note_request(self, region: str, is_direct: bool) -> None:
        self.sent[region] += 1
        if is_direct:
            return
        if isinstance(region, ImplicitRegion):
            self._used.add(region)
            self._displaced_profiles.add(region.profile)
        elif any(region in cluster.faulted_regions for cluster in self._clusters()):
            self._called.add(region)

    def forget(self) -> None:
        self._used.clear()
        self._called.clear()
        self.reads.clear()

    def problems(self, cluster: Cluster) -> list[str]:
        if not cluster.faulted_regions:
            return []
        default, used = cluster.variables["AWS_REGION"], set(self._used)
        present = {os.environ.get(name, default) for name in REGION_VARIABLES} - {default}
        chosen = (self.reads - {default}) | present
        of_profiles = map(self._profiles.region, filter(None, self._displaced_profiles))
        # A choice that the test has undone, and that no client has used, displaces nothing.
        defaults = () if present or chosen & used else (default, *self._displaced_regions, *of_profiles)
        faulted = cluster.faulted_regions.intersection([*chosen, *defaults])
        # A caller with a dot is a service.
        calls = [call for call in cluster.calls() if "." not in call["caller"]] if faulted else []
        met = {call["region"] for call in calls if call["fault"] or (call["status"] or 500) >= 500}
        if faulted & met & self._called:
            return []
        # Nothing shows where another process got its Region from.
        of_children = (collections.Counter(call["region"] for call in calls) - self.sent).keys()
        if default in of_children and not (chosen or faulted & of_children):
            used.add(default)
        return [
            f"the test has a fault in {target}, but its program has taken {region} for the default Region, so the fault"
            " has tested nothing. Set AWS_DEFAULT_REGION to the program's Region before pytest starts, and put that"
            " Region first in `meridian_regions`. Or name the Region of each client in the code."
            for target in sorted(faulted)
            for region in sorted(used - cluster.faulted_regions)
        ]
