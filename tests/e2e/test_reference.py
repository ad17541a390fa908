"""The generated references are current, and agree with the running program."""

import re
import urllib.request

import pytest

from compat.interface import file_formats
from compat.interface.program import Program
from harness import settings
from reference import configuration, metrics, pages

pytestmark = pytest.mark.cluster(1, 1)


@pytest.mark.parametrize("name", pages.GENERATORS)
def test_the_page_is_current(binary, name):
    committed = (pages.DIRECTORY / name).read_text()
    assert committed.splitlines() == pages.render(name).splitlines(), "run tests/reference/update"


def test_the_documented_configuration_keys_are_those_that_a_node_accepts(binary, tmp_path):
    accepted = file_formats.keys(Program(tmp_path), ("server", "--config", file_formats.FILE), [])
    documented = set()
    for setting in configuration.read_settings():
        documented |= {setting.path, *(f"{setting.path}.{value}" for value in re.findall(r'"(\w+)"', setting.kind))}
    assert documented == set(accepted)


def test_every_metric_of_a_running_node_is_documented(cluster):
    with urllib.request.urlopen(f"{cluster.api(settings.REGIONS[1], 1)}/metrics", timeout=30) as response:
        declared = re.findall(r"# HELP (\w+) (.*)\n# TYPE \w+ (\w+)", response.read().decode())
    assert len(declared) > 30
    documented = metrics.families()
    assert [name for name, text, kind in declared if documented.get(name) != (kind, text)] == []
