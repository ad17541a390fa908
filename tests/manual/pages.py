"""Finds the code blocks of README.md and docs/."""

import dataclasses
import re

from harness import settings

SHELL_LANGUAGES = {"sh", "bash", "shell", "console", ""}
# The only reasons for which a shell block may go untested.
UNAVAILABLE = ("systemd", "a container engine", "a kubelet", "an AWS account", "a hardware HSM")
MARKER = re.compile(rf"> \*\*Not tested:\*\* these commands need (?:{'|'.join(UNAVAILABLE)})\.\s*\Z")
HEADING_OR_BLOCK = re.compile(
    r"^##? (?P<heading>[^\n]*)|^(?P<indent> *)```(?P<language>\w*)[^\n]*\n(?P<text>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)


@dataclasses.dataclass(frozen=True)
class Block:
    page: str
    line: int
    # The nearest heading of level 1 or 2.
    section: str
    language: str
    text: str
    is_marked_untested: bool

    @property
    def needs_test(self) -> bool:
        return self.language in SHELL_LANGUAGES and not self.is_marked_untested


def shell_blocks(*locations: str) -> list[Block]:
    """Returns the blocks that a test must run."""
    return [block for location in locations for block in blocks(location) if block.needs_test]


def example(location: str, language: str) -> str:
    """Returns the first block in `language`, such as a configuration file."""
    return next(block.text for block in blocks(location) if block.language == language)


def blocks(location: str) -> list[Block]:
    """`location` is `PAGE`, `PAGE#SECTION`, or `PAGE#SECTION:TEXT` for the blocks that start with TEXT."""
    page, _, part = location.partition("#")
    section, _, start = part.partition(":")
    found = parse(page, (settings.ROOT / page).read_text())
    return [block for block in found if section in ("", block.section) and block.text.startswith(start)]


def parse(page: str, markdown: str) -> list[Block]:
    found, section = [], ""
    for match in HEADING_OR_BLOCK.finditer(markdown):
        if match["heading"]:
            section = match["heading"]
            continue
        before = markdown[: match.start()]
        text = re.sub(f"(?m)^{match['indent']}", "", match["text"])
        found.append(Block(page, before.count("\n") + 1, section, match["language"], text, bool(MARKER.search(before))))
    return found
