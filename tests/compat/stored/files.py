"""The files that users keep: a twin, drill files, a drill's report and a file of accepted findings."""

import contextlib
import json
import pathlib
from collections.abc import Callable
from typing import Any

from compat.interface.program import Program
from compat.stored import archive
from harness import emulator, network, planted, settings
from harness.seeded_account import SeededAccount

KIND = "files"
MANIFEST = "manifest.json"
TWIN, DRILL, ACCEPTED = "account.twin", "own.toml", "accepted.toml"
# Its part that takes over has the name that `drill show` of 843016f printed.
DRILL_TEXT = """
version = 1
name = "own"
description = "Loses a Region."
topology = { regions = ["us-east-1", "eu-west-1"], nodes = 1, witness = "eu-central-1" }
parts = { lost = 1, heir = 2 }
load = { rate = 10, keys = 1, led-by = "lost" }
targets = { rpo = 0 }
steps = [
  { hold = "1s" },
  { kill = "lost" },
  { wait-until = { condition = "noticed", in = "lost", within = "60s" } },
  { promote = { from = "lost", to = "heir", within = "60s" } },
  { check = "during the loss" },
  { start = "lost" },
  { wait-until = { condition = "agreement", within = "90s" } },
]
"""


def write(release: str, home: pathlib.Path) -> None:
    """Writes the fixture with `settings.BINARY`."""
    program = Program(home / "fixture")
    program.directory.mkdir()
    # A failed test keeps its keys below HOME.
    program.env["HOME"] = str(home)
    with network.isolated(home):
        read_twin(program, home)
        for drill in json.loads(succeed(program, "drill", "list", "--json"))["drills"]:
            program.write(f"{drill['name']}.drill.toml", succeed(program, "drill", "show", drill["name"]))
        program.write(DRILL, DRILL_TEXT)
        program.write("seed.toml", '[[key]]\naliases = ["alias/a"]\n')
        program.write("note", "text")
        program.run("test", "--accepted", ACCEPTED, "--update-accepted", *application_flags())
        manifest = {name: observe(program) for name, observe in RESULTS.items()}
    program.write(MANIFEST, json.dumps(manifest, indent=1))
    archive.pack(program.directory, archive.path_of(release, KIND))


def read_twin(program: Program, home: pathlib.Path) -> None:
    with contextlib.closing(emulator.Emulator(home)) as aws:
        aws.wait()
        account = SeededAccount(aws, 1)
        planted.plant(account, False)
        reader = Program(program.directory)
        reader.env = aws.env(account.id)
        succeed(reader, "twin", "read", "--regions", ",".join(account.regions), "--output", TWIN)
        succeed(reader, "twin", "calls", TWIN, account.write_trail(home / "trail"))
        program.write("lost-region", account.lost)


def succeed(program: Program, *words: object) -> str:
    done = program.run(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def report_of(program: Program, *words: object) -> Any:
    """Returns the JSON output of a command whose exit code is a verdict."""
    done = program.run(*words)
    assert done.stdout, done.stderr
    return json.loads(done.stdout) | {"exit_code": done.returncode}


def pick(fields: dict[str, Any], *names: str) -> dict[str, Any]:
    """Leaves out the wording and the timing, which may change."""
    return {name: fields[name] for name in names}


def application_flags() -> list[object]:
    encrypt = [settings.BINARY, "encrypt", "note", "--key", "alias/a", "--output", "-"]
    return ["--seed", "seed.toml", "--only", "region-down", "--must-survive", "region-loss", "--json", "--", *encrypt]


def twin_result(program: Program) -> Any:
    report = report_of(program, "twin", "lose", (program.directory / "lost-region").read_text(), TWIN, "--json")
    causes = [pick(cause, "cause", "calls", "principals") for cause in report["causes"]]
    return pick(report, "exit_code", "verdict", "account", "to", "read_at", "days", "totals", "calls") | {
        "causes": causes
    }


def drill_result(program: Program) -> Any:
    """The release's own run leaves the stored report."""
    report = report_of(program, "drill", "run", DRILL, "--promote", "eu-west-1", "--seed", 1, "--json")
    result = pick(report, "exit_code", "verdict", "drill", "lost", "promoted")
    return result | {"steps": len(report["steps"]), "checkpoints": len(report["checkpoints"])}


def trend_result(program: Program) -> Any:
    return report_of(program, "drill", "trend", "own", "--json")


def accepted_result(program: Program) -> Any:
    results = {}
    for case, flags in (("without", []), ("with", ["--accepted", ACCEPTED])):
        report = report_of(program, "test", *flags, *application_flags())
        findings = [pick(finding, "name", "call_id", "severity") for finding in report["findings"]]
        results[case] = pick(report, "exit_code", "verdict") | {"findings": findings}
    return results


# What a build makes of each file.
RESULTS: dict[str, Callable[[Program], Any]] = {
    "twin": twin_result,
    "drill": drill_result,
    "report": trend_result,
    "accepted": accepted_result,
}
