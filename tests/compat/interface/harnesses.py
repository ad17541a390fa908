"""Observes the API of the pytest plugin, by introspection, and of the Rust testkit, by reading its declarations."""

import importlib
import inspect
import re
import tomllib
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

from compat.interface import snapshot
from compat.interface.program import Program
from harness import settings

TESTKIT = settings.ROOT / "crates" / "meridian-testkit"


def observe(_: Program) -> snapshot.Surface:
    return {"pytest-plugin": set(plugin()), "rust-testkit": set(testkit())}


def plugin() -> Iterator[str]:
    package = importlib.import_module("pytest_meridian")
    for name in package.__all__:
        item = getattr(package, name)
        if inspect.isfunction(item):
            yield from parameters(name, item)
            continue
        yield name
        if not inspect.isclass(item):
            continue
        yield from (f"{name} derives from {base.__name__}" for base in item.__mro__[1:-1])
        for member, value in inspect.getmembers(item):
            if member.startswith("_") and member not in ("__init__", "__enter__", "__exit__"):
                continue
            if isinstance(value, property):
                yield f"{name}.{member}"
            elif inspect.isfunction(value):
                yield from parameters(f"{name}.{member}", value)
        yield from (f"{name}.{field}" for field in re.findall(r"self\.([a-z]\w*) = ", inspect.getsource(item)))

    module = importlib.import_module("pytest_meridian.plugin")
    yield from (f"fixture {name}" for name, value in vars(module).items() if "Fixture" in type(value).__name__)
    parser = mock.Mock()
    module.pytest_addoption(parser)
    yield from (f"option {call.args[0]}" for call in parser.getgroup.return_value.addoption.call_args_list)
    yield from (f"ini option {call.args[0]}" for call in parser.addini.call_args_list)


def parameters(name: str, function: Callable[..., Any]) -> Iterator[str]:
    subject = f"{name}()"
    yield subject
    given = [parameter for parameter in inspect.signature(function).parameters.values() if parameter.name != "self"]
    for position, parameter in enumerate(given, 1):
        if parameter.kind is parameter.VAR_POSITIONAL:
            yield f"{subject} takes any number of arguments from position {position}"
        elif parameter.kind is parameter.VAR_KEYWORD:
            yield f"{subject} takes any keyword"
        else:
            yield f"{subject} takes {parameter.name}"
            if parameter.kind is not parameter.KEYWORD_ONLY:
                yield f"{subject} takes {parameter.name} at position {position}"
            if parameter.default is parameter.empty:
                yield f"{subject}{snapshot.REQUIRES}{parameter.name}"
            else:
                yield f"{subject} defaults {parameter.name} to {parameter.default!r}"


def testkit() -> Iterator[str]:
    """Relies on rustfmt's layout. The lint `unreachable_pub` ensures that every `pub` item is exported."""
    yield from (f"feature {name}" for name in tomllib.loads((TESTKIT / "Cargo.toml").read_text())["features"])
    exported = re.findall(r"\w+", " ".join(re.findall(r"(?m)^pub use [^;]+", (TESTKIT / "src/lib.rs").read_text())))
    for path in (TESTKIT / "src").rglob("*.rs"):
        source = re.sub(r"(?m)^ *//.*\n", "", path.read_text().partition("#[cfg(test)]")[0])
        yield from (f"variable {name}" for name in re.findall(r'"(MERIDIAN_\w+)"', source))
        for used in re.findall(r"(?m)^pub use (?:\w+::)*([^;]+);", source):
            yield from (f"export {name}" for name in re.findall(r"\w+", used))
        yield from functions("", source)
        for trait, owner, body in re.findall(r"(?ms)^impl (?:(\S+) for )?(\w+) \{$(.*?)^\}", source):
            if owner in exported:
                yield from [f"{owner}: {trait.rpartition('::')[2]}"] if trait else functions(owner, body)
        for attributes, kind, name, body in re.findall(
            r"(?ms)((?:^#\[[^\n]*\n)*)^pub (struct|enum) (\w+)([^\n]*;$|.*?^\})", source
        ):
            yield from members(attributes, kind, name, body)


def functions(owner: str, source: str) -> Iterator[str]:
    indent = "    " if owner else ""
    for signature in re.findall(rf"(?m)^{indent}pub ((?:async |const )?fn [^{{]+)\{{", source):
        # Callers see neither the layout nor the names of parameters.
        signature = re.sub(r"\( |,? \)", lambda found: found[0].strip(", "), " ".join(signature.split()))
        signature = re.sub(r"(?<!&)\bmut |\b[a-z_]+: ", "", signature).rstrip(",")
        yield f"{owner}: {signature}" if owner else signature


def members(attributes: str, kind: str, name: str, body: str) -> Iterator[str]:
    yield f"{kind} {name}"
    for derived in re.findall(r"derive\((.*)\)", attributes):
        yield from (f"{name}: {trait.rpartition('::')[2]}" for trait in derived.split(", "))
    yield from (f"{name}.{field}" for field in re.findall(r"(?m)^    pub (\w+: .*),$", body))
    if kind == "enum":
        body = re.sub(r"(?ms)^ *#\[.*?\]$", "", body)
        for variant in re.findall(r"(?ms)^    (\w+(?:\(.*?\)| \{.*?\})?),$", body):
            yield f"{name}::{' '.join(variant.split())}"
