"""Stand-ins for HSMs: SoftHSM2 restricted to a device's mechanisms, and a software TPM."""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterator

import pytest

from harness import daemons, debian
from harness.cluster import wait_until
from harness.tokens import PIN, Tokens

RSA_KEY_GEN, RSA_PKCS, RSA_OAEP = 0x0, 0x1, 0x9
COUNTER_KDF, ECDH = 0x3AC, 0x1050
AES_KEY_GEN, AES_ECB, AES_CBC, AES_CTR, AES_GCM, AES_CBC_DATA = 0x1080, 0x1081, 0x1082, 0x1086, 0x1087, 0x1105
AES_WRAP, AES_WRAP_PAD = 0x2109, 0x210A
COMMON = [RSA_KEY_GEN, RSA_PKCS, RSA_OAEP, AES_KEY_GEN, AES_CBC]
CLOUDHSM_OWN = [0x80000000 | number for number in (1, AES_GCM, AES_WRAP, AES_WRAP_PAD)]

# Signatures and digests, which Meridian does not use, are left out.
MECHANISMS = {
    "cloudhsm": [*COMMON, AES_ECB, AES_CTR, AES_GCM, ECDH, *CLOUDHSM_OWN],
    "yubihsm2": [*COMMON, AES_ECB, ECDH],
    "nethsm": COMMON,
    "counter-kdf": [AES_KEY_GEN, AES_GCM, COUNTER_KDF],
    "two-kdfs": [AES_KEY_GEN, AES_GCM, COUNTER_KDF, AES_CBC_DATA],
    "rsa-oaep": [RSA_KEY_GEN, RSA_OAEP],
    "key-wrap": [AES_KEY_GEN, AES_WRAP],
    "key-wrap-pad": [AES_KEY_GEN, AES_WRAP_PAD],
    "cbc-only": [AES_KEY_GEN, AES_CBC],
}


def module(tokens: Tokens, device: str) -> pathlib.Path:
    """Compiles device_module.c for a key of MECHANISMS."""
    output = tokens.home / f"{device}.so"
    macros = [f'-DREAL="{tokens.real}"', f"-DOFFERED={','.join(map(hex, MECHANISMS[device]))}"]
    source = pathlib.Path(__file__).with_name("device_module.c")
    tokens.run("cc", "-shared", "-fPIC", *macros, source, "-o", output, "-ldl")
    return output


@contextlib.contextmanager
def software_tpm(home: pathlib.Path, label: str) -> Iterator[pathlib.Path]:
    """Runs swtpm with one token, points the environment at it, and yields tpm2-pkcs11's module."""
    swtpm = debian.program("swtpm", "swtpm", "libtpm2-pkcs11-1", "libtss2-tcti-swtpm0")
    library = next(pathlib.Path("/usr/lib").glob("*/libtpm2_pkcs11.so.1"), None)
    assert library, "install libtpm2-pkcs11-1"
    tool = [debian.program("pkcs11-tool", "opensc"), f"--module={library}", f"--so-pin={PIN}"]
    home.mkdir()
    flags = ["--tpm2", "--tpmstate=dir=.", "--flags=not-need-init,startup-clear"]
    flags += ["--server=type=unixio,path=socket", "--ctrl=type=unixio,path=socket.ctrl"]
    with daemons.running(home / "log", swtpm, "socket", *flags), pytest.MonkeyPatch.context() as patch:
        wait_until(lambda: len(list(home.glob("socket*"))) == 2, "swtpm listens")
        patch.setenv("TPM2_PKCS11_TCTI", f"swtpm:path={home}/socket")
        patch.setenv("TPM2_PKCS11_STORE", str(home))
        # Without a configuration, the module's other backend cannot open the machine's own TPM.
        patch.setenv("TSS2_FAPICONF", str(home / "absent.json"))
        subprocess.run([*tool, "--init-token", f"--label={label}"], check=True)
        subprocess.run([*tool, "--init-pin", "--login", f"--token-label={label}", f"--pin={PIN}"], check=True)
        flush_tpm()
        yield library


def flush_tpm() -> None:
    """Frees the slots that tpm2-pkcs11 leaks when it creates a token or destroys a key, as /dev/tpmrm0 would."""
    tool = debian.program("tpm2_flushcontext", "tpm2-tools")
    subprocess.run([tool, f"--tcti={os.environ['TPM2_PKCS11_TCTI']}", "--transient-object"], check=True)
