"""Observes the control API of a local cluster: its OpenAPI description, and its responses to real requests."""

import contextlib
import http.client
import json
import time
import urllib.parse
from collections.abc import Iterator
from typing import Any

import yaml

from compat.interface import snapshot
from compat.interface.program import Program
from compat.interface.recorder import QUERY_TIMEOUT_S, TRANSIENT, Recorder, fields, label_of
from harness import clients
from harness.cluster import Cluster

SECTION = "control-api"
HOME, SECOND, WITNESS = "us-east-1", "eu-west-1", "eu-central-1"
LINK = {"from": SECOND, "to": WITNESS}
FILTERS = {"operation": ["Sign"], "region": [HOME], "key": ["alias/a"], "caller": ["test"], "service": ["kms"]}
# The required fields of each fault that leaves the nodes running, and then its optional ones.
FAULTS: list[tuple[dict[str, Any], dict[str, Any]]] = [
    ({"fault": "delay", **LINK, "delay": "2ms"}, {"jitter": "1ms", "one_way": True}),
    ({"fault": "loss", **LINK, "share": "1%"}, {"one_way": True}),
    ({"fault": "rate", **LINK, "rate": "100mbit"}, {"one_way": True}),
    ({"fault": "slow-replication", **LINK, "delay": "1s"}, {"one_way": True}),
    ({"fault": "partition", **LINK}, {"one_way": True}),
    ({"fault": "isolate", "target": WITNESS}, {}),
    ({"fault": "skew", "target": f"{WITNESS}/1", "offset": "+1s"}, {}),
    ({"fault": "fail-calls", "error": "ThrottlingException"}, FILTERS),
    ({"fault": "fail-calls", "delay": "1ms"}, {"share": "50%", "skip": 1, "times": 2, "for": "1h"}),
    ({"fault": "fail-calls", "disconnect": True}, {"after": True}),
    ({"fault": "fail-calls", "silence": True}, {}),
    ({"fault": "disk-slow", "target": WITNESS, "delay": "1ms"}, {}),
    ({"fault": "eventual-consistency", "requests": 1}, {"operation": ["Sign"], "region": [HOME], "for": "1h"}),
]


class RequestRecorder:
    """Sends requests, and records the status and the JSON fields of each response."""

    def __init__(self, url: str, token: str) -> None:
        self.address = urllib.parse.urlsplit(url).netloc
        self.authorization = {"Authorization": f"Bearer {token}"}
        self.facts: set[str] = set()
        self.promised = snapshot.promised(SECTION)

    def send(self, line: str, body: Any = None, case: str = "", headers: dict[str, str] | None = None) -> str:
        """Returns the response body. A GET is repeated until it has shown every field of the snapshot."""
        label = label_of(line, case)
        wanted = {fact for fact in self.promised if fact.startswith(f"{label} prints ") and line.startswith("GET")}
        deadline = time.monotonic() + QUERY_TIMEOUT_S
        while True:
            status, kind, text = self._exchange(line, body, self.authorization | (headers or {}))
            facts = {f"{label} returns {status} {kind}"}
            if "json" in kind:
                facts |= {f"{label} prints {field}" for field in fields(json.loads(text))}
            if body and status == http.HTTPStatus.OK:
                facts.add(f"{line} accepts {json.dumps(body)}")
            if (wanted <= facts and not TRANSIENT.search(text)) or time.monotonic() > deadline:
                self.facts |= facts
                return text
            time.sleep(0.2)

    def inject(self, **body: Any) -> None:
        self.send("POST /v1/faults", body, body["fault"])

    def _exchange(self, line: str, body: Any, headers: dict[str, str]) -> tuple[int, str, str]:
        method, target = line.split()
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=180)) as connection:
            connection.request(method, target, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            return response.status, response.headers.get_content_type(), response.read().decode()


def observe(program: Program) -> snapshot.Surface:
    cluster = Cluster(program.directory / "cluster", (HOME, SECOND), nodes=1)
    try:
        control = cluster.up("--witness", WITNESS)["control"]
        api = RequestRecorder(control["url"], control["token"])
        description = yaml.safe_load(api.send("GET /v1/openapi.yaml"))
        send_invalid_requests(api)
        read_state(api, cluster)
        api.send("POST /v1/snapshot")
        inject_faults(api)
        advance_clock_and_promote(api, cluster)
        api.send("POST /v1/reset")
        commands = Recorder(program, SECTION)
        commands.run("local snapshot", "--data-dir", cluster.data_dir)
        commands.run("local reset", "--data-dir", cluster.data_dir, "--confirm", cluster.data_dir.name)
    finally:
        cluster.end()
    return {SECTION: api.facts | commands.facts, "control-api-description": set(describe(description))}


def send_invalid_requests(api: RequestRecorder) -> None:
    api.send("GET /v1/status", case="wrong token", headers={"Authorization": "Bearer wrong"})
    api.send("GET /v1/status", case="from a web page", headers={"Origin": f"http://{api.address}"})
    api.send("GET /v1/no-such-path")
    api.send("GET /v1/reset")
    api.send("POST /v1/reset", case="no snapshot")
    api.send("POST /v1/faults", {"fault": "no-such-fault"}, "unknown fault")
    api.send("POST /v1/faults", {"fault": "kill", "target": "ca-west-1"}, "unknown Region")
    api.send("POST /v1/faults", {"fault": "x" * 70_000}, "large body")


def read_state(api: RequestRecorder, cluster: Cluster) -> None:
    key = clients.multi_region_key(cluster, HOME, SECOND)
    api.inject(fault="fail-calls", error="ThrottlingException", times=1)
    clients.gateway(cluster, HOME).encrypt(KeyId=key, Plaintext=b"x")
    for path in ("status", "environment", f"environment?host=kms&region={SECOND}", "clock", "calls", "calls?after=1"):
        api.send(f"GET /v1/{path}")
    api.send("DELETE /v1/calls")


def inject_faults(api: RequestRecorder) -> None:
    for required, optional in FAULTS:
        api.inject(**required)
        if optional:
            api.inject(**required, **optional)
    # Before the disk is full: the node then exits at its next write.
    api.send("GET /v1/faults")
    api.inject(fault="disk-full", target=WITNESS)
    api.inject(fault="disk-free", target=WITNESS)
    api.send("DELETE /v1/faults")
    for fault in ("pause", "resume", "stop", "start"):
        api.inject(fault=fault, target=WITNESS)
        if fault in ("pause", "stop"):
            api.send("GET /v1/status", case=f"after {fault}")
    api.send("DELETE /v1/faults")


def advance_clock_and_promote(api: RequestRecorder, cluster: Cluster) -> None:
    kms = clients.gateway(cluster, HOME)
    kms.schedule_key_deletion(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], PendingWindowInDays=7)
    api.send("POST /v1/clock", {"advance": "1m"})
    api.send("POST /v1/clock", {"advance": "8d"}, "deletes a key, unconfirmed")
    api.send("POST /v1/clock", {"advance": "8d", "step": "4d", "confirm": True})
    api.inject(fault="kill", target=f"{HOME}/leader")
    api.send("GET /v1/status", case="after kill")
    api.send("POST /v1/promotions", {"lost": HOME, "in": SECOND})
    api.send("POST /v1/promotions", {"lost": HOME})


def describe(document: dict[str, Any]) -> Iterator[str]:
    """Yields what a client that was generated from an OpenAPI description relies on."""
    for path, operations in resolve(document["paths"], document).items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            yield from (route, f"{route} is named {operation['operationId']}")
            for parameter in operation.get("parameters", []):
                yield from schema_facts(f"{route} ?{parameter['name']}", parameter["schema"], snapshot.REQUIRES)
                if parameter.get("required"):
                    yield f"{route}{snapshot.REQUIRES}?{parameter['name']}"
            body = operation.get("requestBody", {})
            if body.get("required"):
                yield f"{route}{snapshot.REQUIRES}a body"
            for content in body.get("content", {}).values():
                yield from schema_facts(f"{route} request", content["schema"], snapshot.REQUIRES)
            for status, response in operation["responses"].items():
                for content in response["content"].values():
                    yield from schema_facts(f"{route} {status} response", content.get("schema", {}), " always has ")


def schema_facts(subject: str, schema: dict[str, Any], required: str) -> Iterator[str]:
    """`required` is the verb for a required field: a request may not gain one, and a response may not lose one."""
    yield subject
    types = schema.get("type", [])
    yield from (f"{subject} may be {name}" for name in ([types] if isinstance(types, str) else types))
    values = [schema["const"]] if "const" in schema else schema.get("enum", [])
    yield from (f"{subject} may be {json.dumps(value)}" for value in values)
    yield from (f"{subject}{required}{name}" for name in schema.get("required", []))
    for name, inner in schema.get("properties", {}).items():
        yield from schema_facts(f"{subject}.{name}", inner, required)
    if "items" in schema:
        yield from schema_facts(f"{subject}[]", schema["items"], required)
    for part in schema.get("allOf", []):
        yield from schema_facts(subject, part, required)
    for variant in schema.get("oneOf", []):
        yield from schema_facts(f"{subject}({variant.get('$ref', '').rpartition('/')[2]})", variant, required)


def resolve(value: Any, document: dict[str, Any]) -> Any:
    """Adds to each reference the members of its target."""
    if isinstance(value, list):
        return [resolve(inner, document) for inner in value]
    if not isinstance(value, dict):
        return value
    if "$ref" in value:
        _, _, kind, name = value["$ref"].split("/")
        value = document["components"][kind][name] | value
    return {name: resolve(inner, document) for name, inner in value.items()}
