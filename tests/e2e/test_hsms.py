"""Root keys and key stores use whichever suitable mechanisms a token offers."""

import json
import os

import pytest

from harness import devices
from harness.clients import refused
from harness.cluster import meridian
from harness.key_stores import connect, write_secret
from harness.machines import Machines
from harness.tokens import PIN, Tokens

NODE, LABEL = "us-east-1-node-1", "device"
# SoftHSM2 accepts only SHA-1 for OAEP, which exercises the fallback from SHA-256.
OAEP = "CKM_RSA_PKCS_OAEP"


@pytest.fixture
def tokens(binary, tmp_path, monkeypatch):
    tokens = Tokens(tmp_path)
    tokens.add(LABEL)
    monkeypatch.setenv("SOFTHSM2_CONF", str(tokens.configuration))
    monkeypatch.setenv("PIN", PIN)
    return tokens


@pytest.fixture
def deploy(binary, tmp_path, request):
    def init(host):
        machines = Machines(tmp_path / "deployment", "--region", f"us-east-1={host}")
        request.addfinalizer(machines.end)
        return machines

    return init


def check(module, *flags, label=LABEL):
    return meridian("hsm", "check", "--module", module, "--label", label, "--pin-variable=PIN", *flags, check=False)


def entry(module) -> str:
    return f'[[root_key.token]]\nmodule = "{module}"\nlabel = "{LABEL}"\npin_variable = "PIN"\n'


def seal(home, entries):
    shares = ["--new-shares=2/2", "--output", home / "shares"]
    meridian("root-key", "seal", "--file", home / "root.key", "--new-tokens", entries, *shares)


def restart(machines):
    machines.kill(*machines.running)
    machines.start(NODE)
    machines.wait_ready()
    return machines.kms(NODE, attempts=5)


@pytest.mark.parametrize(
    ("device", "key_store", "root_key"),
    [
        ("cloudhsm", "supported", "CKM_CLOUDHSM_SP800_108_COUNTER_KDF"),
        ("counter-kdf", "supported", "CKM_SP800_108_COUNTER_KDF"),
        ("two-kdfs", "supported", "CKM_AES_CBC_ENCRYPT_DATA"),
        ("key-wrap", "unsupported", "CKM_AES_KEY_WRAP"),
        ("key-wrap-pad", "unsupported", "CKM_AES_KEY_WRAP_PAD"),
        ("rsa-oaep", "unsupported", OAEP),
        pytest.param("yubihsm2", "unsupported", OAEP, marks=pytest.mark.slow),
        pytest.param("nethsm", "unsupported", OAEP, marks=pytest.mark.slow),
    ],
)
def test_the_check_names_the_mechanism_and_leaves_no_key(tokens, device, key_store, root_key):
    result = check(devices.module(tokens, device), "--json")
    assert result.returncode == 0, result.stdout + result.stderr
    features = json.loads(result.stdout)["features"]
    assert (features["key-store"]["status"], features["root-key"]["status"]) == (key_store, "supported")
    assert features["root-key"]["detail"].split()[0] == root_key
    assert "Object" not in tokens.objects(LABEL)


def test_the_check_fails_unless_it_finds_a_feature_and_finishes(tokens, monkeypatch):
    results = {
        "root-key: not supported": check(devices.module(tokens, "cbc-only")),
        "key-store: not supported": check(devices.module(tokens, "key-wrap"), "--feature=key-store"),
        "has no token `other`": check(tokens.module, label="other"),
        "nothing was checked": check(tokens.home / "missing.so"),
    }
    with tokens.failing("derive", "0x30"):  # CKR_DEVICE_ERROR
        results["key-store: could not be checked"] = check(tokens.module)
    monkeypatch.setenv("PIN", "mistyped")
    results["the PIN was rejected"] = check(tokens.module)
    for text, result in results.items():
        assert result.returncode == (1 if "not supported" in text or "no token" in text else 3), text
        assert text in result.stdout + result.stderr
    assert tokens.wrong_pins() == 1


@pytest.mark.parametrize(("before", "after"), [("counter-kdf", "two-kdfs"), ("key-wrap", None)])
def test_a_root_key_still_opens_when_the_token_gains_mechanisms(tokens, tmp_path, before, after):
    home = tmp_path / "keys"
    meridian("region", "prepare", "us-east-1", "--output", home)
    entries = write_secret(home / "tokens.toml", entry(devices.module(tokens, before)))
    seal(home, entries)
    assert tokens.objects(LABEL).count("never extractable") == 1
    entries.write_text(entry(devices.module(tokens, after) if after else tokens.real))
    rotated = meridian("root-key", "rotate", "--file", home / "root.key", "--tokens", entries)
    assert "begins with root key" in rotated.stdout


def test_a_key_store_works_with_the_mechanisms_of_cloudhsm_and_is_refused_without_a_kdf(tokens, deploy):
    machines = deploy("127.0.147.1")
    for device in ("cloudhsm", "yubihsm2"):
        cluster = f'id = "cluster-the{device}"\naccount = "{machines.account()}"\ntrust_anchor = "ca.pem"'
        token = f'module = "{devices.module(tokens, device)}"\nlabel = "{LABEL}"'
        machines.configure(NODE, f"[[hsm_cluster]]\n{cluster}\n{token}")
    kms = restart(machines)

    def create(device):
        members = {"KeyStorePassword": PIN, "TrustAnchorCertificate": (machines.output / NODE / "ca.pem").read_text()}
        members |= {"CustomKeyStoreName": device, "CloudHsmClusterId": f"cluster-the{device}"}
        return kms.create_custom_key_store(**members)["CustomKeyStoreId"]

    refused(lambda: create("yubihsm2"), "CloudHsmClusterInvalidConfigurationException")
    assert "it needs CKM_AES_KEY_GEN" in machines.log(NODE)
    store = create("cloudhsm")
    assert connect(kms, store) == "CONNECTED"
    key = kms.create_key(Origin="AWS_CLOUDHSM", CustomKeyStoreId=store)["KeyMetadata"]["Arn"]
    assert key in tokens.objects(LABEL)
    plaintext = os.urandom(4096)
    ciphertext = kms.encrypt(KeyId=key, Plaintext=plaintext, EncryptionContext={"a": "b"})["CiphertextBlob"]
    kms = restart(machines)
    assert kms.decrypt(CiphertextBlob=ciphertext, EncryptionContext={"a": "b"})["Plaintext"] == plaintext
    refused(lambda: kms.decrypt(CiphertextBlob=ciphertext), "InvalidCiphertextException")


@pytest.mark.slow
def test_a_tpm_holds_the_root_key(deploy, tmp_path, monkeypatch):
    machines = deploy("127.0.147.2")
    monkeypatch.setenv("PIN", PIN)
    with devices.software_tpm(tmp_path / "tpm", LABEL) as module:
        result = check(module)
        assert f"root-key: supported, using {OAEP} with SHA-256" in result.stdout, result.stdout + result.stderr
        assert "key-store: not supported" in result.stdout
        devices.flush_tpm()
        machines.configure(NODE, entry(module))
        seal(machines.output / NODE, machines.configuration(NODE))
        kms = restart(machines)
        ciphertext = kms.encrypt(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept")["CiphertextBlob"]
        # The TPM has three slots for objects, so a node that leaked one would not start this often.
        for _ in range(4):
            assert restart(machines).decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"
        assert f"held by tokens {LABEL}" in machines.operator("region", "status", check=False).stdout
        machines.end()
