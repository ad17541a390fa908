"""The committed snapshot of the public interface, and its comparison with an observation.

The snapshot has one file per section and one fact per line. A fact is a short sentence such as
`meridian local down --wipe takes no value`. Every fact must still be observed, unless
`corrections.toml` lists it.
"""

import pathlib
import re
import tomllib

DIRECTORY = pathlib.Path(__file__).parent
# Additions are harmless, except these: a new required argument breaks every existing caller.
REQUIRES = " requires "
# Facts that depend on the machine or on chance, and are never added. A build without git history has no commit.
UNSTABLE = re.compile(
    r" prints \.(machine\.\w+ is |counts\.errors\.|stalls\[)|^GET /v1/status.*\.(last_refusal is|refused\.)"
    r"|\.commit is string"
)

# Facts by the name of their section.
Surface = dict[str, set[str]]


def read(section: str) -> set[str]:
    path = DIRECTORY / "snapshot" / f"{section}.txt"
    return set(path.read_text().splitlines()) if path.exists() else set()


def corrections() -> list[dict]:
    return tomllib.loads((DIRECTORY / "corrections.toml").read_text())["correction"]


def corrected() -> set[str]:
    return {fact for correction in corrections() for fact in correction["facts"]}


def promised(section: str) -> set[str]:
    """The facts of a section that must be observed."""
    return {fact for fact in read(section) - corrected() if REQUIRES not in fact}


def breaks(section: str, observed: set[str]) -> list[str]:
    """Describes each difference that would break a program written against the snapshot."""
    recorded = read(section)
    found = [f"removed: {fact}" for fact in sorted(promised(section) - observed)]
    for fact in sorted(observed - recorded - corrected()):
        subject, is_requirement, _ = fact.partition(REQUIRES)
        if is_requirement and subject in recorded:
            found.append(f"new requirement: {fact}")
    return found


def add(section: str, observed: set[str]) -> int:
    """Adds facts to a section and returns how many were new. Never removes one."""
    recorded = read(section)
    broken = breaks(section, observed)
    new = {fact for fact in observed - recorded if f"new requirement: {fact}" not in broken}
    new = {fact for fact in new if not UNSTABLE.search(fact)}
    # `.field is string` implies `.field`.
    new -= {fact.rpartition(" is ")[0] for fact in new | recorded if " prints " in fact}
    lines = "".join(f"{fact}\n" for fact in sorted(recorded | new))
    (DIRECTORY / "snapshot" / f"{section}.txt").write_text(lines)
    return len(new)
