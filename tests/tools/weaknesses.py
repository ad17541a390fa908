"""Runs a recipe under `meridian test`. As a script, this is the setup: it writes the key ARNs to `keys`."""

import json
import pathlib
import shlex
import subprocess
import sys
import time

import boto3

SECOND_REGION = "eu-west-1"
KEYS = {
    "KEY": {},
    "SIGNING_KEY": {"KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY"},
    "ETHEREUM_KEY": {"KeySpec": "ECC_SECG_P256K1", "KeyUsage": "SIGN_VERIFY"},
    "SOLANA_KEY": {"KeySpec": "ECC_NIST_EDWARDS25519", "KeyUsage": "SIGN_VERIFY"},
}


def examine(binary: pathlib.Path, recipe: list[str], directory: pathlib.Path, environment: dict[str, str]) -> str:
    """Returns the findings for a table cell. Raises RuntimeError if the test did not reach its end."""
    command = ["sh", "-c", '. ./keys && exec "$@"', "recipe", *recipe]
    # The recipe runs once in the setup, so that later runs have something to decrypt.
    setup = shlex.join(["sh", "-c", f'{shlex.join([sys.executable, __file__])} && exec "$@"', "setup", *command])
    words = [str(binary), "test", "--json", "--setup", setup, "--state", ".", "--", *command]
    directory.mkdir(exist_ok=True)
    done = subprocess.run(words, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    directory.with_suffix(".json").write_text(done.stdout)
    if not done.stdout:
        raise RuntimeError(done.stderr)
    report = json.loads(done.stdout)
    if report["stopped"]:
        raise RuntimeError(report["stopped"])
    names = sorted({f"`{finding['name']}`" for finding in report["findings"]})
    if not_judged := [run["name"] for run in report["runs"] if run["verdict"] == "inconclusive"]:
        names.append(f"not judged: {', '.join(not_judged)}")
    return ", ".join(names) or "Nothing"


def create_keys() -> None:
    home, second = boto3.client("kms"), boto3.client("kms", SECOND_REGION)
    arns = {name: home.create_key(MultiRegion=True, **spec)["KeyMetadata"]["Arn"] for name, spec in KEYS.items()}
    for arn in arns.values():
        home.replicate_key(KeyId=arn, ReplicaRegion=SECOND_REGION)
    while len(second.list_keys()["Keys"]) < len(arns):
        time.sleep(0.05)
    pathlib.Path("keys").write_text("".join(f"export {name}={arn}\n" for name, arn in arns.items()))


if __name__ == "__main__":
    create_keys()
