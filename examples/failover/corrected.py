"""The alias names one multi-Region key, so either Region can decrypt every order."""

import time
from typing import Any

import orders


def create_keys(home: Any, spare: Any) -> None:
    key = home.create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    home.replicate_key(KeyId=key, ReplicaRegion=orders.SPARE)
    while not is_enabled(spare, key):
        time.sleep(0.1)
    # Aliases are not replicated with their key.
    for kms in (home, spare):
        kms.create_alias(AliasName=orders.ALIAS, TargetKeyId=key)


def is_enabled(kms: Any, key: str) -> bool:
    try:
        return kms.describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
    except kms.exceptions.NotFoundException:
        return False


if __name__ == "__main__":
    orders.main(create_keys)
