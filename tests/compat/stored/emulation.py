"""The directory of `MERIDIAN_PERSIST`, as a killed `meridian local emulate` has left it.

PYTHONPATH=tests .venv/bin/python -m compat.stored.emulation RELEASE   writes its fixture with the current build
"""

import json
import pathlib
import sys
import tempfile
from typing import Any

from compat.stored import archive
from compat.stored.clock import Clock
from harness import network
from harness.emulation import Emulation, caller, key_ids
from harness.services import FAR, HOME

KIND = "emulation"
MANIFEST = "manifest.json"
VOLUME = "volume"
# The second Region is added on demand.
REGIONS = (HOME, FAR)
WORDS = ("orders", "invoices", "tokens", "audit")


def write(release: str, home: pathlib.Path) -> None:
    root = home / "fixture"
    manifest: dict[str, Any] = {"written_at": Clock().now().isoformat(), "regions": {}}
    with network.isolated(home), Emulation(home).ready(MERIDIAN_PERSIST=root / VOLUME):
        for region in REGIONS:
            kms = caller()("kms", region, user_agent="fixtures")
            for word in WORDS:
                kms.create_key(Tags=[{"TagKey": "_custom_id_", "TagValue": word}])
            ciphertext = kms.encrypt(KeyId=WORDS[0], Plaintext=b"kept")["CiphertextBlob"]
            manifest["regions"][region] = {"keys": key_ids(kms), "ciphertext": ciphertext.hex()}
    (root / MANIFEST).write_text(json.dumps(manifest))
    # Each start writes these anew, with the paths of its machine.
    for path in root.glob(f"{VOLUME}/meridian/aws/*"):
        path.unlink()
    archive.pack(root, archive.path_of(release, KIND))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        write(sys.argv[1], pathlib.Path(scratch))
