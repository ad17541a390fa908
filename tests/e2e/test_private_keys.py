"""The cache of parsed private keys, and the threads of RSA operations."""

import time

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from harness import clients, imports, settings
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.load import Load

HOME = settings.REGIONS[0]
MESSAGE = {"Message": b"x", "SigningAlgorithm": "RSASSA_PSS_SHA_256"}


@pytest.fixture(scope="module")
def region(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("private-keys") / "data", [HOME]))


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
    assert load.calls and region.region(HOME)["term"] == term
