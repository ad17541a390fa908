"""Divides the tests of `tests/run --ci` into a gate and four parts. As a pytest plugin, it runs the gate and one part.

A file's tests stay in one part, because they often share a cluster.
"""

import fnmatch
import pathlib
import tomllib
import zlib
from typing import TYPE_CHECKING

from harness import releases

# `tests/run` imports this before pytest is installed.
if TYPE_CHECKING:
    import pytest

GATE = "gate"
PARTS = ("1", "2", "3", "4")
PYTEST_SELECTED_NOTHING = 5

_TABLES = tomllib.loads(pathlib.Path(__file__).with_suffix(".toml").read_text())
GATE_PATTERNS = [pattern.format(latest=releases.LATEST) for tests in _TABLES["gate"].values() for pattern in tests]
PLACED: dict[str, str] = {name: part for part in PARTS for name in _TABLES["parts"][part]}


def matches(test_id: str, pattern: str) -> bool:
    return fnmatch.fnmatchcase(test_id, f"*/{pattern}*")


def part_of(test_id: str) -> str:
    if any(matches(test_id, pattern) for pattern in GATE_PATTERNS):
        return GATE
    file = pathlib.PurePath(test_id.partition("::")[0]).name
    return PLACED.get(file) or PARTS[zlib.crc32(file.encode()) % len(PARTS)]


class PartFilter:
    def __init__(self, part: str) -> None:
        self.part = part
        self.has_deselected = False

    def pytest_collection_modifyitems(self, config: "pytest.Config", items: "list[pytest.Item]") -> None:
        others = {item for item in items if part_of(item.nodeid) not in (GATE, self.part)}
        items[:] = [item for item in items if item not in others]
        config.hook.pytest_deselected(items=list(others))
        self.has_deselected = bool(others)

    def pytest_sessionfinish(self, session: "pytest.Session") -> None:
        # All of a step's files may belong to other parts.
        if session.exitstatus == PYTEST_SELECTED_NOTHING and self.has_deselected:
            session.exitstatus = 0


def pytest_addoption(parser: "pytest.Parser") -> None:
    parser.addoption("--part", choices=(GATE, *PARTS), help="run only the gate and this part")


def pytest_configure(config: "pytest.Config") -> None:
    if part := config.getoption("--part"):
        config.pluginmanager.register(PartFilter(part))
