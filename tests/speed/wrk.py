"""Calls that are signed beforehand and sent by wrk, which leaves the processors to the server."""

import concurrent.futures
import itertools
import json
import re
import socket
import subprocess
import tempfile

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import clients, settings

SCRIPT = """
local all, sent = {%s}, 0
function request() sent = sent + 1 return all[sent %% #all + 1] end
"""


def signed(address: str, operation: str, members: dict) -> str:
    body = json.dumps(members)
    headers = {"Host": address, "Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{operation}"}
    request = AWSRequest("POST", f"http://{address}/", headers, body)
    SigV4Auth(Credentials(*clients.CREDENTIALS.values()), "kms", settings.REGIONS[0]).add_auth(request)
    head = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    return f"POST / HTTP/1.1\r\n{head}Content-Length: {len(body)}\r\n\r\n{body}"


def run(address: str, calls: list[tuple[str, dict]], connections: int, seconds: int) -> tuple[int, float]:
    """Sends `calls` round and round, or `GET /health` if there are none. Successes in all, and in a second."""
    requests = [signed(address, *call) for call in calls] or [f"GET /health HTTP/1.1\r\nHost: {address}\r\n\r\n"]
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(SCRIPT % ",".join(map(json.dumps, requests)))
        script.flush()
        command = ["wrk", "-t1", f"-c{connections}", f"-d{seconds}", "--timeout=30", "-s", script.name]
        printed = subprocess.check_output([*command, f"http://{address}"], text=True)
    sent, took = re.search(r"(\d+) requests in ([\d.]+)s", printed).groups()
    failed = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", printed)))
    if failed:
        print(f"{failed} of {sent} calls have failed")
    served = int(sent) - failed
    assert served, printed
    return served, served / float(took)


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
