"""What one client's signing does to another client's Encrypt, on Meridian and on Vault's transit engine."""

import concurrent.futures
import json
import statistics
import time
from typing import Any

from speed import comparison, vault, wrk

SIGNING_CONNECTIONS = 64
PACED = "function delay() return 5 end\n"
# Each key spec has an algorithm, and Vault's name for it.
SPECS = {
    "RSA_2048": ("RSASSA_PSS_SHA_256", "rsa-2048"),
    "ECC_NIST_EDWARDS25519": ("ED25519_SHA_512", "ed25519"),
    "ECC_NIST_P256": ("ECDSA_SHA_256", "ecdsa-p256"),
    "ECC_NIST_P521": ("ECDSA_SHA_512", "ecdsa-p521"),
}


def beside(address: str, signing: str, encrypting: str, seconds: int) -> tuple[float, float, float]:
    """Returns the signatures per second, and the paced client's median and 99th percentile."""
    comparison.wait_for_idle_cpu()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        # It begins earlier and ends later, so that no paced request meets an idle server.
        load = pool.submit(wrk.run_script, address, signing, SIGNING_CONNECTIONS, seconds + 1)
        time.sleep(0.5)
        paced = wrk.run_script(address, encrypting + PACED, 1, seconds)
        return load.result().rate, paced.median_ms, paced.p99_ms


def measure(kms: Any, address: str, seconds: int, turns: int) -> None:
    def script(operation: str, members: dict[str, str], **key: str) -> str:
        members = members | {"KeyId": kms.create_key(**key)["KeyMetadata"]["KeyId"]}
        return wrk.ROUND_ROBIN % json.dumps(wrk.signed(address, operation, members)) + wrk.COUNT_REDIRECTS

    with vault.running(as_deployed=False) as peer:
        peer.call("transit/keys/aes", {})
        their_encrypt = peer.script("transit/encrypt/aes", {"plaintext": wrk.PLAINTEXT})
        for spec, (algorithm, kind) in SPECS.items():
            peer.call(f"transit/keys/{kind}", {"type": kind})
            theirs = peer.url, peer.script(f"transit/sign/{kind}", {"input": wrk.PLAINTEXT}), their_encrypt
            members = {"Message": wrk.PLAINTEXT, "SigningAlgorithm": algorithm}
            signing = script("Sign", members, KeySpec=spec, KeyUsage="SIGN_VERIFY")
            ours = address, signing, script("Encrypt", {"Plaintext": wrk.PLAINTEXT})
            results = [[beside(*side, seconds) for side in (theirs, ours)] for _ in range(turns)]
            for name, side in zip(("Vault", "Meridian"), zip(*results, strict=True), strict=True):
                rate, median, p99 = map(statistics.median, zip(*side, strict=True))
                print(f"{spec}, {name}: {rate:,.0f} signatures/s; Encrypt p50 {median:.1f} ms, p99 {p99:.1f} ms")
            ratios = [meridian[2] / other[2] for other, meridian in results]
            print(
                f"{spec}, p99 against Vault: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            )
