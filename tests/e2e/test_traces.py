"""What a call went through, told to a collector by OpenTelemetry's protocol."""

import http.server
import json
import threading

import pytest
from harness.clients import gateway
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve

TRACE, CALLER = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"


class Collector(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Receiver)
        self.spans = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        assert self.path == "/v1/traces"
        for resource in body["resourceSpans"]:
            self.server.spans += resource["scopeSpans"][0]["spans"]
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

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
