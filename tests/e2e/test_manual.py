"""The manual lists all its pages, its commands and flags exist, and a test runs each shell block."""

import importlib
import pathlib
import re
import shutil
import subprocess

import pytest

from harness import releases, settings
from harness.cluster import meridian
from manual import commands, pages
from reference.commands import help_text, subcommands

DOCS = settings.ROOT / "docs"
PAGES = sorted(DOCS.rglob("*.md"))
E2E = pathlib.Path(__file__).parent

# Blocks that a test runs without `manual.shell.runs`: their location, their number, and the test.
FIRST_DEPLOYMENT = "test_first_deployment.py::test_the_page_works_when_pasted"
RUN_ELSEWHERE = [
    ("README.md#:cargo run", 1, "test_first_command.py::test_the_first_command_passes_the_drill"),
    (
        "README.md#:cd examples/failover",
        1,
        "test_failover_example.py::test_both_services_fail_over_but_only_the_corrected_one_can_read_its_data",
    ),
    ("docs/test/weaknesses.md#:cd examples", 1, "test_readme.py::test_the_example_has_the_documented_weaknesses"),
    ("docs/start/quick-start.md", 3, "test_readme.py::test_the_quick_start"),
    ("docs/test/applications.md#:python3 -m venv", 1, "test_readme.py::test_the_path_of_a_python_user"),
    ("docs/test/applications.md#Rust", 1, "test_readme.py::test_the_path_of_a_rust_user"),
    ("docs/test/services.md#Examples", 7, "test_services_front.py::test_the_examples_of_the_manual_run"),
    ("docs/operate/deploy.md#Start a Region", 7, FIRST_DEPLOYMENT),
    ("docs/operate/deploy.md#Replace a lost disk", 2, FIRST_DEPLOYMENT),
    ("docs/operate/deploy.md#Recover after losing all disks", 5, FIRST_DEPLOYMENT),
    (
        "docs/access/audit-storage.md#:meridian audit import /backups --kit recovery.kit --in us-east-1\n",
        1,
        "test_audit_backups.py::test_a_restored_region_imports_its_records_and_a_damaged_segment_costs_only_its_own",
    ),
    (
        "docs/integrate/storage.md#LUKS volumes",
        4,
        "test_storage_recipes.py::test_a_luks_volume_is_copied_under_another_accounts_key",
    ),
    (
        "docs/operate/server.md#Run as a service",
        3,
        "test_installed.py::test_a_region_is_recovered_from_the_kit_on_a_new_machine",
    ),
    # These tests have their own copy of the command, so the location spells it out.
    (
        "docs/start/install.md#:pip install pytest_meridian-*.whl\n",
        1,
        "test_package.py::test_the_wheel_brings_the_program_and_a_green_test",
    ),
    (
        'docs/start/install.md#:pip install "git+$URL"\n',
        1,
        "test_install.py::test_pip_installs_the_program_and_the_plugin",
    ),
    (
        'docs/start/install.md#:AWS_LC_SYS_NO_JITTER_ENTROPY=1 cargo install --locked --git "$URL" meridian\n',
        1,
        "test_install.py::test_cargo_installs_the_program",
    ),
    # This test checks that CI runs the command.
    ("README.md#:./tests/run\n", 1, "test_readme.py::test_the_first_screen_has_one_command_to_run_and_one_to_test"),
]


def built_in_drills() -> list[str]:
    return [line.split()[0] for line in meridian("drill", "list").stdout.splitlines()]


def unknown_words(arguments: list[str]) -> list[str]:
    """The subcommand or long flags in `meridian ARGUMENTS` that `--help` does not list."""
    command: list[str] = []
    for word in arguments:
        if word.startswith("-") or not subcommands(*command):
            break
        if word not in subcommands(*command) and not (command == ["drill"] and word in built_in_drills()):
            return [word]
        command.append(word)
    known = re.findall(r"--[a-z0-9-]+", help_text(*command))
    own = arguments[: arguments.index("--")] if "--" in arguments else arguments
    return [word for word in own if word.startswith("--") and word.split("=")[0] not in known]


def invocations(page: str) -> list[list[str]]:
    """The arguments of each `meridian` command in the page's shell blocks."""
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).replace("\\\n", " ")
    script = re.sub(r"#.*", "", script)
    return [found.split() for found in re.findall(r"(?<![\w/.-])(?<!-p )meridian ([a-z][^|)>;&\n]*)", script)]


def claims():
    """Yields each test that runs shell blocks, with their locations and the number that it expects."""
    for location, count, test in RUN_ELSEWHERE:
        file, name = test.split("::")
        assert f"def {name}(" in (E2E / file).read_text(), f"there is no {test}"
        yield test, [location], count
    for path in E2E.glob("test_manual_*.py"):
        for name, test in vars(importlib.import_module(f"e2e.{path.stem}")).items():
            if name.startswith("test_"):
                yield f"{path.name}::{name}", *test.covers


def test_every_shell_block_is_run_by_a_test_or_marked():
    untested = set(pages.shell_blocks("README.md", *(str(page.relative_to(settings.ROOT)) for page in PAGES)))
    assert len(untested) > 100
    for test, locations, count in claims():
        blocks = pages.shell_blocks(*locations)
        assert count == len(blocks), f"{locations} has {len(blocks)} shell blocks; update {test}"
        untested -= set(blocks)
    places = sorted(f"{block.page}:{block.line}" for block in untested)
    assert not places, f"add a test with `manual.shell.runs` for {places}, or see MARKER in tests/manual/pages.py"


def test_a_marker_exempts_one_block_and_needs_a_known_reason():
    block = "```sh\n# not a heading\ntrue\n```\n"
    marker = "> **Not tested:** these commands need {}.\n\n"
    page = marker.format("systemd") + block + block + marker.format("time") + block + "1. Run:\n  ```\n  true\n  ```\n"
    assert [found.needs_test for found in pages.parse("page.md", page)] == [False, True, True, True]


def test_examples_are_moved_to_loopback_and_out_of_system_directories():
    root = pathlib.Path("/scratch")
    assert commands.localize("sudo x 10.1.0.11:9101 >/etc/hosts", root) == "x 127.1.0.11:9101 >/scratch/etc/hosts"
    for host in ("https://kms.invalid", "192.0.2.7:9101", "kms.ap.internal"):
        with pytest.raises(ValueError, match="not a loopback host"):
            commands.localize(f"x {host}", root)


def test_the_table_of_contents_lists_every_page():
    listed = set(re.findall(r"\]\((.*?)\)", (DOCS / "SUMMARY.md").read_text()))
    assert listed == {str(page.relative_to(DOCS)) for page in PAGES} - {"SUMMARY.md"}


@pytest.mark.full
def test_mdbook_builds_a_searchable_site(tmp_path):
    home = settings.ROOT / "target" / "mdbook"
    program = shutil.which("mdbook") or shutil.which(home / "bin" / "mdbook")
    if not program:
        if not shutil.which("micromamba"):
            pytest.skip("--full needs mdbook or micromamba for this")
        subprocess.run(["micromamba", "create", "-y", "-q", "-p", home, "-c", "conda-forge", "mdbook"], check=True)
        program = home / "bin" / "mdbook"
    built = subprocess.run([program, "build", settings.ROOT, "-d", tmp_path], capture_output=True, text=True)
    assert built.returncode == 0 and "WARN" not in built.stderr, built.stderr
    assert "reference/commands.html#meridian-status" in next(tmp_path.glob("searchindex*.js")).read_text()


def test_a_misspelled_command_or_flag_is_found(binary):
    page = "```sh\nmeridian region promot x\nmeridian local up \\\n  --detach --nodez 1  # --comment\n```"
    assert [unknown_words(arguments) for arguments in invocations(page)] == [["promot"], ["--nodez"]]


def test_every_command_and_flag_in_the_manual_exists(binary):
    found = [(page.name, arguments) for page in PAGES for arguments in invocations(page.read_text())]
    assert len(found) > 100
    unknown = [(page, " ".join(arguments), word) for page, arguments in found for word in unknown_words(arguments)]
    assert unknown == []


def test_only_the_upgrade_guides_name_a_release_by_its_commit():
    internal = {"adr", "spec", "internals"}
    user_pages = [
        it for it in PAGES if it.parent.name not in internal and it.name not in ("upgrade.md", "migration.md")
    ]
    commits = "|".join(releases.COMMITS)
    assert [it.name for it in [*user_pages, settings.ROOT / "README.md"] if re.search(commits, it.read_text())] == []


def test_the_tools_for_a_regions_loss_name_each_other(binary):
    tools = {"drill": "drill aws-outage", "test": "test", "twin": "twin", "status": "status --if-lost"}
    texts = [help_text(), (settings.ROOT / "README.md").read_text(), *map(help_text, tools)]
    for text in texts:
        assert [it for it in tools.values() if f"meridian {it}" not in " ".join(text.split())] == [], text
    assert "status --if-lost" in help_text("key", "diff") and "key diff" in help_text("status")
