"""Observes the keys of every TOML file that users write: node configurations, seeds, drills and sites.

Given an unknown key, the binary lists the keys that it expects at that place. The observer descends into each of
them in turn. The values of an enumeration appear as keys, as in `role.witness`.
"""

import re
from collections.abc import Iterator

from compat.interface import snapshot
from compat.interface.program import Program
from harness import settings

FILE = "probe.toml"
ARRAY = "[]"
# No file with this value is valid, so no command gets past reading it.
UNKNOWN = "{ no_such_key = [[0]] }"
EXPECTED = re.compile(r"unknown (?:field|variant) `no_such_key`, expected (.*)")


def observe(program: Program) -> snapshot.Surface:
    program.write("node.toml", (settings.ROOT / "deploy" / "meridian.toml").read_text())
    formats = {
        "node": ("server", "--config", FILE),
        "key stores": ("server", "--config", "node.toml", "--node-data-dir", "data", "--key-stores", FILE),
        "seed": ("local", "up", "--stop-on-stdin-eof", "--wipe", "--seed", FILE),
        "site": ("drill", "run", "leader-loss", "--dry-run", "--on", FILE),
        "test": ("test", "--config", FILE, "--", "true"),
    }
    configuration = {f"{name}: {key}" for name, command in formats.items() for key in keys(program, command, [])}
    return {"configuration": configuration, "drill-steps": set(keys(program, ("drill", "show", FILE), []))}


def keys(program: Program, command: tuple[str, ...], path: list[str]) -> Iterator[str]:
    """The keys below `path`."""
    value = UNKNOWN
    for key in reversed(path):
        value = f"[{value}]" if key == ARRAY else f"{{ {key} = {value} }}"
    program.write(FILE, value.removeprefix("{ ").removesuffix(" }"))
    error = program.run(*command).stderr
    if expected := EXPECTED.search(error):
        for key in re.findall(r"`([^`]+)`", expected[1]):
            yield ".".join([*path, key]).replace(f".{ARRAY}", ARRAY)
            yield from keys(program, command, [*path, key])
    elif "invalid type: map, expected a sequence" in error:
        yield from keys(program, command, [*path, ARRAY])
