"""The pytest options and fixtures."""

import argparse
from collections.abc import Iterator

import pytest

from pytest_meridian.binary import BinaryNotFound
from pytest_meridian.chaos import Chaos
from pytest_meridian.cluster import REGIONS, Cluster
from pytest_meridian.faults import FaultRunner
from pytest_meridian.fresh import DEFAULT_ACCOUNT, INITIAL_REGIONS, FreshKms, ResettableCluster
from pytest_meridian.under_faults import SELECTION, UnderFaults

SWITCHES = {
    "drop-in": "accept any credentials, as emulators do, and reset the emulator with the cluster",
    "strict": "refuse reads from the emulator whose keys cannot be checked",
}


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
    if config.getoption(SELECTION):
        config.pluginmanager.register(UnderFaults(config))
    elif config.getoption("--meridian-faults"):
        asked = _asked_for(config)
        default = None if asked["emulator"] or (asked["drop_in"] and asked.get("services")) else DEFAULT_ACCOUNT
        asked["account"] = config.getoption("--meridian-account") or config.getini("meridian_account") or default
        flags = [f"--{name}={asked[name]}" for name in ("account", "services", "emulator") if asked.get(name)]
        flags += [f"--{name}" for name in SWITCHES if asked[name.replace("-", "_")]]
        config.pluginmanager.register(FaultRunner(config, asked["meridian"], flags))


def pytest_report_collectionfinish(config: pytest.Config, items: list[pytest.Item]) -> list[str]:
    """Without a fixture no cluster starts, and a suite would pass against whatever its environment names."""
    used = {name for item in items for name in getattr(item, "fixturenames", ())}
    is_wrapped = config.getoption("--meridian-faults") or config.getoption(SELECTION)
    if is_wrapped or used & {"kms_cluster", "kms_fresh", "kms_new_cluster"}:
        return []
    given = [flag for flag in ("--meridian-emulator", "--meridian-services") if config.getoption(flag)]
    return [f"WARNING: no test uses Meridian, so {flag} has no effect. Add `-o usefixtures=kms_env`." for flag in given]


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
        return Cluster(**{**_asked_for(config), **changes})
    except BinaryNotFound as error:
        missing = str(error)
    # Outside of the `except`, so that the report shows what to do and nothing else.
    pytest.fail(missing, pytrace=False)


@pytest.fixture(scope="session")
def kms_cluster(pytestconfig):
    """The cluster of this test run: real Regions on free ports, gone at the end of the run."""
    with _start(pytestconfig) as cluster:
        yield cluster


@pytest.fixture
def kms_client(kms_cluster):
    """`kms_client("eu-west-1")` is a boto3 KMS client of that Region, `kms_client()` of the first."""
    return kms_cluster.client


@pytest.fixture
def kms_chaos(kms_cluster):
    """Faults of the cluster. Whatever the test breaks is whole again before the next test begins."""
    chaos = Chaos(kms_cluster)
    yield chaos
    chaos.undo()


@pytest.fixture
def kms_env(kms_cluster, monkeypatch):
    """Code that makes its own AWS clients finds the cluster in its environment during this test."""
    env = kms_cluster.env
    for name, value in env.items():
        monkeypatch.setenv(name, value)
    return env


@pytest.fixture
def kms_new_cluster(pytestconfig):
    """`kms_new_cluster(nodes=3)` starts a cluster for this test alone, for what cannot be undone, such as time."""
    started = []

    def start(**changes) -> Cluster:
        started.append(_start(pytestconfig, **changes))
        return started[-1]

    yield start
    for cluster in started:
        cluster.close()


@pytest.fixture(scope="session")
def _kms_resettable(pytestconfig: pytest.Config) -> Iterator[ResettableCluster]:
    regions = _asked_for(pytestconfig).get("regions", INITIAL_REGIONS)
    with _start(pytestconfig, regions=regions, add_regions=True) as cluster:
        yield ResettableCluster(cluster)


@pytest.fixture
def kms_account(pytestconfig: pytest.Config) -> str:
    """The account id of `kms_fresh`. Override this fixture to use another one in some tests."""
    return pytestconfig.getoption("--meridian-account") or pytestconfig.getini("meridian_account") or DEFAULT_ACCOUNT


@pytest.fixture
def kms_fresh(_kms_resettable: ResettableCluster, kms_account: str, monkeypatch: pytest.MonkeyPatch) -> FreshKms:
    """An empty KMS in every Region. AWS clients that are created during the test use it."""
    return FreshKms(_kms_resettable, kms_account, monkeypatch)
