"""Replaces each of the user's AWS profiles with one of the same name that has only the test's credentials."""

import functools
import hashlib
import os
import pathlib
import shlex
from collections.abc import Callable
from typing import Any

import botocore.configloader
import botocore.session
import pytest
from botocore.configloader import build_profile_map, raw_config_parse
from botocore.exceptions import ConfigNotFound, ConfigParseError

from pytest_meridian.redirect import wrap

CONFIG = "AWS_CONFIG_FILE"
DEFAULT_PATHS = {CONFIG: "~/.aws/config", "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials"}


class Profiles:
    """`variables` returns the environment of the test's cluster, which names the files that replace the user's."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, variables: Callable[[], dict[str, str]]) -> None:
        #: The user's files, each with the variable that names it.
        self._files: dict[str, str] = {}
        self._variables = variables
        self._monkeypatch = monkeypatch
        self._sessions: set[Any] = set()
        self._load_config = botocore.session.Session.full_config.fget
        # The environment is not enough for sessions from before the test, or in a fixture that outlasts it.
        wrap(monkeypatch, botocore.configloader, "raw_config_parse", self._parse)
        monkeypatch.setattr(botocore.session.Session, "full_config", property(self._full_config))

    def add_files(self, except_those_of: dict[str, str]) -> None:
        """Takes the files that the environment names now for the user's."""
        for variable, default in DEFAULT_PATHS.items():
            if (path := os.environ.get(variable, default)) != except_those_of.get(variable):
                self._files[_expand(path)] = variable

    def regions(self, profiles: set[str]) -> set[str]:
        """Returns the Regions that the user has given these profiles, and those that the test's sessions name."""
        names = profiles | {session.instance_variables().get("profile") for session in self._sessions}
        files = [_read(path, variable) for path, variable in self._files.items()]
        found = ([file[name]["region"] for file in files if "region" in file.get(name, {})] for name in names)
        return {regions[0] for regions in found if regions}

    def write_config(self, clusters_config: str, credentials: dict[str, str]) -> str:
        """Returns the path of a file with the cluster's profiles and the names of the user's."""
        names = {name for path, variable in self._files.items() for name in _read(path, variable)} - {"default"}
        # A cluster that has ended has no files.
        if not (names and (known := _read(clusters_config, CONFIG)) and (names := names - known.keys())):
            return clusters_config
        keys = "".join(f"{name} = {value}\n" for name, value in credentials.items())
        text = "".join(f"\n[profile {shlex.quote(name)}]\nservices = meridian\n{keys}" for name in sorted(names))
        path = pathlib.Path(f"{clusters_config}-{hashlib.sha256(text.encode()).hexdigest()[:16]}")
        if not path.exists():
            path.write_text(pathlib.Path(clusters_config).read_text() + text)
        return str(path)

    def _parse(self, parse: Callable[..., Any], config_filename: Any, *args: Any, **kwargs: Any) -> Any:
        variable = config_filename and self._files.get(_expand(config_filename))
        return parse((variable and self._variables().get(variable)) or config_filename, *args, **kwargs)

    def _full_config(self, session: Any) -> Any:
        if session not in self._sessions and CONFIG in self._variables():
            self._sessions.add(session)
            if session._config is not None:
                # It has read the user's files, and gets them back after the test.
                self._monkeypatch.setattr(session, "_config", None)
                self._monkeypatch.setattr(session, "_credentials", session._credentials)
        return self._load_config(session)


def _expand(path: str) -> str:
    return os.path.expanduser(os.path.expandvars(path))


def _read(path: str, variable: str) -> dict[str, Any]:
    try:
        return _read_version(path, variable, os.stat(path).st_mtime_ns)
    except (OSError, ConfigNotFound, ConfigParseError):
        # A test that names one of its profiles then fails with ProfileNotFound.
        return {}


@functools.cache
def _read_version(path: str, variable: str, _modified_ns: int) -> dict[str, Any]:
    sections = raw_config_parse(path)
    return build_profile_map(sections)["profiles"] if variable == CONFIG else sections
