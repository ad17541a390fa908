"""The directory of `MERIDIAN_PERSIST`, as a killed `meridian local emulate` has left it."""

import json
import pathlib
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
    """Writes the fixture with `settings.BINARY`."""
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
