"""The pytest options and fixtures."""

import argparse
import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from pytest_meridian.binary import BinaryNotFound
from pytest_meridian.chaos import Chaos
from pytest_meridian.cluster import REGIONS, Cluster
from pytest_meridian.faults import FaultRunner
from pytest_meridian.fresh import DEFAULT_ACCOUNT, FIRST_REGION, SECOND_REGION, FreshKms, ResettableCluster, mock_kms
from pytest_meridian.redirect import cluster_endpoints, wrap
from pytest_meridian.scope import ClusterKind, Scope
from pytest_meridian.under_faults import SELECTION, UnderFaults
from pytest_meridian.wide_fixtures import WideFixtures

SWITCHES = {
    "drop-in": "accept any credentials, as emulators do, and reset the emulator with the cluster",
    "strict": "refuse reads from the emulator whose keys cannot be checked",
}
# These choose the test's cluster. The others follow that choice.
CHOOSERS = {"kms_fresh": ClusterKind.FRESH, "kms_cluster": ClusterKind.SHARED, "kms_new_cluster": ClusterKind.OWN}
FIXTURES = {*CHOOSERS, "kms_client", "kms_chaos", "kms_env"}
HELD_SCOPE = pytest.StashKey[contextlib.ExitStack]()
#: `None` until a fixture has got the shared cluster, and `False` once the test joins it.
IS_JOIN_DUE = pytest.StashKey[bool | None]()
WIDE_FIXTURES = pytest.StashKey[WideFixtures]()


def pytest_addoption(parser):
    group = parser.getgroup("meridian", "multi-Region KMS clusters")
    for flag, text in [
        ("binary", "the `meridian` program [MERIDIAN_BINARY, else PATH, else the source tree's newest build]"),
        ("regions", f"data Regions of the cluster, separated by commas [{','.join(REGIONS)}]"),
        ("nodes", "nodes per Region [1]"),
        ("witness", "a Region that votes and holds no key material [none]"),
        ("services", "URL of an emulator whose services are to obey their KMS keys [none]"),
        ("emulator", "the command that starts such an emulator; implies --meridian-drop-in [none]"),
        ("account", f"the account id of `kms_fresh` [{DEFAULT_ACCOUNT}]"),
    ]:
        group.addoption(f"--meridian-{flag}", metavar=flag.upper(), help=text)
        parser.addini(f"meridian_{flag}", text)
    for flag, text in SWITCHES.items():
        group.addoption(f"--meridian-{flag}", action="store_true", help=text)
        parser.addini(f"meridian_{flag.replace('-', '_')}", text, type="bool")
    group.addoption("--meridian-keep", action="store_true", help="keep the directory of every cluster, with its logs")
    group.addoption("--meridian-faults", action="store_true", help="run each test that calls KMS under `meridian test`")
    text = "options of `meridian test`, such as '--seed keys.toml --jobs 4'"
    group.addoption("--meridian-faults-args", metavar="OPTIONS", help=text)
    parser.addini("meridian_faults_args", text)
    group.addoption(SELECTION, help=argparse.SUPPRESS)


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    patches = pytest.MonkeyPatch()
    config.add_cleanup(patches.undo)
    account = config.getoption("--meridian-account") or config.getini("meridian_account")
    patches.setattr(mock_kms, "account", account or DEFAULT_ACCOUNT)
    wide = config.stash[WIDE_FIXTURES] = WideFixtures()
    if config.getoption(SELECTION):
        patches.setattr(mock_kms, "source", UnderFaults(config))
        config.pluginmanager.register(mock_kms.source)
        return
    wrap(patches, pytest.FixtureRequest, "_get_active_fixturedef", functools.partial(_get_fixture, wide))
    wrap(patches, pytest.FixtureDef, "finish", wide.finish)
    asked = _asked_for(config)
    start = functools.partial(_start, config, regions=asked.get("regions", (FIRST_REGION, SECOND_REGION)))
    has_own_shape = any(asked.get(name) for name in ("regions", "nodes", "witness"))
    patches.setattr(mock_kms, "source", ResettableCluster(start, has_own_shape))
    config.add_cleanup(mock_kms.source.close)
    if config.getoption("--meridian-faults"):
        default = None if asked["emulator"] or (asked["drop_in"] and asked.get("services")) else DEFAULT_ACCOUNT
        asked["account"] = account or default
        flags = [f"--{name}={asked[name]}" for name in ("account", "services", "emulator") if asked.get(name)]
        flags += [f"--{name}" for name in SWITCHES if asked[name.replace("-", "_")]]
        config.pluginmanager.register(FaultRunner(config, asked["meridian"], flags))


def pytest_report_collectionfinish(config: pytest.Config, items: list[pytest.Item]) -> list[str]:
    """Without a fixture no cluster starts, and a suite would pass against whatever its environment names."""
    used = {name for item in items for name in getattr(item, "fixturenames", ())}
    is_wrapped = config.getoption("--meridian-faults") or config.getoption(SELECTION)
    if is_wrapped or used & FIXTURES:
        return []
    given = [flag for flag in ("--meridian-emulator", "--meridian-services") if config.getoption(flag)]
    return [f"WARNING: no test uses Meridian, so {flag} has no effect. Add `-o usefixtures=kms_env`." for flag in given]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Iterator[None]:
    """Not a fixture, because those of a wider scope are set up first, and must not reach AWS either."""
    # A test may run again, as under pytest-rerunfailures.
    item.stash[IS_JOIN_DUE] = None
    if names := _our_fixtures(item):
        scope = _hold_scope(item)
        if "kms_cluster" in names and not scope.clusters:
            scope.lead_to(item.config.stash[WIDE_FIXTURES].shared_cluster)
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> Iterator[None]:
    # `meridian test` leads the whole process to its cluster.
    if fixturedef.scope == "function" or request.config.getoption(SELECTION):
        return (yield)
    with request.config.stash[WIDE_FIXTURES].set_up(fixturedef, request):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    result = yield
    if Scope.current:
        Scope.current.check()
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    report = yield
    if Scope.current and report.when != "teardown" and not report.passed:
        Scope.current.forget_problems()
        if report.failed and Scope.current.clusters:
            report.sections.append(("Meridian's faults and requests", Scope.current.report()))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Iterator[None]:
    with item.stash.get(HELD_SCOPE, contextlib.nullcontext()):
        result = yield
        if Scope.current:
            Scope.current.check()
    return result


def _our_fixtures(item: pytest.Item) -> set[str]:
    """A project may have a fixture of its own under one of our names, which may take ours as an argument."""
    definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})

    def is_ours(name: str) -> bool:
        used = [it for it in definitions[name] if name not in it.argnames]
        return bool(used) and used[-1].func.__module__.startswith("pytest_meridian.")

    return set(filter(is_ours, FIXTURES.intersection(definitions)))


def _hold_scope(item: pytest.Item) -> Scope:
    return item.stash.setdefault(HELD_SCOPE, contextlib.ExitStack()).enter_context(Scope.hold())


def _join(request: pytest.FixtureRequest, needs_cluster: bool = True) -> Scope:
    """Gives the test its cluster, and sets the environment, which another fixture may have changed since."""
    scope, monkeypatch = _hold_scope(request.node), request.getfixturevalue("monkeypatch")
    for name, kind in CHOOSERS.items():
        if name in {*_our_fixtures(request.node), request.fixturename}:
            scope.claim(kind)
    if scope.kind is None and needs_cluster:
        scope.claim(ClusterKind.SHARED)
    if scope.kind is ClusterKind.FRESH:
        kms = mock_kms.source.enter(request.getfixturevalue("kms_account"), monkeypatch)
        if mock_kms.is_open:
            # No reset follows, because the block outlasts the test.
            request.addfinalizer(kms.chaos.undo_later_faults())
        return scope
    if scope.kind is ClusterKind.SHARED and not scope.clusters:
        request.node.stash[IS_JOIN_DUE] = False
        value = request.getfixturevalue("kms_cluster")
        # An overriding fixture may return a wrapper.
        cluster = scope.redirection.destination or value
        cluster.control("DELETE", "/v1/calls")
        chaos = cluster.renew_chaos()
        scope.add(cluster)
        # Otherwise that fixture does it, before the test's earlier fixtures clean up.
        request.addfinalizer(lambda: chaos.fault_ids and "kms_chaos" not in request.fixturenames and _undo(request, chaos))
    scope.set_environment(monkeypatch)
    return scope


def _undo(request: pytest.FixtureRequest, chaos: Chaos) -> None:
    """Later tests rely on the faults of wider fixtures."""
    chaos.undo_except(request.config.stash[WIDE_FIXTURES].faults())


def _get_fixture(wide: WideFixtures, get: Callable[..., Any], request: Any, argname: str) -> Any:
    """Leads a test to the shared cluster if any chain of fixtures ends there, also through `getfixturevalue`."""
    fixture = get(request, argname)
    if argname == "request" or not wide.shared_cluster:
        return fixture
    # A factory keeps the request of an earlier test.
    item: Any = next(reversed(request.session._setupstate.stack), None)
    is_used = wide.needs_cluster(fixture)
    if not hasattr(item, "_request"):
        if is_used and not Scope.current:
            pytest.fail(f"`{argname}` uses Meridian, so it must be requested before the teardown.", pytrace=False)
        return fixture
    if is_used:
        scope = _hold_scope(item)
        scope.claim(ClusterKind.SHARED)
        if not scope.clusters:
            scope.lead_to(wide.shared_cluster)
            item.stash[IS_JOIN_DUE] = item.stash[IS_JOIN_DUE] is not False
        wide.note_use(request)
    # A wider fixture may copy the environment, and would restore the test's variables for good.
    is_for_test = not wide.running and (request.scope == "function" or wide.is_set_up(request))
    if item.stash.get(IS_JOIN_DUE, None) and is_for_test and "_kms_scope" in item._request._fixture_defs:
        item.stash[IS_JOIN_DUE] = False
        _join(item._request)
    return fixture


class _LaterChaos:
    """The `chaos` of a cluster that the test has yet to start."""

    def __init__(self, scope: Scope):
        self._scope = scope

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._scope.cluster().chaos, name)


def _asked_for(config) -> dict:
    def wanted(name):
        return config.getoption(f"--meridian-{name}") or config.getini(f"meridian_{name.replace('-', '_')}") or None

    asked = {"keep": config.getoption("--meridian-keep"), "meridian": wanted("binary"), "witness": wanted("witness")}
    if regions := wanted("regions"):
        asked["regions"] = tuple(region.strip() for region in regions.split(","))
    if nodes := wanted("nodes"):
        asked["nodes"] = int(nodes)
    if services := wanted("services"):
        asked["services"] = services
    return asked | {"emulator": wanted("emulator"), "drop_in": bool(wanted("drop-in")), "strict": bool(wanted("strict"))}


def _start(config, **changes) -> Cluster:
    try:
        cluster = Cluster(**{**_asked_for(config), **changes})
        cluster_endpoints.add(cluster.endpoint)
        return cluster
    except BinaryNotFound as error:
        missing = str(error)
    # Outside of the `except`, so that the report shows what to do and nothing else.
    pytest.fail(missing, pytrace=False)


@pytest.fixture(autouse=True)
def _kms_scope(request: pytest.FixtureRequest) -> None:
    """Runs before the project's own fixtures, so that their requests find the cluster too."""
    if _our_fixtures(request.node):
        scope = _join(request, needs_cluster=False)
        if scope.kind is None:
            # One of those fixtures may still choose a cluster, so only its first request takes the shared one.
            scope.redirection.find_destination = lambda: _join(request.node._request)


@pytest.fixture(scope="session")
def kms_cluster(request, pytestconfig):
    """The shared cluster of this test run: real Regions on free ports, gone at the end of the run."""
    with contextlib.closing(_start(pytestconfig)) as cluster:
        wide = pytestconfig.stash[WIDE_FIXTURES]
        wide.shared_cluster = cluster
        wide.note_use(request)
        yield cluster


@pytest.fixture
def kms_client(request):
    """`kms_client("eu-west-1")` is a boto3 KMS client of that Region, `kms_client()` of the first."""
    scope = _join(request)
    return lambda *arguments, **options: scope.cluster().client(*arguments, **options)


@pytest.fixture
def kms_chaos(request):
    """Faults of the test's cluster. Whatever the test breaks is whole again before the next test begins."""
    scope = _join(request)
    yield _LaterChaos(scope) if scope.kind is ClusterKind.OWN else scope.cluster().chaos
    # The others are reset or deleted, or `_join` sees to a block that outlasts the test.
    if scope.kind is ClusterKind.SHARED:
        _undo(request, scope.cluster().chaos)


@pytest.fixture
def kms_env(request):
    """The variables with which code that makes its own AWS clients finds the test's cluster."""
    return _join(request).environment


@pytest.fixture
def kms_new_cluster(request, pytestconfig, monkeypatch):
    """`kms_new_cluster(nodes=3)` starts a cluster for this test alone, for what cannot be undone, such as time."""
    scope = _join(request)

    def start(**changes) -> Cluster:
        scope.add(_start(pytestconfig, **changes))
        scope.set_environment(monkeypatch)
        return scope.clusters[-1]

    yield start
    for cluster in list(scope.clusters):
        scope.remove(cluster)
        cluster.close()


@pytest.fixture
def kms_account() -> str:
    """The account id of `kms_fresh`. Override this fixture to use another one in some tests."""
    return mock_kms.account


@pytest.fixture
def kms_fresh(request: pytest.FixtureRequest, kms_account: str) -> FreshKms:
    """An empty KMS in every Region, to which the test's AWS clients are redirected."""
    _join(request)
    return mock_kms.source.holder
