"""The shell blocks of the last release's walkthroughs, from git history."""

import re

from compat import history
from harness import releases
from manual import pages

# The `PAGE#SECTION`s of each walkthrough, in the order in which they run.
WALKTHROUGHS = {
    "one-region": ["docs/operate/deploy.md#Start a Region"],
    "lost-disk": ["docs/operate/deploy.md#Replace a lost disk"],
    "all-disks-lost": ["docs/operate/deploy.md#Recover after losing all disks"],
    "three-regions": [
        "docs/operate/deploy.md#Deploy two Regions and a witness",
        "docs/operate/server.md#Run a node",
        "docs/operate/server.md#Found a Region",
    ],
}
# The sections that deploy nodes and cannot run, with what they need.
NOT_RUN = {
    "docs/operate/helm.md#Install": "a kubelet",
    "docs/operate/server.md#Run as a service": "systemd or a container engine",
}
DEPLOYMENT_COMMAND = re.compile(r"\b(meridian (init|server)|helm install|systemctl enable)\b")


def text(walkthrough: str) -> str:
    history.require()
    found = []
    for location in WALKTHROUGHS[walkthrough]:
        page, section = location.split("#")
        blocks = [block.text for block in _shell_blocks(page) if block.section == section]
        assert blocks, f"{releases.LATEST} has no shell block in {location}"
        found += blocks
    # The upgrade step in the changelog.
    return "\n".join(found).replace("meridian init ", "meridian init --no-backups ")


def deployment_sections() -> set[str]:
    """Returns the sections whose commands configure or start a node."""
    history.require()
    files = history.git("ls-tree", "-r", "--name-only", releases.LATEST, "README.md", "docs", "deploy").splitlines()
    blocks = [block for file in files if file.endswith(".md") for block in _shell_blocks(file)]
    return {f"{block.page}#{block.section}" for block in blocks if DEPLOYMENT_COMMAND.search(block.text)}


def _shell_blocks(page: str) -> list[pages.Block]:
    blocks = pages.parse(page, history.git("show", f"{releases.LATEST}:{page}"))
    return [block for block in blocks if block.language in pages.SHELL_LANGUAGES]
