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

# Takes a JSON list: a file and the id of a test in it, or nothing for all tests.
SELECTION = "--meridian-faults-selection"
RESULTS_NAME = ".meridian-faults.json"
OWN_CLUSTER = "it controls a cluster itself, so --meridian-faults cannot examine it"


class SharedKms(types.SimpleNamespace):
    """Stands in for `kms_fresh`."""

    def __getattr__(self, name: str) -> Any:
        if name in ("cluster", "chaos"):
            pytest.skip(OWN_CLUSTER)
        raise AttributeError(name)


class UnderFaults:
    """Leads the fixtures to the cluster of `meridian test`, and notes which tests call it."""

    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.environment = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        self.endpoint = self.environment["AWS_ENDPOINT_URL_KMS"]
        self.results: dict[str, dict[str, Any]] = {}
        self.selected = None
        # The parent process reports, and decides when to stop.
        config.option.xmlpath, config.option.maxfail = None, 0
        if selection := json.loads(config.getoption(SELECTION)):
            path, self.selected = selection
            config.args[:] = [path]

    def client(self, region: str | None = None, service: str = "kms", **options: Any) -> Any:
        return boto3.client(service, region, **{"endpoint_url": self.endpoint, **options})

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

    @pytest.fixture
    def kms_client(self) -> Any:
        return self.client

    @pytest.fixture
    def kms_env(self) -> dict[str, str]:
        return self.environment

    @pytest.fixture
    def kms_fresh(self, kms_account: str, monkeypatch: pytest.MonkeyPatch) -> SharedKms:
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", kms_account)
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)
        return SharedKms(account=kms_account, client=self.client)

    @pytest.fixture(scope="session")
    def kms_cluster(self) -> None:
        pytest.skip(OWN_CLUSTER)

    @pytest.fixture
    def kms_new_cluster(self) -> None:
        pytest.skip(OWN_CLUSTER)
