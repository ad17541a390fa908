"""Nothing that a release offered to programs is removed. See tests/compat/interface/README.md."""

import pytest

from compat.interface import snapshot
from compat.interface.observers import OBSERVERS, observe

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
