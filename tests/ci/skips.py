"""Finds skipped tests that CI does not allow, so that a missing program cannot make a run pass."""

import dataclasses
import pathlib
import re
import xml.etree.ElementTree

ALLOWED = pathlib.Path(__file__).with_name("allowed-skips.txt")


@dataclasses.dataclass(frozen=True)
class Skip:
    """One skipped test."""

    test: str
    reason: str

    def __str__(self) -> str:
        return f"{self.test}: {self.reason}"


def of_pytest(report: pathlib.Path) -> list[Skip]:
    """Returns the skipped tests of a JUnit report."""
    return [
        Skip(f"{case.get('classname')}::{case.get('name')}", reason_of(skipped))
        for case in xml.etree.ElementTree.parse(report).iter("testcase")
        for skipped in case.iter("skipped")
    ]


def reason_of(skipped: xml.etree.ElementTree.Element) -> str:
    """A skipped module has its reason in the element's text."""
    message = skipped.get("message", "")
    return skipped.text or "" if message == "collection skipped" else message


def of_cargo(output: str) -> list[Skip]:
    """Returns the ignored tests in the output of `cargo test`."""
    ignored = re.findall(r"^test (.+) \.\.\. ignored(?:, (.*))?$", output, re.MULTILINE)
    return [Skip(test, reason) for test, reason in ignored]


def unlisted(skips: list[Skip]) -> list[Skip]:
    """Returns the skips that match no line of the list."""
    lines = ALLOWED.read_text().splitlines()
    patterns = [line for line in lines if line and not line.startswith("#")]
    return [skip for skip in skips if not any(re.search(pattern, str(skip)) for pattern in patterns)]
