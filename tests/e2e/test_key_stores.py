"""Custom key stores: in SoftHSM2, and behind a proxy that shares no code with Meridian. The tests go on from each other."""

import base64
import concurrent.futures
import json
import os
import pathlib
import subprocess
import sys

import botocore
import pytest
from botocore.config import Config
from harness import audit, settings, terraform
from harness.clients import CREDENTIALS, STANDARD, client, gateway, key_state, node, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views
from harness.key_stores import XKS_SECRET, certificates, connect, disconnect, external, external_key, settled
from harness.tokens import PIN, Tokens
from harness.xks import Proxy

REGION = "us-east-1"
CLUSTER, SPARE = "cluster-aaaaaaaaaaa", "cluster-bbbbbbbbbbb"
SERVICE = "com.amazonaws.vpce.us-east-1.vpce-svc-0a1b2c"
INVALID_STORE = "CustomKeyStoreInvalidStateException"
INVALID_KEY = "KMSInvalidStateException"


@pytest.fixture(scope="module")
def tokens(tmp_path_factory):
    tokens = Tokens(tmp_path_factory.mktemp("tokens"))
    tokens.add(CLUSTER)
    tokens.add(SPARE)
    certificates(tokens.home, "localhost", "private.example", "client.example")
    return tokens


@pytest.fixture(scope="module")
def proxy(tokens):
    with Proxy(tokens.home) as proxy:
        yield proxy
        proxy.shutdown()


@pytest.fixture(scope="module")
def cluster(binary, tokens, proxy, tmp_path_factory):
    token = f'account = "{settings.ACCOUNT}"\nmodule = "faulty.so"\ntrust_anchor = "ca.pem"'
    way = f'addresses = ["127.0.0.1:{proxy.server_port}"]\nca = "ca.pem"\ntimeout_ms = 2000'
    way += '\ncert = "client.example.pem"\nkey = "client.example.key"'
    entries = [f'[[hsm_cluster]]\nid = "{name}"\nlabel = "{name}"\n{token}' for name in (CLUSTER, SPARE)]
    entries += [f'[[xks_endpoint]]\nuri = "https://localhost"\naccounts = ["{settings.ACCOUNT}"]\n{way}']
    entries += [f'[[xks_endpoint]]\nuri = "https://private.example"\n{way}\nvpc_endpoint_service = "{SERVICE}"']
    (tokens.home / "stores.toml").write_text("\n".join(entries))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SOFTHSM2_CONF", str(tokens.configuration))
        patch.setenv("MERIDIAN_KEY_STORES", str(tokens.home / "stores.toml"))
        yield from serve(Cluster(tmp_path_factory.mktemp("stores") / "data", (REGION,), nodes=3))


@pytest.fixture(scope="module")
def kms(cluster):
    return gateway(cluster, REGION)


def aws(cluster, *words) -> str:
    command = [pathlib.Path(sys.executable).with_name("aws"), "kms", *words, "--output", "text"]
    return subprocess.check_output(command, env=cluster.env(), text=True, timeout=60).strip()


@pytest.fixture(scope="module")
def hsm(cluster, kms, tokens) -> str:
    members = ["--cloud-hsm-cluster-id", CLUSTER, "--key-store-password", PIN]
    members += ["--trust-anchor-certificate", f"file://{tokens.home}/ca.pem"]
    store = aws(cluster, "create-custom-key-store", "--custom-key-store-name", "hsm", *members)
    aws(cluster, "connect-custom-key-store", "--custom-key-store-id", store)
    assert settled(kms, store) == "CONNECTED"
    return store


@pytest.fixture(scope="module")
def xks(kms) -> str:
    store = kms.create_custom_key_store(**external("xks"))["CustomKeyStoreId"]
    assert connect(kms, store) == "CONNECTED"
    return store


@pytest.fixture(scope="module")
def keys(cluster, kms, hsm, xks) -> dict:
    create = ["create-key", "--origin", "AWS_CLOUDHSM", "--custom-key-store-id", hsm, "--query", "KeyMetadata.Arn"]
    return {"hsm": aws(cluster, *create), "xks": external_key(kms, xks, "key-1")["Arn"]}


def test_the_key_is_in_the_token_and_another_node_decrypts(cluster, tokens, keys):
    blob = aws(cluster, "encrypt", "--key-id", keys["hsm"], "--plaintext", "hello", "--query", "CiphertextBlob")
    listed = tokens.objects(CLUSTER)
    assert keys["hsm"] in listed and "never extractable" in listed and listed.count("Secret Key Object") == 1
    for number in (1, 2, 3):
        other = node(cluster, REGION, number, retries=STANDARD)
        assert other.decrypt(CiphertextBlob=base64.b64decode(blob))["Plaintext"] == b"hello"


@pytest.mark.parametrize(("kind", "corrupted"), [("hsm", "InvalidCiphertextException"), ("xks", INVALID_KEY)])
def test_cryptography(cluster, kms, keys, kind, corrupted):
    key, context, text = keys[kind], {"a": "b" * 8000}, os.urandom(4096)
    sealed = kms.encrypt(KeyId=key, Plaintext=text, EncryptionContext=context)["CiphertextBlob"]
    refused(lambda: kms.decrypt(CiphertextBlob=sealed), corrupted)
    for damaged in [sealed[:19], sealed[:70], *(sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in (19, 25, 55, 99))]:
        refused(lambda blob=damaged: kms.decrypt(CiphertextBlob=blob, EncryptionContext=context), corrupted)
    for to in [*keys.values(), kms.create_key()["KeyMetadata"]["Arn"]]:
        moved = kms.re_encrypt(CiphertextBlob=sealed, SourceEncryptionContext=context, DestinationKeyId=to)
        assert kms.decrypt(CiphertextBlob=moved["CiphertextBlob"], KeyId=to)["Plaintext"] == text
    made = kms.generate_data_key(KeyId=key, KeySpec="AES_256")
    assert kms.decrypt(CiphertextBlob=made["CiphertextBlob"])["Plaintext"] == made["Plaintext"]
    closed = kms.generate_data_key_without_plaintext(KeyId=key, NumberOfBytes=9)
    assert len(kms.decrypt(CiphertextBlob=closed["CiphertextBlob"])["Plaintext"]) == 9
    shown = kms.describe_key(KeyId=key)["KeyMetadata"]
    assert "KeyMaterialId" not in made and "CurrentKeyMaterialId" not in shown
    assert shown.get("CloudHsmClusterId", shown.get("XksKeyConfiguration")) == {"hsm": CLUSTER, "xks": {"Id": "key-1"}}[kind]
    (record,) = audit.by_request(cluster)[made["ResponseMetadata"]["RequestId"]]
    assert record["additionalEventData"]["customKeyStoreId"] == shown["CustomKeyStoreId"]


def test_what_aws_refuses_for_such_keys(kms, keys, hsm, xks):
    unsupported = "UnsupportedOperationException"
    wrapping = {"WrappingAlgorithm": "RSAES_OAEP_SHA_256", "WrappingKeySpec": "RSA_2048"}
    plain = [kms.enable_key_rotation, kms.disable_key_rotation, kms.get_key_rotation_status, kms.rotate_key_on_demand]
    plain += [kms.list_key_rotations, kms.delete_imported_key_material]
    for key in keys.values():
        for call in plain:
            refused(lambda: call(KeyId=key), unsupported)
        refused(lambda: kms.get_parameters_for_import(KeyId=key, **wrapping), unsupported)
        refused(lambda: kms.generate_data_key_pair(KeyId=key, KeyPairSpec="ECC_NIST_P256"), unsupported)
    for more in ({"MultiRegion": True}, {"KeySpec": "RSA_2048", "KeyUsage": "SIGN_VERIFY"}):
        refused(lambda: kms.create_key(Origin="AWS_CLOUDHSM", CustomKeyStoreId=hsm, **more), unsupported)
    refused(lambda: kms.create_key(CustomKeyStoreId=hsm), "ValidationException")
    refused(lambda: kms.generate_random(NumberOfBytes=8, CustomKeyStoreId=xks), unsupported)
    assert len(kms.generate_random(NumberOfBytes=1024, CustomKeyStoreId=hsm)["Plaintext"]) == 1024
    refused(lambda: external_key(kms, xks, "key-1"), "XksKeyAlreadyInUseException")
    refused(lambda: external_key(kms, xks, "disabled"), "XksKeyInvalidConfigurationException")
    for name in ("absent", ".."):
        refused(lambda: external_key(kms, xks, name), "XksKeyNotFoundException")


def test_stores_that_cannot_be_made(cluster, kms, tokens, hsm, xks):
    anchor = (tokens.home / "ca.pem").read_text()
    good = {"CustomKeyStoreName": "n", "CloudHsmClusterId": SPARE, "KeyStorePassword": PIN, "TrustAnchorCertificate": anchor}
    private = {"XksProxyConnectivity": "VPC_ENDPOINT_SERVICE", "XksProxyVpcEndpointServiceName": SERVICE}
    for members, code in [
        ({**good, "CustomKeyStoreName": "hsm"}, "CustomKeyStoreNameInUse"),
        ({**good, "CloudHsmClusterId": CLUSTER}, "CloudHsmClusterInUse"),
        ({**good, "TrustAnchorCertificate": (tokens.home / "localhost.pem").read_text()}, "IncorrectTrustAnchor"),
        (external("n"), "XksProxyUriInUse"),
        (external("n", "https://127.0.0.1"), "XksProxyUriUnreachable"),
        (external("n", prefix="/wrong"), "XksProxyInvalidConfiguration"),
        (external("n", secret="x" * 43), "XksProxyIncorrectAuthenticationCredential"),
        ({**external("n"), **private}, "XksProxyVpcEndpointServiceInvalidConfiguration"),
    ]:
        refused(lambda: kms.create_custom_key_store(**members), f"{code}Exception")
    with tokens.without(SPARE):
        refused(lambda: kms.create_custom_key_store(**good), "CloudHsmClusterNotActiveException")
    stranger = client("kms", cluster.gateway(), REGION, {**CREDENTIALS, "aws_access_key_id": "222222222222"}, Config())
    refused(lambda: stranger.create_custom_key_store(**good), "CloudHsmClusterNotFoundException")
    refused(lambda: stranger.create_custom_key_store(**external("n")), "XksProxyUriUnreachableException")
    refused(lambda: stranger.disconnect_custom_key_store(CustomKeyStoreId=hsm), "CustomKeyStoreNotFoundException")
    pages = kms.get_paginator("describe_custom_key_stores").paginate(PaginationConfig={"PageSize": 1})
    assert [page["CustomKeyStores"][0]["CustomKeyStoreId"] for page in pages] == sorted([hsm, xks])


def test_keys_of_a_disconnected_store_are_unavailable(kms, hsm, keys):
    key = keys["hsm"]
    refused(lambda: kms.update_custom_key_store(CustomKeyStoreId=hsm, KeyStorePassword=PIN), INVALID_STORE)
    refused(lambda: kms.delete_custom_key_store(CustomKeyStoreId=hsm), INVALID_STORE)
    disconnect(kms, hsm)
    refused(lambda: kms.encrypt(KeyId=key, Plaintext=b"a"), INVALID_KEY)
    refused(lambda: kms.create_key(Origin="AWS_CLOUDHSM", CustomKeyStoreId=hsm), INVALID_STORE)
    refused(lambda: kms.disconnect_custom_key_store(CustomKeyStoreId=hsm), INVALID_STORE)
    refused(lambda: kms.delete_custom_key_store(CustomKeyStoreId=hsm), "CustomKeyStoreHasCMKsException")
    kms.disable_key(KeyId=key)
    assert key_state(kms, key) == "Unavailable"
    assert connect(kms, hsm) == "CONNECTED" and key_state(kms, key) == "Disabled"
    kms.enable_key(KeyId=key)


def test_a_refused_pin_is_not_sent_again_and_locks_nobody(kms, tokens, hsm):
    disconnect(kms, hsm)
    kms.update_custom_key_store(CustomKeyStoreId=hsm, KeyStorePassword="mistyped")
    # Each asks three nodes: six tries would lock the user.
    assert [connect(kms, hsm) for _ in range(2)] == ["INVALID_CREDENTIALS"] * 2
    refused(lambda: kms.connect_custom_key_store(CustomKeyStoreId=hsm), INVALID_STORE)
    disconnect(kms, hsm)
    kms.update_custom_key_store(CustomKeyStoreId=hsm, KeyStorePassword=PIN)
    assert connect(kms, hsm) == "CONNECTED" and tokens.wrong_pins() == 1


def test_connection_errors_of_a_cluster(kms, tokens, hsm):
    answers = {"0xa4": "USER_LOCKED_OUT", "0x102": "USER_NOT_FOUND", "0x104": "USER_LOGGED_IN"}
    answers |= {"0x30": "NETWORK_ERRORS", "0x5": "INTERNAL_ERROR"}
    for answer, code in answers.items():
        with tokens.failing("login", answer):
            assert connect(kms, hsm) == code
    with tokens.without(CLUSTER):
        assert connect(kms, hsm) == "INSUFFICIENT_CLOUDHSM_HSMS"
    assert connect(kms, hsm) == "CONNECTED"


def test_a_module_that_crashes_or_hangs_stops_no_other_call(cluster, kms, tokens, keys):
    encrypt = lambda key: kms.encrypt(KeyId=key, Plaintext=b"a")  # noqa: E731
    session_closed = "0xb0"
    for how in ("crash", session_closed):
        with tokens.failing("derive", how) as pending:
            encrypt(keys["hsm"])
            assert not pending.exists()
    plain = kms.create_key()["KeyMetadata"]["KeyId"]
    direct = node(cluster, REGION, 1, retries=STANDARD, read_timeout_s=60)
    with tokens.failing("derive", "hang"), concurrent.futures.ThreadPoolExecutor(12) as pool:
        hung = lambda: direct.encrypt(KeyId=keys["hsm"], Plaintext=b"a")  # noqa: E731
        waiting = [pool.submit(refused, hung, INVALID_KEY) for _ in range(12)]
        for key in (plain, keys["xks"]):
            direct.encrypt(KeyId=key, Plaintext=b"a")
        assert not all(call.done() for call in waiting)
        assert all("no node can communicate" in str(call.result()) for call in waiting)
    encrypt(keys["hsm"])


def test_a_proxy_sees_who_calls_and_no_plaintext(kms, proxy, keys):
    answer = kms.encrypt(KeyId=keys["xks"], Plaintext=b"not for the proxy")
    seen = next(body for body in reversed(proxy.seen) if "plaintext" in body)
    assert seen["requestMetadata"] == {
        "kmsRequestId": answer["ResponseMetadata"]["RequestId"],
        "kmsOperation": "Encrypt",
        "awsPrincipalArn": f"arn:aws:iam::{settings.ACCOUNT}:root",
        "kmsKeyArn": keys["xks"],
    }
    inner = base64.b64decode(seen["plaintext"])
    assert b"not for the proxy" not in inner
    refused(lambda: kms.decrypt(CiphertextBlob=inner), "InvalidCiphertextException")
    for fault in ("damage", "endless", "AccessDeniedException"):
        with proxy.failing(fault):
            assert "for the operator" not in str(refused(lambda: kms.encrypt(KeyId=keys["xks"], Plaintext=b"a"), INVALID_KEY))


def test_connection_errors_of_a_proxy(kms, proxy, xks):
    for fault, code in {
        "AuthenticationFailedException": "INVALID_CREDENTIALS",
        "AccessDeniedException": "XKS_PROXY_ACCESS_DENIED",
        "InvalidUriPathException": "XKS_PROXY_INVALID_CONFIGURATION",
        "endless": "XKS_PROXY_INVALID_RESPONSE",
        "certificate": "XKS_PROXY_INVALID_TLS_CONFIGURATION",
        "unavailable": "XKS_PROXY_NOT_REACHABLE",
        "silence": "XKS_PROXY_TIMED_OUT",
    }.items():
        with proxy.failing(fault):
            assert connect(kms, xks) == code
    assert connect(kms, xks) == "CONNECTED"


@pytest.mark.full
def test_terraform_plans_nothing_after_apply(cluster, tokens, tmp_path):
    run = terraform.in_folder(tmp_path, cluster.env())
    in_token = {"custom_key_store_name": "a", "cloud_hsm_cluster_id": SPARE, "key_store_password": PIN}
    in_token["trust_anchor_certificate"] = (tokens.home / "ca.pem").read_text()
    members = external("b", prefix="/terraform")
    credential = members.pop("XksProxyAuthenticationCredential")
    snake = lambda members: {botocore.xform_name(name): value for name, value in members.items()}  # noqa: E731
    stores = {"a": in_token, "b": {**snake(members), "xks_proxy_authentication_credential": snake(credential)}}
    provider = {"region": REGION, "skip_metadata_api_check": True}
    provider["endpoints"] = dict.fromkeys(("kms", "sts", "iam"), cluster.gateway())
    text = {"provider": {"aws": provider}, "resource": {"aws_kms_custom_key_store": stores}}
    (tmp_path / "main.tf.json").write_text(json.dumps(text))
    run("apply", "-auto-approve")
    run("plan", "-detailed-exitcode")
    run("destroy", "-auto-approve")


def test_a_deleted_key_leaves_the_token_and_secrets_follow_the_domain_key(cluster, kms, tokens, hsm, keys):
    meridian("domain-key", "rotate", "--data-dir", cluster.data_dir)
    kms.schedule_key_deletion(KeyId=keys["hsm"], PendingWindowInDays=7)
    disconnect(kms, hsm)
    cluster.advance_clock("8d")
    wait_until(lambda: len(views(cluster)[REGION]["domain_keys"]) == 1, "the earlier domain key is gone")
    assert key_state(kms, keys["hsm"]) == "absent" and keys["hsm"] in tokens.objects(CLUSTER)
    assert connect(kms, hsm) == "CONNECTED"
    wait_until(lambda: keys["hsm"] not in tokens.objects(CLUSTER), "the token destroys it")
    kms.encrypt(KeyId=keys["xks"], Plaintext=b"a")


def test_connection_errors_of_a_configuration_that_has_changed(cluster, kms, tokens, hsm):
    private = {"XksProxyConnectivity": "VPC_ENDPOINT_SERVICE", "XksProxyVpcEndpointServiceName": SERVICE}
    store = kms.create_custom_key_store(**{**external("vpc", "https://private.example"), **private})["CustomKeyStoreId"]
    file = tokens.home / "stores.toml"
    moved = file.read_text().replace("https://private", "https://moved")
    for text, code in [(moved, "INVALID_CONFIGURATION"), ("", "NOT_FOUND")]:
        file.write_text(text)
        cluster.kill(REGION)
        cluster.start(REGION)
        cluster.wait_ready()
        assert connect(kms, store) == f"XKS_VPC_ENDPOINT_SERVICE_{code}"
    assert connect(kms, hsm) == "CLUSTER_NOT_FOUND"
    disconnect(kms, store)
    kms.delete_custom_key_store(CustomKeyStoreId=store)
    refused(lambda: settled(kms, store), "CustomKeyStoreNotFoundException")


def test_no_secret_is_on_a_disk(cluster, hsm, xks):
    cluster.kill(REGION)
    for path in filter(pathlib.Path.is_file, (cluster.data_dir / REGION).rglob("*")):
        content = path.read_bytes()
        assert PIN.encode() not in content and XKS_SECRET.encode() not in content, path
