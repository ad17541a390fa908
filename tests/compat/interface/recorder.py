"""Runs commands and records their exit codes and the fields of their JSON output."""

import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

from compat.interface import snapshot
from compat.interface.program import Program

TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
# Programs compare these fields with constants, so their values are recorded as well.
ENUMERATIONS = ("state", "role", "verdict", "action")
# Object keys that are data, such as the names of Regions, and not field names.
DATA_KEY = re.compile(r"[a-z]{2}-[a-z]+-\d.*|\d+|.*[:/ ].*|(mrk-)?[0-9a-f-]{32,}")
# Objects all of whose keys are data: counts by operation, error code or reason.
DATA_OBJECTS = (".done", ".refused", ".errors")
# Errors of commands that met an election, which a busy machine can cause at any time.
TRANSIENT = re.compile(
    "it may still (happen|take effect)|has no (leader that answers|reachable leader)|not revoked everywhere"
)
QUERY_TIMEOUT_S = 30
USAGE_ERROR = 2


class Recorder:
    """Collects the facts of one section. A command that fails is a fact like any other, and raises nothing."""

    def __init__(self, program: Program, section: str) -> None:
        self.program = program
        self.section = section
        self.facts: set[str] = set()
        self.promised = snapshot.promised(section)

    def run(self, command: str, *words: object, case: str = "", fails: bool = False, as_json: bool = True) -> Any:
        """Runs `meridian COMMAND WORDS --json`, and returns its JSON output, if any."""
        deadline = time.monotonic() + QUERY_TIMEOUT_S
        facts, output, error = self._sample(command, words, case, as_json)
        while not fails and TRANSIENT.search(error) and time.monotonic() < deadline:
            facts, output, error = self._sample(command, words, case, as_json)
        self._keep(facts, error, fails)
        return output

    def query(
        self, command: str, *words: object, case: str = "", fails: bool = False, until: Callable[[Any], Any] = bool
    ) -> Any:
        """Runs a command that changes nothing, until `until` holds and it has shown every field of the snapshot.

        Many fields appear only once the cluster has settled, for example when a backup has been written.
        """
        label = label_of(command, case)
        wanted = {fact for fact in self.promised if fact.startswith((f"{label} exits ", f"{label} prints "))}
        deadline = time.monotonic() + QUERY_TIMEOUT_S
        while True:
            facts, output, error = self._sample(command, words, case, True)
            is_settled = wanted <= facts and (until(output) if output is not None else fails)
            if is_settled or not facts or time.monotonic() > deadline:
                self._keep(facts, error, fails)
                return output
            time.sleep(0.2)

    def document(self, label: str, value: Any) -> None:
        """Records the fields of JSON that a command has written to a file."""
        self.facts |= {f"{label} prints {field}" for field in fields(value)}

    def _sample(self, command: str, words: tuple, case: str, as_json: bool) -> tuple[set[str], Any, str]:
        label = label_of(command, case)
        end = words.index("--") if "--" in words else len(words)
        result = self.program.run(*command.split(), *words[:end], *(["--json"] if as_json else []), *words[end:])
        # An earlier release may lack the command or one of its flags.
        if result.returncode == USAGE_ERROR and "usage error" not in case:
            print(f"{label}: {result.stderr.splitlines()[0]}", file=sys.stderr)
            return set(), None, ""
        facts = {f"{label} exits with {result.returncode}"}
        values = json_values(result.stdout) if as_json else []
        facts |= {f"{label} prints {field}" for value in values for field in fields(value)}
        error = f"{label} exits with {result.returncode}: {result.stderr[-2000:]}" if result.returncode else ""
        return facts, values[0] if values else None, error

    def _keep(self, facts: set[str], error: str, fails: bool) -> None:
        self.facts |= facts
        if error and not fails:
            print(error, file=sys.stderr)


def label_of(command: str, case: str) -> str:
    return f"{command} ({case})" if case else command


def json_values(text: str) -> list[Any]:
    """One value, or one per line; none if the text is not JSON."""
    for parts in ([text], text.splitlines()):
        try:
            return [json.loads(part) for part in parts]
        except ValueError:
            continue
    return []


def fields(value: Any, path: str = "") -> Iterator[str]:
    """The path of every field, in the notation of jq, alone and with its type."""
    yield path or "."
    if value is not None:
        yield f"{path or '.'} is {TYPES[type(value)]}"
    if isinstance(value, dict):
        for key, inner in value.items():
            is_data = path.endswith(DATA_OBJECTS) or DATA_KEY.fullmatch(key)
            yield from fields(inner, f"{path}.{'*' if is_data else key}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path or '.'}[]")
    elif isinstance(value, str) and path.rpartition(".")[2] in ENUMERATIONS:
        yield f"{path} is {json.dumps(value)}"
