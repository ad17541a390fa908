"""Nothing that a release offered to programs is removed. See tests/compat/interface/README.md."""

import pytest
import yaml

from compat.interface import command_line, control_api, snapshot
from compat.interface.observers import OBSERVERS, observe
from compat.interface.program import Program
from harness import settings

SECTIONS = [section for observer in OBSERVERS.values() for section in observer.sections]
MARKS = dict.fromkeys(("recovery", "test-runs", "long"), pytest.mark.slow)
ADVICE = (
    "Programs written against a release must keep working: keep the old name beside the new one. If the old "
    "behaviour was wrong, record that in tests/compat/interface/corrections.toml."
)


@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS.get(name, ())) for name in OBSERVERS])
def test_the_released_interface_is_still_there(binary, tmp_path, name):
    surface = observe(name, tmp_path)
    breaks = [line for section in OBSERVERS[name].sections for line in snapshot.breaks(section, surface[section])]
    if breaks:
        pytest.fail("\n".join([*breaks, ADVICE]), pytrace=False)


def test_every_section_of_the_snapshot_has_facts_and_an_observer():
    assert sorted(path.stem for path in (snapshot.DIRECTORY / "snapshot").iterdir()) == sorted(SECTIONS)
    assert all(snapshot.promised(section) for section in SECTIONS)


def test_every_correction_has_a_reason_and_names_recorded_facts():
    recorded = {fact for section in SECTIONS for fact in snapshot.read(section)}
    for correction in snapshot.corrections():
        assert correction["reason"].strip() and correction["facts"]
        assert {fact for fact in correction["facts"] if snapshot.REQUIRES not in fact} <= recorded


def test_removals_and_new_requirements_are_breaks_and_other_additions_are_not():
    recorded = snapshot.read("commands")
    flag, requirement = "meridian local down --wipe takes no value", "meridian local down requires --confirm"
    assert snapshot.breaks("commands", recorded - {flag}) == [f"removed: {flag}"]
    assert snapshot.breaks("commands", recorded | {requirement}) == [f"new requirement: {requirement}"]
    additions = {"meridian local down --new takes a value", "meridian new", "meridian new requires --file"}
    assert snapshot.breaks("commands", (recorded | additions) - {"meridian server requires --config"}) == []


@pytest.mark.parametrize(
    ("old", "new", "is_break"),
    [
        ("/v1/promotions:", "/v1/promote:", True),
        ("required: [lost]", "required: [lost, in]", True),
        ("required: [lost]", "required: []", False),
        ("required: [calls]", "required: []", True),
        ("required: [calls]", "required: [calls, new]", False),
        ("name: after,", "name: after, required: true,", True),
        ("[kill, stop,", "[stop,", True),
        ("[kill, stop,", "[new, kill, stop,", False),
        ("one_way: { type: boolean }", "one_way: { type: string }", True),
    ],
)
def test_a_change_of_the_control_api_is_a_break_only_if_a_client_can_fail(old, new, is_break):
    text = (settings.ROOT / "proto" / "control-api.yaml").read_text()
    assert old in text
    facts = set(control_api.describe(yaml.safe_load(text.replace(old, new))))
    assert bool(snapshot.breaks("control-api-description", facts)) == is_break


def test_a_name_that_has_become_a_hidden_alias_is_still_found(binary, tmp_path):
    """Three visible aliases stand in for hidden ones: they are left out of the observation."""
    aliases = ("meridian region add", "meridian restore --disabled ", "meridian local logs -n ")
    gone = "meridian local logs --no-such-flag takes no value"
    commands = {fact for fact in snapshot.read("commands") if not fact.startswith(aliases)}
    assert len(snapshot.breaks("commands", commands)) > len(aliases)
    command_line.add_hidden_aliases(Program(tmp_path), {"commands": commands}, snapshot.promised("commands") | {gone})
    assert snapshot.breaks("commands", commands) == [] and gone not in commands
