"""Records which default Regions the code of this process has seen, in the environment or through botocore."""

import functools
import os
import sys
import sysconfig
import traceback
from collections.abc import Callable, Iterator
from typing import Any

import boto3
import pytest
from botocore.session import Session

from pytest_meridian.redirect import REGION_VARIABLES, wrap

# These pass what they read on to their caller.
MAPPINGS = ("os", "collections", "_collections_abc", "subprocess", "posixpath")
SDKS = ("botocore", "aiobotocore", "boto3", "aioboto3")
# These read variables only to restore them, or to find others. An SDK's use of one is seen as a setting.
BYSTANDERS = ("_pytest", "pytest_meridian", "unittest", "urllib", *SDKS)

#: Stands for a read whose result is unknown, so that the code may have any default Region.
ANY = ""
#: The place that has first read each Region.
readers: dict[str, str] = {}
#: The same without an SDK's own reads. Such code may have a setting or a fallback that the variable overrides.
variable_readers: dict[str, str] = {}


def reader_of(region: str) -> str | None:
    return readers.get(region) or readers.get(ANY)


def _callers() -> Iterator[tuple[str, str]]:
    """Yields the module and the place of each frame."""
    for frame, line in traceback.walk_stack(sys._getframe()):
        yield frame.f_globals.get("__name__") or "", f"{frame.f_code.co_filename}:{line}"


def _note_early_imports() -> None:
    """A file of the project that was imported before this one has not been watched."""
    is_under_pytest = any(module == "_pytest.config" for module, _ in _callers())
    for name, module in sys.modules.copy().items():
        path = getattr(module, "__dict__", {}).get("__file__")
        is_runner = is_under_pytest and name in ("__main__", "__mp_main__")
        if not isinstance(path, str) or is_runner or name.partition(".")[0] == "pytest_meridian":
            continue
        if "-packages" not in path and not path.startswith(sysconfig.get_path("stdlib")):
            readers.setdefault(ANY, path)


def _note(value: str | bytes, carriers: tuple[str, ...], places: dict[str, str] = readers) -> None:
    if (region := os.fsdecode(value).strip().lower()) in places:
        return
    for module, place in _callers():
        package = module.partition(".")[0]
        # The plugin's wrappers stand among botocore's frames.
        if package not in carriers and module not in (__name__, wrap.__module__):
            if package not in BYSTANDERS:
                places[region] = place
                readers.setdefault(region, place)
            return


def _read_variable(read: Callable[..., Any], environment: Any, name: Any) -> Any:
    # A program's fallback for an unset variable is usually its author's default Region.
    value = ANY
    try:
        return (value := read(environment, name))
    finally:
        if isinstance(name, str | bytes) and os.fsdecode(name) in REGION_VARIABLES:
            _note(value, MAPPINGS, variable_readers)


def _read_setting(read: Callable[..., Any], session: Any, logical_name: str, *args: Any, **kwargs: Any) -> Any:
    value = read(session, logical_name, *args, **kwargs)
    # A Region that the caller has given to its session is no default.
    if logical_name == "region" and value and not session.instance_variables().get("region"):
        _note(value, (*SDKS, "unittest"))
    return value


def _read_session_region(read: Callable[..., Any], session: Any) -> Any:
    # As in `Session().region_name or "eu-west-1"`.
    if (value := read(session)) and not session._session.instance_variables().get("region"):
        _note(value, (), variable_readers)
    return value


def _read_profile(read: Callable[..., Any], session: Any) -> Any:
    profile = read(session)
    if "region" in profile:
        _note(profile["region"], ())
    return profile


_note_early_imports()
# Never undone, because a program may keep what it has read at its import, or in an earlier test.
wrap(pytest.MonkeyPatch(), type(os.environ), "__getitem__", _read_variable)
wrap(pytest.MonkeyPatch(), Session, "get_config_variable", _read_setting)
wrap(pytest.MonkeyPatch(), Session, "get_scoped_config", _read_profile)
boto3.Session.region_name = property(functools.partial(_read_session_region, boto3.Session.region_name.fget))
