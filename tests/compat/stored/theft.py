"""The `theft` fixture: a deployment whose operator has begun to replace the secrets of a stolen home node.

The root secret is replaced and one exposure is acknowledged. The other secrets still work, so the theft is open.

    recovery.kit    the kit from `meridian init`
    offsite         a copy of the backup location, with signed backups of that state
    deployment      the nodes and the operator directory
"""

import json
import shutil
from typing import Any

from compat.stored import recovery
from compat.stored.calls import Call
from compat.stored.content import Content
from compat.stored.deployment import HOME
from compat.stored.site import ProductionSite
from harness.cluster import wait_until

OFFSITE = "offsite"
STOLEN_ROOT = "stolen root"
ACKNOWLEDGED = "old-data"


def add(site: ProductionSite, content: Content) -> None:
    root = site.directory.parent
    site.run("secrets", "--stolen-node", HOME, *site.operator_flags(), check=False)
    assert {"credential", ACKNOWLEDGED} <= _exposed_kinds(site)
    site.run("secrets", "--acknowledge", ACKNOWLEDGED, *site.operator_flags(), check=False)

    stolen = content.credentials[STOLEN_ROOT] = site.root()
    site.replace_root_secret(stolen["aws_secret_access_key"][::-1])
    content.credentials["root"] = site.root()
    for region in site.regions:
        content.record(Call(STOLEN_ROOT, "list_keys", {}, "kms", region, stolen), "InvalidSignatureException")
    wait_until(lambda: not {"credential", ACKNOWLEDGED} & _exposed_kinds(site), "both have left the list")

    for region, node in site.nodes.items():
        recovery.take_snapshot(site, region, node)
    content.finish()
    content.details["exposed"] = exposed(site)
    recovery.wait_for_backups(site)
    shutil.copytree(root / recovery.BACKUPS, root / OFFSITE)
    site.stop()
    shutil.rmtree(root / recovery.BACKUPS)
    (root / recovery.BACKUPS).mkdir()


def exposed(site: ProductionSite) -> list[dict[str, Any]]:
    """Returns the list of `meridian secrets`, once that has checked every Region."""

    def complete_report() -> Any:
        result = site.run("secrets", *site.operator_flags(), "--json", check=False)
        assert result.returncode == 1 and result.stdout, f"no theft is open: {result.stdout}{result.stderr}"
        report = json.loads(result.stdout)
        return not report["unchecked"] and report

    return wait_until(complete_report, "every Region is checked")["exposed"]


def _exposed_kinds(site: ProductionSite) -> set[str]:
    return {secret["kind"] for secret in exposed(site)}
