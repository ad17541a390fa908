"""The manual lists all its pages, and its commands and flags exist."""

import re
import shutil
import subprocess

import pytest

from harness import settings
from reference.commands import help_text, subcommands

DOCS = settings.ROOT / "docs"
PAGES = sorted(DOCS.rglob("*.md"))


def unknown_words(arguments: list[str]) -> list[str]:
    """The subcommand or long flags in `meridian ARGUMENTS` that `--help` does not list."""
    command: list[str] = []
    for word in arguments:
        if word.startswith("-") or not subcommands(*command):
            break
        if word not in subcommands(*command):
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
    commands = [(page.name, arguments) for page in PAGES for arguments in invocations(page.read_text())]
    assert len(commands) > 100
    unknown = [(page, " ".join(arguments), word) for page, arguments in commands for word in unknown_words(arguments)]
    assert unknown == []
