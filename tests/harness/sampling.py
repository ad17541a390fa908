"""Spreads the cases of a test over the levels of `tests/run`."""

from typing import Any

import pytest

from harness import settings


def some_now(cases: list[Any], share: int) -> list[Any]:
    """Returns the cases as parameters. The seed picks one in `share`, and the others are marked `slow`."""
    chosen = settings.some(cases, share)
    return [case if case in chosen else marked(case, pytest.mark.slow) for case in cases]


def marked(case: Any, mark: pytest.MarkDecorator) -> Any:
    return pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=mark)
