"""Runs a production deployment of several Regions with any release's binary and any clock."""

import json
import pathlib
from typing import Any

from compat.stored.calls import Call
from compat.stored.clock import Clock
from compat.stored.deployment import HOME, REPLICA, WITNESS, Deployment, ProductionRegion
from harness.cluster import wait_until

ALL_REGIONS = (HOME, REPLICA, WITNESS)


class ProductionSite(Deployment):
    """Two Regions of one node and a witness, in the layout that `meridian init` and `meridian recover` write."""

    regions = (HOME, REPLICA)

    def __init__(self, directory: pathlib.Path, binary: pathlib.Path, clock: Clock, root: dict[str, str]) -> None:
        super().__init__(directory, binary, clock)
        self.nodes = {region: ProductionRegion(directory, binary, clock, f"{region}-node-1") for region in ALL_REGIONS}
        self._root = root

    def start(self) -> None:
        for node in self.nodes.values():
            node.allow_plain_http()
            node.spawn()
        for node in self.nodes.values():
            node.wait_for("ready")
        calls = [Call("root", "list_keys", {}, region=region) for region in self.regions]
        wait_until(lambda: all("Keys" in call.send(self) for call in calls), "every Region accepts the root credential")

    def stop(self) -> None:
        for node in self.nodes.values():
            node.stop()

    def recover(self, subnet: str, *sources: object) -> None:
        """Rebuilds every Region in this directory, on hosts such as `SUBNET.1`, and leaves them running."""
        lost = [f"--lost={region}={subnet}.{number}" for number, region in enumerate(ALL_REGIONS, 1)]
        command = ["recover", *sources, *lost, "--output", self.directory, "--json"]
        # The backups of 0.4.0 and earlier do not say whether the root key was sealed.
        command += ["--unsealed"] if "--unsealed" in self.run("recover", "--help").stdout else []
        planned = self.run(*command, check=False)
        assert planned.stdout, planned.stderr
        self.run(*command, "--confirm", json.loads(planned.stdout)["plan"]["id"], "--no-wait")
        self.start()
        assert json.loads(self.run(*command, "--timeout", "100s").stdout)["status"] == "verified"

    def replace_root_secret(self, secret: str) -> None:
        """Changes it in the home Region's configuration alone, and restarts the deployment."""
        self.stop()
        config = self.nodes[HOME].config
        config.write_text(config.read_text().replace(self._root["aws_secret_access_key"], secret))
        self._root = self._root | {"aws_secret_access_key": secret}
        self.start()

    def views(self) -> dict[str, Any]:
        """Returns `region status` by Region."""
        status = self.run("region", "status", *self.operator_flags(), "--json", check=False)
        return {view["region"]: view for view in json.loads(status.stdout)}

    def endpoint(self, region: str = HOME) -> str:
        node = self.nodes[region]
        # Commands also run before the directory exists.
        return node.endpoint() if node.config.exists() else "http://127.0.0.1:1"

    def root(self) -> dict[str, str]:
        return self._root

    def operator_flags(self) -> list[Any]:
        return ["--operator", self.directory / "operator"]
