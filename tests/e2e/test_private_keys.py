"""The cache of parsed private keys, and the threads of RSA operations."""

import os
import pathlib
import signal
import time

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from harness import clients, imports, settings
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.load import Load
from harness.machines import Machines

HOME = settings.REGIONS[0]
MESSAGE = {"Message": b"x", "SigningAlgorithm": "RSASSA_PSS_SHA_256"}


@pytest.fixture(scope="module")
def region(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("private-keys") / "data", [HOME], nodes=3), settle=False)


@pytest.mark.parametrize("end", ["disabled", "stopped", "expired", "material deleted", "pending deletion"])
def test_a_key_in_constant_use_stops_signing_at_once(region, end):
    kms = clients.node(region, HOME, 1)
    key = imports.external_key(kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
    material = imports.pkcs8(rsa.generate_private_key(65537, 2048))
    expiry = {"ExpirationModel": "KEY_MATERIAL_EXPIRES", "ValidTo": imports.in_seconds(3600)}
    imports.import_material(kms, key, material, "RSA_AES_KEY_WRAP_SHA_256", **(expiry if end == "expired" else {}))
    ends = {
        "disabled": lambda: kms.disable_key(KeyId=key),
        "stopped": lambda: meridian("key", "stop", key, "--data-dir", region.data_dir),
        "expired": lambda: region.advance_clock("2h"),
        "material deleted": lambda: kms.delete_imported_key_material(KeyId=key),
        "pending deletion": lambda: kms.schedule_key_deletion(KeyId=key),
    }
    with Load(lambda *_: kms.sign(KeyId=key, **MESSAGE), workers=1, tolerate=True) as load:
        wait_until(lambda: load.calls > 2, "the key signs")
        ends[end]()
        with pytest.raises((kms.exceptions.DisabledException, kms.exceptions.KMSInvalidStateException)):
            kms.sign(KeyId=key, **MESSAGE)


@pytest.mark.slow
def test_material_that_expired_while_the_region_was_down_never_signs(binary, tmp_path, request, monkeypatch):
    monkeypatch.setenv("MERIDIAN_PRIVATE_KEY_CACHE", "false")
    cluster = Cluster(tmp_path / "data", [HOME], nodes=1)
    request.addfinalizer(cluster.end)
    cluster.up()
    kms = clients.node(cluster, HOME, 1)
    key = imports.external_key(kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
    material = imports.pkcs8(rsa.generate_private_key(65537, 2048))
    expiry = {"ExpirationModel": "KEY_MATERIAL_EXPIRES", "ValidTo": int(time.time()) + 10}
    imports.import_material(kms, key, material, "RSA_AES_KEY_WRAP_SHA_256", **expiry)
    cluster.kill(HOME)
    time.sleep(max(0, expiry["ValidTo"] + 1 - time.time()))
    with Load(lambda *_: kms.sign(KeyId=key, **MESSAGE), workers=1, tolerate=True) as load:
        cluster.start(HOME)
        cluster.wait_ready()
        with pytest.raises(kms.exceptions.KMSInvalidStateException):
            kms.sign(KeyId=key, **MESSAGE)
    assert load.calls == 0
    assert "cache of parsed private keys is off" in (cluster.data_dir / HOME / "node-1/log/node.log").read_text()


def is_in_memory(pid, secret):
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for line in pathlib.Path(f"/proc/{pid}/maps").read_text().splitlines():
            addresses, access = line.split()[:2]
            start, end = (int(it, 16) for it in addresses.split("-"))
            if access == "rw-p":
                memory.seek(start)
                # The allocator reserves a gibibyte, of which an empty node uses the beginning.
                if secret in memory.read(min(end - start, 192 << 20)):
                    return True
    return False


@pytest.mark.slow
def test_a_private_key_leaves_memory_within_seconds_or_at_once_without_the_cache(binary, tmp_path, request):
    machines, node = Machines(tmp_path / "deployment", "--region", f"{HOME}=127.0.145.30"), f"{HOME}-node-1"
    request.addfinalizer(machines.end)
    machines.start(node)
    machines.wait_ready()
    kms, private = machines.kms(node, attempts=5), rsa.generate_private_key(65537, 2048)
    key = imports.external_key(kms, KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
    imports.import_material(kms, key, imports.pkcs8(private), "RSA_AES_KEY_WRAP_SHA_256")

    def has_key():
        process = machines.running[node]
        process.send_signal(signal.SIGSTOP)
        try:
            # The signal only asks. A thread that still runs may unmap what is being read.
            os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            # As it is encoded, and as the library computes with it.
            forms = [private.private_numbers().d.to_bytes(256, order) for order in ("big", "little")]
            return any(is_in_memory(process.pid, form) for form in forms)
        finally:
            process.send_signal(signal.SIGCONT)

    wait_until(lambda: kms.sign(KeyId=key, **MESSAGE) and has_key(), "the search finds a cached key")
    wait_until(lambda: not has_key(), "the key is wiped", timeout_s=20, every_s=1)
    machines.stop(node)
    file = machines.configuration(node)
    file.write_text(f"private_key_cache = false\n{file.read_text()}")
    machines.start(node)
    machines.wait_ready()
    kms.sign(KeyId=key, **MESSAGE)
    assert not has_key() and "cache of parsed private keys is off" in machines.log(node)


@pytest.mark.full
def test_a_region_that_is_saturated_with_signing_keeps_its_leader_and_serves(region):
    nodes = [clients.node(region, HOME, number) for number in (1, 2, 3)]
    kms = nodes[0]
    signing = kms.create_key(KeySpec="RSA_4096", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    other = kms.create_key()["KeyMetadata"]["KeyId"]
    term, until, rounds = region.region(HOME)["term"], time.monotonic() + 60, 0
    with Load(lambda worker, _: nodes[worker % 3].sign(KeyId=signing, **MESSAGE), workers=48) as load:
        while time.monotonic() < until:
            kms.encrypt(KeyId=other, Plaintext=b"x")
            kms.disable_key(KeyId=other)
            kms.enable_key(KeyId=other)
            rounds += 1
    print(f"{load.calls} signatures beside {rounds} rounds of Encrypt, DisableKey and EnableKey")
    assert not load.failures, load.failures[0]
    # Far below any working machine: this tells progress from starvation, and measures no speed.
    assert load.calls > 200 and rounds > 20
    assert region.region(HOME)["term"] == term
