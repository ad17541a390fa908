"""A client that knows nothing of a drill and runs beside it. What it saw is compared with the report."""

import itertools
import math
import threading
import time

from botocore.exceptions import BotoCoreError, ClientError
from harness import clients
from harness.cluster import Cluster, wait_until

EVERY_S = {"encrypt": 0.05, "change": 0.1}
"""So often a call of each kind begins: at a rate, and not as fast as the machine can, which has the drill to run."""
ANSWER_S = 3
"""Whoever takes longer is not waited for."""
AT_ONCE = 4
"""Calls of a kind: a slow answer is not taken for a standstill."""
AVOID_S = 1
"""So long a Region that has failed an Encrypt comes last (docs/reference/drill-results.md).
A client that never went home again would feel nothing of a return."""


class Outsider:
    """Encrypts under a key of its own, and changes it, in whichever Region does it; as long as the `with` block lasts."""

    def __init__(self, cluster: Cluster, home: str):
        self.regions = [home, *(region for region in cluster.data_regions() if region != home)]
        endpoint = cluster.gateway()
        self.clients = {r: clients.kms(endpoint, r, clients.NONE, ANSWER_S) for r in self.regions}
        self.key = self._key(endpoint)
        self.calls: list[float] = []
        self.changes: list[float] = []
        self.ended = threading.Event()
        self.turns = {kind: threading.Lock() for kind in EVERY_S}
        periods = itertools.cycle(range(90, 2_500))

        def encrypt(kms):
            kms.encrypt(KeyId=self.key, Plaintext=b"outside")

        def change(kms):
            kms.enable_key_rotation(KeyId=self.key, RotationPeriodInDays=next(periods))

        failed_at: dict[str, float] = {}
        work = [("encrypt", encrypt, self.calls, failed_at, AVOID_S)] * AT_ONCE
        # Changes stay with who takes them: there is one primary. They contend for one key, and the failure of one must
        # not send all of them to a Region that is just starting.
        work += [("change", change, self.changes, {}, math.inf) for _ in range(AT_ONCE)]
        self.threads = [threading.Thread(target=self._repeat, args=one, daemon=True) for one in work]
        self.threads.append(threading.Thread(target=self._stay_home, args=(encrypt, failed_at), daemon=True))

    def _key(self, endpoint: str) -> str:
        home, *others = self.regions
        patient = {region: clients.kms(endpoint, region) for region in self.regions}
        key = patient[home].create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
        for region in others:
            patient[home].replicate_key(KeyId=key, ReplicaRegion=region)

        def usable():
            return all(clients.key_state(kms, key) == "Enabled" for kms in patient.values())

        wait_until(usable, "the key of the client outside is Enabled everywhere")
        return key

    def _repeat(self, kind: str, call, served: list[float], failed_at: dict[str, float], avoid_s: float):
        def last_failure(region: str) -> float:
            at = failed_at.get(region, 0)
            return at if time.time() - at < avoid_s else 0

        while not self.ended.is_set():
            with self.turns[kind]:
                time.sleep(EVERY_S[kind])
            for region in sorted(self.regions, key=last_failure):
                try:
                    call(self.clients[region])
                except (BotoCoreError, ClientError):
                    failed_at[region] = time.time()
                    continue
                served.append(time.time())
                failed_at.pop(region, None)
                break

    def _stay_home(self, call, failed_at: dict[str, float]):
        """Some calls have nowhere else to go, as under single-Region keys. Their failures keep the others away."""
        home = self.regions[0]
        while not self.ended.wait(AVOID_S / 3):
            try:
                call(self.clients[home])
            except (BotoCoreError, ClientError):
                failed_at[home] = time.time()

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()


def standstill_ms(served: list[float], from_ms: int, to_ms: int, soon_ms: int) -> int:
    """The longest time without a success that begins in this time; it counts to its own end.

    As docs/reference/drill-results.md says: within `soon_ms`, or for a second or longer."""
    times = [from_ms, *sorted(int(at * 1000) for at in served if at * 1000 > from_ms)]
    pairs = [(begin, end) for begin, end in itertools.pairwise(times) if begin < to_ms]
    return max(end - begin for begin, end in pairs if begin - from_ms <= soon_ms or end - begin >= 1_000)
