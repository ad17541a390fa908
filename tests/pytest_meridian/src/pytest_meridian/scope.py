"""The cluster of the running test, on which all fixtures, clients and child processes act."""

import contextlib
import enum
import functools
import os
import types
from collections.abc import Callable, Iterator, Mapping
from typing import Any, ClassVar, NoReturn

import boto3
import pytest

from pytest_meridian import children
from pytest_meridian.children import Environment, copy_environment
from pytest_meridian.cluster import CREDENTIALS, Cluster, ClusterError
from pytest_meridian.default_region import DefaultRegion
from pytest_meridian.profiles import CONFIG, Profiles
from pytest_meridian.real_time import sign_with_real_time
from pytest_meridian.redirect import REGION_VARIABLES, SERVICES, Destination, Redirection, cluster_endpoints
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
KEY_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
KMS_ENDPOINT = "AWS_ENDPOINT_URL_KMS"
# A module may have copied it.
FIRST_ENVIRONMENT = copy_environment()
MAX_PRINTED_CALLS = 50


class ClusterKind(enum.Enum):
    FRESH = "`kms_fresh` or `mock_kms`"
    SHARED = "the shared `kms_cluster`"
    OWN = "`kms_new_cluster`"


class Scope:
    """Lasts for a test that uses Meridian, or for a `with mock_kms()` block. Those that overlap share one scope."""

    current: ClassVar["Scope | None"] = None
    #: The variables that any test has set or removed in a worker.
    _led_names: ClassVar[set[str]] = set()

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
        self.shell = {*FIRST_ENVIRONMENT.items(), *copy_environment().items()}
        self.redirection = Redirection(self._patches, self)
        self._profiles = Profiles(self._patches, self._variables)
        self._profiles.add_files(except_those_of={})
        self._default_region = DefaultRegion(self._profiles, lambda: self.clusters)
        self.note_request = self._default_region.note_request
        children.cover_children(self._patches, self._lead)
        children.cover_workers(self._patches, self._lead_task, _hold_for_good)
        children.cover_reused_workers(self._patches, Scope._lead_worker)
        sign_with_real_time(self._patches)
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
                cls.current = scope.redirection.destination = None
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
        self.redirection.has_own_account = self.kind is ClusterKind.FRESH
        if destination:
            cluster_endpoints.add(destination.endpoint)

    def cluster(self) -> Cluster:
        if len(self.clusters) != 1:
            self.refuse("the command")
        return self.clusters[0]

    def set_environment(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Leads new clients and child processes to the cluster, or to nothing while there is not exactly one."""
        if not self.environment:
            self._default_region.note_displaced()
        for cluster in self.clusters:
            cluster.note_faults_in_force()
        self._profiles.add_files(except_those_of=self.environment)
        for name in REGION_VARIABLES:
            # A project's fixture has chosen its application's Region since the last call.
            if self.environment and os.environ.get(name) not in (None, self._seen_regions.get(name)):
                self._region = dict.fromkeys(REGION_VARIABLES, os.environ[name])
        variables = self._variables() | self._region
        _apply(self._changes(variables, os.environ), monkeypatch)
        self.environment.clear()
        self.environment.update(variables)
        self._seen_regions = {name: os.environ.get(name) for name in REGION_VARIABLES}
        # boto3's default session keeps the credentials and the Region that it has seen first.
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)

    @contextlib.contextmanager
    def lead_children(self) -> Iterator[None]:
        """Like `set_environment`, for code that outlasts the test. It leaves `os.environ` alone, because such code
        keeps its own changes to it, or restores it, after the test has ended."""
        self.shell |= copy_environment().items()
        self._profiles.add_files(except_those_of=self.environment)
        # For `os.execv` and native code, which take no environment that `_lead` could change.
        changes = self._changes(self._variables(), os.environ)
        _export(changes)
        try:
            yield
        finally:
            present = copy_environment()
            _export({name: present.get(name) for name in changes})

    def _lead(self, env: Environment) -> Environment:
        """Returns a child's environment with the cluster's settings, except for those that the test has chosen."""
        if not self.redirection.destination and env.get(KMS_ENDPOINT) in cluster_endpoints:
            return env

        def is_chosen(name: str) -> bool:
            if name not in env or name in DISABLED_SETTINGS or name.lower() == "no_proxy":
                return False
            return self.redirection.is_chosen(env[name]) if "ENDPOINT" in name else (name, env[name]) not in self.shell

        changes = self._changes(self._variables() | self._region, env)
        kept = set(filter(is_chosen, changes))
        if KMS_ENDPOINT in kept or env.get(KMS_ENDPOINT) == changes[KMS_ENDPOINT]:
            # It was made during the test, so even a value that is missing or equals the shell's is a choice.
            kept |= {*KEY_VARIABLES, *REGION_VARIABLES}
        if kept.intersection(REGION_VARIABLES):
            # Most SDKs would prefer the cluster's AWS_REGION to the test's AWS_DEFAULT_REGION.
            kept.update(REGION_VARIABLES)
        key, token = env.get("AWS_ACCESS_KEY_ID"), env.get("AWS_SESSION_TOKEN")
        if KMS_ENDPOINT not in kept and self.redirection.is_placeholder(key, token):
            kept -= {*KEY_VARIABLES, "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"}
        led = env | {name: value for name, value in changes.items() if name not in kept}
        return {name: value for name, value in led.items() if value is not None}

    @classmethod
    def _lead_worker(cls, task: Callable[..., Any] | None = None) -> Any:
        if scope := cls.current:
            cls._led_names.update(changes := scope._worker_changes())
            return children.with_variables(None if task is None else scope._lead_task(task), changes)
        # Only a worker that still has an earlier test's cluster gets the present variables.
        changes = {name: os.environ.get(name) for name in cls._led_names}
        return children.with_variables(task, changes, only_with={*cluster_endpoints, *NO_CLUSTER.values()})

    def _worker_changes(self) -> dict[str, str | None]:
        env = self._lead(copy_environment())
        names = [*self._changes(self._variables(), env), *self._led_names, "no_proxy", "NO_PROXY"]
        return {name: env.get(name) for name in names}

    def _lead_task(self, task: Callable[..., Any]) -> Callable[..., Any]:
        destination, changes = self.redirection.destination, self._worker_changes()
        fields = {name: getattr(destination, name, None) for name in Destination.__annotations__}
        picklable = types.SimpleNamespace(**fields | {"variables": self._variables()}) if destination else None
        return functools.partial(_run_task, self.kind, picklable, set(cluster_endpoints), changes, task)

    def _variables(self) -> dict[str, str]:
        destination = self.redirection.destination
        keys = destination.credentials if destination else CREDENTIALS
        variables = destination.variables if destination else NO_CLUSTER
        if isinstance(destination, Cluster):
            variables = variables | {CONFIG: self._profiles.write_config(variables[CONFIG], keys)}
        return variables | {name.upper(): value for name, value in keys.items()}

    def _changes(self, variables: dict[str, str], env: Mapping[str, str]) -> dict[str, str | None]:
        """Returns the variables to set in `env`, and with `None` those to remove."""
        changes: dict[str, str | None] = dict.fromkeys([*REMOVED_VARIABLES, *self.environment])
        if self.redirection.destination and self.redirection.destination.has_emulator:
            # A service's own variable wins over the emulator's AWS_ENDPOINT_URL.
            changes |= {name: None for name in env if name.startswith("AWS_ENDPOINT_URL_")}
        direct = env.get("no_proxy") or env.get("NO_PROXY") or ""
        if not {"*", "127.0.0.1"} & set(direct.split(",")):
            changes |= dict.fromkeys(("no_proxy", "NO_PROXY"), f"{direct},127.0.0.1".lstrip(","))
        return changes | dict.fromkeys(DISABLED_SETTINGS, "false") | variables

    def check(self) -> None:
        """Fails a test that has passed without testing what it says."""
        problems = list(self._refusals)
        for cluster in self.clusters:
            problems += cluster.chaos.unmatched()
        if len(self.clusters) == 1:
            problems += self._default_region.problems(self.clusters[0])
        self.forget_problems()
        if problems:
            pytest.fail("\n".join(problems), pytrace=False)

    def forget_problems(self) -> None:
        self._refusals.clear()
        self._default_region.forget()
        for cluster in self.clusters:
            cluster.unchecked_faults.clear()
            cluster.forget_faults()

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

    def refuse(self, what: str, why: str | None = None) -> NoReturn:
        if not why and self.clusters:
            why = "the test has several clusters. Use the `client` and `chaos` of one of them"
        why = why or (
            "the test has no cluster at this point. Start it first; in a fixture that outlasts the test, depend on"
            " `kms_cluster` or use `with mock_kms():`"
        )
        # Also kept, because the program may catch the exception, or meet it in a thread.
        self._refusals.append(f"{what} was not sent, because {why}.")
        pytest.fail(self._refusals[-1])


@contextlib.contextmanager
def as_assertion() -> Iterator[None]:
    """pytest's failure is not an `Exception`, so unittest and `multiprocessing` do not catch it everywhere."""
    try:
        yield
    except pytest.fail.Exception as failure:
        raise AssertionError(failure.msg) from None


def _run_task(
    kind: ClusterKind | None,
    destination: Any,
    endpoints: set[str],
    changes: dict[str, str | None],
    task: Callable[..., Any],
    /,
    *args: Any,
    **kwargs: Any,
) -> Any:
    """Runs in the worker of a pool."""
    with Scope.hold() as scope, pytest.MonkeyPatch.context() as monkeypatch, as_assertion():
        # A worker that was forked during a test has a copy of that test's scope.
        scope.kind, scope.clusters, scope._refusals, scope.redirection.find_destination = kind, [], [], lambda: None
        # One that was spawned during a test has taken that test's variables for the shell's.
        scope.shell -= set(changes.items())
        cluster_endpoints.update(endpoints)
        scope.lead_to(destination)
        _apply(changes, monkeypatch)
        # The next task would take a session of this one for older than the test, and replace its credentials.
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", boto3.DEFAULT_SESSION)
        result = task(*args, **kwargs)
        scope.check()
        return result


def _hold_for_good() -> None:
    if Scope.current:
        Scope.current.holders += 1


def _apply(changes: dict[str, str | None], monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in changes.items():
        if value is None:
            monkeypatch.delenv(name, raising=False)
        else:
            monkeypatch.setenv(name, value)


def _export(variables: dict[str, str | None]) -> None:
    for name, value in variables.items():
        if value is None:
            os.unsetenv(name)
        else:
            os.putenv(name, value)
