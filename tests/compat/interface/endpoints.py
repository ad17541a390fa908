"""Observes the metrics and the HTTP routes of a running cluster."""

import contextlib
import http.client
import json
import re
import subprocess
import time
import urllib.parse
from collections.abc import Iterable, Iterator

from prometheus_client.parser import text_string_to_metric_families

from compat.interface import snapshot
from compat.interface.program import Program
from compat.interface.recorder import QUERY_TIMEOUT_S, fields
from harness import settings
from harness.cluster import Cluster

# Queries select by the values of these labels. The values of other labels depend on what has happened.
ENUMERATIONS = ("result", "certificate")
NODE_ROUTES = ("GET /health", "GET /ready", "GET /metrics", "POST /")
CONSOLE_ROUTES = ("/", "/break", "/keys", "/keys/{key}", "/policy?key={key}", "/access", "/drills", "/live")


def observe(program: Program, cluster: Cluster, key: str) -> snapshot.Surface:
    status = cluster.status()
    nodes = [node["api"] for region in status["regions"] for node in region["nodes"]]
    routes = responses("node", nodes[0], NODE_ROUTES)
    routes |= responses("gateway", urllib.parse.urlsplit(status["endpoint"]).netloc, ["POST /"])
    if status.get("console"):
        console = urllib.parse.urlsplit(status["console"])
        with request(console.netloc, f"GET /?{console.query}") as response:
            cookie = {"Cookie": response.headers["set-cookie"].split(";")[0]}
        routes |= responses("console", console.netloc, [f"GET {path}" for path in CONSOLE_ROUTES], key, cookie)
    routes |= agent_routes(program, status["regions"][0]["name"], status["endpoint"])

    # A labelled sample appears only after the event that it counts.
    metrics: set[str] = set()
    deadline = time.monotonic() + QUERY_TIMEOUT_S
    while True:
        metrics |= {fact for node in nodes for fact in scrape(node)}
        if snapshot.promised("metrics") <= metrics or time.monotonic() > deadline:
            return {"metrics": metrics, "routes": routes}
        time.sleep(0.2)


@contextlib.contextmanager
def request(address: str, line: str, headers: dict[str, str] | None = None) -> Iterator[http.client.HTTPResponse]:
    method, target = line.split()
    with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        connection.request(method, target, headers=headers or {})
        yield connection.getresponse()


def responses(
    server: str, address: str, lines: Iterable[str], key: str = "", headers: dict[str, str] | None = None
) -> set[str]:
    facts = set()
    for line in lines:
        with request(address, line.format(key=key), headers) as response:
            kind = response.headers.get_content_type()
            facts.add(f"{server}: {line} returns {response.status} {kind}")
            if "json" in kind:
                facts |= {f"{server}: {line} prints {field}" for field in fields(json.load(response))}
    return facts


def agent_routes(program: Program, region: str, endpoint: str) -> set[str]:
    command = [str(settings.BINARY), "agent", "--listen", "127.0.0.1:0", "--region", f"{region}={endpoint}"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=program.env
    ) as agent:
        try:
            address = re.search(r"http://([\d.:]+)", agent.stdout.readline() if agent.stdout else "")
            return responses("agent", address[1], ["GET /health", "POST /"]) if address else set()
        finally:
            agent.terminate()


def scrape(address: str) -> Iterator[str]:
    with request(address, "GET /metrics") as response:
        page = response.read().decode()
    yield from (f"{name} is a {kind}" for name, kind in re.findall(r"(?m)^# TYPE (\S+) (\S+)", page))
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            for label, value in sample.labels.items():
                yield f"{sample.name} has the label {label}"
                if label in ENUMERATIONS:
                    yield f'{sample.name} has the label {label}="{value}"'
