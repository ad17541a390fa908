"""What the `key-stores` fixture needs outside its Region: PKCS#11 tokens of SoftHSM2, and an XKS proxy."""

import contextlib
import datetime
import pathlib
import shutil
from collections.abc import Iterator

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from compat.stored.deployment import ProductionRegion
from harness import key_stores
from harness.tokens import PIN, Tokens
from harness.xks import Proxy

HSM_CLUSTER = "cluster-aaaaaaaaaaa"
ROOT_KEY_TOKENS = ("first", "second")
# For the node's configuration. `attached` makes the folder `softhsm`.
ROOT_KEY_CONFIGURATION = "".join(
    f'[[root_key.token]]\nmodule = "../../softhsm/module.so"\nlabel = "{label}"\npin_variable = "TOKEN_PIN"\n'
    for label in ROOT_KEY_TOKENS
)


def create(root: pathlib.Path) -> None:
    """Writes the folders `tokens` and `certificates` of a new fixture."""
    (root / "softhsm").mkdir()
    tokens = Tokens(root / "softhsm")
    for label in (*ROOT_KEY_TOKENS, HSM_CLUSTER):
        tokens.add(label)
    (tokens.home / "tokens").rename(root / "tokens")
    shutil.rmtree(tokens.home)

    folder = root / "certificates"
    key_stores.certificates(folder, "localhost", "client.example")
    # The node checks them by the fixture's clock and the proxy by the machine's, so they must not expire.
    authority = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
    assert isinstance(authority, ec.EllipticCurvePrivateKey)
    for path in folder.glob("*.pem"):
        old = x509.load_pem_x509_certificate(path.read_bytes())
        new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number)
        new = new.not_valid_before(datetime.datetime(2000, 1, 1)).not_valid_after(datetime.datetime(9999, 12, 31))
        for extension in old.extensions:
            new = new.add_extension(extension.value, extension.critical)
        path.write_bytes(new.sign(authority, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


@contextlib.contextmanager
def attached(root: pathlib.Path, region: ProductionRegion) -> Iterator[None]:
    """Makes the fixture's tokens and its proxy available to `region`. Skips the test if SoftHSM2 is missing."""
    home, certificates = root / "softhsm", root / "certificates"
    home.mkdir()
    tokens = Tokens(home)
    tokens.configuration.write_text(f"directories.tokendir = {root / 'tokens'}\nlog.level = ERROR\n")
    (home / "module.so").symlink_to(tokens.real)
    with Proxy(certificates) as proxy:
        proxy.key = AESGCM(bytes(range(32)))
        (home / "stores.toml").write_text(
            f'[[hsm_cluster]]\nid = "{HSM_CLUSTER}"\nlabel = "{HSM_CLUSTER}"\naccount = "{region.account()}"\n'
            f'module = "module.so"\ntrust_anchor = "{certificates}/ca.pem"\n'
            f'[[xks_endpoint]]\nuri = "https://localhost"\naddresses = ["127.0.0.1:{proxy.server_port}"]\n'
            f'ca = "{certificates}/ca.pem"\ntimeout_ms = 5000\n'
            f'cert = "{certificates}/client.example.pem"\nkey = "{certificates}/client.example.key"\n'
        )
        region.environment |= {
            "SOFTHSM2_CONF": str(tokens.configuration),
            "MERIDIAN_KEY_STORES": str(home / "stores.toml"),
            "TOKEN_PIN": PIN,
        }
        try:
            yield
        finally:
            proxy.shutdown()
            shutil.rmtree(home)
