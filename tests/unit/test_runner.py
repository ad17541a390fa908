"""`tests/run` leaves no test out, and reports what it has run, skipped and spent."""

import collections
import graphlib
import json
import os
import re
import shutil
import subprocess
import sys

import pytest

from ci import report, rotation, steps
from ci.runner import Runner
from ci.steps import ROOT, Level, Step
from harness import debian, javascript


def run_steps(tmp_path, *lane, limit_s=300, **variables):
    return Runner([list(lane)], os.environ | {"CI": ""} | variables, [], limit_s, tmp_path).run()


def output(*command, **options):
    return subprocess.run(command, **{"cwd": ROOT} | options, capture_output=True, text=True, check=True).stdout


def commands(*levels):
    return [step.command for level in levels for lane in steps.select(level, None) for step in lane]


def test_a_failed_step_stops_only_those_that_need_it(tmp_path):
    lane = Step("a", "", ["sh", "-c", "kill -9 $$"]), Step("b", "", ["true"], ("a",)), Step("c", "", ["true"])
    results = run_steps(tmp_path, *lane)
    assert [result.verdict for result in results.values()] == ["FAILED (137)", "not run: a failed", "ok"]
    assert report.summary(results, 0, "", Level.DEFAULT).endswith("\n1 passed, 2 failed, 0 skipped")


def test_the_summary_names_a_failure_beside_many_of_another_file(tmp_path):
    cases = [("many", number) for number in range(40)] + [("single", "test_it")]
    xml = "".join(f'<testcase classname="{a}" name="{b}"><failure message="why"/></testcase>' for a, b in cases)
    step = Step("a", "", ["sh", "-c", f"echo '<testsuite>{xml}</testsuite>' > {tmp_path}/a.xml; false"])
    assert "and 37 more\n  single\n    test_it: why" in report.summary(run_steps(tmp_path, step), 0, "", Level.DEFAULT)


def test_a_step_waits_for_an_earlier_one_without_needing_it(tmp_path):
    first = Step("a", "", ["sh", "-c", f"sleep 0.5; touch {tmp_path}/ended; false"])
    second = Step("b", "", ["test", "-e", f"{tmp_path}/ended"]).after("a", "not-selected")
    assert Runner([[first], [second]], dict(os.environ), [], 300, tmp_path).run()["b"].verdict == "ok"


def test_no_steps_wait_for_each_other():
    earlier = {
        step.name: {*step.needs, *step.waits_for, *(it.name for it in lane[:index])}
        for lane in steps.LANES
        for index, step in enumerate(lane)
    }
    assert set(graphlib.TopologicalSorter(earlier).static_order()) == set(steps.STEPS)


def test_a_filter_that_matches_no_test_fails_the_run(tmp_path):
    (tmp_path / "test_it.py").write_text("def test_one(): pass\ndef test_two(): pass")
    step = Step("a", "", [sys.executable, "-m", "pytest", f"--junitxml={tmp_path}/a.xml", str(tmp_path), "-k", "one"])
    for name, failed in (("one", 0), ("two", 1)):
        results = Runner([[step]], dict(os.environ), ["-k", name], 300, tmp_path).run()
        assert sum(result.failed for result in results.values()) == failed


def test_only_the_full_level_starts_a_very_long_step():
    assert all(step.levels != Level.FULL for lane in steps.select(Level.SLOW, ["chaos"]) for step in lane)
    with pytest.raises(LookupError, match="--full"):
        steps.select(Level.DEFAULT, ["chaos-soak"])


def test_a_step_is_stopped_at_its_time_limit(tmp_path):
    assert run_steps(tmp_path, Step("a", "", ["sleep", "600"]), limit_s=2)["a"].verdict == "FAILED (too long)"


def test_without_npm_the_javascript_lint_is_listed_as_skipped_and_fails_only_in_ci(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    step = steps.STEPS["lint-javascript"]
    summary = report.summary(run_steps(tmp_path, step), 0, "", Level.DEFAULT)
    assert "no npm: install Node.js" in summary and summary.endswith("0 passed, 0 failed, 1 skipped")
    assert run_steps(tmp_path, step, CI="true")[step.name].failed == 1


def test_the_cpu_time_includes_detached_processes(tmp_path):
    (tmp_path / "burn.py").write_text("import os, time\nwhile time.process_time() < 0.5: pass\nprint(os.getpid())")
    script = f"pid=$(setsid --fork {sys.executable} {tmp_path}/burn.py); while kill -0 $pid; do sleep 0.1; done"
    assert run_steps(tmp_path, Step("a", "", ["sh", "-c", script]))["a"].cpu_s >= 0.5


@pytest.mark.parametrize("user", [0, 1000])
def test_root_is_told_about_system_packages(monkeypatch, user):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert ("apt-get" in report.installation_notice(Level.CI)) == (user == 0)
    assert "no system packages" in report.installation_notice(Level.DEFAULT)


def test_the_default_level_refuses_an_outside_program_even_if_it_is_installed(monkeypatch):
    monkeypatch.setattr(os, "environ", os.environ | steps.STEPS["e2e-basic"].environment)
    for use in (lambda: debian.program("sh", "dash"), javascript.missing):
        with pytest.raises(AssertionError, match="mark it `slow`"):
            use()


def test_ci_runs_the_very_steps_of_the_default_level_and_the_rest():
    assert set(map(tuple, commands(Level.CI))) == set(map(tuple, commands(Level.DEFAULT, Level.SLOW)))


COSTLY_TEST = """
import subprocess, sys
def test(tmp_path):
    (tmp_path / "server").write_text("import time\\nwhile time.process_time() < 1: pass")
    detached = ["setsid", "--fork", "bash", "-c", 'exec -a meridian "$0" server', sys._base_executable]
    subprocess.run(detached, cwd=tmp_path, capture_output=True, env={"PYTHONHOME": sys.base_prefix})
"""


def test_a_detached_node_counts_only_for_the_file_that_started_it(tmp_path):
    (tmp_path / "test_costly.py").write_text(COSTLY_TEST)
    (tmp_path / "test_idle.py").write_text("import time\ndef test(): time.sleep(1)")
    workers = [word.replace("4*", "2*") for word in steps.WORKERS]
    command = [sys.executable, "-m", "pytest", *steps.OUR_PYTEST, *workers, f"--rootdir={tmp_path}", str(tmp_path)]
    assert run_steps(tmp_path, Step("a", "", command), MERIDIAN_TEST_COSTS=f"{tmp_path}/costs")["a"].verdict == "ok"
    rows = report.costs_per_file((tmp_path / "costs").read_text()).splitlines()[3:]
    costs = [(name, int(cpu_s) >= 1, int(nodes)) for _, _, cpu_s, _, nodes, name in map(str.split, rows)]
    assert costs == [("all", True, 1), ("test_costly.py", True, 1), ("test_idle.py", False, 0)]


def test_workers_use_the_seed_that_is_printed(tmp_path):
    shutil.copy(ROOT / "tests/e2e/conftest.py", tmp_path)
    (tmp_path / "test_seed.py").write_text("from harness.settings import SEED\ndef test(): print(f'seed: {SEED}')")
    env = {"PYTHONPATH": str(ROOT / "tests")}
    printed = output(sys.executable, "-m", "pytest", "--numprocesses=1", "-rP", cwd=tmp_path, env=env)
    header, worker = re.findall(r"seed: (\d+)", printed)
    assert header == worker


def test_cargo_gets_no_setting_that_plain_cargo_test_lacks(monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    for_cargo = {name for name in steps.environment(Level.DEFAULT, 1) if name.startswith(("CARGO", "RUST"))}
    assert for_cargo == {"CARGO_TERM_COLOR", "RUSTC_WRAPPER"}
    compiling = [command for command in commands(Level.DEFAULT) if command[0] == "cargo" and command[1] != "fmt"]
    assert compiling
    for command in compiling:
        assert "--workspace" in command and not {"--features", "--exclude", "-p"} & set(command), command


def test_ci_and_plain_cargo_test_run_every_rust_test():
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]
    in_ci = {word for command in commands(Level.CI) for word in command}
    assert {"seeded_bugs::", "known_bugs::", "--lib", "--bins", "--doc"} <= in_ci
    assert {word.removeprefix("--skip=") for word in in_ci if word.startswith("--skip=")} <= in_ci
    for package in packages:
        assert [target["kind"] for target in package["targets"]].count(["test"]) <= 1, "link one integration binary"
        for target in (target for target in package["targets"] if target["kind"] == ["test"]):
            assert target["name"] in in_ci
            assert set(target.get("required-features", [])) <= set(package["features"].get("default", []))
            assert "#![cfg(" not in (ROOT / target["src_path"]).read_text()
            if (main := ROOT / target["src_path"]).name == "main.rs":
                assert all(f"mod {it.stem};" in main.read_text() for it in main.parent.glob("*.rs") if it != main)


def collected(*levels):
    return collected_by(commands(*levels))


def collected_by(step_commands):
    suites = [command for command in step_commands if "--durations=20" in command]
    dropped = ("--junitxml", *steps.WORKERS)
    return collect(*([word for word in suite if not word.startswith(dropped)] for suite in suites))


# One process for all commands, because importing the tests takes most of the time.
COLLECT = """
import json, sys, pytest
for python, dash_m, module, *words in json.loads(sys.argv[1]):
    # That plugin would collect the garbage of the whole process several times for each command.
    assert pytest.main([*words, "--collect-only", "--quiet", "-p", "no:unraisableexception"]) == 0
"""


def collect(*commands):
    return {line for line in output(sys.executable, "-c", COLLECT, json.dumps(commands)).splitlines() if "::" in line}


EVERYTHING = [
    sys.executable,
    "-m",
    "pytest",
    "-c",
    "tests/pytest.ini",
    "--rootdir=.",
    "tests/unit",
    "tests/e2e",
    "chaos",
]


@pytest.mark.slow
def test_ci_runs_every_python_test_that_is_not_marked_full():
    in_ci = collected(Level.CI)
    assert in_ci == collect([*EVERYTHING, "-m", "not full"])
    assert "tests/e2e/test_package.py::test_the_wheel_brings_the_program_and_a_green_test" in in_ci
    assert "tests/e2e/test_drill.py::test_region_that_went_back_is_found_out" in in_ci


@pytest.mark.slow
def test_the_gate_and_the_four_parts_are_exactly_the_complete_suite():
    def content(lanes):
        chosen = [step for lane in lanes for step in lane]
        assert {need for step in chosen for need in step.needs} <= {step.name for step in chosen}
        whole = {(step.name, *step.command) for step in chosen if not step.is_divided}
        return whole | collected_by(step.command for step in chosen if step.is_divided)

    lanes = steps.select(Level.CI, None)
    complete = content(lanes)
    gate, *landings = (content(steps.gate_and_part(lanes, part)) for part in (rotation.GATE, *rotation.PARTS))
    assert len(landings) == 4 and all(gate < landing for landing in landings)
    runs = collections.Counter([*gate, *(test for landing in landings for test in landing - gate)])
    assert runs == dict.fromkeys(complete, 1)

    # A renamed test must not leave the gate unnoticed.
    tests = [test for test in complete if isinstance(test, str)]
    for pattern in [*rotation.GATE_PATTERNS, *rotation.PLACED.keys() - steps.STEPS.keys()]:
        assert any(rotation.matches(test, pattern) for test in tests), f"no test matches {pattern}"


def test_the_gate_has_the_readmes_commands_the_lints_and_the_simulation():
    gate = [step for lane in steps.gate_and_part(steps.select(Level.CI, None), rotation.GATE) for step in lane]
    named = ["shipped-drill", "fmt", "tidy", "clippy", "lint", "sim"]
    for lane in steps.select(Level.DEFAULT, None) + steps.select(Level.CI, named):
        assert all(step in gate for step in lane)


def test_new_files_spread_over_the_parts_without_being_listed():
    parts = collections.Counter(rotation.part_of(f"tests/e2e/test_new_{n}.py::test") for n in range(400))
    assert parts.keys() == set(rotation.PARTS) and min(parts.values()) > 75


@pytest.mark.slow
def test_the_parts_of_the_full_run_cover_every_python_test():
    assert collected(Level.FULL) == collect(EVERYTHING)


@pytest.mark.slow
@pytest.mark.parametrize("wrapper", [str(ROOT / "tests" / "rustc"), ""], ids=["tests-run", "plain-cargo"])
def test_clippy_finds_a_lint_whoever_has_compiled_the_crate(tmp_path, wrapper):
    (tmp_path / "crates").mkdir()
    manifest = (
        '[package]\nname = "sample"\nedition = "2024"\n[lib]\npath = "crates/lib.rs"\ntest = false\nbench = false'
    )
    (tmp_path / "Cargo.toml").write_text(manifest)
    shutil.copy(ROOT / "rust-toolchain.toml", tmp_path)
    options = {"cwd": tmp_path, "env": os.environ | {"RUSTC_WRAPPER": wrapper}}
    for body, is_clean in (("1", True), ("return 1;", False)):
        (tmp_path / "crates" / "lib.rs").write_text(f"pub fn one() -> u8 {{ {body} }}")
        output("cargo", "build", **options)
        done = subprocess.run([sys.executable, ROOT / "tests/ci/clippy.py"], **options, capture_output=True, text=True)
        assert (done.returncode == 0) == is_clean == ("needless_return" not in done.stdout + done.stderr)
        assert ("Checking" in done.stderr) == (not wrapper)
