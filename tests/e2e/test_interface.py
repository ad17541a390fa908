"""The last release's interface is intact, but for what the changelog names. See tests/compat/interface."""

import pytest
import yaml

from compat import history
from compat.interface import control_api, snapshot
from compat.interface.observers import OBSERVERS, observe
from harness import settings

SECTIONS = [section for observer in OBSERVERS.values() for section in observer.sections]
MARKS = dict.fromkeys(("recovery", "test-runs", "long"), pytest.mark.slow)
ADVICE = (
    "These facts are gone, or are new requirements. Fix the code, unless users gain from the break: then edit the "
    "snapshot, and give the upgrade step in the changelog, as tests/compat/interface/README.md describes."
)


@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS.get(name, ())) for name in OBSERVERS])
def test_the_released_interface_is_still_there(binary, tmp_path, name):
    surface = observe(name, tmp_path)
    sections = OBSERVERS[name].sections
    if breaks := [fact for section in sections for fact in snapshot.breaks(snapshot.read(section), surface[section])]:
        pytest.fail("\n".join([*breaks, ADVICE]), pytrace=False)


def test_the_changelog_names_every_line_that_has_left_the_snapshot():
    history.require()
    released = snapshot.read_released()
    assert released["commands"]
    breaks = [fact for section, facts in released.items() for fact in snapshot.breaks(facts, snapshot.read(section))]
    facts = snapshot.unannounced(breaks, (settings.ROOT / "CHANGELOG.md").read_text())
    assert not {snapshot.name_of(fact) for fact in facts}, f'"Before you upgrade" lacks these names of {facts}'


@pytest.mark.parametrize(
    ("fact", "name"),
    [
        ("meridian local down --wipe takes no value", "meridian local\n  down --wipe"),
        ("meridian local down --wipe takes no value", "local down *"),
        ("meridian local down requires --confirm", "local down --confirm"),
        ("local down (wipe) exits with 0", "local down"),
        ("drill run prints .load.pace is number", "load.pace"),
        ("node: hsm_cluster[].slot", "hsm_cluster[].slot"),
        ("meridian_node_ready is a gauge", "meridian_node_ready"),
        ("MERIDIAN_OPERATOR sets meridian key list --operator", "MERIDIAN_OPERATOR"),
        ("Cluster: async fn env(&self) -> Result<Env, Error>", "Cluster::env"),
    ],
)
def test_only_its_own_name_in_the_newest_upgrade_steps_announces_a_break(fact, name):
    changelog = "#\n## 2\n\n### Before you upgrade\n\n{}\n\n### New\n\n{}\n\n## 1\n\n### Before you upgrade\n\n{}\n"
    span, others = f"`{name}`", f"`local`, `--wipe`, `load`, `*`, `{name}s` and {name}"
    assert snapshot.unannounced([fact], changelog.format(span, "", "")) == []
    assert snapshot.unannounced([fact], changelog.format(others, span, span)) == [fact]


def test_every_section_of_the_snapshot_has_facts_and_an_observer():
    assert sorted(path.stem for path in snapshot.DIRECTORY.iterdir()) == sorted(SECTIONS)
    assert all(snapshot.promised(section) for section in SECTIONS)


def test_removals_and_new_requirements_are_breaks_and_other_additions_are_not():
    recorded = snapshot.read("commands")
    flag, requirement = "meridian local down --wipe takes no value", "meridian local down requires --confirm"
    assert snapshot.breaks(recorded, recorded - {flag}) == [flag]
    assert snapshot.breaks(recorded, recorded | {requirement}) == [requirement]
    additions = {"meridian local down --new takes a value", "meridian new", "meridian new requires --file"}
    assert snapshot.breaks(recorded, (recorded | additions) - {"meridian server requires --config"}) == []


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
    assert bool(snapshot.breaks(snapshot.read("control-api-description"), facts)) == is_break
