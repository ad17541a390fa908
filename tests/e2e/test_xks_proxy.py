"""Meridian as the external key store of another KMS: called as the specification says that AWS calls, then by a second
deployment while a node and a Region are lost."""

import base64
import hashlib
import http.client
import json
import os
import ssl
import time
import uuid

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from harness import settings
from harness.clients import node, refused, wait_state
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.key_stores import XKS_ID, XKS_SECRET, certificates, connect, external, external_key, write_secret
from harness.load import Load
from harness.machines import Machines
from harness.xks import SEALED, authorization, gcm_aad, text

US = [f"us-east-1-node-{number}" for number in (1, 2, 3)]
EU = "eu-west-1-node-1"
AWS = "cks.kms.us-west-2.amazonaws.com"
SERVICE = "production.xks.example"
ALICE = "arn:aws:iam::123456789012:user/Alice"
METADATA = {
    "awsPrincipalArn": ALICE,
    "kmsKeyArn": "arn:aws:kms:us-west-2:123456789012:/key/1234abcd-12ab-34cd-56ef-1234567890ab",
    "kmsOperation": "SomethingNew",
    "kmsRequestId": "4112f4d6-db54-4af4-ae30-c55a22a8dfae",
    "notInventedYet": 1,
}
ONE_WAY_KEY = "1234abcd-12ab-44cd-96ef-1234567890ab"
GCM = {"encryptionAlgorithm": "AES_GCM"}
HELLO = {"plaintext": text(b"hello"), **GCM}


@pytest.fixture(scope="module")
def machines(binary, tmp_path_factory):
    sites = ["--region", "us-east-1=127.0.82.1,127.0.82.2,127.0.82.3", "--region", "eu-west-1=127.0.82.4"]
    machines = Machines(tmp_path_factory.mktemp("proxy") / "all", *sites)
    certificates(machines.output, "localhost", AWS, "stranger.example")
    write_secret(machines.output / "credentials", f"{XKS_ID} {XKS_SECRET}\n")
    mutual = f', client_ca = "../ca.pem", client_names = ["{AWS}"]'
    tenant = f'[[xks_proxy.tenant]]\naccount = "{machines.account()}"\ncredentials = "../credentials"'
    for name, host in machines.hosts.items():
        tls = 'cert = "../localhost.pem", key = "../localhost.key"' + (mutual if name in US else "")
        machines.configure(name, f'[local]\n[xks_proxy]\nlisten = "{host}:8443"\ntls = {{ {tls} }}')
        machines.configure(name, f'{tenant}\nprefix = "/a"\nservice = "{SERVICE}"\nrequests_per_second = 100000')
        machines.configure(name, f'{tenant}\nprefix = "/slow"\nservice = "other.xks.example"\nrequests_per_second = 1')
        for usage in ("encrypt-only", "decrypt-only"):
            machines.configure(name, f'{tenant}\nprefix = "/{usage}"\nservice = "{SERVICE}"\nkey_usage.{ONE_WAY_KEY} = "{usage}"')
        machines.start(name)
    try:
        machines.settle()
        yield machines
    finally:
        machines.end()


@pytest.fixture(scope="module")
def kms(machines):
    return machines.kms(US[0], attempts=5)


@pytest.fixture(scope="module")
def policy(machines) -> str:
    owner = {"Principal": {"AWS": machines.account()}, "Action": "kms:*"}
    proxy = {"Principal": {"Service": SERVICE}, "Action": ["kms:DescribeKey", "kms:Encrypt", "kms:Decrypt"]}
    proxy["Condition"] = {"StringLike": {"kms:EncryptionContext:awsPrincipalArn": [ALICE, "*:root"]}}
    statements = [{"Effect": "Allow", "Resource": "*", **statement} for statement in (owner, proxy)]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


@pytest.fixture(scope="module")
def key(machines, kms, policy) -> str:
    key = kms.create_key(MultiRegion=True, Policy=policy)["KeyMetadata"]["KeyId"]
    kms.replicate_key(KeyId=key, ReplicaRegion="eu-west-1", Policy=policy)
    europe = machines.kms(EU, attempts=5)
    wait_until(lambda: call(machines, f"keys/{key}/encrypt", HELLO, at=EU)[0] == 200, "the replica serves")
    # The root's secret comes from the identity home, by a way of its own.
    wait_state(europe, key)
    return key


def call(machines, api: str, body=None, at=US[0], prefix="/a", method="POST", client=AWS, skew_s=0, **signing):
    """Status and body of the answer."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.load_verify_locations(machines.output / "ca.pem")
    if client:
        tls.load_cert_chain(machines.output / f"{client}.pem", machines.output / f"{client}.key")
    path = api if api.startswith("/") else f"{prefix}/kms/xks/v1/{api}"
    content = body if isinstance(body, bytes) else json.dumps({"requestMetadata": METADATA, **(body or {})}).encode()
    date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() + skew_s))
    headers = {"Host": "localhost", "X-Amz-Date": date, "Content-Type": "application/json"}
    headers["Authorization"] = authorization(f"https://localhost{path}", content, date, "us-west-2", **signing)
    connection = http.client.HTTPSConnection(machines.hosts[at], 8443, context=tls, timeout=30)
    try:
        connection.request(method, path, content, headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or "{}")
    finally:
        connection.close()


def test_health_and_metadata(machines, key):
    status, health = call(machines, "health")
    assert (status, health["xksProxyFleetSize"], health["ekmFleetDetails"][0]["healthStatus"]) == (200, 3, "ACTIVE")
    expected = {"keySpec": "AES_256", "keyUsage": ["ENCRYPT", "DECRYPT"], "keyStatus": "ENABLED"}
    assert call(machines, f"keys/{key}/metadata") == (200, expected)
    assert [call(machines, path, method="GET")[0] for path in ("/ready", "health")] == [200, 405]
    with pytest.raises(OSError):
        call(machines, "health", client="stranger.example")


def test_the_bytes_are_those_that_are_documented(machines, kms, policy):
    material, aad, plaintext = os.urandom(32), os.urandom(8192), os.urandom(4300)
    made = kms.create_key(Policy=policy, Tags=[{"TagKey": "_custom_key_material_", "TagValue": text(material)}])
    key, material_id = (made["KeyMetadata"][name] for name in ("KeyId", "CurrentKeyMaterialId"))
    request = {"plaintext": text(plaintext), "additionalAuthenticatedData": text(aad), **GCM}
    _, answer = call(machines, f"keys/{key}/encrypt", {**request, "ciphertextDataIntegrityValueAlgorithm": "SHA_256"})
    metadata, iv, ciphertext, tag = parts = [base64.b64decode(answer[name]) for name in SEALED]
    assert list(map(len, parts)) == [20, 12, 4300, 16]
    assert answer["ciphertextDataIntegrityValue"] == text(hashlib.sha256(aad + b"".join(parts)).digest())
    info = b"meridian/v1/xks-message\x01" + uuid.UUID(key).bytes + bytes.fromhex(material_id)
    message_key = HKDF(hashes.SHA512(), 32, metadata + iv, info).derive(material)
    assert AESGCM(message_key).decrypt(iv, ciphertext + tag, gcm_aad(aad, metadata)) == plaintext


def test_another_region_decrypts_after_a_rotation_and_nothing_that_was_changed(machines, kms, key):
    _, sealed = call(machines, f"keys/{key}/encrypt", {**HELLO, "additionalAuthenticatedData": text(b"aad")})
    assert set(sealed) == set(SEALED)
    sealed["additionalAuthenticatedData"] = text(b"aad")
    kms.rotate_key_on_demand(KeyId=key)
    wait_until(lambda: kms.list_key_rotations(KeyId=key)["Rotations"], "it is rotated")
    assert call(machines, f"keys/{key}/decrypt", {**sealed, **GCM}, at=EU) == (200, {"plaintext": text(b"hello")})
    for name, value in sealed.items():
        data = base64.b64decode(value)
        for changed in (data[:-1], data[:-1] + bytes([data[-1] ^ 1])):
            status, error = call(machines, f"keys/{key}/decrypt", {**sealed, **GCM, name: text(changed)})
            assert (status, error["errorName"]) == (400, "InvalidCiphertextException"), name


def test_the_table_of_errors(machines, kms, key, policy):
    new = lambda **members: kms.create_key(**members)["KeyMetadata"]["KeyId"]  # noqa: E731
    disabled, mac = new(Policy=policy), new(Policy=policy, KeySpec="HMAC_256", KeyUsage="GENERATE_VERIFY_MAC")
    kms.disable_key(KeyId=disabled)
    assert call(machines, f"keys/{disabled}/metadata")[1]["keyStatus"] == "DISABLED"
    encrypt = lambda key=key, body=HELLO, **how: call(machines, f"keys/{key}/encrypt", body, **how)  # noqa: E731
    mallory = {"requestMetadata": {**METADATA, "awsPrincipalArn": ALICE + "2"}}
    malformed = [b"{", b"[" * 9999, GCM, {**HELLO, "plaintext": "a-_="}, {**HELLO, "encryptionAlgorithm": "AES_CBC"}]
    unsigned = [{"skew_s": 400}, {"skew_s": -400}, {"service": "kms"}, {"credential": (XKS_ID, "x" * 43)}]
    table = {
        (400, "Validation"): [encrypt(body=body) for body in malformed],
        (400, "InvalidState"): [encrypt(disabled)],
        (400, "InvalidKeyUsage"): [encrypt(mac)],
        (401, "AuthenticationFailed"): [encrypt(**how) for how in unsigned],
        (403, "AccessDenied"): [encrypt(new()), encrypt(body={**HELLO, **mallory}), encrypt(prefix="/slow")],
        (404, "KeyNotFound"): [encrypt(uuid.uuid4()), encrypt("no.key")],
        (404, "InvalidUriPath"): [encrypt(prefix="/b", service="kms"), call(machines, "keys")],
        (429, "Throttling"): [max((encrypt(prefix="/slow") for _ in range(8)), key=lambda answer: answer[0])],
        (501, "UnsupportedOperation"): [encrypt(body={**HELLO, "plaintext": text(bytes(4301))})],
    }
    for (status, name), answers in table.items():
        assert {(got, body.get("errorName")) for got, body in answers} == {(status, f"{name}Exception")}


def test_a_signature_authenticates_without_mutual_tls(machines):
    assert call(machines, "health", at=EU, client=None)[0] == 200
    assert call(machines, "health", at=EU, client=None, credential=(XKS_ID, "x" * 43))[0] == 401


def test_a_key_may_be_limited_to_one_operation(machines, kms, key, policy):
    kms.create_key(Policy=policy, Tags=[{"TagKey": "_custom_id_", "TagValue": ONE_WAY_KEY}])
    path = f"keys/{ONE_WAY_KEY}"
    sealed = call(machines, f"{path}/encrypt", HELLO, prefix="/encrypt-only")[1] | GCM
    assert call(machines, f"{path}/decrypt", sealed, prefix="/decrypt-only") == (200, {"plaintext": text(b"hello")})
    for allowed, forbidden, body in [("encrypt", "decrypt", sealed), ("decrypt", "encrypt", HELLO)]:
        prefix = f"/{allowed}-only"
        assert call(machines, f"{path}/metadata", prefix=prefix)[1]["keyUsage"] == [allowed.upper()]
        status, error = call(machines, f"{path}/{forbidden}", body, prefix=prefix)
        assert (status, error["errorName"]) == (400, "InvalidKeyUsageException")
        assert call(machines, f"keys/{ONE_WAY_KEY.upper()}/{forbidden}", body, prefix=prefix)[0] != 200
    assert call(machines, f"keys/{key}/encrypt", HELLO, prefix="/decrypt-only")[0] == 200


def test_credentials_are_replaced_without_a_restart(machines):
    file, second = machines.output / "credentials", ("B" * 20, "b" * 43)
    before = file.read_text()
    for content, status in [(before + " ".join(second), 200), (before, 401)]:
        file.write_text(content)
        wait_until(lambda status=status: call(machines, "health", credential=second)[0] == status, "it is taken up")
        assert call(machines, "health")[0] == 200


def test_who_used_the_key_is_the_principal_of_aws(machines, key):
    assert "user/Alice" in machines.operator("audit", "who", key).stdout
    assert METADATA["kmsRequestId"] in (machines.output / EU / "data/audit/audit-1.jsonl").read_text()


@pytest.fixture
def second(machines, tmp_path, monkeypatch):
    """Another deployment. In a short run, beside compilers, its proxy has more time than AWS allows."""
    addresses = json.dumps([f"{machines.hosts[name]}:8443" for name in [*US, EU]])
    entry = f'uri = "https://localhost"\naddresses = {addresses}\nca = "ca.pem"\ncert = "{AWS}.pem"\nkey = "{AWS}.key"'
    (machines.output / "stores.toml").write_text(f"[[xks_endpoint]]\n{entry}\ntimeout_ms = {250 if settings.FULL else 3000}")
    monkeypatch.setenv("MERIDIAN_KEY_STORES", str(machines.output / "stores.toml"))
    yield from serve(Cluster(tmp_path / "data", ("us-west-2",), nodes=1))


def test_a_second_deployment_goes_on_when_a_node_and_a_region_are_lost(machines, key, second):
    user = node(second, "us-west-2", 1)
    store = user.create_custom_key_store(**external("first", prefix="/a"))["CustomKeyStoreId"]
    assert connect(user, store) == "CONNECTED"
    own = external_key(user, store, key)["KeyId"]
    first = user.encrypt(KeyId=own, Plaintext=b"first")["CiphertextBlob"]

    def work(_, number: int) -> float:
        began = time.monotonic()
        if number % 2:
            user.encrypt(KeyId=own, Plaintext=b"a")
        else:
            assert user.decrypt(CiphertextBlob=first)["Plaintext"] == b"first"
        return (time.monotonic() - began) * 1000

    def phase(name: str, *lost: str):
        with Load(work, workers=2) as load:
            wait_until(lambda: load.calls + load.failed, "calls are under way")
            machines.kill(*lost)
            time.sleep(settings.rounds("xks_seconds", 1, 10))
        times = sorted(load.noted)
        p50, p99 = times[len(times) // 2], times[len(times) * 99 // 100]
        print(f"{name}: {load.calls} calls, {load.failed} failed, p50 {p50:.1f}, p99 {p99:.1f}, max {times[-1]:.0f} ms")
        assert not load.failures, load.failures[:3]

    phase("all nodes")
    phase("the node in use is lost", US[0])
    # A call that met the election may have moved on to the other Region; a new process begins in the first.
    second.kill("us-west-2")
    second.start("us-west-2")
    second.wait_ready()
    phase("its Region is lost", *US[1:])
    machines.kms(EU).disable_key(KeyId=key)
    refused(lambda: user.decrypt(CiphertextBlob=first), "KMSInvalidStateException")
