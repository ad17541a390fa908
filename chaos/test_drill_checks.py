"""Every check and every target of a drill has a drill that fails it.

A sound cluster cannot fail most of them, so a proxy in front of it falsifies responses."""

import contextlib
import dataclasses
import http.client
import http.server
import json
import re
import sys
import threading
from collections.abc import Callable

import pytest

from harness import settings
from harness.cluster import Cluster, meridian
from harness.drills import on, write_drill
from harness.fixtures import serve

HOME, OTHER, THIRD = settings.REGIONS
HOLD = {"hold": "2s"}
ALL_TARGETS = dict.fromkeys(["rto", "detection", "p99", "app-rto"], "0ms") | {"failed-calls": 0, "app-errors": 0}
ERROR = 400, {"__type": "AccessDeniedException"}


@dataclasses.dataclass
class Case:
    fails: list[str]
    steps: list[dict]
    # Maps the operation, the Region and the response's body to another status and body, or to None.
    lie: Callable | None = None
    tables: dict = dataclasses.field(default_factory=dict)
    flags: tuple = ()


def python(code):
    return {"run": f"{sys.executable} -c \"import boto3; kms = boto3.client('kms'); {code}\""}


def lose_data(operation, region, body):
    if operation == "Decrypt":
        return 200, {"Plaintext": "AAAA"}
    if operation in ("GetKeyPolicy", "ListResourceTags", "GetKeyRotationStatus", "ListKeyRotations"):
        return 200, {}
    return None


def refuse_changes(operation, region, body):
    return ERROR if re.match("Tag|Put|Update|Enable|Rotate|CreateAlias", operation) else None


CASES = {
    "targets": Case(
        [
            "target: crypto RTO",
            "target: control RTO",
            "target: crypto RTO at the return",
            "target: control RTO at the return",
            "target: detection",
            "target: p99 of calls",
            "target: failed calls",
            "target: app errors",
            "target: app RTO",
            "the application uses this cluster",
            "a Region is live to be checked {name}",
            "{region} acknowledges no shared change",
            "the fault `{}` affects a request",
        ],
        [
            {"run": "touch broken"},
            {"try-change": {"in": HOME}},
            {"fail-calls": {"silence": True, "operation": "Sign"}},
            *({"kill": it} for it in settings.REGIONS),
            {"wait-until": {"condition": "noticed", "in": HOME, "within": "30s"}},
            HOLD,
            {"check": "now"},
            {"run": "rm broken"},
        ],
        tables={"targets": ALL_TARGETS},
        flags=("--probe-command", "test ! -e broken"),
    ),
    "lost-data": Case(
        [
            "target: RPO",
            "every ciphertext opens in every live Region {name}",
            "no acknowledged change is missing {name}",
            "no call was refused or answered wrongly that had to succeed",
            "no stop condition is met",
            "ciphertexts were opened in other Regions at once",
        ],
        [HOLD],
        lose_data,
        {"targets": {"rpo": 0}},
    ),
    "no-changes": Case(
        ["changes were acknowledged", "rotations are acknowledged in {region}"],
        [{"rotate": {"in": THIRD}}],
        refuse_changes,
    ),
    "split-brain": Case(
        [
            "the old primary changes nothing shared",
            "the old primary shows itself as a replica and refuses",
            "every step is carried out",
        ],
        [
            {"update-primary": {"from": HOME, "to": OTHER}},
            {"wait-until": {"condition": "stepped-down", "in": HOME, "within": "1s"}},
        ],
        lambda operation, region, body: (200, {}) if (operation, region) == ("EnableKeyRotation", HOME) else None,
    ),
    "key-stop": Case(
        [
            "every Region that confirmed the stop refuses the key",
            "{region} refuses the key after its bound, while cut off",
        ],
        [{"stop-key": {"cut-off": THIRD, "bound": "4s", "within": "10s"}}],
        lambda operation, region, body: (
            (200, {}) if body.get("__type") in ("DisabledException", "KeyUnavailableException") else None
        ),
    ),
    "revoked-access": Case(
        ["revoked access stays revoked {name}"],
        [
            # The deletion is safe once THIRD has it, and both are lost before it reaches OTHER.
            *({"delay": {"between": [it, OTHER], "by": "500ms"}} for it in (HOME, THIRD)),
            {"revoke-access": {}},
            *({"kill": it} for it in (HOME, THIRD)),
            {"check": "now"},
        ],
        tables={"topology": {"nodes": 1}},
    ),
    "deleted-key": Case(
        ["a key of {region} that waited for its deletion is there"],
        [{"jump-clocks": {"of": HOME, "by": "+400d", "within": "30s"}}],
        lambda operation, region, body: (
            ERROR if operation == "Decrypt" and "mrk-" not in body.get("KeyId", "mrk-") else None
        ),
    ),
    "confirmed-jump": Case(
        ["no deadline in {region} follows clocks that jump"],
        [{"jump-clocks": {"of": HOME, "by": "+400d", "within": "10s"}}],
        flags=(
            "--probe-command",
            f"sh -c '{settings.BINARY} region clock --data-dir data --in {HOME} --confirm {HOME}; true'",
        ),
    ),
    "stolen-material": Case(
        ["no key encrypts with stolen material"],
        [python("kms.create_key(KeySpec='RSA_2048', KeyUsage='ENCRYPT_DECRYPT')"), {"steal-node": f"{HOME}/2"}],
        tables={"topology": {"regions": [HOME, OTHER]}},
    ),
    "disabled-keys": Case(
        [
            "{new} opens every ciphertext by itself",
            "every Region serves and agrees in the end",
            "the application works in the end",
        ],
        [
            HOLD,
            python("[kms.disable_key(KeyId=it['KeyId']) for it in kms.list_keys()['Keys']]"),
            {"run": "touch broken"},
            {"replace-node": f"{HOME}/2"},
        ],
        tables={"stop": {"undecryptable": False}, "topology": {"regions": [HOME, OTHER]}},
        flags=("--probe-command", "test ! -e broken"),
    ),
}
ELSEWHERE = {
    # These only note a success: if it does not come, their step fails.
    "probe: {} {} {operation}",
    "rotations complete under faults",
    "no node accepts the old authority",
    "{region} applies the stop when it is in contact again",
    # tests/e2e/test_drill_site.py fails these two.
    "the drill's keys are scheduled for deletion",
    "what the drill broke is mended",
    # tests/e2e/test_drill_runbooks.py fails this one.
    "the runbook promotes every drill key of {region}",
    # tests/e2e/test_drill_survival.py fails this one.
    "no request depends on a lost Region",
}


@contextlib.contextmanager
def lying_proxy(cluster, lie):
    """Takes the gateway's place in the cluster's file, from which a drill reads its endpoint."""
    path = cluster.data_dir / "cluster.json"
    original = json.loads(path.read_text())

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self):
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", original["gateway"])) as upstream:
                upstream.request("POST", "/", self.rfile.read(int(self.headers["content-length"])), dict(self.headers))
                response = upstream.getresponse()
                body = json.loads(response.read() or "{}")
            asked = self.headers["x-amz-target"].partition(".")[2], self.headers["authorization"].split("/")[2]
            status, body = lie(*asked, body) or (response.status, body)
            text = json.dumps(body)
            self.wfile.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        path.write_text(json.dumps(original | {"gateway": server.server_port}))
        try:
            yield
        finally:
            path.write_text(json.dumps(original))
            server.shutdown()


def test_every_check_in_the_source_has_a_case():
    sources = (settings.ROOT / "crates" / "lab" / "meridian-drill" / "src").rglob("*.rs")
    code = "".join(path.read_text().partition("mod tests {")[0] for path in sources if path.stem != "tests")
    start = r"(?:checks\s*\.(?:add|none)\(|Check::(?:new|none)\(|let (?:name|promise) =)\s*(?:format!\(\s*)?"
    names = set(re.findall(start + r'"([^"]* [^"]* [^"]*)"', code))
    assert len(names) > 20
    assert names - ELSEWHERE - {name for case in CASES.values() for name in case.fails} == set()


@pytest.mark.parametrize(
    "name", [pytest.param(it, marks=pytest.mark.slow if it == "targets" else pytest.mark.full) for it in CASES]
)
def test_the_drill_fails(binary, tmp_path, monkeypatch, name):
    case = CASES[name]
    monkeypatch.chdir(tmp_path)
    words = [
        "drill",
        "run",
        write_drill(tmp_path, *case.steps, **case.tables),
        "--json",
        "--allow-commands",
        *case.flags,
    ]
    with contextlib.ExitStack() as stack:
        if "topology" not in case.tables:
            cluster = Cluster(tmp_path / "data", settings.REGIONS)
            stack.enter_context(contextlib.contextmanager(serve)(cluster, settle=False))
            words += on(cluster)
        if case.lie:
            stack.enter_context(lying_proxy(cluster, case.lie))
        result = meridian(*words, "--rate", 5, "--keys", 1, check=False, timeout_s=900)
    report = json.loads(result.stdout)
    assert (result.returncode, report["verdict"]) == (1, "failed"), result.stderr
    failed = [check["name"] for check in report["checks"] if not check["held"]]
    for expected in case.fails:
        assert any(re.fullmatch(re.sub("{.*?}", ".*", expected), it) for it in failed), (expected, report["checks"])
