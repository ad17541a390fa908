"""A Region of one node that a test starts, stops, backs up and restores by hand."""

import json
import os
import pathlib
import subprocess
import urllib.request
from typing import Any

from harness.cluster import Cluster, meridian, wait_until
from harness.restored import Restored

REGION = "us-east-1"


class BackupSite(Restored):
    """Each site is a deployment of its own. It is founded, and stopped. `key` opens its backups."""

    def __init__(self, home: pathlib.Path, key: pathlib.Path) -> None:
        cluster = Cluster(home, (REGION,), nodes=1)
        try:
            cluster.up()
        finally:
            cluster.down()
        super().__init__(cluster, REGION)
        self.by_themselves(1)
        self.key = key
        self.authority = home / "pki" / "ca.pem"
        self.data = self.home / "node-1" / "data"

    def back_up_to(self, location: os.PathLike[str] | str, **options: str) -> None:
        """Replaces the `[backup]` table of the configuration."""
        table = {"to": str(location), "recipients": [f"{self.key}.pub"], **options}
        lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in table.items())
        path = self.configuration(1)
        path.write_text(path.read_text().split("\n[backup]\n")[0] + "\n[backup]\n" + lines)

    def serve(self) -> None:
        """Starts the node, and waits for its first scheduled backup."""
        self.start(1)
        self.wait_ready(1)
        wait_until(lambda: self.status()["backup"], "the first backup is written")

    def create_key(self, folder: pathlib.Path) -> str:
        """Creates a key, and waits until a new file in `folder` has it."""
        before = set(folder.iterdir())
        key: str = self.client().create_key()["KeyMetadata"]["KeyId"]
        count = len(self.keys())

        def is_saved() -> bool:
            new = set(folder.glob(f"{REGION}-*")) - before
            shown = (meridian("backup", "show", path, "--json", check=False) for path in new)
            return any(done.returncode == 0 and json.loads(done.stdout)["keys"] == count for done in shown)

        wait_until(is_saved, "the key is in a backup")
        return key

    def keys(self) -> set[str]:
        return {key["KeyId"] for key in self.client().list_keys()["Keys"]}

    def manual_backup(self, output: pathlib.Path, *flags: str) -> dict[str, Any]:
        create = ("backup", "create", "--recipient", f"{self.key}.pub", "--output", output, "--json")
        taken: dict[str, Any] = json.loads(self.operator(*create, *flags).stdout)
        return taken

    def verify(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        command = ("backup", "verify", *arguments, "--key", self.key, "--ca", self.authority)
        done: subprocess.CompletedProcess[str] = meridian(*command, check=False)
        return done

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"http://{self.address(1)}/metrics", timeout=10) as response:
            lines = response.read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def alarm(self, words: str) -> str:
        """Waits for an alarm of `region status` that contains `words`."""
        found: list[str] = wait_until(lambda: [it for it in self.status()["alarms"] if words in it], words, 20)
        return found[0]
