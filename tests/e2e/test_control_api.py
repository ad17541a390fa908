"""The HTTP control API of local clusters, its examples, snapshots, and the list of calls."""

import http.client
import json
import os
import shutil
import subprocess
import urllib.parse

import boto3
import pytest
import yaml
from botocore.config import Config
from botocore.exceptions import ClientError, ReadTimeoutError

from harness import conda, debian, javascript, programs, settings
from harness.clients import gateway, multi_region_key
from harness.cluster import Cluster, meridian, wait_until
from harness.control_api import OPENAPI, Api
from harness.fixtures import serve

HOME, OTHER, THIRD = settings.REGIONS
EXAMPLES = settings.ROOT / "examples" / "control-api"


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    for cluster in serve(Cluster(tmp_path_factory.mktemp("control") / "data", settings.REGIONS, nodes=1)):
        assert "no snapshot" in Api(cluster)("POST", "/v1/reset", expect=409)["error"]
        gateway(cluster, HOME).create_alias(AliasName="alias/kept", TargetKeyId=multi_region_key(cluster, HOME, OTHER))
        Api(cluster)("POST", "/v1/snapshot")
        yield cluster


@pytest.fixture
def api(cluster):
    api = Api(cluster)
    yield api
    api("POST", "/v1/reset")


def once(api, region=HOME, read_timeout=30):
    return boto3.client(
        "kms",
        region,
        endpoint_url=api.variables["AWS_ENDPOINT_URL_KMS"],
        aws_access_key_id="test",
        aws_secret_access_key="test",
        config=Config(retries={"total_max_attempts": 1}, read_timeout=read_timeout),
    )


def test_only_a_program_with_the_token_is_served(api, cluster):
    kill = json.dumps({"fault": "kill", "target": HOME})
    for headers, status in [
        ({}, 401),
        ({"Authorization": "Bearer "}, 401),
        ({"Authorization": api.authorization["Authorization"][:-1]}, 401),
        (api.authorization | {"Origin": f"http://{api.address}"}, 403),
        (api.authorization | {"Sec-Fetch-Site": "same-origin"}, 403),
    ]:
        assert api.send("POST", "/v1/faults", kill, headers)[0] == status, headers
    assert api("GET", "/v1/status")["faults"] == []
    assert api.address.startswith("127.0.0.1:")
    assert (cluster.data_dir / "control.json").stat().st_mode & 0o077 == 0
    token = api.variables["MERIDIAN_CONTROL_TOKEN"]
    assert not any(token in path.read_text() for path in cluster.data_dir.rglob("*.log"))


def test_a_node_has_no_control_api(api, cluster):
    node = Api(cluster)
    node.address = cluster.nodes(HOME)[0]["api"]
    assert node.send("POST", "/v1/reset")[0] in (400, 403, 404)
    assert node.send("GET", "/v1/status")[0] in (400, 403, 404, 405)


def test_invalid_requests_say_what_is_wrong(api):
    assert "must be one of" in api("POST", "/v1/faults", 400, fault="down")["error"]
    assert "`target` is missing" in api("POST", "/v1/faults", 400, fault="kill")["error"]
    assert "Encrpyt" in api("POST", "/v1/faults", 400, fault="fail-calls", silence=True, operation=["Encrpyt"])["error"]
    assert "sa-east-1" in api("POST", "/v1/faults", 409, fault="kill", target="sa-east-1")["error"]
    assert [api.send(*request)[0] for request in [("GET", "/v1/reset"), ("GET", "/")]] == [405, 404]
    assert api.send("POST", "/v1/faults", " " * 70_000)[0] == 413
    assert api.send("POST", "/v1/faults", "{")[0] == 400


def test_every_operation_of_the_openapi_file_is_served(api):
    assert api.send("GET", "/v1/openapi.yaml") == (200, OPENAPI)
    paths = yaml.safe_load(OPENAPI)["paths"]
    del paths["/v1/openapi.yaml"], paths["/v1/snapshot"]
    for path in ["/v1/promotions", *(path for path in paths if path != "/v1/promotions")]:
        for method, operation in paths[path].items():
            if path == "/v1/promotions":
                api("POST", "/v1/faults", fault="kill", target=HOME)
            example = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("example")
            newest = api("GET", "/v1/faults?all=true")["faults"][-1]["id"]
            api(method.upper(), path.replace("{id}", str(newest)), **(example or {}))


def test_every_fault_can_be_injected_and_ended(api):
    link = {"from": HOME, "to": OTHER}
    for fields in [
        {"fault": "partition", **link, "one_way": True},
        {"fault": "delay", **link, "delay": "20ms", "jitter": "1ms"},
        {"fault": "loss", **link, "share": "1%"},
        {"fault": "rate", **link, "rate": "1mbit"},
        {"fault": "slow-replication", **link, "delay": "1s"},
        {"fault": "skew", "target": OTHER, "offset": "-5s"},
        {"fault": "isolate", "target": THIRD},
        {"fault": "fail-calls", "error": "ThrottlingException", "region": [HOME], "share": "50%", "for": "1h"},
        {"fault": "pause", "target": f"{OTHER}/1"},
        {"fault": "kill", "target": THIRD},
    ]:
        before = api("GET", "/v1/status")["faults"]
        api("POST", "/v1/faults", **fields)
        assert len(api("GET", "/v1/status")["faults"]) > len(before), fields
    api("DELETE", "/v1/faults")
    status = api("GET", "/v1/status")
    assert status["faults"] == [] and all(node["ready"] for region in status["regions"] for node in region["nodes"])


def test_a_reset_discards_keys_faults_time_calls_and_added_regions(api, cluster):
    kms = once(api)
    ciphertext = kms.encrypt(KeyId="alias/kept", Plaintext=b"text")["CiphertextBlob"]
    kms.schedule_key_deletion(KeyId=kms.create_key()["KeyMetadata"]["KeyId"], PendingWindowInDays=7)
    api("POST", "/v1/clock", 409, advance="8d")
    api("POST", "/v1/clock", advance="8d", confirm=True)
    kms.create_key()
    cluster.local("add-region", "sa-east-1")
    api("POST", "/v1/faults", fault="kill", target=OTHER)
    assert cluster.local("reset", check=False).returncode == 1, "the command asks before it discards keys"
    assert len(kms.list_keys()["Keys"]) == 2

    api("POST", "/v1/reset")
    assert api("GET", "/v1/calls") == {"calls": []}
    assert cluster.data_regions() == list(settings.REGIONS) and not (cluster.data_dir / "sa-east-1").exists()
    assert all(region["offset_ms"] == 0 for region in api("GET", "/v1/clock")["regions"])
    assert len(kms.list_keys()["Keys"]) == 1
    assert once(api, OTHER).decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"text"
    multi_region_key(cluster, HOME, OTHER, THIRD)


def test_the_calls_include_those_that_a_fault_stopped(api):
    api("DELETE", "/v1/calls")
    api("POST", "/v1/faults", fault="fail-calls", error="ThrottlingException", skip=1, times=1)
    kms = once(api)
    kms.encrypt(KeyId="alias/kept", Plaintext=b"secret")
    for key in ("alias/kept", "alias/\x1b[2J"):
        with pytest.raises(ClientError):
            kms.encrypt(KeyId=key, Plaintext=b"secret")
    api("POST", "/v1/faults", fault="fail-calls", silence=True)
    with pytest.raises(ReadTimeoutError):
        once(api, OTHER, read_timeout=0.5).list_keys()
    wait_until(lambda: api("GET", "/v1/calls")["calls"][-1]["duration_ms"] is not None, "the hang-up is recorded")
    calls = api("GET", "/v1/calls")["calls"]
    assert [(call["region"], call["operation"], call["status"], call["fault"]) for call in calls] == [
        (HOME, "Encrypt", 200, None),
        (HOME, "Encrypt", 400, "ThrottlingException"),
        (HOME, "Encrypt", 400, None),
        (OTHER, "ListKeys", None, "silence"),
    ]
    assert (calls[1]["error"], calls[1]["key"], calls[1]["caller"]) == ("ThrottlingException", "alias/kept", "test")
    assert api("GET", f"/v1/calls?after={calls[2]['id']}")["calls"] == calls[3:]
    assert "c2VjcmV0" not in json.dumps(calls)


def test_every_failed_call_gets_its_error_and_keeps_its_connection(cluster):
    """Without a signature the gateway refuses the request itself, and that must keep the connection too."""
    cluster.local("fail-calls", "--error", "ThrottlingException")
    signed = {"Authorization": f"AWS4-HMAC-SHA256 Credential=test/20260101/{HOME}/kms/aws4_request"}
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(cluster.gateway()).netloc, timeout=30)
    try:
        for headers, code in [(signed, "ThrottlingException"), ({}, "MissingAuthenticationTokenException")] * 100:
            body = [b"{", b" " * 20_000, b"}"]
            length = {"Content-Length": str(sum(map(len, body))), "X-Amz-Target": "TrentService.Encrypt"}
            connection.request("POST", "/", iter(body), headers | length)
            response = connection.getresponse()
            assert json.load(response)["__type"] == code and not response.will_close
    finally:
        connection.close()
        cluster.local("heal")


def test_the_address_and_the_token_can_be_chosen(binary, tmp_path, monkeypatch):
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    monkeypatch.setenv("MERIDIAN_CONTROL_TOKEN", "short")
    assert "16 to 256" in cluster.local("up", "--detach", check=False).stderr
    monkeypatch.setenv("MERIDIAN_CONTROL_TOKEN", "a-token-of-our-own")
    try:
        announced = cluster.up("--control-listen", "127.0.0.2:0")["control"]
        assert announced["token"] == "a-token-of-our-own" and announced["url"].startswith("http://127.0.0.2:")
        assert Api(cluster)("GET", "/v1/environment?host=kms")["AWS_ENDPOINT_URL_KMS"].startswith("http://kms:")
        cluster.local("snapshot")
        cluster.down(wipe=True)
        assert not cluster.data_dir.exists()
    finally:
        cluster.end()


def run_example(api, directory, *command):
    control = {name: value for name, value in api.variables.items() if name.startswith("MERIDIAN_CONTROL_")}
    environment = programs.environment(directory) | control
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_the_node_example_passes(api, tmp_path):
    if reason := javascript.missing():
        pytest.skip(reason)
    shutil.copy(EXAMPLES / "region-loss.test.mjs", javascript.install(tmp_path))
    run_example(api, tmp_path, "node", "--test", "region-loss.test.mjs")
    assert [call["status"] for call in api("GET", "/v1/calls")["calls"] if call["operation"] == "Decrypt"] == [503, 200]


@pytest.mark.slow
def test_the_java_example_passes(api, tmp_path):
    debian.program("javac", "default-jdk-headless")
    run_example(api, tmp_path, "java", EXAMPLES / "RegionLoss.java")
    assert [call["status"] for call in api("GET", "/v1/calls")["calls"] if call["operation"] == "Decrypt"] == [503, 200]


@pytest.mark.full
def test_the_go_example_passes(api, tmp_path):
    debian.program("go", "golang-go")
    debian.library("/usr/share/gocode/src/github.com/aws/aws-sdk-go-v2", "golang-github-aws-aws-sdk-go-v2-dev")
    assert subprocess.check_output(["gofmt", "-d", EXAMPLES], text=True) == ""
    shutil.copy(EXAMPLES / "region_loss_test.go", tmp_path)
    go = ["env", "GO111MODULE=off", "GOPATH=/usr/share/gocode", "go"]
    run_example(api, tmp_path, *go, "test", "-count=1", "-vet=all")
    assert [call["status"] for call in api("GET", "/v1/calls")["calls"] if call["operation"] == "Decrypt"] == [503, 200]


def test_the_compose_file_uses_flags_that_exist():
    command = yaml.safe_load((EXAMPLES / "compose.yaml").read_text())["services"]["kms"]["command"]
    assert "Usage" in meridian(*command, "--help").stdout


@pytest.mark.full
def test_the_compose_file_is_valid():
    compose = os.environ.get("MERIDIAN_COMPOSE", "docker compose").split()
    if not shutil.which(compose[0]) or subprocess.run([*compose, "version"], capture_output=True).returncode:
        assert "MERIDIAN_COMPOSE" not in os.environ, "the command in MERIDIAN_COMPOSE does not run"
        compose = [conda.program("docker-compose", "docker-compose")]
    environment = os.environ | {"MERIDIAN_CONTROL_TOKEN": "a-token-of-our-own"}
    subprocess.run([*compose, "-f", EXAMPLES / "compose.yaml", "config", "--quiet"], env=environment, check=True)
