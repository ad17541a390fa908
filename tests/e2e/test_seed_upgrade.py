"""A key without a seed record is compared with its entry. Releases 35d5bb8f and 01c2dc39 wrote no records."""

import base64
import json
import uuid

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from harness import clients, settings
from harness.cluster import Cluster, wait_until
from harness.emulator_projects import make_records_legacy

HOME = settings.REGIONS[0]
AES, MAC = (str(uuid.UUID(int=n)) for n in (1, 2))
ONE, TWO = (base64.b64encode(bytes([n]) * 32).decode() for n in (1, 2))
STATEMENT = {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "kms:*", "Resource": "*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [STATEMENT]})


def private_key():
    key = ec.generate_private_key(ec.SECP256R1())
    return base64.b64encode(key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())).decode()


PAIR = private_key()
SEED = f"""
[[key]]
id = "{AES}"
aliases = ["alias/aes"]
material = "{ONE}"
description = "invoices"
policy = '{POLICY}'
tags = {{ team = "ledger" }}

[[key]]
id = "{MAC}"
spec = "HMAC_256"
usage = "GENERATE_VERIFY_MAC"
material = "{TWO}"

[[key]]
aliases = ["alias/ecc"]
spec = "ECC_NIST_P256"
usage = "SIGN_VERIFY"
material = "{PAIR}"
"""


@pytest.fixture
def cluster(binary, tmp_path):
    cluster = Cluster(tmp_path / "data")
    try:
        assert start(cluster, SEED).returncode == 0
        yield cluster
    finally:
        cluster.end()


def start(cluster, text, keeps_records=False):
    cluster.down()
    for record in [] if keeps_records else cluster.data_dir.glob("aws/seed-*.json"):
        record.unlink()
    seed = cluster.data_dir.with_name("seed.toml")
    seed.write_text(text)
    done = cluster.local("up", "--detach", "--regions", HOME, "--nodes", 1, "--seed", seed, check=False)
    if done.returncode == 0:
        cluster.status()
    return done


def test_an_unchanged_seed_opens_keys_that_have_no_records(cluster):
    kms = clients.gateway(cluster, HOME)
    blob, keys = kms.encrypt(KeyId=AES, Plaintext=b"x")["CiphertextBlob"], kms.list_keys()["Keys"]
    kms.rotate_key_on_demand(KeyId=AES)
    wait_until(lambda: kms.list_key_rotations(KeyId=AES)["Rotations"], "the key is rotated")
    done = start(cluster, SEED)
    assert done.returncode == 0 and "warning" not in done.stderr, done.stderr
    kms = clients.gateway(cluster, HOME)
    assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == b"x" and kms.list_keys()["Keys"] == keys


def test_a_setting_that_differs_or_cannot_be_checked_ends_the_start_and_stays(cluster):
    kms = clients.gateway(cluster, HOME)
    kms.untag_resource(KeyId=AES, TagKeys=["team"])
    kms.update_key_description(KeyId=AES, Description="orders")
    kms.put_key_policy(KeyId=AES, Policy=POLICY.replace('"Effect"', '"Sid": "own", "Effect"'))
    kms.disable_key(KeyId=MAC)
    seed = SEED
    for cause, line in [(f"`{it}`", it) for it in ("description", "policy", "tags")] + [("DisabledException", TWO)]:
        done = start(cluster, seed)
        assert done.returncode and cause in done.stderr, done.stderr
        seed = "\n".join(it for it in seed.splitlines() if line not in it)
    assert start(cluster, seed).returncode == 0
    assert clients.gateway(cluster, HOME).describe_key(KeyId=AES)["KeyMetadata"]["Description"] == "orders"


def test_a_record_without_aliases_excuses_no_refusal(cluster):
    make_records_legacy(cluster.data_dir)
    done = start(cluster, SEED.replace("alias/aes", "alias/aws/s3"), keeps_records=True)
    assert done.returncode and "NotAuthorizedException" in done.stderr, done.stderr
    assert start(cluster, SEED, keeps_records=True).returncode == 0


def test_a_key_that_differs_from_its_entry_ends_the_start(cluster):
    for field, old, new in (
        ("material", ONE, TWO),
        ("material", TWO, ONE),
        ("material", PAIR, private_key()),
        ("usage", "SIGN_VERIFY", "KEY_AGREEMENT"),
    ):
        done = start(cluster, SEED.replace(old, new))
        assert done.returncode and f"`{field}` has changed" in done.stderr, done.stderr
