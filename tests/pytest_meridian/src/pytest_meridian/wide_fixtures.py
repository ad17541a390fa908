"""Fixtures that outlast their test. They end during another one, but must not reach AWS then either."""

import contextlib
import dataclasses
import weakref
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from pytest_meridian.cluster import Cluster
from pytest_meridian.redirect import Destination
from pytest_meridian.scope import Scope


@dataclasses.dataclass
class _Setup:
    request: pytest.FixtureRequest
    had_scope: bool = False
    destination: Destination | None = None


class WideFixtures:
    """Knows which of them use the shared cluster, also in the later tests for which pytest does not run them."""

    def __init__(self) -> None:
        self.shared_cluster: Cluster | None = None
        #: The requests through which a fixture has got that cluster, or a fixture that uses it.
        self.users: weakref.WeakSet[pytest.FixtureRequest] = weakref.WeakSet()
        self._setups: dict[pytest.FixtureDef[Any], _Setup] = {}

    def uses_cluster(self, fixture: pytest.FixtureDef[Any]) -> bool:
        if not (setup := self._setups.get(fixture)):
            return False
        # An argument may be a factory that has asked for the cluster since.
        known = getattr(setup.request, "_fixture_defs", {})
        arguments = [known[name] for name in fixture.argnames if name in known and name != fixture.argname]
        return setup.request in self.users or any(map(self.uses_cluster, arguments))

    @contextlib.contextmanager
    def set_up(self, fixture: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> Iterator[None]:
        setup = self._setups[fixture] = _Setup(request)
        last = contextlib.ExitStack()
        fixture.addfinalizer(last.close)
        clusters = Scope.current.clusters if Scope.current else []
        earlier = {(it, fault) for it in clusters for fault in (*it.unchecked_faults, *it.chaos.fault_ids)}
        try:
            with Scope.current.lead_children() if Scope.current else contextlib.nullcontext():
                yield
        finally:
            # The fixture itself may have begun the scope.
            scope = Scope.current
            setup.had_scope, setup.destination = scope is not None, scope.redirection.destination if scope else None
        if scope and isinstance(cluster := setup.destination, Cluster):
            # Any test that uses the fixture may be the one that matches its faults.
            faults = [fault for fault in cluster.unchecked_faults if (cluster, fault) not in earlier]
            cluster.unchecked_faults[:] = [fault for fault in cluster.unchecked_faults if fault not in faults]
            last.callback(_check_faults, cluster, faults)
            if cluster is self.shared_cluster and cluster in scope.clusters:
                # Otherwise the end of this test would heal them.
                cluster.chaos.fault_ids[:] = [fault for fault in cluster.chaos.fault_ids if (cluster, fault) in earlier]

    def finish(self, finish: Callable[..., None], fixture: pytest.FixtureDef[Any], request: Any) -> None:
        """Wraps `FixtureDef.finish`. A finalizer of ours would miss those that a factory adds later."""
        is_user = self.uses_cluster(fixture)
        setup = self._setups.pop(fixture, None)
        with contextlib.ExitStack() as teardown:
            if setup and (setup.had_scope or is_user):
                scope = teardown.enter_context(Scope.hold())
                # The other clusters end with their test, or with their block.
                if self.shared_cluster and (is_user or setup.destination is self.shared_cluster):
                    teardown.callback(scope.lead_to, scope.redirection.destination)
                    scope.lead_to(self.shared_cluster)
                teardown.enter_context(scope.lead_children())
            finish(fixture, request)


def _check_faults(cluster: Cluster, fault_ids: list[int]) -> None:
    if problems := cluster.chaos.unmatched(fault_ids):
        pytest.fail("\n".join(problems), pytrace=False)
