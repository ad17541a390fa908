"""Fixtures that outlast their test. They end during another one, but must not reach AWS then either."""

import contextlib
import dataclasses
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from pytest_meridian.chaos import Chaos
from pytest_meridian.cluster import Cluster
from pytest_meridian.redirect import Destination
from pytest_meridian.scope import Scope


@dataclasses.dataclass(eq=False)
class _Setup:
    request: Any
    #: Ends with the setup.
    context: contextlib.ExitStack
    #: The setups of the fixtures that it takes as arguments, directly or not.
    arguments: set["_Setup"]
    #: Whether the setup has got the shared cluster, so that every test with this fixture uses it.
    needs_cluster: bool = False
    #: Whether it has got that cluster at any time, which a factory may do for a single test.
    has_used_cluster: bool = False
    had_scope: bool = False
    destination: Destination | None = None
    faults_before: set[int | str] | None = None
    faults: set[int | str] = dataclasses.field(default_factory=set)


class WideFixtures:
    """Knows which of them use the shared cluster, also in the later tests for which pytest does not run them."""

    def __init__(self) -> None:
        self.shared_cluster: Cluster | None = None
        #: The setups that are under way, the outermost first.
        self.running: list[_Setup] = []
        self._setups: dict[Any, _Setup] = {}

    def needs_cluster(self, fixture: pytest.FixtureDef[Any]) -> bool:
        return fixture in self._setups and self._setups[fixture].needs_cluster

    def is_set_up(self, request: Any) -> bool:
        return any(setup.request is request for setup in self._setups.values())

    def faults(self) -> set[int | str]:
        """Those that they have injected into the shared cluster."""
        return {fault for setup in self._setups.values() for fault in setup.faults}

    def note_use(self, request: Any) -> None:
        """Notes that the request has got the shared cluster, or a fixture that needs it."""
        for setup in self._setups.values():
            setup.has_used_cluster |= setup.request is request
        for setup in self.running:
            setup.needs_cluster = setup.has_used_cluster = True
            self._note_faults_before(setup)
        if self.running and Scope.current:
            self.running[-1].context.enter_context(Scope.current.lead_children())

    @contextlib.contextmanager
    def set_up(self, fixture: pytest.FixtureDef[Any], request: Any) -> Iterator[None]:
        direct = filter(None, (self._setups.get(request._fixture_defs.get(name)) for name in fixture.argnames))
        arguments = {it for argument in direct for it in (argument, *argument.arguments)}
        setup = self._setups[fixture] = _Setup(request, contextlib.ExitStack(), arguments)
        setup.needs_cluster = any(it.needs_cluster for it in arguments)
        fixture.addfinalizer((last := contextlib.ExitStack()).close)
        clusters = Scope.current.clusters if Scope.current else []
        earlier = [(cluster, fault) for cluster in clusters for fault in cluster.unchecked_faults]
        if Scope.current:
            self._note_faults_before(setup)
            setup.context.enter_context(Scope.current.lead_children())
        self.running.append(setup)
        has_failed = True
        try:
            with setup.context:
                yield
            has_failed = False
        finally:
            self.running.pop()
            # The fixture itself may have begun the scope.
            scope = Scope.current
            setup.had_scope, setup.destination = scope is not None, scope.redirection.destination if scope else None
            if self.shared_cluster and setup.faults_before is not None:
                chaos = Chaos(self.shared_cluster)
                setup.faults = chaos.in_force() - setup.faults_before - self.faults()
                last.callback(chaos.end, setup.faults)
                if has_failed:
                    last.close()
        if isinstance(cluster := setup.destination, Cluster):
            # Any test that uses the fixture may be the one that matches its faults.
            faults = [fault for fault in cluster.unchecked_faults if (cluster, fault) not in earlier]
            cluster.unchecked_faults[:] = [fault for fault in cluster.unchecked_faults if fault not in faults]
            last.callback(_check_faults, cluster, faults)

    def finish(self, finish: Callable[..., None], fixture: pytest.FixtureDef[Any], request: Any) -> None:
        """Wraps `FixtureDef.finish`. A finalizer of ours would miss those that a factory adds later."""
        setup = self._setups.pop(fixture, None)
        is_user = setup and any(it.has_used_cluster for it in (setup, *setup.arguments))
        with contextlib.ExitStack() as teardown:
            if setup and (setup.had_scope or is_user):
                scope = teardown.enter_context(Scope.hold())
                # The other clusters end with their test, or with their block.
                if self.shared_cluster and (is_user or setup.destination is self.shared_cluster):
                    teardown.callback(scope.lead_to, scope.redirection.destination)
                    scope.lead_to(self.shared_cluster)
                teardown.enter_context(scope.lead_children())
            finish(fixture, request)

    def _note_faults_before(self, setup: _Setup) -> None:
        if self.shared_cluster and setup.faults_before is None:
            setup.faults_before = Chaos(self.shared_cluster).in_force()


def _check_faults(cluster: Cluster, fault_ids: list[int]) -> None:
    if problems := cluster.chaos.unmatched(fault_ids):
        pytest.fail("\n".join(problems), pytrace=False)
