"""A case is repeated only for a known cause, and never passes without being judged."""

import pytest

from harness.judging import MAX_ATTEMPTS, require, until_judged

PASSES, FAILS = (True, []), (False, [])
PASSES_IN_A_STALL, FAILS_IN_A_STALL = (True, ["a stall"]), (False, ["a stall"])


def judge(attempts):
    def case():
        holds, excuse = attempts.pop(0)
        require(holds, "the key is refused", excuse=excuse)

    until_judged(case)


@pytest.mark.parametrize("stalls", [0, MAX_ATTEMPTS - 1])
@pytest.mark.parametrize("last", [PASSES, PASSES_IN_A_STALL])
def test_a_case_is_repeated_until_its_check_holds(stalls, last):
    attempts = [FAILS_IN_A_STALL] * stalls + [last, FAILS]
    judge(attempts)
    assert attempts == [FAILS]


@pytest.mark.parametrize("stalls", [0, 1])
def test_a_failure_without_evidence_is_final(stalls):
    with pytest.raises(AssertionError, match="expected that the key is refused"):
        judge([FAILS_IN_A_STALL] * stalls + [FAILS, PASSES])


def test_a_case_that_was_never_judged_fails_with_every_reason():
    with pytest.raises(AssertionError, match="never judged") as failure:
        judge([FAILS_IN_A_STALL] * MAX_ATTEMPTS + [PASSES])
    assert str(failure.value).count("a stall") == MAX_ATTEMPTS
