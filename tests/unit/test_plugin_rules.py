"""The parts of the pytest plugin that must agree with the program."""

import json
import shlex
from unittest import mock

from pytest_meridian.faults import FaultRunner
from pytest_meridian.redirect import KNOWN_KEY

from harness import settings


def test_kms_fresh_keeps_the_access_keys_that_the_gateways_table_says():
    table = settings.ROOT / "crates/lab/meridian-services/src/placeholders/cases.txt"
    cases = [line.split() for line in table.read_text().splitlines() if not line.startswith("#")]
    for key, _, expected in cases:
        assert ("kept" if KNOWN_KEY.fullmatch(key) else "replaced") == expected, key
    assert {expected for _, kind, expected in cases if kind in ("Issued", "Unmarked", "Account")} == {"kept"}


def test_a_real_file_that_has_changed_is_named_with_its_keys(tmp_path):
    report = {"kept_files": None, "changed_files": [{"path": "/repo/s\x1b.yaml", "keys": "/kept"}]}
    program = tmp_path / "meridian"
    program.write_text(f'#!/bin/sh\nprintf %s {shlex.quote(json.dumps(report))} >"$3/report.json"')
    program.chmod(0o755)
    config = mock.Mock(invocation_params=mock.Mock(args=[], dir=tmp_path))
    config.getoption.return_value = config.getini.return_value = ""
    FaultRunner(config, str(program), []).run([], [])
    config.pluginmanager.get_plugin("terminalreporter").line.assert_called_once_with(
        "\nThe real '/repo/s\\x1b.yaml' has changed. The test's keys are in '/kept'."
    )
