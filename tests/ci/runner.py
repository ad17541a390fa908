"""Runs lanes of steps side by side, and collects their results."""

import contextlib
import dataclasses
import itertools
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys
import textwrap
import threading
import time
import xml.etree.ElementTree

from ci import skips
from ci.rotation import PYTEST_SELECTED_NOTHING
from ci.steps import LOGS, REAPER, ROOT, WORKERS, Step

# How long an interrupted pytest may take to stop its clusters.
SHUTDOWN_S = 120
MAX_MESSAGE = 300


@dataclasses.dataclass
class StepResult:
    verdict: str = "ok"
    seconds: float = 0
    cpu_s: float = 0
    passed: int = 0
    failed: int = 0
    skipped: list[skips.Skip] = dataclasses.field(default_factory=list)
    # By test module: each failed test with the start of its message.
    failures: dict[str, list[str]] = dataclasses.field(default_factory=dict)

    def fail(self, why: object) -> None:
        self.verdict, self.failed = f"FAILED ({why})", max(self.failed, 1)


class Runner:
    def __init__(
        self,
        lanes: list[list[Step]],
        environment: dict[str, str],
        pytest_words: list[str],
        limit_s: float,
        logs: pathlib.Path = LOGS,
    ) -> None:
        self.lanes, self.environment, self.pytest_words = lanes, environment, pytest_words
        self.limit_s, self.logs = limit_s, logs
        self.results = {step.name: StepResult("not run", failed=1) for lane in lanes for step in lane}
        self.ended = {name: threading.Event() for name in self.results}
        self.process_groups: dict[str, int] = {}
        self.is_interrupted = False
        self.screen = threading.Lock()

    def run(self) -> dict[str, StepResult]:
        for lane in self.lanes:
            threading.Thread(target=self.run_lane, args=(lane,)).start()
        try:
            self.wait()
        except KeyboardInterrupt:
            self.is_interrupted = True
            for name in self.results:
                self.stop(name)
            self.wait()
        filtered = [self.results[step.name] for lane in self.lanes for step in lane if "pytest" in step.command]
        if self.pytest_words and not any(result.passed or result.failed or result.skipped for result in filtered):
            self.results["pytest"] = StepResult("FAILED: no test of this level matches; try --ci or --full", failed=1)
        return self.results

    def wait(self) -> None:
        """Not by `join`: once interrupted, that takes a thread for ended."""
        for event in self.ended.values():
            event.wait()

    def run_lane(self, lane: list[Step]) -> None:
        for step in lane:
            try:
                self.results[step.name] = self.run_step(step)
            except Exception as error:  # Other lanes wait for the steps of this one.
                self.results[step.name].fail(error)
            self.ended[step.name].set()

    def run_step(self, step: Step) -> StepResult:
        for earlier in self.ended.keys() & {*step.needs, *step.waits_for}:
            self.ended[earlier].wait()
        if self.is_interrupted:
            return StepResult("interrupted", failed=1)
        if lacking := [need for need in step.needs if self.results[need].verdict != "ok"]:
            return StepResult(f"not run: {' and '.join(lacking)} failed", failed=1)
        if missing := step.missing():
            result = StepResult("skipped", skipped=[skips.Skip(step.name, missing)])
        else:
            result = self.execute(step)
        if self.environment.get("CI") == "true" and not result.failed and skips.unlisted(result.skipped):
            result.fail("CI does not allow its skips")
        self.say(f"== {step.name}: {result.verdict} after {result.seconds:.0f} s")
        return result

    def execute(self, step: Step) -> StepResult:
        command = step.command
        is_filtered = bool(self.pytest_words) and "pytest" in command
        if is_filtered:
            command = with_pytest_words(command, self.pytest_words)
        self.say(f"-- {step.name} begins: {shlex.join(command)}")
        log, junit = self.logs / f"{step.name}.txt", self.logs / f"{step.name}.xml"
        junit.unlink(missing_ok=True)
        started = time.monotonic()
        code, cpu_s = self.run_process(step, command, log)
        result = StepResult(seconds=time.monotonic() - started, cpu_s=cpu_s)
        printed = log.read_text(errors="replace")
        self.say(f"\n== {step.name}\n{printed.rstrip()}")
        if junit.exists():
            count_pytest(result, junit)
        else:
            count_cargo(result, printed, code)
        if result.seconds >= self.limit_s:
            result.fail("too long")
        elif code != 0 and not (is_filtered and code == PYTEST_SELECTED_NOTHING):
            result.fail(code)
        return result

    def run_process(self, step: Step, command: list[str], log: pathlib.Path) -> tuple[int, float]:
        """Returns the exit code, and the CPU seconds of the process and all its descendants."""
        with log.open("w") as output:
            process = subprocess.Popen(
                [sys.executable, REAPER, *command],
                cwd=ROOT,
                env=self.environment | step.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )
        self.process_groups[step.name] = process.pid
        limit = threading.Timer(0 if self.is_interrupted else self.limit_s, self.stop, [step.name])
        limit.start()
        _, status, usage = os.wait4(process.pid, 0)
        del self.process_groups[step.name]
        limit.cancel()
        process.returncode = os.waitstatus_to_exitcode(status)
        return process.returncode, usage.ru_utime + usage.ru_stime

    def stop(self, name: str) -> None:
        for sent in (signal.SIGINT, signal.SIGKILL):
            if group := self.process_groups.get(name):
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, sent)
                self.ended[name].wait(SHUTDOWN_S)

    def say(self, text: str) -> None:
        with self.screen:
            print(text, flush=True)


def with_pytest_words(command: list[str], words: list[str]) -> list[str]:
    combined = [word for word in command if word not in WORKERS] + words
    # pytest uses only the last `-k`, and some steps have one of their own.
    filters = [f"({value})" for flag, value in itertools.pairwise(combined) if flag == "-k"]
    return [*combined, "-k", " and ".join(filters)] if len(filters) > 1 else combined


def count_pytest(result: StepResult, junit: pathlib.Path) -> None:
    result.skipped = skips.of_pytest(junit)
    for suite in xml.etree.ElementTree.parse(junit).iter("testsuite"):
        tests, errors, failures, skipped = (
            int(suite.get(key, 0)) for key in ("tests", "errors", "failures", "skipped")
        )
        result.passed += tests - errors - failures - skipped
        result.failed += errors + failures
        for case in suite.iter("testcase"):
            for failure in [*case.iter("failure"), *case.iter("error")]:
                module = case.get("classname", "").partition(".Test")[0]
                message = textwrap.shorten(failure.get("message", ""), MAX_MESSAGE)
                result.failures.setdefault(module, []).append(f"{case.get('name')}: {message}")


def count_cargo(result: StepResult, printed: str, code: int) -> None:
    """A command that reports no tests counts as one check."""
    result.skipped = skips.of_cargo(printed)
    counts = re.findall(r"(\d+) passed; (\d+) failed; \d+ ignored", printed)
    result.passed = sum(int(passed) for passed, _ in counts) if counts else int(code == 0)
    result.failed = sum(int(failed) for _, failed in counts)
