"""What a call went through, told to a collector by OpenTelemetry's protocol."""

import http.server
import json
import re
import threading
import urllib.request

import pytest
from harness.clients import gateway
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.key_stores import write_secret
from harness.machines import Machines

TRACE, CALLER = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"


class Collector(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Receiver)
        self.spans = []
        self.requests = []
        self.responses = []  # Status and body for the next requests.
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        assert self.path == "/v1/traces"
        for resource in body["resourceSpans"]:
            self.server.spans += resource["scopeSpans"][0]["spans"]
        self.server.requests.append((self.headers, body))
        status, text = self.server.responses.pop(0) if self.server.responses else (200, b"{}")
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


@pytest.fixture
def collector():
    with Collector() as collector:
        yield collector
        collector.shutdown()


@pytest.fixture
def cluster(binary, collector, tmp_path, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{collector.server_port}")
    yield from serve(Cluster(tmp_path / "data", ("us-east-1",), nodes=1))


def test_a_change_is_followed_from_the_caller_to_the_log(cluster, collector):
    kms = gateway(cluster, "us-east-1")

    def traced(request, **_):
        request.headers["traceparent"] = f"00-{TRACE}-{CALLER}-01"

    kms.meta.events.register("before-sign.kms.*", traced)
    request = kms.create_key()["ResponseMetadata"]["RequestId"]
    of_trace = lambda: [span for span in collector.spans if span["traceId"] == TRACE]  # noqa: E731
    wait_until(of_trace, "the collector hears of it")
    call, *steps = of_trace()
    assert (call["name"], call["parentSpanId"]) == ("KMS/CreateKey", CALLER)
    attributes = {entry["key"]: entry["value"] for entry in call["attributes"]}
    assert attributes["aws.request_id"] == {"stringValue": request}
    assert [step["name"] for step in steps] == ["confirm", "authenticate", "commit", "decide", "record"]
    assert int(steps[2]["attributes"][0]["value"]["intValue"]) > 0
    assert all(step["parentSpanId"] == call["spanId"] for step in steps)
    assert all(int(call["startTimeUnixNano"]) <= int(step["startTimeUnixNano"]) for step in steps)


def test_exports_carry_a_credential_are_retried_and_are_counted(binary, collector, tmp_path, monkeypatch, request):
    node, host = "us-east-1-node-1", "127.0.148.1"
    machines = Machines(tmp_path / "deployment", "--region", f"us-east-1={host}")
    request.addfinalizer(machines.end)
    write_secret(machines.output / node / "headers", "\ufeff# comment\r\nAuthorization = Basic hush==\r\nX-Tenant=file\r\n")
    machines.configure(node, f'[traces]\nto = "http://127.0.0.1:{collector.server_port}"\nheaders_file = "headers"')
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-tenant=a%20b, x-other=c")
    machines.start(node)
    machines.wait_ready()

    def counts() -> dict:
        page = urllib.request.urlopen(f"http://{host}:8102/metrics", timeout=30).read().decode()
        return {name: int(count) for name, count in re.findall(r'trace_spans_total{outcome="(\w+)"} (\d+)', page)}

    collector.responses = [(503, b""), (200, b'{"partialSuccess": {"rejectedSpans": "1"}}'), (401, b"hush")]
    for outcome in ("exported", "failed"):
        machines.kms(node).list_keys()
        wait_until(lambda outcome=outcome: counts()[outcome], f"spans are counted as {outcome}")
    (headers, first), (_, retried), (_, other) = collector.requests
    assert first == retried != other
    assert [headers.get_all(name) for name in ("authorization", "x-tenant", "x-other")] == [["Basic hush=="], ["a b"], ["c"]]
    spans = len(collector.spans) // 3
    assert counts() == {"exported": spans - 1, "rejected": 1, "failed": spans, "queue_full": 0}
    wait_until(lambda: "401 Unauthorized" in machines.log(node), "the failure is logged")
    assert "hush" not in machines.log(node)
