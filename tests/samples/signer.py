"""Stores an ECDSA signature as the 64 bytes that a JWT has. The weak variant does not pad r and s.

    signer.py weak|fixed constant|unique
    signer.py check

It needs the keys of chores.toml, and has the timeouts that `meridian test` advises.
"""

import pathlib
import sys
import uuid

import botocore.session
from botocore.config import Config

KEY = {"KeyId": "alias/signing", "SigningAlgorithm": "ECDSA_SHA_256"}
MESSAGE, SIGNATURE = pathlib.Path("message"), pathlib.Path("signature")
CONFIG = Config(connect_timeout=2, read_timeout=2, retries={"mode": "standard"})
kms = botocore.session.Session().create_client("kms", config=CONFIG)


def sign(variant: str, messages: str) -> None:
    MESSAGE.write_text(uuid.uuid4().hex if messages == "unique" else "text")
    der = kms.sign(**KEY, Message=MESSAGE.read_bytes())["Signature"]
    parts = der[4 : 4 + der[3]][-32:], der[6 + der[3] :][-32:]
    SIGNATURE.write_bytes(b"".join(part.rjust(32, b"\0") if variant == "fixed" else part for part in parts))


def check() -> None:
    raw, der = SIGNATURE.read_bytes(), b""
    assert len(raw) == 64
    for number in map(int.from_bytes, (raw[:32], raw[32:])):
        length = number.bit_length() // 8 + 1
        der += bytes([2, length]) + number.to_bytes(length)
    kms.verify(**KEY, Message=MESSAGE.read_bytes(), Signature=bytes([0x30, len(der)]) + der)


if sys.argv[1] == "check":
    check()
else:
    sign(*sys.argv[1:])
