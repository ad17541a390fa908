"""Adds the interface of target/debug/meridian, or of MERIDIAN_BINARY, to the snapshot. Never removes a fact."""

import argparse
import pathlib
import re
import tempfile

from compat.interface import snapshot
from compat.interface.observers import OBSERVERS, observe


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/compat/interface/update", description=__doc__)
    parser.add_argument("observers", nargs="*", help=f"any of {', '.join(OBSERVERS)} [default: all]")
    parser.add_argument(
        "--runs", type=int, default=3, help="a fact that needs running nodes must appear in this many runs [default: 3]"
    )
    arguments = parser.parse_args()
    if unknown := set(arguments.observers) - set(OBSERVERS):
        parser.error(f"no observer {', '.join(sorted(unknown))}; there are: {', '.join(OBSERVERS)}")
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    for name in arguments.observers or OBSERVERS:
        runs = []
        for run in range(arguments.runs if OBSERVERS[name].starts_nodes else 1):
            print(f"observing {name}, run {run + 1}", flush=True)
            with tempfile.TemporaryDirectory(prefix="interface-") as directory:
                runs.append(observe(name, pathlib.Path(directory)))
        for section in OBSERVERS[name].sections:
            stable = set.intersection(*(surface[section] for surface in runs))
            broken = snapshot.breaks(snapshot.read(section), stable)
            print(f"  {section}: {snapshot.add(section, stable)} added, {len(broken)} broken")
    for command in unobserved_commands():
        print(f"no observer runs `meridian {command} --json`")


def unobserved_commands() -> list[str]:
    sections = [section for observer in OBSERVERS.values() for section in observer.sections]
    facts = "\n".join(fact for section in sections for fact in snapshot.read(section))
    with_json = re.findall(r"(?m)^meridian (.*) --json takes no value$", facts)
    return sorted(set(with_json) - set(re.findall(r"(?m)^(.*?)(?: \(.*\))? prints ", facts)))


if __name__ == "__main__":
    main()
