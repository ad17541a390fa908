"""Stops and bounds of keys, in each stage that a Region stores."""

import json
from typing import Any

from compat.stored.calls import Call, differences
from compat.stored.content import Content
from compat.stored.deployment import REPLICA, Deployment, LocalCluster
from compat.stored.fixture import Fixture
from harness.cluster import wait_until

# The commands of `meridian key` that each key has received.
ORDERS = {
    "stopped": ["stop"],
    "resumed": ["stop", "resume"],
    "bounded": ["bound 2h", "bound 1h"],
    "bound removed": ["bound 3h", "bound off"],
    "bounded and stopped": ["bound 4h", "stop"],
}
LATE_STOP = "stopped after the snapshot"
UNCONFIRMED_BOUND = "unconfirmed bound"
STORED_FIELDS = ("status", "has_key", "bound_ms", "bound_guaranteed")


def add(content: Content) -> None:
    cluster = content.deployment
    if isinstance(cluster, LocalCluster):
        _add_key(content, UNCONFIRMED_BOUND, [])
        # The isolated Region stores the bound but gets no lease, so the command never confirms it.
        cluster.operator("local", "isolate", REPLICA)
        command = ["key", "bound", content.keys[UNCONFIRMED_BOUND], "5h", "--timeout", "5s"]
        assert cluster.run(*command, *cluster.operator_flags(), check=False).returncode == 1
        cluster.operator("local", "heal")
        assert status(cluster, content.keys[UNCONFIRMED_BOUND])[REPLICA]["bound_guaranteed"] is False
    for name, orders in ORDERS.items():
        _add_key(content, name, orders)


def add_late_stop(content: Content) -> None:
    _add_key(content, LATE_STOP, ["stop"])


def record(content: Content) -> None:
    """Records what `meridian key status` reports about each key."""
    for name, expected in content.details["restrictions"].items():
        expected["status"] = status(content.deployment, content.keys[name])


def compare(stored: Fixture, deployment: Deployment) -> None:
    """Fails unless every Region reports and enforces the recorded restrictions. It uses the keys."""
    for name, expected in stored.details.get("restrictions", {}).items():
        found = status(deployment, stored.keys[name])
        assert found == expected["status"], f"{name}: the status was {expected['status']}, and is {found}"
        for call in expected["decrypts"]:
            assert not list(differences(call.response, _send_with_lease(call, deployment))), call


def status(deployment: Deployment, key: str) -> dict[str, Any]:
    """Returns the stored part of a key's status by Region, once every Region that has the key has a lease."""

    def settled() -> dict[str, Any] | None:
        report = json.loads(deployment.run("key", "status", key, "--json", *_flags(deployment)).stdout)
        regions = {it["region"]: {field: it[field] for field in STORED_FIELDS} for it in report["regions"]}
        return None if any(it["has_key"] and it["status"] == "lease expired" for it in regions.values()) else regions

    return wait_until(settled, f"the Regions have a lease for {key}")


def _add_key(content: Content, name: str, orders: list[str]) -> None:
    deployment = content.deployment
    is_replicated = REPLICA in deployment.regions
    content.create_key(name, MultiRegion=is_replicated)
    if is_replicated:
        content.replicate(name, record=False)
    # These are not among the fixture's calls, because a node refuses a bounded key briefly after it starts.
    decrypts = [content.use(name, region, record=False) for region in deployment.regions]
    for call in decrypts:
        call.response = call.send(deployment)
        assert "Plaintext" in call.response, call
    for order in orders:
        verb, *values = order.split()
        deployment.run("key", verb, content.keys[name], *values, *_flags(deployment))
    if orders[-1:] == ["stop"]:
        for call in decrypts:
            content.record(call, "DisabledException")
    content.details.setdefault("restrictions", {})[name] = {"decrypts": decrypts}


def _send_with_lease(call: Call, deployment: Deployment) -> dict[str, Any]:
    def response() -> dict[str, Any] | None:
        found = call.send(deployment)
        return None if found == {"Error": "KeyUnavailableException"} else found

    return wait_until(response, f"a node has the lease for {call}")


def _flags(deployment: Deployment) -> list[Any]:
    return ["--timeout", "60s", *deployment.operator_flags()]
