"""Running drills, and reading what they leave."""

import fcntl
import html.parser
import json
import os
import pathlib
import pty
import re
import signal
import struct
import subprocess
import termios
import xml.etree.ElementTree

from harness import settings
from harness.cluster import Cluster, meridian, wait_until
from harness.judging import require

VOID = {"meta"}


class Page(html.parser.HTMLParser):
    """A page in which every element is closed in its order; a stray end tag fails at once."""

    def __init__(self, text: str):
        super().__init__(convert_charrefs=True)
        self.open: list[str] = []
        self.elements: list[tuple[str, dict]] = []
        self.text: list[str] = []
        self.feed(text)
        self.close()
        assert self.open == [], f"never closed: {self.open}"

    def handle_starttag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))
        if tag not in VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))

    def handle_endtag(self, tag):
        assert self.open and self.open[-1] == tag, f"</{tag}> at {self.getpos()}, open: {self.open}"
        self.open.pop()

    def handle_data(self, data):
        if self.open and self.open[-1] not in ("style", "script"):
            self.text.append(data)

    def count(self, name: str, css_class: str | None = None) -> int:
        classes = [attributes.get("class", "").split() for tag, attributes in self.elements if tag == name]
        return len(classes) if css_class is None else sum(css_class in found for found in classes)


def check_page(path: pathlib.Path, report: dict):
    """The page is well-formed, fetches and runs nothing, and draws what the report says."""
    page = Page(path.read_text())
    assert page.count("script") == page.count("link") == page.count("img") == 0
    assert not any(value and "//" in value for _, attributes in page.elements for value in attributes.values())
    assert page.count("svg") - page.count("svg", "requests") == 1 + len(report["latency"])
    assert page.count("rect", "step") == len(report["steps"])
    assert page.count("rect", "fault") == len(report["faults"])
    assert page.count("line", "mark") == len(report["checkpoints"])
    assert page.count("polyline", "p50") >= 1
    words = " ".join(page.text)
    assert report["command"] in words and str(report["seed"]) in words
    for check in report["checks"]:
        assert check["name"].removeprefix("target: ") in words


def why(result) -> str:
    """What a drill found wrong, and the last warnings of its nodes; all that it printed, if it made no report."""
    try:
        report = json.loads(result.stdout)
    except ValueError:
        return result.stdout[-3000:] + result.stderr[-3000:]
    broken = [f"{check['name']}: {check['detail']}" for check in report["checks"] if not check["held"]]
    if "--data-dir" in result.args:
        # The cluster is gone before anybody can look at it.
        cluster = Cluster(result.args[result.args.index("--data-dir") + 1])
        broken += cluster.logged(" WARN ", " ERROR ", most=12)
    return "\n".join([f"exit code {result.returncode}, seed {report['seed']}", *broken])


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{name} = {toml(inner)}" for name, inner in value.items()) + " }"
    return f"[{', '.join(map(toml, value))}]" if isinstance(value, list) else json.dumps(value)


def write_drill(folder: pathlib.Path, *steps: dict, **tables: dict) -> pathlib.Path:
    """Writes a definition whose step `n` is in line `n + 4`."""
    lines = ["version = 1", 'name = "ours"', 'description = "A test."', "steps = ["]
    lines += [*(f"  {toml(step)}," for step in steps), "]", *(f"{name} = {toml(it)}" for name, it in tables.items())]
    (folder / "ours.toml").write_text("\n".join(lines))
    return folder / "ours.toml"


def on(cluster: Cluster) -> tuple:
    return "--use-running", "--data-dir", cluster.data_dir


def seeded(flags: tuple) -> tuple:
    """Adds the seed of the test run, unless the test has chosen one."""
    return flags if "--seed" in flags else ("--seed", settings.SEED, *flags)


def exit_code(result, expect: int) -> int:
    """Returns `expect`, or 3 if a stall has kept the drill from judging the failure that is expected."""
    is_stalled = expect == 1 and "too slow to judge" in result.stdout
    return 3 if is_stalled and json.loads(result.stdout)["verdict"] == "inconclusive" else expect


def drill(store: pathlib.Path, name, *flags, expect: int = 0, timeout_s: float = 600) -> dict:
    """Runs a drill to its end; its report, which the files in `latest` and the exit code agree with."""
    flags = seeded(flags)
    result = meridian("drill", "run", name, "--json", "--store", store, *flags, timeout_s=timeout_s, check=False)
    assert result.returncode == exit_code(result, expect), why(result)
    report = json.loads(result.stdout)
    latest = store / report["drill"] / "latest"
    assert json.loads((latest / "report.json").read_text()) == report
    assert report["passed"] == (expect == 0) == all(check["held"] for check in report["checks"])
    assert report["verdict"] == {0: "passed", 1: "failed", 3: "inconclusive"}[result.returncode]
    check_page(latest / "report.html", report)
    check_junit(latest / "junit.xml", report)
    return report


def check_junit(path: pathlib.Path, report: dict):
    """One test case for each check, and the same of them failed."""
    suites = xml.etree.ElementTree.parse(path).getroot()
    cases = suites.findall("testsuite/testcase")
    skipped = [f"target: {name}" for name in report["not_judged"]]
    assert [case.get("name") for case in cases] == [check["name"] for check in report["checks"]] + skipped
    elements = {"passed": [], "failed": ["failure"], "inconclusive": ["error"]}
    expected = [elements[check["outcome"]] for check in report["checks"]] + [["skipped"]] * len(skipped)
    assert [[child.tag for child in case] for case in cases] == expected
    assert int(suites.get("failures")) + int(suites.get("errors")) == sum(not check["held"] for check in report["checks"])


def measure(report: dict, name: str, phase: str) -> dict:
    """One figure, with what it counts from and its target."""
    return next(m for m in report["measures"] if (m["name"], m["phase"]) == (name, phase))


ESCAPE = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")


def on_terminal(*arguments, env: dict, timeout_s: float = 120) -> str:
    """Runs the binary on a terminal of 80 columns and 24 rows; all that it wrote there."""
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    command = [str(settings.BINARY), *map(str, arguments)]
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=theirs, stderr=theirs, env=os.environ | env)
    os.close(theirs)
    written = b""
    try:
        while part := os.read(ours, 65536):
            written += part
    except OSError:  # the other side is closed: the program has ended
        pass
    assert process.wait(timeout_s) == 0, written.decode()
    os.close(ours)
    return written.decode().replace("\r\n", "\n")


def held(report: dict, words: str) -> bool:
    """Whether the checks whose names contain the words held; there must be one."""
    found = [check["held"] for check in report["checks"] if words in check["name"]]
    assert found, f"no check about `{words}`"
    return all(found)


def require_outcome(report: dict, expected: str) -> None:
    """For a case of `until_judged`: only a check that the drill itself blames on a stall excuses another outcome."""
    outcome = report["verdict"]
    stalled = [check["detail"] for check in report["checks"] if "too slow to judge" in check["detail"]]
    excuse = stalled if outcome == "inconclusive" and report["stalls"] else None
    require(outcome == expected, f"the outcome is {expected}, not {outcome}", excuse=excuse)


class Running:
    """A drill that goes on beside the test; gone at the end of the `with` block, whatever happens."""

    def __init__(self, store: pathlib.Path, name, *flags):
        self.log = pathlib.Path(store).parent / "progress.txt"
        command = [str(settings.BINARY), "drill", "run", str(name), "--store", str(store), *map(str, seeded(flags))]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def until(self, words: str, timeout_s: float = 180):
        """Waits until its progress mentions the words."""

        def seen():
            text = self.log.read_text()
            assert words in text or self.process.poll() is None, text
            return words in text

        wait_until(seen, f"`{words}` in the progress of the drill", timeout_s)

    def end(self, timeout_s: float = 900) -> tuple[int, str]:
        """Waits for the end; exit code and everything that was printed."""
        return self.process.wait(timeout_s), self.log.read_text()

    def interrupt(self, sent: signal.Signals, timeout_s: float = 90) -> tuple[int, str]:
        """Sends the signal and waits for the end; exit code and everything that was printed."""
        self.process.send_signal(sent)
        return self.end(timeout_s)


def processes_under(folder: pathlib.Path) -> list[str]:
    """Command lines of processes that mention the folder."""
    found = []
    for entry in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            line = (entry / "cmdline").read_bytes()
        except OSError:
            continue
        if str(folder).encode() in line:
            found.append(line.replace(b"\0", b" ").decode())
    return found
