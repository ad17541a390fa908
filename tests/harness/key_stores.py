"""What tests of custom key stores share: states, certificates, and the credential of a proxy."""

import datetime
import pathlib

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from harness.cluster import wait_until

XKS_ID = "MERIDIANXKSEXAMPLE22"
XKS_SECRET = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFG"


def external(name: str, endpoint: str = "https://localhost", prefix: str = "", secret: str = XKS_SECRET) -> dict:
    """The members of CreateCustomKeyStore."""
    return {
        "CustomKeyStoreName": name,
        "CustomKeyStoreType": "EXTERNAL_KEY_STORE",
        "XksProxyConnectivity": "PUBLIC_ENDPOINT",
        "XksProxyUriEndpoint": endpoint,
        "XksProxyUriPath": f"{prefix}/kms/xks/v1",
        "XksProxyAuthenticationCredential": {"AccessKeyId": XKS_ID, "RawSecretAccessKey": secret},
    }


def external_key(kms, store: str, name: str) -> dict:
    return kms.create_key(Origin="EXTERNAL_KEY_STORE", CustomKeyStoreId=store, XksKeyId=name)["KeyMetadata"]


def settled(kms, store: str) -> str:
    """The state that the store comes to rest in; instead of FAILED, why."""

    def state():
        (shown,) = kms.describe_custom_key_stores(CustomKeyStoreId=store)["CustomKeyStores"]
        assert ("ConnectionErrorCode" in shown) == (shown["ConnectionState"] == "FAILED")
        found = shown.get("ConnectionErrorCode", shown["ConnectionState"])
        return found not in ("CONNECTING", "DISCONNECTING") and found

    return wait_until(state, f"{store} comes to rest")


def disconnect(kms, store: str):
    if settled(kms, store) != "DISCONNECTED":
        kms.disconnect_custom_key_store(CustomKeyStoreId=store)
        assert settled(kms, store) == "DISCONNECTED"


def connect(kms, store: str) -> str:
    """Connects it anew, from whichever state."""
    disconnect(kms, store)
    kms.connect_custom_key_store(CustomKeyStoreId=store)
    return settled(kms, store)


def write_secret(path: pathlib.Path, text: str) -> pathlib.Path:
    path.touch(0o600)
    path.write_text(text)
    return path


def certificates(home: pathlib.Path, *hosts: str):
    """Writes `ca.pem`, and `HOST.pem` and `HOST.key` of that authority."""
    home.mkdir(exist_ok=True)
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", *hosts)}
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    for name, key in keys.items():
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={one}") for one in ("ca", name))
        made = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        made = made.not_valid_before(now - day).not_valid_after(now + day)
        made = made.add_extension(x509.BasicConstraints(name == "ca", None), critical=True)
        made = made.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        pem = serialization.Encoding.PEM
        (home / f"{name}.pem").write_bytes(made.sign(keys["ca"], hashes.SHA256()).public_bytes(pem))
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        write_secret(home / f"{name}.key", private.decode())
