"""Repeats a case that the machine kept from being judged, so that "could not check" never counts as passed."""

from collections.abc import Callable

MAX_ATTEMPTS = 5


class NotJudged(Exception):
    """A check did not hold, and there is evidence of a known cause outside the code under test."""


def require(holds: bool, what: str, *, excuse: object) -> None:
    """Asserts `holds`, but raises `NotJudged` instead if `excuse`, the evidence of a known cause, is not empty.

    Call it after the case's plain assertions: it ends the attempt, and would hide their failures.
    """
    if holds:
        return
    if excuse:
        raise NotJudged(f"could not check that {what}: {excuse}")
    raise AssertionError(f"expected that {what}")


def until_judged(case: Callable[[], object]) -> None:
    """Repeats `case` while it raises `NotJudged`, and fails if it always does. Any other failure is final."""
    reasons = []
    for attempt in range(1, MAX_ATTEMPTS + 1):
        try:
            case()
            return
        except NotJudged as reason:
            reasons.append(f"attempt {attempt}: {reason}")
            print(reasons[-1])
    raise AssertionError("\n".join(["the case was never judged", *reasons]))
