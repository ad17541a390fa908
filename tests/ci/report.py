"""The text that `tests/run` prints before and after its steps."""

import collections
import json
import os

from ci import dependency_cache, rotation
from ci.runner import StepResult
from ci.steps import LOGS, Level

# harness/debian.py appends the system packages that it installs.
INSTALLED = LOGS / "installed-packages"
MAX_NAMED_TESTS = 3


def installation_notice(level: Level) -> str:
    items = [
        f"crates into cargo's cache, and their compiled form into target/ and {dependency_cache.default_directory()}",
        "the Python packages of tests/requirements.txt into .venv",
    ]
    if level != Level.DEFAULT:
        items.append("with pip, AWS emulators into target/")
        items.append("with npm, ESLint into tests/ci/eslint and AWS's SDKs into target/")
    if level == Level.FULL:
        items.append("more programs from these registries and conda-forge, and as root a Debian system, into target/")
    if level != Level.DEFAULT and os.geteuid() == 0:
        items.append("SYSTEM PACKAGES with apt-get, because you are root: those that tests lack, such as chromium")
    else:
        items.append("no system packages")
    return "\n   * ".join(["-- As its steps need them, this run installs:", *items])


def scope(part: str | None) -> str:
    if part is None:
        return ""
    chosen = "only the gate" if part == rotation.GATE else f"the gate and part {part} of {len(rotation.PARTS)}"
    return f"-- {chosen}; `./tests/run --ci` runs all parts\n"


def node_starts(records: str) -> int:
    return sum(json.loads(record)["node_starts"] for record in records.splitlines())


def costs_per_file(records: str) -> str:
    """Returns a table of what `ci.costs` has recorded, the costliest file first."""
    files: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
    for cost in map(json.loads, records.splitlines()):
        for name in ("all", cost.pop("test").partition("::")[0]):
            files[name].update(cost)
    rows = [
        f"{cost['seconds']:6.0f} s {cost['cpu_s']:6.0f} s {cost['node_starts']:12}  {name}"
        for name, cost in sorted(files.items(), key=lambda item: -item[1]["cpu_s"])
    ]
    return "\n".join(["\n== Python test files", f"{'time':>8} {'CPU':>8}  node starts", *rows]) if rows else ""


def summary(results: dict[str, StepResult], seconds: float, repeat: str, level: Level) -> str:
    lines = [f"\n== summary\n{'step':<20} {'time':>8} {'CPU':>8}"]
    lines += [row(name, result.seconds, result.cpu_s, result.verdict) for name, result in results.items()]
    lines.append(row("all", seconds, sum(result.cpu_s for result in results.values()), ""))
    if INSTALLED.exists() and (packages := INSTALLED.read_text().split()):
        lines.append(f"\nInstalled with apt-get: {' '.join(packages)}")
    lines += skipped(results)
    for name, result in results.items():
        lines += grouped(f"Failed in {name}:", result.failures)
    lines.append("")
    if level == Level.DEFAULT:
        lines.append("The lints, the chaos tests and the other process tests run with `./tests/run --slow`.")
    lines.append(f"To repeat this run: {repeat}")
    passed = sum(result.passed for result in results.values())
    failed = sum(result.failed for result in results.values())
    lines.append(f"{passed} passed, {failed} failed, {sum(len(result.skipped) for result in results.values())} skipped")
    return "\n".join(lines)


def row(name: str, seconds: float, cpu_s: float, verdict: str) -> str:
    return f"{name:<20} {seconds:6.0f} s {cpu_s:6.0f} s  {verdict}".rstrip()


def skipped(results: dict[str, StepResult]) -> list[str]:
    by_reason: dict[str, list[str]] = {}
    for result in results.values():
        for skip in result.skipped:
            by_reason.setdefault(skip.reason, []).append(skip.test)
    return grouped("Skipped, and so not checked:", by_reason)


def grouped(title: str, groups: dict[str, list[str]]) -> list[str]:
    lines = [f"\n{title}"] if groups else []
    for group, tests in groups.items():
        lines += [f"  {group}", *(f"    {test}" for test in tests[:MAX_NAMED_TESTS])]
        if len(tests) > MAX_NAMED_TESTS:
            lines.append(f"    and {len(tests) - MAX_NAMED_TESTS} more")
    return lines
