"""The front of `--services`: signatures, streaming, faults, and the tools that use it."""

import contextlib
import hashlib
import http.client
import http.server
import io
import itertools
import json
import pathlib
import re
import shlex
import subprocess
import sys
import threading
import urllib.parse
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest
import urllib3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import audit, aws_cli, programs, settings, terraform
from harness.cluster import Cluster, meridian, wait_until
from harness.drills import require_outcome
from harness.fixtures import serve
from harness.judging import until_judged
from harness.machines import Machines
from harness.services import ACCOUNT, FAR, HOME, Caller, Cloud, fails, policy, start, unique

PAGE = settings.ROOT / "docs" / "test" / "services.md"
SIGNER = SigV4Auth(Credentials("test", "test"), "s3", HOME)


@pytest.fixture(scope="module", params=["ministack", pytest.param("moto", marks=pytest.mark.slow)])
def cloud(request: Any, binary: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cloud]:
    yield from start(request.param, tmp_path_factory.mktemp("front"))


def proxies(cloud: Cloud) -> dict[str, str]:
    """Leads requests for any other host to the gateway too, so that none leaves this machine."""
    return {"HTTP_PROXY": cloud.endpoint, "HTTPS_PROXY": cloud.endpoint}


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def send(method: str, url: str, body: Any = None, headers: Any = ()) -> tuple[int, bytes]:
    parts = urllib.parse.urlsplit(url)
    with contextlib.closing(http.client.HTTPConnection(parts.netloc, timeout=120)) as connection:
        connection.request(method, f"{parts.path}?{parts.query}", body, dict(headers))
        response = connection.getresponse()
        return response.status, response.read()


def sign_put(url: str, payload: str, headers: dict[str, str]) -> AWSRequest:
    request = AWSRequest("PUT", url, {"X-Amz-Content-SHA256": payload, **headers})
    SIGNER.add_auth(request)
    return request


def signed_chunks(request: AWSRequest, chunks: list[bytes], trailer: str) -> bytes:
    signatures = [request.headers["Authorization"][-64:]]

    def sign(kind: str, *parts: bytes) -> str:
        lines = [f"AWS4-HMAC-SHA256-{kind}", request.context["timestamp"], SIGNER.credential_scope(request)]
        signatures.append(SIGNER.signature("\n".join([*lines, signatures[-1], *map(sha256, parts)]), request))
        return signatures[-1]

    body = b"\r\n".join(
        f"{len(it):x};chunk-signature={sign('PAYLOAD', b'', it)}\r\n".encode() + it for it in [*chunks, b""]
    )
    if trailer:
        signature = sign("TRAILER", trailer.encode() + b"\n")
        body += f"{trailer}\r\nx-amz-trailer-signature:{signature}\r\n".encode()
    return body + b"\r\n"


def test_a_wrong_secret_is_refused_in_each_protocol(cloud: Cloud) -> None:
    wrong = Caller(cloud.endpoint, str(cloud.ann.credentials["aws_access_key_id"]), "wrong")
    with fails("SignatureDoesNotMatch", status=403):
        wrong("s3").list_buckets()
    with fails("SignatureDoesNotMatch", status=403):
        wrong("sns").list_topics()
    with fails("InvalidSignatureException"):
        wrong("secretsmanager").list_secrets()
    with fails("InvalidAccessKeyId", "meridian local env", 403):
        Caller(cloud.endpoint, "unknown")("s3").list_buckets()
    unsigned = send("POST", cloud.endpoint + "/", "{}", {"X-Amz-Target": "secretsmanager.ListSecrets"})
    assert b"MissingAuthenticationToken" in unsigned[1]


def test_a_presigned_url_acts_as_its_signer(cloud: Cloud) -> None:
    where = {"Bucket": cloud.bucket(cloud.key()), "Key": "a b+ü"}
    # A session of another Region has other signing keys for us-east-1.
    role = cloud.role({"AWS": cloud.ann.arn})
    issued = cloud.ann("sts", FAR).assume_role(RoleArn=role, RoleSessionName="test")["Credentials"]
    session = Caller(cloud.endpoint, issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])

    def url(caller: Caller, operation: str = "get_object", version: str = "s3v4") -> str:
        return caller("s3", signature_version=version).generate_presigned_url(operation, where)

    assert send("PUT", url(session, "put_object"), b"x")[0] == 200
    assert send("GET", url(session)) == (200, b"x")
    assert b"kms:Decrypt" in send("GET", url(cloud.ann), headers={"x-meridian-caller": ACCOUNT})[1]
    assert b"SignatureDoesNotMatch" in send("GET", url(session).replace("Expires=3600", "Expires=3601"))[1]
    assert b"InvalidArgument" in send("GET", url(cloud.root, version="s3"))[1]
    if cloud.emulator.name == "moto":  # It refuses anonymous reads of private objects itself.
        cloud.root("s3").put_object_acl(**where, ACL="public-read")
    assert b"InvalidArgument" in send("GET", url(session).split("?")[0])[1]


@pytest.mark.parametrize("size", [10, 300_000])
def test_a_form_upload_acts_as_its_signer(cloud: Cloud, size: int) -> None:
    key, data, s3 = cloud.key(), b"\xff" * size, cloud.root("s3")
    encrypted, plain = cloud.bucket(key), cloud.bucket()

    def post(caller: Caller, bucket: str, version: str = "s3v4", **options: Any) -> bytes:
        form = caller("s3", signature_version=version).generate_presigned_post(bucket, "a ü", **options)
        body, content_type = urllib3.encode_multipart_formdata(form["fields"] | {"file": ("a.bin", data)})
        return send("POST", form["url"], body, {"Content-Type": content_type})[1]

    assert b"kms:GenerateDataKey" in post(cloud.ann, encrypted)
    assert b"SignatureDoesNotMatch" in post(Caller(cloud.endpoint, ACCOUNT, "wrong"), encrypted)
    assert b"Policy expired" in post(cloud.root, encrypted, ExpiresIn=-1)
    assert b"Signature Version 4" in post(cloud.root, encrypted, "s3")
    assert s3.list_objects_v2(Bucket=encrypted)["KeyCount"] == 0
    assert post(cloud.root, plain, "s3") == post(cloud.ann, plain) == b""
    fields = {"x-amz-server-side-encryption": "aws:kms", "x-amz-server-side-encryption-aws-kms-key-id": key}
    assert post(cloud.root, encrypted) == post(cloud.root, plain, Fields=fields, Conditions=[dict(fields)]) == b""
    for bucket in (encrypted, plain):
        read = s3.get_object(Bucket=bucket, Key="a ü")
        assert (read["Body"].read(), read["SSEKMSKeyId"], read["Metadata"]) == (data, key, {})
        with fails("AccessDenied", "kms:Decrypt", 403):
            cloud.ann("s3").get_object(Bucket=bucket, Key="a ü")


def test_sqs_checks_the_key_in_the_query_protocol(cloud: Cloud) -> None:
    queue = cloud.root("sqs").create_queue(QueueName=unique(), Attributes={"KmsMasterKeyId": cloud.key()})["QueueUrl"]
    assert queue.startswith(cloud.endpoint)

    def query(caller: Caller, action: str, url: str = queue, **parameters: str) -> bytes:
        body = urllib.parse.urlencode({"Action": action, "Version": "2012-11-05", **parameters})
        request = AWSRequest("POST", url, {"Content-Type": "application/x-www-form-urlencoded"}, body)
        SigV4Auth(Credentials(*caller.credentials.values()), "sqs", HOME).add_auth(request)
        return send("POST", url, body, request.headers)[1]

    denied = b"<Code>KMS.AccessDeniedException</Code>"
    for where in ({}, {"url": cloud.endpoint + "/", "QueueUrl": queue}):
        assert denied in query(cloud.ann, "SendMessage", MessageBody="x", **where)
        assert b"<MessageId>" in query(cloud.root, "SendMessage", MessageBody="x", **where)
        assert denied in query(cloud.ann, "ReceiveMessage", **where)
        assert b"<Body>x</Body>" in query(cloud.root, "ReceiveMessage", WaitTimeSeconds="20", **where)
    change = {"Attribute.1.Name": "SqsManagedSseEnabled", "Attribute.1.Value": "true"}
    query(cloud.root, "SetQueueAttributes", **change)
    assert b"<MessageId>" in query(cloud.ann, "SendMessage", MessageBody="x")


@pytest.mark.parametrize("size", [10, 300_000])
@pytest.mark.parametrize("form", ["hash", "chunks", "trailer"])
def test_a_body_that_differs_from_its_signature_is_not_stored(cloud: Cloud, form: str, size: int) -> None:
    s3, bucket, data = cloud.root("s3"), cloud.bucket(cloud.key()), b"x" * size + b"END"
    url, headers = f"{cloud.endpoint}/a", {"Host": f"{bucket}.s3.localhost"}
    request, body = sign_put(url, sha256(data), headers), data
    if form != "hash":
        payload = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" + "-TRAILER" * (form == "trailer")
        request = sign_put(url, payload, headers | {"x-amz-decoded-content-length": str(len(data))})
        body = signed_chunks(request, [data[:-3], data[-3:]], "x-note:END" * (form == "trailer"))
    code = b"XAmzContentSHA256Mismatch" if form == "hash" else b"SignatureDoesNotMatch"
    assert code in send("PUT", url, b"BAD".join(body.rsplit(b"END", 1)), request.headers)[1]
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    assert send("PUT", url, body, request.headers)[0] == 200
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == data


def test_a_fault_can_name_a_service(cloud: Cloud) -> None:
    s3, where = cloud.root("s3"), {"Bucket": cloud.bucket(cloud.key()), "Key": "a"}
    for operation, code, status in (("GetObject", "SlowDown", 503), ("Decrypt", "ThrottlingException", 400)):
        cloud.cluster.local("fail-calls", "--service", "S3", "--operation", operation, "--error", code, "--times", 1)
        s3.put_object(**where, Body=b"x")
        with fails(code, status=status):
            s3.get_object(**where)
        assert s3.get_object(**where)["Body"].read() == b"x"
    for flag in ("--service", "--operation"):
        assert cloud.cluster.local("fail-calls", "--silence", flag, "Typo", check=False).returncode == 2


def test_status_lists_what_was_not_checked(cloud: Cloud) -> None:
    cloud.root("sns").create_topic(Name="a", Attributes={"KmsMasterKeyId": "alias/absent"})
    assert cloud.cluster.status()["services"]["unchecked"] == {"sns:CreateTopic": 1}
    assert "1  sns:CreateTopic" in cloud.cluster.local("status").stdout


def test_only_local_nodes_verify_signatures_for_services(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    host, path = "127.0.152.1", "/local/verify-signature"
    assert b"MissingAuthenticationToken" in send("POST", cloud.cluster.api(HOME, 1) + path, "null")[1]
    machines = Machines(tmp_path / "deployment", "--region", f"{HOME}={host}")
    try:
        machines.start(f"{HOME}-node-1")
        machines.wait_ready()
        with urllib3.PoolManager(ca_certs=str(machines.output / "operator" / "api-ca.pem")) as pool:
            assert pool.request("POST", f"https://{host}:8101{path}", body="null").status == 404
    finally:
        machines.end()


class Sink(http.server.BaseHTTPRequestHandler):
    """An emulator without buckets that responds to a PUT with its size and headers."""

    def do_HEAD(self) -> None:
        self.send_error(404)

    def do_PUT(self) -> None:
        size, expected = 0, int(self.headers["content-length"])
        while data := self.rfile.read(min(1 << 20, expected - size)):
            size += len(data)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"size": size, **self.headers}).encode())


def test_uploads_are_streamed_and_kms_outlives_the_emulator(binary: Any, tmp_path: pathlib.Path) -> None:
    sink = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Sink)
    threading.Thread(target=sink.serve_forever, daemon=True).start()
    emulator = f"http://127.0.0.1:{sink.server_port}"
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    with contextlib.contextmanager(serve)(cluster, "--services", emulator):
        status = pathlib.Path(f"/proc/{cluster.status()['supervisor_pid']}/status")

        def peak_kib() -> int:
            return int(status.read_text().split("VmHWM:")[1].split()[0])

        blocks, digest = [bytes(1 << 20)] * (1024 if settings.FULL else 128), hashlib.sha256()
        for block in blocks:
            digest.update(block)
        url, size, before = f"{cluster.gateway()}/a/b", len(blocks) << 20, peak_kib()
        request = sign_put(url, digest.hexdigest(), {"Content-Length": str(size), "x-meridian-caller": "a"})
        received = json.loads(send("PUT", url, blocks, request.headers)[1])
        assert received["size"] == size and "x-meridian-caller" not in received
        assert peak_kib() - before < 64 << 10
        sink.shutdown()
        sink.server_close()
        root = Caller(cluster.gateway(), ACCOUNT)
        with fails("ServiceUnavailable", emulator, 503):
            root("s3").list_buckets()
        assert root("kms").create_key()["KeyMetadata"]["Enabled"]


@pytest.mark.slow
def test_a_wrong_secret_is_refused_under_listen(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    with contextlib.contextmanager(serve)(cluster, "--services", cloud.emulator.url, "--listen", "0.0.0.0"):
        env = Cloud(cluster, cloud.emulator).env()
        endpoint, key = env["AWS_ENDPOINT_URL"], env["AWS_ACCESS_KEY_ID"]
        assert "Buckets" in Caller(endpoint, key, env["AWS_SECRET_ACCESS_KEY"])("s3").list_buckets()
        with fails("SignatureDoesNotMatch", status=403):
            Caller(endpoint, key, "test")("s3").list_buckets()


@pytest.mark.slow
def test_the_aws_cli_transfers_a_large_file_over_tls(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    env = programs.environment(tmp_path) | json.loads(cloud.cluster.local("env", "--json", "--https").stdout)
    bucket, data = f"s3://{cloud.bucket(cloud.key())}", bytes(range(256)) * 40_000
    (tmp_path / "in").write_bytes(data)
    for paths in itertools.pairwise([f"{tmp_path}/in", f"{bucket}/a", f"{bucket}/b", f"{tmp_path}/out"]):
        assert aws_cli.run(["s3", "cp", *paths], env)[0] == 0
    assert (tmp_path / "out").read_bytes() == data


@pytest.mark.full
def test_opentofu_applies_and_then_plans_no_change(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    (tmp_path / "main.tf").write_text((programs.SAMPLES / "services.tf").read_text())
    tofu = terraform.in_folder(tmp_path, programs.environment(tmp_path) | cloud.env() | proxies(cloud))
    tofu("apply", "-auto-approve")
    assert "No changes" in tofu("plan", "-detailed-exitcode")
    with fails("AccessDenied", "kms:Decrypt", 403):
        cloud.ann("s3").get_object(Bucket="tofu", Key="a")


def documents(action: str, bucket: str) -> str:
    return shlex.join(programs.python("documents.py", action, bucket))


@pytest.mark.slow
def test_meridian_test_finds_a_program_that_ignores_its_replica(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    for action, exit_code in (("read", 0), ("read-primary", 1)):
        bucket = unique()
        flags = [
            "--services",
            cloud.emulator.url,
            "--setup",
            documents("setup", bucket),
            "--must-survive",
            "region-loss",
        ]
        flags += ["--only", "region-down", "--only", "throttle:Decrypt", "--only", "key-disabled", "--"]
        flags += shlex.split(documents(action, bucket))
        result = meridian("test", *flags, env=programs.environment(tmp_path), check=False, timeout_s=280)
        assert result.returncode == exit_code, result.stdout + result.stderr


@pytest.mark.slow
def test_a_drill_reads_the_replica_after_the_loss(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    def case() -> None:
        bucket = unique()
        flags = ["--quick", "--nodes", "1", "--json", "--store", tmp_path / "store", "--services", cloud.emulator.url]
        flags += ["--setup", documents("setup", bucket), "--probe-command", documents("read", bucket), "--rate", "5"]
        flags += ["--waive=serving,earlier-data,starts,permissions"]
        result = meridian(
            "drill", "region-loss", *flags, env=programs.environment(tmp_path), check=False, timeout_s=280
        )
        require_outcome(json.loads(result.stdout), "passed")
        assert result.returncode == 0, result.stderr

    until_judged(case)


@pytest.mark.slow
def test_a_drill_step_fails_only_the_service_that_it_names(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    s3, where = cloud.root("s3", signature_version="s3v4"), {"Bucket": cloud.bucket(cloud.key()), "Key": "a"}
    s3.put_object(**where, Body=b"x")
    flags = ["--use-running", "--data-dir", cloud.cluster.data_dir, "--json", "--store", tmp_path / "store"]
    flags += ["--probe", s3.generate_presigned_url("get_object", where)]

    def case(service: str, outcome: str, says: str) -> None:
        (tmp_path / "drill.toml").write_text(f"""
            version = 1
            name = "throttled"
            description = "One service is throttled."
            steps = [
              {{ fail-calls = {{ services = ["{service}"], error = "ThrottlingException" }} }},
              {{ hold = "3s" }},
              {{ heal = [] }},
            ]
            topology = {{ regions = ["{HOME}", "{FAR}"], nodes = 1 }}
            load = {{ keys = 1, rate = 5 }}
        """)
        env = programs.environment(tmp_path)
        result = meridian("drill", "run", tmp_path / "drill.toml", *flags, env=env, check=False, timeout_s=280)
        report = json.loads(result.stdout)
        assert result.returncode == {"failed": 1, "inconclusive": 3}[report["verdict"]], result.stderr
        [check] = [it for it in report["checks"] if not it["held"] and not it["name"].startswith("claim:")]
        assert says in check["name"], check
        require_outcome(report, outcome)

    until_judged(lambda: case("sqs", "inconclusive", "affects a request"))
    until_judged(lambda: case("S3", "failed", "app errors"))


@pytest.mark.slow
def test_the_pytest_plugin_redirects_every_service(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    (tmp_path / "test_app.py").write_text(
        "import boto3, pytest\n"
        "def test_app(kms_fresh):\n"
        "    ssm = boto3.client('ssm', 'eu-north-1', aws_access_key_id='testing', aws_secret_access_key='testing')\n"
        "    kms_fresh.chaos.fail_calls(service='ssm', error='TooManyUpdates', times=1)\n"
        "    for error in (ssm.exceptions.TooManyUpdates, ssm.exceptions.InvalidKeyId):\n"
        "        with pytest.raises(error):\n"
        "            ssm.put_parameter(Name='a', Value='b', Type='SecureString', KeyId='alias/absent')\n"
    )
    env = programs.environment(tmp_path) | {"PYTHONPATH": str(settings.ROOT / "tests" / "pytest_meridian" / "src")}
    flags = [f"--meridian-binary={settings.BINARY}", f"--meridian-services={cloud.emulator.url}"]
    subprocess.run([sys.executable, "-m", "pytest", *flags], env=env, cwd=tmp_path, check=True, timeout=280)


def test_a_role_or_user_that_the_emulator_uses_is_not_deleted(cloud: Cloud) -> None:
    iam, name = cloud.root("iam"), unique()
    role, profile, user = {"RoleName": name}, {"InstanceProfileName": name}, {"UserName": name}
    trust = {"Effect": "Allow", "Principal": {"Service": "ec2.amazonaws.com"}, "Action": "sts:AssumeRole"}
    iam.create_role(**role, AssumeRolePolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [trust]}))
    iam.create_instance_profile(**profile)
    iam.add_role_to_instance_profile(**role, **profile)
    iam.create_user(**user)
    iam.create_login_profile(**user, Password="Secret-1234")
    for caller, code, status in ((cloud.ann, "AccessDenied", 403), (cloud.root, "DeleteConflict", 409)):
        for delete, entity in ((caller("iam").delete_role, role), (caller("iam").delete_user, user)):
            with fails(code, status=status):
                delete(**entity)

    def audited() -> set[str]:
        records = [it for it in audit.records(cloud.cluster) if it["eventName"] == "DeleteRole" and name in str(it)]
        return {it["errorCode"] for it in records}

    wait_until(lambda: audited() == {"AccessDenied", "DeleteConflict"}, "both refusals are audited")
    iam.remove_role_from_instance_profile(**role, **profile)
    iam.delete_login_profile(**user)
    iam.delete_role(**role)
    iam.delete_user(**user)


def shell_blocks() -> list[str]:
    return re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)


@pytest.mark.full
def test_the_examples_of_the_manual_run(cloud: Cloud, tmp_path: pathlib.Path) -> None:
    script = "".join(shell_blocks()[1:])
    script = re.sub(r"(?m)^! (.*)  # (\w+)$", r"\1 2>&1 | grep -F '(\2)'", script)
    env = programs.environment(tmp_path) | cloud.env() | {"MERIDIAN_DATA_DIR": str(cloud.cluster.data_dir)}
    env |= {"PATH": f"{settings.BINARY.parent}:{env['PATH']}", "AWS_MAX_ATTEMPTS": "1"} | proxies(cloud)
    output = subprocess.check_output(["bash", "-euc", script], env=env, cwd=tmp_path, text=True, timeout=280)
    assert "through s3.amazonaws.com" in output and "\n43\n" in output


def test_an_applications_own_status_routes_reach_it(cloud: Cloud) -> None:
    bucket, own_port = unique(), cloud.cluster.region_endpoint(HOME)
    cloud.root("s3").create_bucket(Bucket=bucket, ObjectOwnership="ObjectWriter")
    cloud.root("s3").delete_public_access_block(Bucket=bucket)
    for name in ("metrics", "health", "ready"):
        cloud.root("s3").put_object(Bucket=bucket, Key=name, Body=b"the application's", ACL="public-read")
        for endpoint in (cloud.endpoint, own_port):
            response = urllib3.request("GET", f"{endpoint}/{name}", headers={"Host": f"{bucket}.s3.localhost"})
            assert response.data == b"the application's"
    assert b"meridian_" in urllib3.request("GET", f"{own_port}/metrics").data


def test_only_a_role_that_exists_is_copied_for_a_function(cloud: Cloud) -> None:
    trust = {"Effect": "Allow", "Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"}
    present, absent, code = unique(), unique(), io.BytesIO()
    # Past the front, so that the emulator lacks it.
    iam = Caller(cloud.cluster.api(HOME, 1), ACCOUNT)("iam")
    iam.create_role(RoleName=present, AssumeRolePolicyDocument=policy(trust))
    with zipfile.ZipFile(code, "w") as archive:
        archive.writestr("app.py", "")
    function = {"Runtime": "python3.12", "Handler": "app.run", "Code": {"ZipFile": code.getvalue()}}
    for name in (present, absent):
        is_refused = name == absent and cloud.emulator.name == "moto"
        with fails("InvalidParameterValueException", "role") if is_refused else contextlib.nullcontext():
            cloud.root("lambda").create_function(
                FunctionName=name, Role=f"arn:aws:iam::{ACCOUNT}:role/{name}", **function
            )
    behind = Caller(cloud.emulator.url, ACCOUNT)("iam")
    behind.meta.events.register(
        "before-sign", lambda request, **_: request.headers.add_header("x-moto-account-id", ACCOUNT)
    )
    assert behind.get_role(RoleName=present)["Role"]["AssumeRolePolicyDocument"]["Statement"] == [trust]
    with fails("NoSuchEntity", status=404):
        behind.get_role(RoleName=absent)
