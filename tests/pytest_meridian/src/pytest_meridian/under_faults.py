"""The part of `pytest --meridian-faults` that runs inside `meridian test`."""

import contextlib
import http.client
import json
import os
import types
from collections.abc import Iterator
from typing import Any

import boto3
import pytest

from pytest_meridian.cluster import CREDENTIALS
from pytest_meridian.fresh import mock_kms
from pytest_meridian.redirect import cluster_endpoints
from pytest_meridian.roles import assume_new_role
from pytest_meridian.scope import ClusterKind, Scope

# Takes a JSON list: a file and the id of a test in it, or nothing for all tests.
SELECTION = "--meridian-faults-selection"
RESULTS_NAME = ".meridian-faults.json"
OWN_CLUSTER = "it controls a cluster itself, so --meridian-faults cannot examine it"


class SharedKms(types.SimpleNamespace):
    """Stands in for `kms_fresh`."""

    def __getattr__(self, name: str) -> Any:
        if name in ("cluster", "chaos", "calls"):
            pytest.skip(OWN_CLUSTER)
        raise AttributeError(name)


class UnderFaults:
    """Leads the fixtures to the cluster of `meridian test`, and notes which tests call it."""

    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.environment = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        self.endpoint = self.environment["AWS_ENDPOINT_URL_KMS"]
        cluster_endpoints.add(self.endpoint)
        self.account = mock_kms.account
        self.results: dict[str, dict[str, Any]] = {}
        self.selected = None
        # The parent process reports, and decides when to stop.
        config.option.xmlpath, config.option.maxfail = None, 0
        if selection := json.loads(config.getoption(SELECTION)):
            path, self.selected = selection
            config.args[:] = [path]

    def client(self, region: str | None = None, service: str = "kms", **options: Any) -> Any:
        if (policy := options.pop("policy", None)) is not None:
            options |= assume_new_role(self.client, region or self.environment["AWS_REGION"], policy)
        return boto3.client(service, region, **{"endpoint_url": self.endpoint, **options})

    def enter(self, account: str | None, monkeypatch: pytest.MonkeyPatch) -> SharedKms:
        """Stands in for `ResettableCluster.enter`."""
        with Scope.hold() as scope:
            self.account = account or (self.account if scope.kind else mock_kms.account)
            scope.claim(ClusterKind.FRESH)
            self.lead(scope, CREDENTIALS | {"aws_access_key_id": self.account})
            scope.set_environment(monkeypatch)
        return SharedKms(account=self.account, client=self.client)

    def lead(self, scope: Scope, credentials: dict[str, str]) -> None:
        has_emulator = self.environment.get("AWS_ENDPOINT_URL") == self.endpoint
        where = {"endpoint": self.endpoint, "variables": self.environment}
        scope.lead_to(SharedKms(**where, credentials=credentials, has_emulator=has_emulator))

    def count_requests(self) -> int:
        with contextlib.closing(http.client.HTTPConnection(self.endpoint.removeprefix("http://"))) as connection:
            connection.request("GET", "/_meridian/requests")
            return int(connection.getresponse().read())

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if self.selected in (None, item.nodeid)]

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        self.results[item.nodeid] = {"reports": []}
        before = self.count_requests()
        yield
        self.results[item.nodeid]["requests"] = self.count_requests() - before

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self.config.hook.pytest_report_to_serializable(config=self.config, report=report)
        self.results[report.nodeid]["reports"].append(data)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.selected is None:
            (self.config.invocation_params.dir / RESULTS_NAME).write_text(json.dumps(self.results, default=str))
            if session.exitstatus == pytest.ExitCode.TESTS_FAILED:
                session.exitstatus = pytest.ExitCode.OK

    @pytest.fixture(autouse=True)
    def _kms_scope(self) -> None:
        if Scope.current and not Scope.current.kind:
            # `meridian test` has given this process its environment, so clients keep their credentials.
            self.lead(Scope.current, {})

    @pytest.fixture
    def kms_chaos(self) -> None:
        pytest.skip(OWN_CLUSTER)

    @pytest.fixture
    def kms_client(self) -> Any:
        return self.client

    @pytest.fixture
    def kms_env(self) -> dict[str, str]:
        return self.environment

    @pytest.fixture
    def kms_fresh(self, kms_account: str, monkeypatch: pytest.MonkeyPatch) -> SharedKms:
        return self.enter(kms_account, monkeypatch)

    @pytest.fixture(scope="session")
    def kms_cluster(self) -> None:
        pytest.skip(OWN_CLUSTER)

    @pytest.fixture
    def kms_new_cluster(self) -> None:
        pytest.skip(OWN_CLUSTER)
