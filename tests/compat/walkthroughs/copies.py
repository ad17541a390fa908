"""Verbatim copies of the walkthroughs' shell blocks, so that a clone without history can run them.

To add a release, list its pages below, and run this in `tests`:

    ../.venv/bin/python -m compat.walkthroughs.copies RELEASE

Never edit a copy to make a test pass.
"""

import pathlib
import re
import subprocess
import sys

from harness import settings
from manual import pages

# For each release and walkthrough: its `PAGE#SECTION`s, in the order in which they run.
_BEFORE_REGION_FOUND = {
    "one-region": ["docs/operations/first-deployment.md#To serving"],
    "lost-disk": ["docs/operations/first-deployment.md#One machine's disk is gone"],
    "all-disks-lost": ["docs/operations/first-deployment.md#All three are gone"],
    "three-regions": ["docs/operations/node.md#Make a deployment", "docs/operations/node.md#Start"],
}
_WITH_REGION_FOUND = {
    "one-region": ["docs/operate/deploy.md#Start a Region"],
    "lost-disk": ["docs/operate/deploy.md#Replace a lost disk"],
    "all-disks-lost": ["docs/operate/deploy.md#Restore after losing all disks"],
    "three-regions": [
        "docs/operate/deploy.md#Deploy two Regions and a witness",
        "docs/operate/server.md#Run a node",
        "docs/operate/server.md#Found a Region",
    ],
}
WALKTHROUGHS = {
    "843016f": {"by-hand": ["docs/operations/node.md#Files that a node needs", "docs/operations/node.md#Start"]},
    "bde43bdd": _BEFORE_REGION_FOUND,
    "35d5bb8f": _BEFORE_REGION_FOUND,
    "01c2dc39": _WITH_REGION_FOUND,
    "33660dee": _WITH_REGION_FOUND,
    "1b2fee98": _WITH_REGION_FOUND,
}
# Releases whose commands are all those of an earlier release, which a test checks. Only the earlier one runs.
SAME_COMMANDS_AS = {"33660dee": "01c2dc39", "1b2fee98": "01c2dc39"}
# The sections that deploy nodes and cannot run, with what they need.
_NEED_A_SERVICE_MANAGER = {
    "docs/operate/helm.md#Install": "a kubelet",
    "docs/operate/server.md#Run as a service": "systemd or a container engine",
}
NOT_RUN = dict.fromkeys(("01c2dc39", "33660dee", "1b2fee98"), _NEED_A_SERVICE_MANAGER)
DEPLOYMENT_COMMAND = re.compile(r"\b(meridian (init|server)|helm install|systemctl enable)\b")


def releases_with(walkthrough: str) -> list[str]:
    """Returns the releases whose copy of this walkthrough needs a run of its own."""
    return [name for name, its in WALKTHROUGHS.items() if walkthrough in its and name not in SAME_COMMANDS_AS]


def path(release: str, walkthrough: str) -> pathlib.Path:
    return pathlib.Path(__file__).parent / release / f"{walkthrough}.txt"


def is_in_history(release: str) -> bool:
    try:
        _git("cat-file", "-e", f"{release}^{{commit}}")
    except (subprocess.CalledProcessError, FileNotFoundError):
        return False
    return True


def original(release: str, walkthrough: str) -> str:
    """Returns the blocks from git history, each after a comment that says where it is."""
    text = []
    for location in WALKTHROUGHS[release][walkthrough]:
        page, section = location.split("#")
        blocks = [block for block in _shell_blocks(release, page) if block.section == section]
        assert blocks, f"{release} has no shell block in {location}"
        text += [f"# {page}:{block.line}\n{block.text}" for block in blocks]
    return "\n".join(text)


def deployment_sections(release: str) -> set[str]:
    """Searches git history for the sections whose commands configure or start a node."""
    files = _git("ls-tree", "-r", "--name-only", release, "README.md", "docs", "deploy").splitlines()
    blocks = [block for file in files if file.endswith(".md") for block in _shell_blocks(release, file)]
    return {f"{block.page}#{block.section}" for block in blocks if DEPLOYMENT_COMMAND.search(block.text)}


def _shell_blocks(release: str, page: str) -> list[pages.Block]:
    blocks = pages.parse(page, _git("show", f"{release}:{page}"))
    return [block for block in blocks if block.language in pages.SHELL_LANGUAGES]


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=settings.ROOT, capture_output=True, text=True, check=True).stdout


def _write(release: str) -> None:
    for walkthrough in WALKTHROUGHS[release]:
        path(release, walkthrough).parent.mkdir(exist_ok=True)
        path(release, walkthrough).write_text(original(release, walkthrough))


if __name__ == "__main__":
    _write(sys.argv[1])
