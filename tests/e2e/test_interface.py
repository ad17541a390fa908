"""Nothing that a release offered to programs is removed. See tests/compat/interface/README.md."""

import pytest

from compat.interface import command_line, snapshot
from compat.interface.observers import OBSERVERS, observe
from compat.interface.program import Program

SECTIONS = [section for observer in OBSERVERS.values() for section in observer.sections]
ADVICE = (
    "Programs written against a release must keep working: keep the old name beside the new one. If the old "
    "behaviour was wrong, record that in tests/compat/interface/corrections.toml."
)


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.full] * (name == "long")) for name in OBSERVERS]
)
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


def test_a_name_that_has_become_a_hidden_alias_is_still_found(binary, tmp_path):
    """Three visible aliases stand in for hidden ones: they are left out of the observation."""
    aliases = ("meridian region add", "meridian restore --disabled ", "meridian local logs -n ")
    gone = "meridian local logs --no-such-flag takes no value"
    commands = {fact for fact in snapshot.read("commands") if not fact.startswith(aliases)}
    assert len(snapshot.breaks("commands", commands)) > len(aliases)
    command_line.add_hidden_aliases(Program(tmp_path), {"commands": commands}, snapshot.promised("commands") | {gone})
    assert snapshot.breaks("commands", commands) == [] and gone not in commands
