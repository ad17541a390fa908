"""The files that a project has written for local-kms and for LocalStack."""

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
