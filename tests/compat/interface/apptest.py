"""Observes `meridian test`: its exit codes, its JSON and JUnit reports, and the names of its runs."""

import json
import shlex
import sys
from collections.abc import Iterator
from xml.etree import ElementTree

from compat.interface import snapshot
from compat.interface.program import Program
from compat.interface.recorder import Recorder
from harness import settings

CLIENT = "import botocore.session; kms = botocore.session.Session().create_client('kms')\n"
SETUP = CLIENT + "kms.create_alias(AliasName='alias/a', TargetKeyId=kms.create_key()['KeyMetadata']['KeyId'])"
# Every kind of run applies to a program that repeats an operation, uses an alias and creates something.
EVERY_RUN = """
import botocore.config, botocore.session
config = botocore.config.Config(retries={"total_max_attempts": 1}, read_timeout=5)
kms = botocore.session.Session().create_client("kms", config=config)
for _ in range(20):
    kms.encrypt(KeyId="alias/a", Plaintext=b"x")
kms.create_key()
"""
# CI systems identify a test case by these attributes, so their values are recorded.
IDENTIFIERS = ("classname", "name")


def observe_reports(program: Program) -> snapshot.Surface:
    """Brings about each verdict, and each severity of a finding."""
    recorder = Recorder(program, "output-test")
    # Meridian's own client starts much faster than an SDK.
    encrypt = ["--", settings.BINARY, "encrypt", program.write("note", "text"), "--key", "alias/a", "--output", "-"]
    flags = [*setup_flags(), "--only", "replicas"]
    run(recorder, "passed", *flags, *encrypt)
    strict = ["--only", "region-down", "--must-survive", "region-loss", "--waive", "no-failover"]
    run(recorder, "failed", *flags, *strict, *encrypt)
    run(recorder, "inconclusive", "--", "true")
    recorder.run("test", "--config", "missing.toml", "--", "true", case="usage error", fails=True)
    return {recorder.section: recorder.facts}


def observe_runs(program: Program) -> snapshot.Surface:
    """Records the name of every kind of run, by which `--only` selects it."""
    report = json.loads(program.run("test", "--json", *setup_flags(), "--", sys.executable, "-c", EVERY_RUN).stdout)
    return {"test-runs": {run["name"] for run in report["runs"]}}


def setup_flags() -> list[str]:
    return ["--setup", shlex.join([sys.executable, "-c", SETUP])]


def run(recorder: Recorder, case: str, *words: object) -> None:
    label, directory = f"test ({case})", recorder.program.directory / case
    report = recorder.run("test", "--report-dir", directory, *words, case=case, fails=case != "passed") or {}
    for finding in report.get("findings", []):
        recorder.facts.add(f"{label} reports {finding.get('name')} with the severity {finding.get('severity')}")
    for path in directory.glob("*"):
        recorder.facts.add(f"{label} writes {path.name}")
        if path.name == "report.json" and json.loads(path.read_text()) == report:
            recorder.facts.add(f"{label} writes its JSON output to report.json")
        if path.name == "junit.xml":
            recorder.facts |= {f"{label} junit.xml has {fact}" for fact in xml_paths(ElementTree.parse(path).getroot())}


def xml_paths(element: ElementTree.Element, parent: str = "") -> Iterator[str]:
    """Yields every element and attribute in the notation of XPath."""
    path = f"{parent}/{element.tag}"
    if element.tag == "testcase":
        path += "".join(f'[@{name}="{element.get(name)}"]' for name in IDENTIFIERS)
    yield path
    for name, value in element.attrib.items():
        yield f'{path}[@{name}="{value}"]' if name in ("failures", "errors") else f"{path}/@{name}"
    for child in element:
        yield from xml_paths(child, path)
