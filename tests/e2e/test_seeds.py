"""A local cluster takes the keys that were written for LocalStack or local-kms, and adds Regions on demand."""

import base64
import hmac
import json
import uuid

import pytest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from harness import clients, settings
from harness.cluster import Cluster
from harness.fixtures import serve
from harness.production import Production

HOME = settings.REGIONS[0]
AES, IMPORTED, PENDING, MAC, RSA, ECC = (str(uuid.UUID(int=n)) for n in range(1, 7))
MRK = "mrk-" + "ab" * 16
DIGITS = "01" * 32


def private(key, encoding=Encoding.PEM, form=PrivateFormat.TraditionalOpenSSL):
    return key.private_bytes(encoding, form, NoEncryption())


def public(key):
    return key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def material(value):
    return [{"TagKey": "_custom_key_material_", "TagValue": value}]


@pytest.fixture(scope="module")
def pairs():
    curves = {
        "NIST_P256": ec.SECP256R1,
        "NIST_P384": ec.SECP384R1,
        "NIST_P521": ec.SECP521R1,
        "SECG_P256K1": ec.SECP256K1,
    }
    keys = {f"ECC_{name}": ec.generate_private_key(curve()) for name, curve in curves.items()}
    return keys | {f"RSA_{bits}": rsa.generate_private_key(65537, bits) for bits in (2048, 4096)}


@pytest.fixture(scope="module")
def seeded(binary, pairs, tmp_path_factory):
    seed = tmp_path_factory.mktemp("seeds") / "seed.yaml"
    block = private(pairs["ECC_SECG_P256K1"]).decode().replace("\n", "\n" + " " * 10)
    text = f"""
Keys:
  Symmetric:
    Aes:
      - Metadata: {{KeyId: {AES}, Description: invoices}}
        NextKeyRotation: 2019-09-12T15:19:21+00:00
        BackingKeys: [{"ff" * 32}, {DIGITS}]
      - {{Metadata: {{KeyId: {IMPORTED}, Origin: EXTERNAL}}, BackingKeys: [{DIGITS}]}}
      - {{Metadata: {{KeyId: {PENDING}, Origin: EXTERNAL}}}}
      - {{Metadata: {{KeyId: {MRK}}}, BackingKeys: [{DIGITS}]}}
    Hmac:
      - {{Metadata: {{KeyId: {MAC}, KeySpec: HMAC_256}}, BackingKeys: [{DIGITS}]}}
  Asymmetric:
    Rsa:
      - Metadata: {{KeyId: {RSA}, KeyUsage: ENCRYPT_DECRYPT}}
        PrivateKeyPem: {json.dumps(private(pairs["RSA_4096"], form=PrivateFormat.PKCS8).decode())}
    Ecc:
      - Metadata: {{KeyId: {ECC}, KeyUsage: SIGN_VERIFY}}
        PrivateKeyPem: |
          {block}
Aliases: [{{AliasName: alias/invoices, TargetKeyId: {AES}}}]
"""
    seed.write_text(text, encoding="utf-8-sig", newline="\r\n")
    cluster = Cluster(seed.with_name("data"))
    cluster.up = lambda: Cluster.up(cluster, "--seed", seed, "--add-regions")
    yield from serve(cluster)


def test_a_seed_of_local_kms_gives_its_keys(seeded, pairs):
    kms = clients.gateway(seeded, HOME)
    assert kms.encrypt(KeyId="alias/invoices", Plaintext=b"x")["KeyId"].endswith(AES)
    assert kms.get_key_rotation_status(KeyId=AES)["KeyRotationEnabled"]
    for key, state in ((IMPORTED, "Enabled"), (PENDING, "PendingImport")):
        found = kms.describe_key(KeyId=key)["KeyMetadata"]
        assert (found["Origin"], found["KeyState"]) == ("EXTERNAL", state)
    mac = kms.generate_mac(KeyId=MAC, Message=b"x", MacAlgorithm="HMAC_SHA_256")["Mac"]
    assert mac == hmac.digest(bytes.fromhex(DIGITS), b"x", "sha256")
    for key, spec in ((RSA, "RSA_4096"), (ECC, "ECC_SECG_P256K1")):
        assert kms.get_public_key(KeyId=key)["PublicKey"] == public(pairs[spec])


def test_fixed_material_has_any_usual_format_and_is_never_shown(seeded, pairs):
    kms, secrets, shown = clients.gateway(seeded, HOME), [], ""

    def create(spec, value):
        return kms.create_key(KeySpec=spec, KeyUsage="SIGN_VERIFY", Tags=material(value))["KeyMetadata"]["KeyId"]

    for spec, pair in pairs.items():
        for form in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL):
            der, pem = (private(pair, it, form) for it in (Encoding.DER, Encoding.PEM))
            for value in map(bytes.decode, (base64.b64encode(der), base64.encodebytes(pem), pem)):
                key = create(spec, value)
                assert kms.get_public_key(KeyId=key)["PublicKey"] == public(pair)
                secrets.append(value[100:124])
            assert kms.list_resource_tags(KeyId=key)["Tags"] == []
            for other in pairs.keys() - {spec}:
                shown += str(clients.refused(lambda a=(other, value): create(*a), "ValidationException"))
    assert "SEC1" in shown and "PKCS#1" in shown
    shown += "".join(it.read_text() for it in (*seeded.log_files(), *seeded.data_dir.rglob("*.jsonl")))
    assert key in shown and not any(it in shown for it in secrets)


def test_regions_come_on_demand_and_accept_a_chosen_multi_region_id(seeded):
    kms = clients.gateway(seeded, HOME)
    blob = kms.encrypt(KeyId=MRK, Plaintext=b"x")["CiphertextBlob"]
    for region in ("us-west-1", "eu-west-2"):
        kms.replicate_key(KeyId=MRK, ReplicaRegion=region)
        there = clients.gateway(seeded, region)
        clients.wait_state(there, MRK)
        assert there.decrypt(CiphertextBlob=blob)["Plaintext"] == b"x"
    tags = [{"TagKey": "_custom_id_", "TagValue": "mrk-" + "cd" * 16}]
    refusal = clients.refused(lambda: there.create_key(MultiRegion=True, Tags=tags), "ValidationException")
    assert f"identity home ({HOME})" in str(refusal)


def test_a_deployment_limits_the_tag_like_any_other(tmp_path):
    with Production(tmp_path, {HOME: 1}, scheduled_backups=False) as site:
        refusal = clients.refused(lambda: site.kms(HOME).create_key(Tags=material("A" * 260)), "ValidationException")
        assert "less than or equal to 256" in str(refusal)


def test_a_deployment_has_none_of_the_emulators_habits(tmp_path):
    with Production(tmp_path, {HOME: 1}, scheduled_backups=False) as site:
        kms = site.kms(HOME)
        key = kms.create_key(Tags=[{"TagKey": "_custom_id_", "TagValue": "orders"}])["KeyMetadata"]["KeyId"]
        clients.refused(lambda: kms.describe_key(KeyId="orders"), "NotFoundException")
        clients.refused(lambda: kms.describe_key(KeyId=key.upper()), "NotFoundException")

        def changed(change):
            client = site.kms(HOME)
            client.meta.events.register("before-sign", change)
            try:
                with pytest.raises(ClientError) as refusal:
                    client.describe_key(KeyId=key)
            finally:
                client.meta.events.unregister("before-sign", change)
            return refusal.value.response["ResponseMetadata"]["HTTPStatusCode"]

        assert changed(lambda request, **_: setattr(request, "url", request.url + "kms")) == 404
        for key_id in ("dummy", "test", "000000000000", "meridian-data-check"):
            signing = {"request_credentials": Credentials(key_id, "test")}
            assert changed(lambda request, it=signing, **_: request.context.update(signing=it)) == 400
