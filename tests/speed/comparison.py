"""The same operations on Meridian and on Vault's transit engine."""

import base64
import concurrent.futures
import configparser
import contextlib
import functools
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

import boto3
from speed import vault, wrk

from harness import identities, settings
from harness.machines import Machines

HOME = settings.REGIONS[0]
HOSTS = [f"127.0.201.{number}" for number in (1, 2, 3)]
# Takes connections and seconds, and returns requests per second.
NodeLoad = Callable[[int, int], float]


def operations(kms: Any, peer: vault.VaultNode) -> dict[str, tuple[tuple[str, dict], tuple[str, dict]]]:
    """Creates the keys, and returns Vault's and Meridian's request for each operation."""

    def key(spec: str, usage: str = "ENCRYPT_DECRYPT") -> dict[str, str]:
        return {"KeyId": kms.create_key(KeySpec=spec, KeyUsage=usage)["KeyMetadata"]["KeyId"]}

    def sign(spec: str, algorithm: str) -> tuple[str, dict]:
        return "Sign", key(spec, "SIGN_VERIFY") | {"Message": wrk.PLAINTEXT, "SigningAlgorithm": algorithm}

    for name, kind in {"aes": "aes256-gcm96", "rsa": "rsa-2048", "ec": "ecdsa-p256"}.items():
        peer.call(f"transit/keys/{name}", {"type": kind})
    aes, rsa = key("SYMMETRIC_DEFAULT"), key("RSA_2048") | {"EncryptionAlgorithm": "RSAES_OAEP_SHA_256"}
    rsa["CiphertextBlob"] = base64.b64encode(kms.encrypt(**rsa, Plaintext=bytes(33))["CiphertextBlob"]).decode()
    plaintext, message = {"plaintext": wrk.PLAINTEXT}, {"input": wrk.PLAINTEXT}
    ciphertext = {"ciphertext": peer.call("transit/encrypt/rsa", plaintext)["data"]["ciphertext"]}
    return {
        "Encrypt": (("encrypt/aes", plaintext), ("Encrypt", aes | {"Plaintext": wrk.PLAINTEXT})),
        "GenerateDataKey": (("datakey/plaintext/aes", {}), ("GenerateDataKey", aes | {"KeySpec": "AES_256"})),
        "Sign, RSA 2048": (("sign/rsa", message), sign("RSA_2048", "RSASSA_PSS_SHA_256")),
        "Sign, P-256": (("sign/ec", message), sign("ECC_NIST_P256", "ECDSA_SHA_256")),
        "Decrypt, RSA 2048": (("decrypt/rsa", ciphertext), ("Decrypt", rsa)),
        # In Vault, creating a key that exists succeeds without a write.
        "CreateKey": (("keys/%d", {}), ("CreateKey", {})),
    }


def spread(nodes: list[NodeLoad], connections: int, seconds: int) -> float:
    """Returns the rate of all nodes together. A single connection visits them in turn."""
    wait_for_idle_cpu()
    if connections == 1:
        return statistics.harmonic_mean([load(1, seconds) for load in nodes])
    shares = [len(range(first, connections, len(nodes))) for first in range(len(nodes))]
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        return sum(pool.map(lambda load, share: load(share, seconds), nodes, shares))


def write_seconds(connections: int, seconds: int) -> int:
    """A busy node postpones snapshots, so a short turn would measure a burst without their cost."""
    return seconds if connections == 1 else 10 * seconds


def wait_for_idle_cpu() -> None:
    """Lets snapshots and indexing of the previous turn end. Gives up after three seconds on a busy machine."""

    def idle_s() -> float:
        return float(pathlib.Path("/proc/uptime").read_text().split()[1])

    # A node starts a postponed snapshot, and writes its stored state, only when the load has ended.
    time.sleep(0.5)
    for _ in range(15):
        before = idle_s()
        time.sleep(0.2)
        if idle_s() - before > 0.2 * ((os.cpu_count() or 1) - 0.4):
            return


def measure(
    kms: Any, addresses: list[str], credentials: dict, seconds: int, turns: int
) -> Iterator[tuple[str, list[list[float]]]]:
    """Yields each row's name, and Vault's and Meridian's rate in each turn."""

    def our_rate(address: str, call: tuple[str, dict], connections: int, seconds: int) -> float:
        # With the callback that Vault's load needs, because it costs the load generator time.
        script = wrk.ROUND_ROBIN % json.dumps(wrk.signed(address, *call, credentials)) + wrk.COUNT_REDIRECTS
        return wrk.run_script(address, script, connections, seconds).rate

    with vault.running(as_deployed=len(addresses) > 1) as peer:
        print(f"Vault {peer.call('sys/health')['version']}")
        for name, ((path, members), call) in operations(kms, peer).items():
            theirs: list[NodeLoad] = [functools.partial(peer.rate, f"transit/{path}", members)]
            ours: list[NodeLoad] = [functools.partial(our_rate, it, call) for it in addresses]
            for connections in (1, 64):
                length = write_seconds(connections, seconds) if name == "CreateKey" else seconds
                rates = [[spread(side, connections, length) for side in (theirs, ours)] for _ in range(turns)]
                yield f"{name}, concurrency {connections}", rates


@contextlib.contextmanager
def production_region() -> Iterator[tuple[Any, list[str], dict]]:
    """Yields a KMS client, the URLs of three production nodes, and the credentials of an assumed role."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:
        machines = Machines(pathlib.Path(folder) / "deployment", "--region", f"{HOME}={','.join(HOSTS)}")
        cleanup.callback(machines.end)
        for node in machines.hosts:
            machines.start(node, settings.BINARY)
        machines.wait_ready()
        urls, profiles = [f"https://{host}:8101" for host in HOSTS], configparser.ConfigParser()
        profiles.read(machines.output / "operator" / "credentials")
        authority = str(machines.output / "operator" / "api-ca.pem")
        client = functools.partial(boto3.client, region_name=HOME, endpoint_url=urls[0], verify=authority)
        iam = client("iam", **profiles["default"])
        user = iam.create_user(UserName="app")["User"]["Arn"]
        role = iam.create_role(RoleName="app", AssumeRolePolicyDocument=identities.trust({"AWS": user}))["Role"]["Arn"]
        iam.put_role_policy(RoleName="app", PolicyName="kms", PolicyDocument=identities.policy("kms:*"))
        sts = client("sts", **identities.keys_of(iam.create_access_key(UserName="app")))
        session = identities.session_of(sts.assume_role(RoleArn=role, RoleSessionName="speed"))
        yield client("kms", **session), urls, session


def print_openssl_rates(seconds: int) -> None:
    for algorithm in ("rsa2048", "ecdsap256"):
        command = ["openssl", "speed", "-seconds", str(seconds), "-mr", algorithm]
        lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
        rate = float(next(line for line in lines if line.startswith("+F")).split(":")[3])
        print(f"openssl speed {algorithm}: {rate:,.0f} signatures/s on one core, {1e6 / rate:.0f} µs each")
