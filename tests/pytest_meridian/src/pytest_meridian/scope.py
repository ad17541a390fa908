"""The cluster of the running test, on which all fixtures, clients and child processes act."""

import contextlib
import enum
import os
import subprocess
from collections.abc import Iterator
from typing import Any, ClassVar, NoReturn

import boto3
import pytest

from pytest_meridian.cluster import CREDENTIALS, Cluster, ClusterError
from pytest_meridian.redirect import SERVICES, Destination, Redirection, cluster_endpoints
from pytest_meridian.sessions import share_caches

# Nothing can listen on port 0.
NO_CLUSTER = {f"AWS_ENDPOINT_URL_{service.upper()}": "http://127.0.0.1:0" for service in SERVICES}
# These lead away from the cluster, or spoil its credentials.
REMOVED_VARIABLES = (
    *("AWS_PROFILE", "AWS_DEFAULT_PROFILE"),
    *("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_EXPIRATION"),
)
# These make an SDK ignore or refuse the cluster's endpoint, and the default profile may set them too.
DISABLED_SETTINGS = ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT")
REGION_VARIABLES = ("AWS_REGION", "AWS_DEFAULT_REGION")
MAX_PRINTED_CALLS = 50


class ClusterKind(enum.Enum):
    FRESH = "`kms_fresh` or `mock_kms`"
    SHARED = "the shared `kms_cluster`"
    OWN = "`kms_new_cluster`"


class Scope:
    """Lasts for a test that uses Meridian, or for a `with mock_kms()` block. Those that overlap share one scope."""

    current: ClassVar["Scope | None"] = None

    def __init__(self) -> None:
        self.kind: ClusterKind | None = None
        self.clusters: list[Cluster] = []
        #: What `kms_env` yields. It follows a cluster that starts later.
        self.environment: dict[str, str] = {}
        self.holders = 0
        self._region: dict[str, str] = {}
        self._seen_regions: dict[str, str | None] = {}
        self._refusals: list[str] = []
        self._patches = pytest.MonkeyPatch()
        self.redirection = Redirection(self._patches, self._refuse)
        share_caches(self._patches)

    @classmethod
    @contextlib.contextmanager
    def hold(cls) -> Iterator["Scope"]:
        scope = cls.current = cls.current or cls()
        scope.holders += 1
        try:
            yield scope
        finally:
            scope.holders -= 1
            if not scope.holders:
                cls.current = None
                scope._patches.undo()

    def claim(self, kind: ClusterKind) -> None:
        if self.kind not in (None, kind):
            pytest.fail(
                f"a test has one cluster, but this one mixes {self.kind.value} with {kind.value}. Remove one of them."
                " `kms_client`, `kms_chaos` and `kms_env` use the shared cluster unless the test already has another.",
                pytrace=False,
            )
        self.kind = kind

    def add(self, cluster: Cluster) -> None:
        self.clusters.append(cluster)
        cluster.unchecked_faults.clear()
        self.lead_to(cluster if len(self.clusters) == 1 else None)

    def remove(self, cluster: Cluster) -> None:
        self.clusters.remove(cluster)
        self.lead_to(None)

    def lead_to(self, destination: Destination | None) -> None:
        self.redirection.destination = destination
        self.redirection.replaces_placeholders = self.kind is ClusterKind.FRESH
        if destination:
            cluster_endpoints.add(destination.endpoint)

    def cluster(self) -> Cluster:
        if len(self.clusters) != 1:
            self._refuse("the command")
        return self.clusters[0]

    def set_environment(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Leads new clients and child processes to the cluster, or to nothing while there is not exactly one."""
        for name in REGION_VARIABLES:
            # A project's fixture has chosen its application's Region since the last call.
            if self.environment and os.environ.get(name) not in (None, self._seen_regions.get(name)):
                self._region = dict.fromkeys(REGION_VARIABLES, os.environ[name])
        variables = self._variables() | self._region
        for name, value in self._changes(variables).items():
            if value is None:
                monkeypatch.delenv(name, raising=False)
            else:
                monkeypatch.setenv(name, value)
        self.environment.clear()
        self.environment.update(variables)
        self._seen_regions = {name: os.environ.get(name) for name in REGION_VARIABLES}
        # boto3's default session keeps the credentials and the Region that it has seen first.
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)

    @contextlib.contextmanager
    def lead_children(self) -> Iterator[None]:
        """Like `set_environment`, for code that outlasts the test. It leaves `os.environ` alone, because such code
        keeps its own changes to it, or restores it, after the test has ended."""
        inherited, changes = dict(os.environ), self._changes(self._variables())
        create: Any = subprocess.Popen.__init__

        def create_led(*args: Any, env: Any = None, **kwargs: Any) -> None:
            env = dict(os.environ if env is None else env)
            env |= {name: value for name, value in changes.items() if env.get(name) in (None, inherited.get(name))}
            create(*args, env={name: value for name, value in env.items() if value is not None}, **kwargs)

        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(subprocess.Popen, "__init__", create_led)
            # For `os.system` and `multiprocessing`.
            _export(changes)
            try:
                yield
            finally:
                _export({name: os.environ.get(name) for name in changes})

    def _variables(self) -> dict[str, str]:
        destination = self.redirection.destination
        keys = destination.credentials if destination else CREDENTIALS
        variables = destination.variables if destination else NO_CLUSTER
        return variables | {name.upper(): value for name, value in keys.items()}

    def _changes(self, variables: dict[str, str]) -> dict[str, str | None]:
        """Returns the environment variables to set, and with `None` those to remove."""
        changes: dict[str, str | None] = dict.fromkeys([*REMOVED_VARIABLES, *self.environment])
        if self.redirection.destination and self.redirection.destination.has_emulator:
            # A service's own variable wins over the emulator's AWS_ENDPOINT_URL.
            changes |= {name: None for name in os.environ if name.startswith("AWS_ENDPOINT_URL_")}
        direct = os.environ.get("no_proxy") or os.environ.get("NO_PROXY") or ""
        if not {"*", "127.0.0.1"} & set(direct.split(",")):
            changes |= dict.fromkeys(("no_proxy", "NO_PROXY"), f"{direct},127.0.0.1".lstrip(","))
        return changes | dict.fromkeys(DISABLED_SETTINGS, "false") | variables

    def check(self) -> None:
        """Fails a test that has passed without testing what it says."""
        problems = [*self._refusals, *(line for cluster in self.clusters for line in cluster.chaos.unmatched())]
        self.forget_problems()
        if problems:
            pytest.fail("\n".join(problems), pytrace=False)

    def forget_problems(self) -> None:
        self._refusals.clear()
        for cluster in self.clusters:
            cluster.unchecked_faults.clear()

    def report(self) -> str:
        """Lists the test's faults and requests."""
        lines = []
        for cluster in self.clusters:
            try:
                faults, calls = cluster.chaos.injected(), cluster.calls()
            except (OSError, ClusterError) as error:
                lines.append(f"cannot list the faults and requests of {cluster}: {error}")
                continue
            for fault in faults:
                counts = [f", {fault[name]} {name}" for name in ("matches", "hits") if fault.get(name) is not None]
                lines.append(f"fault {fault['id']}: {fault['description']}{''.join(counts)}")
            lines.append(f"{len(calls)} KMS requests" + (", the last ones:" if len(calls) > MAX_PRINTED_CALLS else ""))
            for call in calls[-MAX_PRINTED_CALLS:]:
                result = call["error"] or call["status"] or "no response"
                words = [call["region"], call["operation"], call["key"], result, call["fault"] and f"({call['fault']})"]
                lines.append("  " + " ".join(str(word) for word in words if word))
        return "\n".join(lines)

    def _refuse(self, what: str) -> NoReturn:
        why = "has several clusters. Use the `client` and `chaos` of one of them"
        if not self.clusters:
            why = (
                "has no cluster at this point. Start it first; in a fixture that outlasts the test, depend on"
                " `kms_cluster` or use `with mock_kms():`"
            )
        # Also kept, because the program may catch the exception, or meet it in a thread.
        self._refusals.append(f"{what} was not sent, because the test {why}.")
        pytest.fail(self._refusals[-1])


def _export(variables: dict[str, str | None]) -> None:
    for name, value in variables.items():
        if value is None:
            os.unsetenv(name)
        else:
            os.putenv(name, value)
