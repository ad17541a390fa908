"""Old files, interruptions and outages lose nothing and allow nothing again, and forecasts come true."""

import os
import random

import pytest

from harness import settings
from harness.fallible_operator import FALLIBLE_JOBS, FallibleOperator
from harness.operator_jobs import JOBS
from harness.production import EAST, Production

PARTS = 15


def test_a_forecast_comes_true(tmp_path):
    with Production(tmp_path, settle=False, scheduled_backups=False) as site:
        operator = FallibleOperator(site, random.Random(settings.SEED))
        operator.predict(["evicted key", "disabled", "deleted", "denied", "alias"], EAST)
        operator.judge.check()
    assert operator.judge.checked["predicted failure"] == 1


@pytest.mark.full
@pytest.mark.parametrize("part", range(PARTS))
def test_twenty_jobs(tmp_path, part):
    """`MERIDIAN_TEST_JOBS` names other jobs, separated by spaces."""
    draw = random.Random(settings.SEED + part)
    jobs = [*FALLIBLE_JOBS, *["predict"] * 3, *draw.sample(JOBS, 9)]
    draw.shuffle(jobs)
    # Early, so that most jobs have an old kit and an old authority to draw.
    jobs.insert(draw.randrange(5), "replace_authority")
    with Production(tmp_path, settle=False) as site:
        operator = FallibleOperator(site, draw)
        operator.do(os.environ.get("MERIDIAN_TEST_JOBS", "").split() or jobs)
    print(checked := operator.judge.checked)
    assert all(checked[rule] for rule in ("decrypts", "denied", "refused", "excused", "prediction"))
