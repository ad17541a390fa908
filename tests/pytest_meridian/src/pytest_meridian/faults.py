"""`pytest --meridian-faults`: runs each test that calls KMS under `meridian test`.

This process only collects and reports. One child runs all tests, to learn which of them call KMS.
"""

import json
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

import pytest

from pytest_meridian import binary
from pytest_meridian.under_faults import RESULTS_NAME, SELECTION

INVALID_OPTIONS = 2


class FaultRunner:
    def __init__(self, config: pytest.Config, program: str | None, flags: list[str]) -> None:
        if config.getoption("numprocesses", None):
            raise pytest.UsageError("--meridian-faults cannot share tests among processes; pass -n 0")
        try:
            self.program = binary.find(program)
            given = shlex.split(config.getoption("--meridian-faults-args") or config.getini("meridian_faults_args"))
        except (binary.BinaryNotFound, ValueError) as error:
            raise pytest.UsageError(f"--meridian-faults: {error}") from None
        names = {word.partition("=")[0] for word in given}
        if names & {"--json", "--report-dir"}:
            raise pytest.UsageError("--meridian-faults-args takes no --json or --report-dir; use --junitxml")
        self.flags = [flag for flag in flags if flag.partition("=")[0] not in names] + given
        self.config = config
        self.results: dict[str, Any] | None = None
        self.verdicts: list[str] = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> bool:
        if self.results is None:
            self.results = self.run_all()
        if item.nodeid not in self.results:
            pytest.exit(f"--meridian-faults: {item.nodeid} did not run; its name must be the same in every run", 3)
        result, hook = self.results[item.nodeid], self.config.hook
        reports = [hook.pytest_report_from_serializable(config=self.config, data=it) for it in result["reports"]]
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        is_skipped = any(report.skipped for report in reports)
        if result["requests"] and not is_skipped:
            # The tests have shared one KMS so far, so a failure may not be this test's own.
            reports = [
                pytest.TestReport(item.nodeid, item.location, {}, "passed", None, when)
                for when in ("setup", "call", "teardown")
            ]
            self.examine(item, reports[1])
        for report in reports:
            if isinstance(report.longrepr, list):
                # JSON has no tuples, and pytest needs one for a skipped test.
                report.longrepr = tuple(report.longrepr)
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self.results is not None:
            terminalreporter.section("verdicts under KMS faults")
            for line in self.verdicts or ["INCONCLUSIVE: no test has called KMS in a chosen run"]:
                terminalreporter.line(line)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self.results and not self.verdicts and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED

    def run_all(self) -> Any:
        flags = without(self.flags, {"--only", "--check", "--jobs", "--time-limit"})
        report, text = self.run([*flags, "--only=baseline", "--check=true", "--jobs=1", "--time-limit=24h"], [])
        is_in_place = report["isolation"] == "in-place"
        directory = self.config.invocation_params.dir if is_in_place else report["outputs"]
        if report["stopped"] or not directory or not (path := pathlib.Path(directory, RESULTS_NAME)).exists():
            pytest.exit(f"--meridian-faults cannot run the tests:\n{text}", 3)
        results = json.loads(path.read_text())
        path.unlink()
        return results

    def examine(self, item: pytest.Item, outcome: pytest.TestReport) -> None:
        began = time.monotonic()
        report, text = self.run(
            self.flags, [os.path.relpath(item.path, self.config.invocation_params.dir), item.nodeid]
        )
        if (report["stopped"] or "").startswith(("there is no run", "no run applies")):
            outcome.outcome, outcome.longrepr = "skipped", (str(item.path), 0, report["stopped"])
            return
        names = ", ".join(dict.fromkeys(f"{it['name']} ({it['severity']})" for it in report["findings"]))
        self.verdicts.append(f"{report['verdict'].upper()} {item.nodeid}{names and ': '}{names}")
        outcome.duration = time.monotonic() - began
        if report["verdict"] == "passed":
            outcome.sections.append(("meridian test", text))
        else:
            outcome.outcome, outcome.longrepr = "failed", text

    def run(self, flags: list[str], selection: list[str]) -> tuple[Any, str]:
        """Returns the JSON and the text of the report."""
        invocation = self.config.invocation_params
        command = [sys.executable, "-m", "pytest", f"{SELECTION}={json.dumps(selection)}", *invocation.args]
        with tempfile.TemporaryDirectory() as directory:
            words = [str(self.program), "test", "--report-dir", directory, *flags, "--", *command]
            done = subprocess.run(words, cwd=invocation.dir, capture_output=True, text=True, check=False)
            path = pathlib.Path(directory, "report.json")
            if not path.exists():
                pytest.exit(done.stderr, pytest.ExitCode.USAGE_ERROR if done.returncode == INVALID_OPTIONS else 3)
            report = json.loads(path.read_text())
        if terminal := self.config.pluginmanager.get_plugin("terminalreporter"):
            if report["kept_files"]:
                terminal.line("\n" + done.stderr[done.stderr.find("Files changed") :])
            for file in report.get("changed_files", []):
                terminal.line(f"\nThe real {file['path']!r} has changed. The test's keys are in {file['keys']!r}.")
        return report, done.stdout


def without(flags: list[str], names: set[str]) -> Iterator[str]:
    """Drops these options with their values."""
    words = iter(flags)
    for word in words:
        if word in names:
            next(words, None)
        elif word.partition("=")[0] not in names:
            yield word
