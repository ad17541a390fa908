"""Whatever operators do, what decrypted still decrypts, and what was denied stays denied."""

import itertools
import os
import random

import pytest

from harness import settings
from harness.interrupted_operator import PROCEDURES, InterruptedOperator
from harness.operator_jobs import JOBS, Operator, every_pair
from harness.production import Production

PARTS = 9


def part_of(circuit, part):
    size = len(JOBS) ** 2 // PARTS
    return circuit[part * size : (part + 1) * size + 1]


def run(directory, jobs, draw):
    print(f"MERIDIAN_TEST_SEED={settings.SEED}")
    with Production(directory, settle=False) as site:
        operator = Operator(site, draw)
        operator.do(jobs)
    print(checked := operator.judge.checked)
    assert all(checked[rule] for rule in ("decrypts", "denied", "operator", "access key", "deleted access key"))


def test_the_parts_cover_every_ordered_pair():
    circuit = every_pair(random.Random(settings.SEED))
    pairs = {pair for part in range(PARTS) for pair in itertools.pairwise(part_of(circuit, part))}
    assert pairs == set(itertools.product(JOBS, JOBS))


@pytest.mark.slow
def test_a_short_sequence(tmp_path):
    """`MERIDIAN_TEST_JOBS` names other jobs, separated by spaces."""
    draw = random.Random(settings.SEED)
    run(tmp_path, os.environ.get("MERIDIAN_TEST_JOBS", "").split() or [*draw.sample(JOBS, 3), "lose_regions"], draw)


@pytest.mark.full
@pytest.mark.parametrize("part", range(PARTS))
def test_every_pair_of_jobs(tmp_path, part):
    run(tmp_path, part_of(every_pair(random.Random(settings.SEED)), part), random.Random(settings.SEED + part))


def run_interrupted(directory, jobs, draw, every_step=False):
    print(f"MERIDIAN_TEST_SEED={settings.SEED}")
    with Production(directory, settle=False) as site:
        operator = InterruptedOperator(site, draw, every_step)
        operator.do(os.environ.get("MERIDIAN_TEST_JOBS", "").split() or jobs)
    print(checked := operator.judge.checked + operator.revocations.tried)
    assert checked["client"] and any(rule.startswith("killed") for rule in checked)
    return checked


@pytest.mark.slow
def test_two_interrupted_jobs(tmp_path):
    draw = random.Random(settings.SEED)
    run_interrupted(tmp_path, draw.sample(PROCEDURES, 2), draw)


@pytest.mark.full
@pytest.mark.parametrize("part", range(15))
def test_every_job_interrupted(tmp_path, part):
    draw = random.Random(settings.SEED + part)
    checked = run_interrupted(tmp_path, draw.sample(PROCEDURES, len(PROCEDURES)), draw)
    assert checked["named a flag"] or checked["succeeded without a flag"] or "MERIDIAN_TEST_JOBS" in os.environ


@pytest.mark.full
@pytest.mark.parametrize("job", PROCEDURES)
def test_a_job_interrupted_at_every_step(tmp_path, job):
    run_interrupted(tmp_path, [job], random.Random(settings.SEED), every_step=True)
