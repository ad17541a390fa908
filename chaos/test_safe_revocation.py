"""The home is killed as soon as it acknowledges a revocation as safe, and the key never works again (B8)."""

import functools
import time

from harness import prediction, settings
from harness.judging import require, until_judged
from harness.production import EAST, SOUTH, WEST, Production
from harness.revocations import Revocations, is_safe

ROUNDS = settings.rounds("safe_revocations", short=2, full=50)
REGIONS = (EAST, WEST, SOUTH)
# The home waits this long for other Regions, which a busy machine may take.
MAX_WAIT_S = 2


def test_a_safe_revocation_survives_the_loss_of_the_home(tmp_path, dice):
    with Production(tmp_path, dict.fromkeys(REGIONS, 1), scheduled_backups=False) as site:
        revocations, home = Revocations(site), EAST
        for number in range(ROUNDS):
            successor, third = dice.sample([it for it in REGIONS if it != home], 2)
            # The successor cannot be the Region that confirms in half of the rounds, and must be in a quarter.
            stopped = [[successor], [], [successor], [third]][number % 4]
            print(f"round {number}: from {home} to {successor}, without {stopped}", flush=True)
            until_judged(functools.partial(revoke_and_kill, revocations, home, stopped))
            site.start(*site.of(*stopped))
            site.run("region", "promote", "--lost", home, "--to", successor, "--kit", site.kit)
            revocations.assert_refused(site.of(successor)[0])
            site.start(*site.of(home))
            prediction.wait_for_agreement(site)
            revocations.check(home := successor)
    assert revocations.tried["delete_access_key"] >= ROUNDS * (1 + len(REGIONS))


def revoke_and_kill(revocations, home, stopped):
    site = revocations.site
    user = site.create_user(home)
    site.kill(*stopped)
    began = time.monotonic()
    if is_safe(revocations.revoke(home, user)):
        site.kill(home)
        return
    waited_s = time.monotonic() - began
    site.start(*site.of(*stopped))
    require(False, "the revocation is safe", excuse=waited_s >= MAX_WAIT_S and f"the home waited {waited_s:.1f} s")
