"""Runs `meridian key stop` and its related commands against a local cluster."""

import json
import pathlib
import shutil
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from harness.clients import code
from harness.cluster import Cluster, meridian

SERVED = "served"


def admin_addresses(cluster: Cluster, region: str) -> list[str]:
    """Returns the cluster addresses of a Region's nodes."""
    regions = json.loads((cluster.data_dir / "cluster.json").read_text())["regions"]
    return [f"127.0.0.1:{node['cluster']}" for plan in regions if plan["name"] == region for node in plan["nodes"]]


def operator_folder(cluster: Cluster, folder: pathlib.Path, unreachable: str) -> list[Any]:
    """Returns the flags of an operator who cannot reach one Region. Local partitions do not affect operators."""
    folder.mkdir(mode=0o700)
    for name in ("ca.pem", "operator.pem", "operator.key"):
        shutil.copy(cluster.data_dir / "pki" / name, folder)
    contacts = [
        {
            "region": region["name"],
            "role": region["role"],
            "nodes": [] if region["name"] == unreachable else admin_addresses(cluster, region["name"]),
        }
        for region in cluster.status()["regions"]
    ]
    (folder / "nodes.json").write_text(json.dumps(contacts))
    return ["--operator", folder]


def key_command(*arguments: Any) -> dict[str, Any]:
    """Returns the command's report with the Regions by name, and checks that the exit code agrees with it."""
    result = meridian("key", *arguments, "--json", check=False)
    assert result.stdout, result.stderr
    report: dict[str, Any] = json.loads(result.stdout)
    report["regions"] = {region["region"]: region for region in report["regions"]}
    assert report["confirmed"] == all(region["confirmed_at_ms"] for region in report["regions"].values())
    assert result.returncode == (0 if report["confirmed"] else 1), result.stderr
    return report


def confirmed(cluster: Cluster, *arguments: Any) -> dict[str, Any]:
    """Runs a command that every Region must confirm."""
    report = key_command(*arguments, "--data-dir", cluster.data_dir, "--timeout", "60s")
    assert report["confirmed"], report
    return report


def try_key(client: Any, key: str) -> str:
    """Encrypts, and returns `SERVED` or the name of the error."""
    try:
        client.encrypt(KeyId=key, Plaintext=b"data")
    except ClientError as error:
        return code(error)
    except BotoCoreError as error:
        return type(error).__name__
    return SERVED
