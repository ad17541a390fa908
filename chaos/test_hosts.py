"""Generated faults of production nodes on separate hosts. chaos/README.md states the rules."""

import contextlib
import json
import random
import time

import pytest

from harness import host_faults, hosts, settings
from harness.host_judge import Judge

pytestmark = pytest.mark.slow

SETTLE_S = 30
ROUNDS = settings.rounds("hosts", 3, 100)
# Consecutive rounds share a deployment, so that each meets what the earlier ones have left behind.
ROUNDS_PER_PART = 10


def term(site):
    reports = json.loads(site.operator("region", "status", "--in", hosts.REGION, "--json").stdout)
    return max(report["term"] for report in reports)


def play(site, judge, number):
    # Every kind comes up once before any is repeated.
    kinds = random.Random(settings.SEED).sample(host_faults.KINDS, len(host_faults.KINDS))
    dice = random.Random(f"{settings.SEED} {number}")
    leader, first_term = site.leader(), term(site)
    victim = dice.choice([leader] * 4 + site.others(leader))
    has_load = dice.random() < 0.5
    fault = kinds[number % len(kinds)](site, victim, dice)
    # An idle Region has only its own probes to find a fault with.
    has_load |= not fault.is_steady
    role = "leader" if victim is leader else "follower"
    print(f"{time.strftime('%X')} round {number}, load {has_load}, {role} {victim}: {fault.description}", flush=True)
    with judge.load() if has_load else contextlib.nullcontext():
        try:
            deadline = time.monotonic() + SETTLE_S
            while time.monotonic() < deadline:
                fault.step()
            if fault.is_steady:
                judge.check_service(fault.survivors)
            if fault.is_symmetric:
                assert term(site) - first_term <= 3, "leadership flaps"
        finally:
            site.heal()
    judge.check_recovery()


@pytest.mark.parametrize("first", range(0, ROUNDS, ROUNDS_PER_PART))
def test_a_region_survives_one_bad_host_and_reports_the_truth(binary, tmp_path, first):
    rounds = range(first, min(first + ROUNDS_PER_PART, ROUNDS))
    with hosts.running(tmp_path, ipv6=first // ROUNDS_PER_PART % 3 == 2) as site:
        judge = Judge(site)
        judge.exercised.clear()
        for number in rounds:
            play(site, judge, number)
    print(dict(judge.exercised))
    if len(rounds) < ROUNDS_PER_PART:
        # So few faults may all leave every node serving.
        del judge.exercised["status fails with a node"]
    assert all(judge.exercised.values()), judge.exercised
