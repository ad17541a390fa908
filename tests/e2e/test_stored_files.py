"""A release's twin, drill files, drill report and file of accepted findings give this build the recorded results."""

import json

import pytest

from compat.interface.program import Program
from compat.stored import archive, files
from compat.stored.calls import differences
from harness import releases


@pytest.fixture(params=releases.since("57ab45ca"))
def program(request, binary, tmp_path):
    archive.unpack(archive.path_of(request.param, files.KIND), tmp_path)
    return Program(tmp_path)


@pytest.mark.parametrize("name", files.RESULTS)
def test_a_file_gives_the_recorded_result(program, name):
    recorded = json.loads((program.directory / files.MANIFEST).read_text())[name]
    # Reports before version 3 had the precise verdict in `outcome`.
    for report in {"drill": [recorded], "report": recorded.get("runs")}.get(name, []):
        if "outcome" in report:
            report["verdict"] = report.pop("outcome")
    assert list(differences(recorded, files.RESULTS[name](program))) == []


def test_copies_of_the_built_in_drills_and_the_definition_of_a_report_open(program):
    copies = list(program.directory.glob("*.drill.toml"))
    (definition,) = program.directory.glob("store/**/definition.toml")
    assert copies
    for path in [*copies, definition]:
        assert files.succeed(program, "drill", "show", path).strip() == path.read_text().strip()
