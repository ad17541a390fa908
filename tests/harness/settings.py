"""How long and how often: short by default, the project's own bar with MERIDIAN_TEST_FULL=1 (`tests/run --full`)."""

import os
import pathlib

ROOT = pathlib.Path(__file__).resolve().parents[2]
FULL = os.environ.get("MERIDIAN_TEST_FULL", "0") not in ("", "0")
SLOW = FULL or os.environ.get("MERIDIAN_TEST_SLOW", "0") not in ("", "0")
BINARY = pathlib.Path(os.environ.get("MERIDIAN_BINARY", ROOT / "target" / "debug" / "meridian"))
GIVEN_SEED = os.environ.get("MERIDIAN_TEST_SEED") or None
if not (GIVEN_SEED or "0").isdecimal():
    raise SystemExit("MERIDIAN_TEST_SEED must be a number, as an earlier run has printed it")
SEED = int(GIVEN_SEED or int.from_bytes(os.urandom(4), "big"))
# pytest's workers import this module again, and must not draw seeds of their own.
os.environ["MERIDIAN_TEST_SEED"] = str(SEED)

# The temporary directory is on tmpfs on many systems.
os.environ.setdefault("MERIDIAN_ALLOW_VOLATILE_DATA_DIR", "1")

REGIONS = ("us-east-1", "eu-west-1", "ap-southeast-2")
ACCOUNT = "000000000000"


def uses_outside_program(name: str) -> None:
    """Fails under plain `tests/run`, even where the program is installed: that command needs only cargo and pip."""
    assert "MERIDIAN_TEST_BASIC" not in os.environ, f"this test needs {name}: mark it `slow`"


def some(cases: list, share: int) -> list:
    """One of `share` cases, others in each run; all of them in a full one. Each is decided by a unit test as well."""
    return cases if FULL else cases[SEED % share :: share]


def rounds(name: str, short: int, full: int) -> int:
    """The number of rounds of the test `name`; MERIDIAN_ROUNDS_<NAME> overrides both."""
    return int(os.environ.get(f"MERIDIAN_ROUNDS_{name.upper()}", full if FULL else short))
