"""An empty KMS for each test, in the place of moto's `mock_aws`."""

import atexit
import contextlib
import functools
import inspect
import re
import sys
import unittest
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from pytest_meridian.cluster import Cluster
from pytest_meridian.scope import ClusterKind, Scope, as_assertion

CLASS_METHODS = {"setUpClass", "tearDownClass", "doClassCleanups"}
DEFAULT_ACCOUNT = "123456789012"
# Others are added on demand.
FIRST_REGION, SECOND_REGION = "us-east-1", "us-west-2"


class ResettableCluster:
    """A cluster that starts at its first use, adds Regions on demand, and is reset before every later use."""

    def __init__(self, start: Callable[..., Cluster] = Cluster, has_own_shape: bool = False):
        self._start = start
        self._has_own_shape = has_own_shape
        self._cluster: Cluster | None = None
        #: The KMS of the test or block that has taken the cluster.
        self.holder: FreshKms | None = None

    def take(self) -> Cluster:
        if self._cluster and self._cluster.snapshots > 1:
            # A test has replaced the empty snapshot with its own.
            self.close()
        if self._cluster:
            self._cluster.reset()
            self._cluster.forget_faults()
            return self._cluster
        with contextlib.ExitStack() as on_failure:
            shape = {} if self._has_own_shape else {"regions": [FIRST_REGION]}
            cluster = on_failure.enter_context(self._start(add_regions=True, **shape))
            cluster.snapshot()
            if not self._has_own_shape:
                cluster.defer_regions(SECOND_REGION)
            on_failure.pop_all()
        self._cluster = cluster
        atexit.register(self.close)
        return cluster

    def enter(self, account: str | None, monkeypatch: pytest.MonkeyPatch) -> Any:
        """Returns an empty KMS. As in moto, a use inside another one continues with the same keys."""
        with Scope.hold() as scope:
            scope.claim(ClusterKind.FRESH)
            if not (scope.clusters and self.holder):
                self.holder = FreshKms(self, account or mock_kms.account, monkeypatch)
            elif account not in (None, self.holder.requested_account):
                pytest.fail(f"`kms_account` is {account}, but an open `with mock_kms()` has another", pytrace=False)
            else:
                scope.set_environment(monkeypatch)
        return self.holder

    def close(self) -> None:
        if self._cluster:
            self._cluster.close()
        self._cluster = None


class FreshKms:
    """What the `kms_fresh` fixture and `with mock_kms()` yield."""

    def __init__(self, shared: ResettableCluster, account: str, monkeypatch: pytest.MonkeyPatch):
        if not re.fullmatch(r"\d{12}", account):
            raise pytest.UsageError(f"the account `{account}` must have 12 digits")
        self.account = self.requested_account = account
        self.cluster = shared.take()
        self.chaos = self.cluster.renew_chaos()
        has_emulators_account = self.cluster.drop_in and self.cluster.has_emulator and account == DEFAULT_ACCOUNT
        self.cluster.credentials["aws_access_key_id"] = "test" if has_emulators_account else account
        with Scope.hold() as scope:
            scope.add(self.cluster)
            scope.set_environment(monkeypatch)
        if has_emulators_account:
            self.account = self.client(None, "sts").get_caller_identity()["Account"]

    def client(self, region: str | None = None, service: str = "kms", **options: Any) -> Any:
        """Returns a boto3 client in any Region: of the account's root user, or with `policy` of a new role."""
        return self.cluster.client(region, service, **options)

    def calls(self) -> list[dict[str, Any]]:
        """Returns the test's KMS requests, oldest first."""
        return self.cluster.calls()


class MockKms:
    """Decorates a test or a class that needs `kms_fresh`. `with mock_kms() as kms:` does the same for a block."""

    # With this attribute, pytest accepts the object as `pytestmark`.
    mark = pytest.mark.usefixtures("kms_fresh").mark

    def __init__(self) -> None:
        # The plugin replaces these two according to its options.
        self.source: Any = ResettableCluster()
        self.account = DEFAULT_ACCOUNT
        self._blocks: list[contextlib.AbstractContextManager[Any]] = []
        self._covers_test_methods = False

    @property
    def is_open(self) -> bool:
        return bool(self._blocks)

    def __call__(self, test: Any = None) -> Any:
        if test is None:
            return self
        if inspect.isfunction(test):
            test = self._in_block(test)
            self._cover_test_methods()
        elif inspect.isclass(test) and issubclass(test, unittest.TestCase):
            self._cover_test_case(test)
        return pytest.mark.usefixtures("kms_fresh")(test)

    def __enter__(self) -> Any:
        block = self._block()
        kms = block.__enter__()
        self._blocks.append(block)
        return kms

    def __exit__(self, *error: Any) -> None:
        self._blocks.pop().__exit__(*error)

    def start(self) -> Any:
        """Begins a block that lasts until `stop`."""
        return self.__enter__()

    def stop(self) -> None:
        if not self._blocks:
            raise RuntimeError("mock_kms().stop() was called without start()")
        with as_assertion():
            self.__exit__(None, None, None)

    def _cover_test_methods(self) -> None:
        """A method's decorator does not know its class, whose `setUp`, `tearDown` and cleanups must be covered too."""

        def run(case: unittest.TestCase, *args: Any, **kwargs: Any) -> Any:
            marks = getattr(getattr(case, case._testMethodName, None), "pytestmark", ())
            is_decorated = isinstance(marks, list) and self.mark in marks
            return (covered if is_decorated else plain)(case, *args, **kwargs)

        if not self._covers_test_methods:
            plain, covered = unittest.TestCase.run, self._cover_run(unittest.TestCase.run)
            pytest.MonkeyPatch().setattr(unittest.TestCase, "run", run)
            self._covers_test_methods = True

    def _cover_run(self, run: Callable[..., Any]) -> Callable[..., Any]:
        def run_covered(case: Any, *args: Any, **kwargs: Any) -> Any:
            outer = Scope.current.clusters if Scope.current and self.is_open else []
            case.addCleanup(end_test, [cluster.chaos.undo_later_faults() for cluster in outer])
            case._callTestMethod = functools.partial(call_and_check, case)
            return self._in_block(run)(case, *args, **kwargs)

        def end_test(undos: list[Callable[[], None]]) -> None:
            with Scope.hold() as scope:
                # A check at the end of the block would raise outside of the test, and end the whole run.
                scope.forget_problems()
                for undo in undos:
                    undo()

        def call_and_check(case: Any, method: Callable[[], object]) -> None:
            type(case)._callTestMethod(case, method)
            with Scope.hold() as scope, as_assertion():
                scope.check()

        return run_covered

    def _cover_test_case(self, test: Any) -> None:
        test.run = self._cover_run(test.run)
        inherit = inspect.getattr_static(test, "__init_subclass__")

        def cover_subclass(cls: type, **options: Any) -> None:
            inherit.__get__(None, cls)(**options)
            for name in CLASS_METHODS.intersection(vars(cls)):
                setattr(cls, name, self._in_class_block(vars(cls)[name]))

        test.__init_subclass__ = classmethod(cover_subclass)
        for name in CLASS_METHODS:
            setattr(test, name, self._in_class_block(inspect.getattr_static(test, name)))

    def _in_class_block(self, method: Any) -> Any:
        """The first request opens a block for the rest of the class. Without one, each test starts empty."""

        def call(cls: type[unittest.TestCase]) -> None:
            with Scope.hold() as scope, pytest.MonkeyPatch.context() as patches, scope.lead_children(), as_assertion():
                patches.setattr(scope.redirection, "find_destination", lambda: cls.enterClassContext(self))
                method.__get__(None, cls)()

        return classmethod(call)

    def _in_block(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """The mark alone has no effect on a helper, or under another test runner."""

        def block() -> contextlib.AbstractContextManager[Any]:
            is_covered = Scope.current and Scope.current.kind is ClusterKind.FRESH
            return contextlib.nullcontext() if is_covered else self._block()

        def call(*args: Any, **kwargs: Any) -> Any:
            with block():
                return function(*args, **kwargs)

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            with block():
                return await function(*args, **kwargs)

        def iterate(*args: Any, **kwargs: Any) -> Any:
            with block():
                return (yield from function(*args, **kwargs))

        if inspect.isgeneratorfunction(function):
            return functools.wraps(function)(iterate)
        return functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)

    @contextlib.contextmanager
    def _block(self) -> Iterator[Any]:
        with Scope.hold() as scope, pytest.MonkeyPatch.context() as monkeypatch:
            kms = self.source.enter(None, monkeypatch)
            try:
                yield kms
                if scope.holders == 1:
                    scope.check()
            except (Exception, pytest.fail.Exception):
                # Otherwise the test's own report has it.
                if scope.holders == 1:
                    print(scope.report(), file=sys.stderr)
                raise


mock_kms = MockKms()
