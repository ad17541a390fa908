"""Calls that are signed beforehand and sent by wrk, which leaves the processors to the server."""

import concurrent.futures
import itertools
import json
import re
import socket
import subprocess
import tempfile
from typing import NamedTuple

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import clients, settings

# 33 bytes in base64.
PLAINTEXT = "A" * 44
ROUND_ROBIN = """
local all, sent = {%s}, 0
function request() sent = sent + 1 return all[sent %% #all + 1] end
"""
NUMBERED = """
local sent = 0
function request() sent = sent + 1 return string.format(%s, sent) end
"""
# wrk itself counts only statuses from 400 as errors. Meridian never redirects; Vault may.
COUNT_REDIRECTS = """
redirects = 0
function response(status) if status >= 300 and status < 400 then redirects = redirects + 1 end end
"""
SUMMARY = """
local worker
function setup(thread) worker = thread end
function done(total, latency)
  local errors = total.errors
  print(total.requests, errors.status + (worker:get("redirects") or 0),
    errors.connect + errors.read + errors.write + errors.timeout,
    total.duration, latency:percentile(50), latency:percentile(99))
end
"""


class LoadResult(NamedTuple):
    served: int
    rate: float
    median_ms: float
    p99_ms: float


def signed(address: str, operation: str, members: dict, credentials: dict = clients.CREDENTIALS) -> str:
    body, address = json.dumps(members), address.split("://")[-1]
    headers = {"Host": address, "Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{operation}"}
    request = AWSRequest("POST", f"http://{address}/", headers, body)
    SigV4Auth(Credentials(*credentials.values()), "kms", settings.REGIONS[0]).add_auth(request)
    head = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    return f"POST / HTTP/1.1\r\n{head}Content-Length: {len(body)}\r\n\r\n{body}"


def run(address: str, calls: list[tuple], connections: int, seconds: int, may_fail: bool = False) -> LoadResult:
    """Sends `calls` (arguments of `signed`) round-robin, or `GET /health` if there are none."""
    requests = [signed(address, *call) for call in calls] or [f"GET /health HTTP/1.1\r\nHost: {address}\r\n\r\n"]
    return run_script(address, ROUND_ROBIN % ",".join(map(json.dumps, requests)), connections, seconds, may_fail)


def run_script(address: str, lua: str, connections: int, seconds: int, may_fail: bool = False) -> LoadResult:
    """Raises an error if a request fails. With `may_fail`, failures are only reported."""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(lua + SUMMARY)
        script.flush()
        command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}", "--timeout=30", "-s", script.name]
        printed = subprocess.check_output([*command, address if "://" in address else f"http://{address}"], text=True)
    responses, failed, socket_errors, took_us, median_us, p99_us = map(int, printed.splitlines()[-1].split())
    served = responses - failed
    if failed or socket_errors or not served:
        problem = f"{address}: {served} successes, {failed} responses other than 2xx, {socket_errors} socket errors"
        assert may_fail and served, problem
        print(problem)
    return LoadResult(served, served / took_us * 1e6, median_us / 1000, p99_us / 1000)


def each(address: str, calls: list[tuple[str, dict]], connections: int = 128) -> list[dict]:
    """Sends every call once, which wrk cannot. The answers, in no order; an error for a call that fails."""
    host, port = address.rsplit(":", 1)

    def send(share: list) -> list[dict]:
        answers = []
        with socket.create_connection((host, int(port)), timeout=60) as line, line.makefile("rb") as reader:
            for call in share:
                line.sendall(signed(address, *call).encode())
                head = b"".join(itertools.takewhile(bytes.strip, reader)).decode()
                body = reader.read(int(re.search(r"content-length: (\d+)", head, re.I)[1]))
                assert head.startswith("HTTP/1.1 200"), body
                answers.append(json.loads(body or "{}"))
        return answers

    with concurrent.futures.ThreadPoolExecutor(connections) as pool:
        shares = pool.map(send, (calls[first::connections] for first in range(connections)))
        return [answer for share in shares for answer in share]
