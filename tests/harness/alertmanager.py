"""Runs Debian's Alertmanager on loopback."""

import contextlib
import json
import pathlib
import re
import subprocess
import urllib.request
from collections.abc import Iterator

from harness import debian
from harness.cluster import wait_until

NAME = "prometheus-alertmanager"


@contextlib.contextmanager
def running(folder: pathlib.Path) -> Iterator[str]:
    """Yields the URL of its alerts. It has no peers and notifies nobody."""
    (folder / "alertmanager.yml").write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
    flags = ["--config.file=alertmanager.yml", "--storage.path=.", "--cluster.listen-address="]
    command = [debian.program(NAME, NAME), *flags, "--web.listen-address=127.0.0.1:0"]
    log = folder / "alertmanager.log"
    with log.open("w") as errors, subprocess.Popen(command, cwd=folder, stderr=errors, env={}) as process:
        try:
            found = wait_until(lambda: re.findall(r"127\.0\.0\.1:[1-9]\d+", log.read_text()), "Alertmanager listens")
            yield f"http://{found[0]}/api/v2/alerts"
        finally:
            process.kill()


def firing(url: str) -> set[str]:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return {alert["labels"]["alertname"] for alert in json.load(response)}
