"""The committed snapshot of the public interface, and its comparison with an observation and with the last release.

The snapshot has one file per section and one fact per line. A fact is a short sentence such as
`meridian local down --wipe takes no value`.
"""

import pathlib
import re

from compat import history
from harness import releases

DIRECTORY = pathlib.Path(__file__).parent / "snapshot"
# Additions are harmless, except these: a new required argument breaks every existing caller.
REQUIRES = " requires "
# Facts that depend on the machine or on chance, and are never added. A build without git history has no commit.
UNSTABLE = re.compile(
    r" prints \.(machine\.\w+ is |counts\.errors\.|stalls\[)|^GET /v1/status.*\.(last_refusal is|refused\.)"
    r"|\.commit is string"
)
# Begins what a fact says about its subject.
PREDICATE = re.compile(
    r" (accepts|always|defaults|derives|exits|has|is|may|prints|repeats|reports|returns|sets|takes|writes)\b.*"
)

# Facts by the name of their section.
Surface = dict[str, set[str]]


def read(section: str) -> set[str]:
    path = DIRECTORY / f"{section}.txt"
    return set(path.read_text().splitlines()) if path.exists() else set()


def read_released() -> Surface:
    """Returns the snapshot as it was when the last release was listed in tests/harness/releases.py."""
    search = f"-S{releases.COMMITS[releases.LATEST]}"
    commit = history.git("log", "-1", "--format=%H", search, "--", releases.__file__).strip() or "HEAD"
    paths = history.git("ls-tree", "--name-only", commit, f"{DIRECTORY}/").splitlines()
    return {pathlib.Path(path).stem: set(history.git("show", f"{commit}:{path}").splitlines()) for path in paths}


def promised(section: str) -> set[str]:
    """The facts of a section that must be observed."""
    return {fact for fact in read(section) if REQUIRES not in fact}


def breaks(before: set[str], after: set[str]) -> list[str]:
    """Returns the facts that are gone, and the new requirements of subjects that existed before."""
    gone = {fact for fact in before - after if REQUIRES not in fact}
    required = {fact for fact in after - before if REQUIRES in fact and fact.partition(REQUIRES)[0] in before}
    return sorted(gone | required)


def unannounced(facts: list[str], changelog: str) -> list[str]:
    """Returns the facts whose name is no code span under "Before you upgrade" of the newest version."""
    newest = changelog.split("\n## ")[1]
    steps = newest.partition("\n### Before you upgrade\n")[2].partition("\n### ")[0]
    names = {name.removeprefix("meridian ") for name in re.findall(r"`([^`]+)`", " ".join(steps.split()))}
    prefixes = tuple(name[:-1].strip() for name in names if re.search(r"\w ?\*$", name))
    return [it for it in facts if name_of(it) not in names and not it.removeprefix("meridian ").startswith(prefixes)]


def name_of(fact: str) -> str:
    """Returns what a user calls the subject of a fact: a command with its flag, a field, a key, a metric."""
    if field := re.search(r" prints \.(\S+)", fact):
        return field[1]
    if method := re.match(r"(\w+): (?:async )?fn (\w+)", fact):
        return f"{method[1]}::{method[2]}"
    subject = PREDICATE.sub("", fact).replace(REQUIRES, " ")
    return re.sub(r"^meridian |^[a-z ]+: | \(.*\)| <\d+>", "", subject)


def add(section: str, observed: set[str]) -> int:
    """Adds facts to a section and returns how many were new. Never records a break."""
    recorded = read(section)
    new = {fact for fact in observed - recorded - set(breaks(recorded, observed)) if not UNSTABLE.search(fact)}
    # `.field is string` implies `.field`.
    new -= {fact.rpartition(" is ")[0] for fact in new | recorded if " prints " in fact}
    (DIRECTORY / f"{section}.txt").write_text("".join(f"{fact}\n" for fact in sorted(recorded | new)))
    return len(new)
