"""The alias names an unrelated key in each Region, so neither Region can decrypt the other's orders."""

from typing import Any

import orders


def create_keys(home: Any, spare: Any) -> None:
    for kms in (home, spare):
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        kms.create_alias(AliasName=orders.ALIAS, TargetKeyId=key)


if __name__ == "__main__":
    orders.main(create_keys)
