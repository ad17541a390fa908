"""Leads other processes to the cluster: children with an environment of their own, and the workers of pools."""

import inspect
import os
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.pool import Pool, ThreadPool
from subprocess import Popen
from typing import Any

import pytest

from pytest_meridian.redirect import wrap

Environment = dict[str, str]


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

    wrap(monkeypatch, Popen, "__init__", popen)
    for name in ("execve", "posix_spawn", "posix_spawnp"):
        wrap(monkeypatch, os, name, spawn)


def cover_workers(monkeypatch: pytest.MonkeyPatch, lead: Callable[[Any], Any]) -> None:
    """Passes the function of each task through `lead`, because its worker may be older than the test."""

    def submit(send: Callable[..., Any], executor: Any, task: Any, /, *args: Any, **kwargs: Any) -> Any:
        return send(executor, lead(task), *args, **kwargs)

    def apply(send: Callable[..., Any], pool: Any, func: Any, *args: Any, **kwargs: Any) -> Any:
        return send(pool, func if isinstance(pool, ThreadPool) else lead(func), *args, **kwargs)

    def generate(tasks: Callable[..., Any], pool: Any, job: Any, func: Any, *args: Any) -> Any:
        return tasks(pool, job, func if isinstance(pool, ThreadPool) else lead(func), *args)

    wrap(monkeypatch, ProcessPoolExecutor, "submit", submit)
    wrap(monkeypatch, Pool, "apply_async", apply)
    # All kinds of `map` pass it the function for a whole chunk.
    wrap(monkeypatch, Pool, "_guarded_task_generation", generate)


def copy_environment(env: Any = None) -> Environment:
    """Copies `env`, or that of this process. `DefaultRegion` does not take reads of `environb` for the program's."""
    return {os.fsdecode(name): os.fsdecode(value) for name, value in (os.environb if env is None else env).items()}
