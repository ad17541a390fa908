"""The files that a project has written for local-kms and for LocalStack."""

import json
import pathlib

KEY_ID = "7b1f0c52-3d9e-4a86-b0c4-5e2a91d7f368"
SEED = f"""Keys:
  Symmetric:
    Aes:
      - Metadata:
          KeyId: {KEY_ID}
        BackingKeys: [{"5a" * 32}]
Aliases:
  - AliasName: alias/orders
    TargetKeyId: {KEY_ID}
"""
HOOK = f"""#!/bin/bash
set -e
key=$(awslocal kms create-key --tags TagKey=_custom_id_,TagValue={KEY_ID} --query KeyMetadata.KeyId --output text)
awslocal kms create-alias --alias-name alias/orders --target-key-id "$key"
"""


def make_records_legacy(data_dir: pathlib.Path) -> None:
    """Leaves the seed's records with the fields that release 0.4.0 wrote."""
    fields = ("material", "spec", "usage", "description", "policy", "tags")
    paths = list(data_dir.glob("aws/seed-*.json"))
    assert paths
    for path in paths:
        record = json.loads(path.read_text())
        path.write_text(json.dumps({name: record[name] for name in fields}))
