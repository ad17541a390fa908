"""AWS, played by MiniStack: another implementation, which keeps Regions apart. A proxy in front of it takes down every
call, and plays what MiniStack lacks: the event history, quotas, custom key stores, opt-in Regions, being a member of an
organization, and more than one page of keys."""

import collections
import fcntl
import http.client
import http.server
import json
import os
import pathlib
import re
import socket
import subprocess
import sys
import threading
import time
import urllib.parse

from harness import clients, settings
from harness.cluster import wait_until
from harness.daemons import free_port

# In a folder of its own and without its dependencies, because it pins another botocore than tests/requirements.txt.
# A newer version must still read the state that the `services` fixture in tests/compat/data holds.
PACKAGES = (
    "ministack==1.5.33 hypercorn==0.18.0 defusedxml==0.7.1 h11==0.16.0 h2==4.4.1 hpack==4.2.0 hyperframe==6.2.1 "
    "priority==2.0.0 wsproto==1.3.2"
)
INSTALLED = settings.ROOT / "target" / "ministack"
NOT_ENABLED = "af-south-1"
# Descriptions of keys.
IN_CUSTOM_STORE, UNREADABLE = "in a custom key store", "shuts the reader out"
KEYS_A_PAGE = 20

Seen = collections.namedtuple("Seen", "account region action at")


def install(packages: str = PACKAGES, target: pathlib.Path = INSTALLED):
    made_from = target / "made_from"
    with open(__file__) as lock:  # Test files run in parallel.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not made_from.exists() or made_from.read_text() != packages:
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--upgrade"]
            subprocess.run([*pip, "--target", target, *packages.split()], check=True, timeout=300)
            made_from.write_text(packages)


def environment(home: pathlib.Path, port: int) -> dict[str, str]:
    env = {"PYTHONPATH": str(INSTALLED), "TMPDIR": str(home), "LOG_LEVEL": "WARNING"}
    env |= {"BIND_HOST": "127.0.0.1", "GATEWAY_PORT": str(port), "SFTP_ENABLED": "0", "IOT_MTLS_ENABLED": "0"}
    # It would clear away containers that it takes for its own.
    env["DOCKER_HOST"] = f"unix://{home}/no-docker"
    # moto would create a thousand images and snapshots for each account and Region that a test touches.
    env["MOTO_AMIS_PATH"] = str(pathlib.Path(__file__).with_name("moto_images.json"))
    return env | {"AWS_EC2_METADATA_DISABLED": "true"}


class Emulator:
    """Every account is there: its number is its access key id."""

    def __init__(self, home: pathlib.Path):
        install()
        self.home = home
        self.seen: list[Seen] = []
        self.history = collections.defaultdict(list)
        self.quotas = collections.defaultdict(dict)
        # How many more calls of an action are answered before the session has ended.
        self.expires_after: dict[str, int] = {}
        # Error codes, by account, Region and service. For "ServerError" the status is 503.
        self.failures: dict[tuple[str, str, str], str] = {}
        # Accounts and Regions whose VPC endpoints are in the state `failed`.
        self.failed_endpoints: set[tuple[str, str]] = set()
        self.port = free_port()
        env = environment(home, self.port)
        self.process = subprocess.Popen([sys.executable, "-m", "ministack"], env=env, cwd=home)
        self.proxy = Proxy(("127.0.0.1", 0), Handler)
        self.proxy.emulator = self
        self.endpoint = f"http://127.0.0.1:{self.proxy.server_port}"
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()

    def wait(self):
        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        wait_until(listens, "MiniStack listens")

    def close(self):
        self.proxy.shutdown()
        self.process.kill()
        self.process.wait()

    def client(self, account: str, service: str, region: str):
        """Past the proxy, which is to see only what is tested."""
        keys = {"aws_access_key_id": account, "aws_secret_access_key": "test"}
        return clients.SESSION.client(service, region, endpoint_url=f"http://127.0.0.1:{self.port}", **keys)

    def env(self, account: str) -> dict[str, str]:
        return {
            "PATH": f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.home),
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ACCESS_KEY_ID": account,
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def own_answer(self, call: Seen, asked: dict) -> dict | None:
        """None for what MiniStack answers."""
        if call.action in self.expires_after:
            self.expires_after[call.action] -= 1
            if self.expires_after[call.action] < 0:
                return {"__type": "ExpiredTokenException"}
        if call.region == NOT_ENABLED:
            return {"__type": "UnrecognizedClientException"}
        quotas = self.quotas[call.account, call.region]
        match call.action:
            case "servicequotas:ListServiceQuotas":
                return {"Quotas": [{"QuotaCode": code, "Value": value} for code, value in quotas.items()]}
            case "servicequotas:RequestServiceQuotaIncrease":
                quotas[asked["QuotaCode"]] = asked["DesiredValue"]
                return {"RequestedQuota": {"Id": "request", "Status": "APPROVED"}}
            case "servicequotas:GetRequestedServiceQuotaChange":
                return {"RequestedQuota": {"Id": "request", "Status": "APPROVED"}}
            case "servicequotas:GetServiceQuota" | "servicequotas:GetAWSDefaultServiceQuota":
                return {"Quota": {**asked, "Adjustable": True, "Value": quotas.get(asked["QuotaCode"], 1000)}}
            case "cloudtrail:LookupEvents":
                return self.events(call, asked)

    def events(self, call: Seen, asked: dict) -> dict:
        first, last = iso(asked["StartTime"]), iso(asked["EndTime"])
        found = [
            r for r in self.history[call.account] if r["awsRegion"] == call.region and first <= r["eventTime"] <= last
        ]
        start = int(asked.get("NextToken", 0))
        end = start + asked["MaxResults"]
        events = [{"CloudTrailEvent": json.dumps(record)} for record in found[start:end]]
        return {"Events": events, "NextToken": str(end) if end < len(found) else None}


def iso(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def corrected(action: str, asked: dict, answer: dict) -> dict:
    match action, answer.get("KeyMetadata", {}).get("Description"):
        case "organizations:DescribeOrganization", _:
            answer["Organization"]["MasterAccountId"] = "999988887777"
        case "kms:ListKeys", _:
            start = int(asked.get("Marker", 0))
            end = start + KEYS_A_PAGE
            return {"Keys": answer["Keys"][start:end], "NextMarker": str(end) if end < len(answer["Keys"]) else None}
        case _, description if description == IN_CUSTOM_STORE:
            answer["KeyMetadata"]["Origin"] = "AWS_CLOUDHSM"
        case _, description if description == UNREADABLE:
            return {"__type": "AccessDeniedException"}
    return answer


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *about):
        """A reader that is interrupted does not wait for its other answers."""
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(*about)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        emulator = self.server.emulator
        body = self.rfile.read(int(self.headers["content-length"]))
        account, region, service = re.search(
            r"Credential=(\w+)/\d+/([^/]+)/([^/]+)", self.headers["authorization"]
        ).groups()
        target = self.headers["x-amz-target"]
        asked = json.loads(body) if target else dict(urllib.parse.parse_qsl(body.decode()))
        call = Seen(
            account, region, f"{service}:{target.split('.')[-1] if target else asked['Action']}", time.monotonic()
        )
        emulator.seen.append(call)
        if code := emulator.failures.get((account, region, service)):
            return self.reply(503 if code == "ServerError" else 400, json.dumps({"__type": code}).encode())
        answer = emulator.own_answer(call, asked)
        if answer is None:
            behind = http.client.HTTPConnection("127.0.0.1", emulator.port, timeout=60)
            behind.request("POST", "/", body, dict(self.headers))
            response = behind.getresponse()
            text = response.read()
            behind.close()
            if (account, region) in emulator.failed_endpoints:
                text = re.sub(rb"<state>\w+</state>", b"<state>failed</state>", text)
            if not target:
                return self.reply(response.status, text)
            answer = corrected(call.action, asked, json.loads(text or "{}"))
        self.reply(400 if "__type" in answer else 200, json.dumps(answer).encode())

    def reply(self, status: int, body: bytes):
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
