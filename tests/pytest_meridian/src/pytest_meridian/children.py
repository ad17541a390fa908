"""Leads other processes to the cluster: children with an environment of their own, and the workers of pools."""

import functools
import importlib
import inspect
import multiprocessing.spawn
import operator
import os
import shlex
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import forkserver, popen_forkserver
from multiprocessing.pool import Pool, ThreadPool
from multiprocessing.process import BaseProcess
from subprocess import Popen
from typing import Any

import pytest

from pytest_meridian.redirect import wrap

Environment = dict[str, str]
LOKY_PACKAGES = ("loky", "joblib.externals.loky")
# Source text, because a new process cannot import the plugin before it has its parent's `sys.path`.
SET_VARIABLES = """
import os, sys
present = {name: os.environ.get(name) for name in changes}
if present != changes and (only_with is None or only_with.intersection(present.values())):
    for name, value in changes.items():
        os.environ.pop(name, None) if value is None else os.environ.update({name: value})
    if "boto3" in sys.modules:
        sys.modules["boto3"].DEFAULT_SESSION = None
"""


def cover_children(monkeypatch: pytest.MonkeyPatch, lead: Callable[[Environment], Environment]) -> None:
    """Passes the environment of each new child through `lead`."""

    def popen(create: Callable[..., None], *args: Any, **kwargs: Any) -> None:
        call = inspect.signature(create).bind(*args, **kwargs)
        env = copy_environment(call.arguments.get("env"))
        # Only if it differs, because pytest prints the arguments of a call that fails, and variables hold secrets.
        if (led := lead(env)) != env:
            call.arguments["env"] = led
        create(*call.args, **call.kwargs)

    def spawn(start: Callable[..., Any], path: Any, argv: Any, env: Any, **options: Any) -> Any:
        return start(path, argv, lead(copy_environment(env)), **options)

    def system(run: Callable[..., int], command: Any) -> int:
        led = lead(env := copy_environment())
        steps = [f"unset {name}" for name in env.keys() - led.keys()]
        steps += [f"export {name}={shlex.quote(value)}" for name, value in led.items() - env.items()]
        return run("; ".join([*steps, os.fsdecode(command)]))

    wrap(monkeypatch, os, "system", system)
    wrap(monkeypatch, Popen, "__init__", popen)
    for name in ("execve", "posix_spawn", "posix_spawnp"):
        wrap(monkeypatch, os, name, spawn)


def cover_workers(monkeypatch: pytest.MonkeyPatch, lead: Callable[[Any], Any], stay: Callable[[], None]) -> None:
    """Passes the function of each task through `lead`, because its worker may be older than the test. The task `stay`
    makes that last for the rest of its process."""

    def submit(send: Callable[..., Any], executor: Any, task: Any, /, *args: Any, **kwargs: Any) -> Any:
        return send(executor, lead(task), *args, **kwargs)

    def apply(send: Callable[..., Any], pool: Any, func: Any, *args: Any, **kwargs: Any) -> Any:
        return send(pool, func if isinstance(pool, ThreadPool) else lead(func), *args, **kwargs)

    def generate(tasks: Callable[..., Any], pool: Any, job: Any, func: Any, *args: Any) -> Any:
        return tasks(pool, job, func if isinstance(pool, ThreadPool) else lead(func), *args)

    def launch(fork: Callable[..., None], popen: Any, process: Any) -> None:
        # It inherits the clients of the modules that the fork server has preloaded, and unpickling imports its target.
        led: Any = _UnpicklesAs(operator.getitem, (_UnpicklesAs(lead(stay)), process), 1)
        led._name = process._name
        with pytest.MonkeyPatch.context() as patches:
            patches.setitem(vars(process), "_bootstrap", lead(functools.partial(type(process)._bootstrap, process)))
            fork(popen, led)

    wrap(monkeypatch, popen_forkserver.Popen, "_launch", launch)
    wrap(monkeypatch, ProcessPoolExecutor, "submit", submit)
    wrap(monkeypatch, Pool, "apply_async", apply)
    # All kinds of `map` pass it the function for a whole chunk.
    wrap(monkeypatch, Pool, "_guarded_task_generation", generate)


def cover_reused_workers(monkeypatch: pytest.MonkeyPatch, lead: Callable[..., Any]) -> None:
    """Passes the tasks of loky through `lead`. A process that is not a plain fork starts by unpickling `lead()`."""

    def cover() -> None:
        _cover_for_good(multiprocessing.spawn, None, lead)
        for package in LOKY_PACKAGES:
            if executors := sys.modules.get(f"{package}.process_executor"):
                spawn = importlib.import_module(f"{package}.backend.spawn")
                _cover_for_good(spawn, executors.ProcessPoolExecutor, lead)

    def start(begin: Callable[..., None], process: BaseProcess) -> None:
        # The test may be the first to import loky.
        cover()
        begin(process)

    cover()
    wrap(monkeypatch, BaseProcess, "start", start)


@functools.cache
def _cover_for_good(spawn: Any, executor: Any, lead: Callable[..., Any]) -> None:
    """Never undone, because the fork server and loky's workers also serve later tests that do not use Meridian."""
    patches = pytest.MonkeyPatch()
    wrap(patches, spawn, "get_preparation_data", lambda get, *args, **kw: get(*args, **kw) | {"meridian": lead()})
    if executor:
        wrap(patches, executor, "submit", lambda send, pool, /, fn, *args, **kw: send(pool, lead(fn), *args, **kw))


def with_variables(task: Any, changes: dict[str, str | None], only_with: set[str] | None = None) -> Any:
    """Unpickles as `task`, but changes the environment before that imports anything. With `only_with`, it does so only
    if a variable has one of those values."""
    setting = _UnpicklesAs(exec, SET_VARIABLES, {"changes": changes, "only_with": only_with})
    return _UnpicklesAs(operator.getitem, (setting, task), 1)


class _UnpicklesAs:
    def __init__(self, function: Callable[..., Any], *args: Any) -> None:
        self._call = function, args

    def __reduce__(self) -> Any:
        return self._call


def copy_environment(env: Any = None) -> Environment:
    """Copies `env`, or that of this process."""
    return {os.fsdecode(name): os.fsdecode(value) for name, value in (os.environ if env is None else env).items()}


def _preload_plugin(preload: Callable[..., None], module_names: list[str], **options: Any) -> None:
    """Only a client that is created after the plugin's import shows whether it has its own `endpoint_url`."""
    preload([__name__, *module_names], **options)


# Never undone, because the fork server may start before the first test.
wrap(pytest.MonkeyPatch(), forkserver, "set_forkserver_preload", _preload_plugin)
