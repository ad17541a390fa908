"""The board for Grafana: Prometheus answers each of its questions about a running cluster."""

import json
import subprocess
import urllib.parse
import urllib.request

import pytest
from harness import settings
from harness.clients import gateway, multi_region_key, refused
from harness.cluster import wait_until
from harness.daemons import free_port
from harness.prometheus import program

pytestmark = pytest.mark.cluster(3, 1)

BOARD = settings.ROOT / "deploy" / "grafana" / "meridian.json"
# Nothing happens there that they count, and there are no backups.
EMPTY = {"Age of the newest backup", "Protocol alarms"}


@pytest.fixture
def ask(cluster, tmp_path):
    """Prometheus, and a function for its queries."""
    nodes = [node["api"] for region in cluster.region_names for node in cluster.nodes(region)]
    scraped = {"job_name": "meridian", "static_configs": [{"targets": nodes}]}
    config = tmp_path / "prometheus.yml"
    # JSON is YAML.
    config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [scraped]}))
    address = f"127.0.0.1:{free_port()}"
    command = [program("prometheus", tmp_path / "debian"), f"--config.file={config}"]
    command += [f"--storage.tsdb.path={tmp_path / 'tsdb'}", f"--web.listen-address={address}"]
    with (tmp_path / "log").open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)

    def query(text: str) -> list:
        url = f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': text})}"
        with urllib.request.urlopen(url, timeout=10) as answer:
            return json.load(answer)["data"]["result"]

    yield query
    process.terminate()
    process.wait(20)


@pytest.mark.slow
def test_every_panel_shows_something(cluster, ask):
    key = multi_region_key(cluster, "us-east-1", "eu-west-1")
    kms = gateway(cluster, "us-east-1")

    def use():
        kms.encrypt(KeyId=key, Plaintext=b"x")
        refused(lambda: kms.describe_key(KeyId="alias/none"), "NotFoundException")

    def is_scraped():
        use()
        try:
            return ask('sum(rate(meridian_api_calls_total{error=""}[1m])) > 0')
        except OSError:
            return False

    wait_until(is_scraped, "Prometheus has seen calls", every_s=0.5)
    panels = [panel for panel in json.loads(BOARD.read_text())["panels"] if panel["type"] != "row"]
    assert len(panels) > 15
    for panel in panels:
        for target in panel["targets"]:
            found = ask(target["expr"].replace("$__rate_interval", "1m"))
            assert found or panel["title"] in EMPTY, (panel["title"], target["expr"])
