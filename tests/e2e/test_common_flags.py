"""The tools for a Region's loss share their spellings."""

import json

import pytest

from harness import settings
from harness.cluster import meridian

REPORTS = {"report.html", "report.json", "junit.xml"}
EAST, WEST, _ = settings.REGIONS
LOST_PARTS = {"region-return": "away", "split-promotion": "old", "unsafe-promotion": "old", "restore": "back"}
LOST_PARTS |= dict.fromkeys(["region-loss", "aws-outage", "backup-restore", "majority-lost"], "lost")


def test_every_built_in_drill_runs_by_name_and_takes_lost_if_it_loses_a_region(binary, tmp_path):
    for drill in json.loads(meridian("drill", "list", "--json").stdout)["drills"]:
        name = drill["name"]
        assert "--report-dir" in meridian("drill", name, "--help").stdout
        for command in ([name], ["run", name]):
            # A Region that the cluster lacks ends the drill before any node starts.
            probe = ["--probe-command", "true"] if drill["needs_application"] else []
            said = meridian("drill", *command, *probe, "--lost", "sa-east-1", "--store", tmp_path, check=False)
            expected = f"`sa-east-1` to be `{LOST_PARTS[name]}`" if name in LOST_PARTS else "--lost: "
            assert said.returncode == (1 if name in LOST_PARTS else 2), (name, said.stderr)
            assert expected in said.stderr, (name, said.stderr)
    assert "leader-loss" in meridian("drill", "leader-los", check=False).stderr


@pytest.mark.parametrize(
    ("part", "flags"),
    [
        ("lost", ["--lost", "sa-east-1"]),
        ("lost", ["--part", "lost=sa-east-1"]),
        ("successor", ["--promote", "sa-east-1"]),
    ],
)
def test_an_overridden_part_is_reported(binary, tmp_path, part, flags):
    for region in (WEST, "sa-east-1"):
        said = meridian("drill", "region-loss", "--part", f"{part}={region}", *flags, "--store", tmp_path, check=False)
        assert f"`sa-east-1` to be `{part}`" in said.stderr
        assert (f"overrides --part {part}={region} with sa-east-1" in said.stderr) == (region == WEST)


@pytest.mark.slow
def test_a_drill_loses_the_named_region_and_leaves_only_its_own_reports(binary, tmp_path):
    reports = tmp_path / "new" / "reports"
    flags = ["--quick", "--nodes", 1, "--store", tmp_path / "store", "--report-dir", reports, "--json"]
    report = json.loads(meridian("drill", "region-return", "--lost", EAST, *flags, timeout_s=300).stdout)
    assert report["parts"] == {"away": EAST, "home": WEST}
    assert {it.name for it in reports.iterdir()} == REPORTS
    for name in REPORTS:
        assert (reports / name).read_bytes() == (tmp_path / "store" / "region-return" / "latest" / name).read_bytes()

    (reports / "notes.txt").touch()
    assert meridian("drill", "run", tmp_path / "absent.toml", *flags, check=False).returncode == 1
    assert [it.name for it in reports.iterdir()] == ["notes.txt"]


@pytest.mark.parametrize(("flags", "home"), [(["--lost", WEST], WEST), (["--part", f"lost={WEST}"], EAST)])
def test_a_service_is_at_home_in_the_region_that_lost_names(binary, tmp_path, flags, home):
    setup = f"sh -c 'echo $AWS_REGION $AWS_DEFAULT_REGION > {tmp_path}/region; exit 1'"
    flags = [*flags, "--regions", f"{EAST},{WEST}", "--store", tmp_path / "store", "--in-place", "--setup", setup]
    said = meridian("drill", "aws-outage", *flags, "--probe-command", "true", check=False).stderr
    assert (tmp_path / "region").read_text().split() == [home, home]
    assert f"default Region of your commands is {home}" in said


@pytest.mark.parametrize("flag", ["--report-dir", "--report"])
def test_the_twin_takes_both_spellings(binary, tmp_path, flag):
    meridian("twin", "sample", "-o", tmp_path / "a.twin")
    meridian("twin", "lose", EAST, tmp_path / "a.twin", flag, tmp_path / "out", check=False)
    assert {it.name for it in (tmp_path / "out").iterdir()} >= REPORTS
    meridian("twin", "lose", EAST, tmp_path / "absent.twin", flag, tmp_path / "out", check=False)
    assert not {it.name for it in (tmp_path / "out").iterdir()} & REPORTS
