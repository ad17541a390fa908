#!/usr/bin/env python3
"""Checks the Rust dependencies of the current directory against its deny.toml, with cargo-deny.

Exits with 0 if every check passed, 1 if one failed, and otherwise with 3: one could not be made.
"""

import argparse
import enum
import shutil
import subprocess
import sys

CHECKS = ("bans", "licenses", "sources", "advisories")


class CheckVerdict(enum.Enum):
    PASSED = "ok"
    FAILED = "FAILED"
    UNCHECKED = "could not check"


def check(name: str, is_offline: bool) -> CheckVerdict:
    if not shutil.which("cargo-deny"):
        print("cargo-deny is missing: run `cargo install --locked cargo-deny`", file=sys.stderr)
        return CheckVerdict.UNCHECKED
    # An earlier copy of the database would lack the newest advisories.
    if is_offline and name == "advisories":
        return CheckVerdict.UNCHECKED
    command = ["cargo-deny", "--color=never", "--frozen" if is_offline else "--locked", "check", name]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    # The exit code is the same for an advisory and for a database that cannot be fetched.
    if f"{name} FAILED" in result.stdout:
        return CheckVerdict.FAILED
    return CheckVerdict.PASSED if result.returncode == 0 else CheckVerdict.UNCHECKED


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--offline", action="store_true", help="fetch nothing, and leave advisories unchecked")
    is_offline = parser.parse_args().offline
    verdicts = {name: check(name, is_offline) for name in CHECKS}
    for name, verdict in verdicts.items():
        print(f"{name}: {verdict.value}")
    if CheckVerdict.FAILED in verdicts.values():
        return 1
    return 3 if CheckVerdict.UNCHECKED in verdicts.values() else 0


if __name__ == "__main__":
    sys.exit(main())
