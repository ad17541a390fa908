"""No job of an operator gives revoked access back, unless an alarm names the loss (B8)."""

import os
import random

import pytest

from harness import settings
from harness.access_operator import ACCESS_JOBS, AccessOperator
from harness.production import EAST, SOUTH, WEST, WITNESS, Production
from harness.revocations import REFUSALS

PARTS = 10
JOBS_PER_PART = 20
OTHER_JOBS = ("promote", "revoke", "work_while_down", "evict", "grow", "shrink", "retire_root_key", "lose_regions")


def run(site, draw, jobs):
    """`MERIDIAN_TEST_JOBS` names other jobs, separated by spaces."""
    operator = AccessOperator(site, draw)
    named = os.environ.get("MERIDIAN_TEST_JOBS", "").split()
    operator.do(named or jobs)
    print(checked := operator.judge.checked + operator.revocations.tried)
    rules = [
        *REFUSALS,
        "replaced secret",
        "a missed node leads",
        "promoted a Region that was behind",
        "repeated revocation",
    ]
    assert named or all(checked[rule] for rule in [*rules, "open theft"])
    return checked


def test_each_job_once(tmp_path):
    draw = random.Random(settings.SEED)
    # First, while the home has several nodes.
    jobs = ["miss_a_node", *draw.sample(ACCESS_JOBS[1:], len(ACCESS_JOBS) - 1)]
    with Production(tmp_path, {EAST: 3, WEST: 1, SOUTH: 1}, settle=False, scheduled_backups=False) as site:
        run(site, draw, jobs)


@pytest.mark.full
@pytest.mark.parametrize("part", range(PARTS))
def test_twenty_jobs(tmp_path, part):
    draw = random.Random(settings.SEED + part)
    jobs = [*ACCESS_JOBS] * 3
    jobs += draw.sample(OTHER_JOBS, JOBS_PER_PART - len(jobs) - 1)
    draw.shuffle(jobs)
    with Production(tmp_path, {EAST: 3, WEST: 1, SOUTH: 1, WITNESS: 1}, settle=False) as site:
        checked = run(site, draw, ["miss_a_node", *jobs])
    assert checked["interrupted failback"] or "MERIDIAN_TEST_JOBS" in os.environ
