"""Runs a recipe under `meridian test`, with aliases, existing data and a check."""

import json
import pathlib
import shlex
import subprocess

SECOND_REGION = "eu-west-1"
KEYS = {
    "KEY": {},
    "SIGNING_KEY": {"KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY"},
    "ETHEREUM_KEY": {"KeySpec": "ECC_SECG_P256K1", "KeyUsage": "SIGN_VERIFY"},
    "SOLANA_KEY": {"KeySpec": "ECC_NIST_EDWARDS25519", "KeyUsage": "SIGN_VERIFY"},
}


def examine(binary: pathlib.Path, recipe: list[str], directory: pathlib.Path, environment: dict[str, str]) -> str:
    """Returns the findings for a table cell. Raises RuntimeError if the test did not reach its end."""
    directory.mkdir(exist_ok=True)
    (directory / "keys.toml").write_text("".join(seed_entry(name, spec) for name, spec in KEYS.items()))
    environment = environment | {name: f"arn:aws:kms:us-east-1:000000000000:{alias(name)}" for name in KEYS}
    # A recipe reads what its last run has kept, and then replaces it. So it is its own check.
    setup = shlex.join(["sh", "-ec", '"$@"; [ ! -e kept ] || cp kept earlier', "setup", *recipe])
    check = shlex.join(["sh", "-c", '! cmp -s kept earlier && exec "$@"', "check", *recipe])
    words = [str(binary), "test", "--json", "--seed", "keys.toml", "--setup", setup, "--check", check, "--", *recipe]
    done = subprocess.run(words, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    directory.with_suffix(".json").write_text(done.stdout)
    if not done.stdout:
        raise RuntimeError(done.stderr)
    report = json.loads(done.stdout)
    if report["stopped"]:
        raise RuntimeError(report["stopped"])
    names = list(dict.fromkeys(f"`{finding['name']}`" for finding in report["findings"]))
    if not_judged := [run["name"] for run in report["runs"] if run["verdict"] == "inconclusive"]:
        names.append(f"not judged: {', '.join(not_judged)}")
    return ", ".join(names) or "Nothing"


def alias(name: str) -> str:
    return "alias/" + name.lower().replace("_", "-")


def seed_entry(name: str, spec: dict[str, str]) -> str:
    kind = f'spec = "{spec["KeySpec"]}"\nusage = "{spec["KeyUsage"]}"\n' if spec else ""
    return f'[[key]]\naliases = ["{alias(name)}"]\nreplicas = ["{SECOND_REGION}"]\n{kind}'
