"""Writes the SigV4 test vectors of `kms-sigv4-verify` with botocore's signer. Sends no request.

Usage: .venv/bin/python tests/tools/sigv4_cases.py

Each case has the files of a case of AWS's published suite, so the same Rust code checks both.
"""

import dataclasses
import datetime
import json
import pathlib
import urllib.parse
from typing import Any
from unittest import mock

from botocore.auth import SigV4Auth, SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

OUTPUT = pathlib.Path(__file__).resolve().parents[2] / "crates/shared/kms-sigv4-verify/src/botocore_cases.json"
ACCESS_KEY_ID = "AKIAMERIDIANEXAMPLE0"
SECRET = "not/a+real=secret/MERIDIAN+EXAMPLE+KEY00"
JSON = ("Content-Type", "application/x-amz-json-1.1")
FORM = ("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")


@dataclasses.dataclass
class Case:
    name: str
    method: str = "GET"
    target: str = "/"
    headers: tuple[tuple[str, str], ...] = ()
    body: str = ""
    host: str = "kms.example.test"
    region: str = "eu-west-1"
    service: str = "kms"
    token: str | None = None
    time: str = "2026-03-14T09:26:53Z"
    expires_s: int = 900


CASES = [
    Case("list-keys", "POST", headers=(JSON, ("X-Amz-Target", "TrentService.ListKeys")), body="{}"),
    Case(
        "non-ascii-body",
        "POST",
        headers=(JSON, ("X-Amz-Target", "TrentService.CreateKey")),
        body='{"Description": "clé 鍵"}',
    ),
    Case("session-token", "POST", headers=(JSON,), body="{}", token="session/token+with=padding=="),
    Case("iam-form", "POST", headers=(FORM,), body="Action=ListUsers", region="us-east-1", service="iam"),
    Case("sts-query", target="/?Version=2011-06-15&Action=GetCallerIdentity", service="sts", expires_s=60),
    Case("host-with-port", host="127.0.0.1:7600", region="ap-southeast-2"),
    Case("last-second-of-a-leap-day", time="2028-02-29T23:59:59Z", expires_s=604_800),
    Case("repeated-header", headers=(("X-Tenant", "blue"), ("X-Other", "1"), ("x-tenant", "amber"))),
    Case("white-space-in-a-header", headers=(("X-Note", "  two   words\tand a tab  "),)),
    Case("empty-header", headers=(("X-Empty", ""),)),
    Case("header-order", headers=(("Zulu", "z"), ("ALPHA", "A"), ("alpha-2", "b"))),
    Case("query-order", target="/?b=2&a-b=3&B=4&a=1"),
    Case("query-escapes", target="/?arn=arn%3Aaws%3Akms%2Fkey&text=a%20b%2Bc~&name=cl%C3%A9"),
    Case("empty-query-value", target="/?marker=&limit=5"),
    Case("dot-segments", target="/kms/./old/../xks//v1/"),
    Case("escaped-path", target="/keys/my%20key/cl%C3%A9"),
]


def request_of(case: Case, body: str) -> AWSRequest:
    request = AWSRequest(case.method, f"http://{case.host}{case.target}", data=body.encode())
    for name, value in (("Host", case.host), *case.headers):
        request.headers.add_header(name, value)
    return request


def text_of(request: AWSRequest) -> str:
    url = urllib.parse.urlsplit(request.url)
    target = f"{url.path}?{url.query}" if url.query else url.path
    headers = "".join(f"{name}:{value}\n" for name, value in request.headers.items())
    return f"{request.method} {target} HTTP/1.1\n{headers}\n{(request.body or b'').decode()}"


def sign(signer: SigV4Auth, request: AWSRequest, time: str) -> dict[str, str]:
    """Signs the request and returns the signer's intermediate results."""
    with (
        mock.patch("botocore.auth.get_current_datetime", return_value=datetime.datetime.fromisoformat(time)),
        mock.patch.object(signer, "string_to_sign", wraps=signer.string_to_sign) as string_to_sign,
        mock.patch.object(signer, "signature", wraps=signer.signature) as signature,
    ):
        signer.add_auth(request)
    return {
        "canonical-request.txt": string_to_sign.call_args.args[1],
        "string-to-sign.txt": signature.call_args.args[0],
        "signature.txt": signer.signature(*signature.call_args.args),
        "signed-request.txt": text_of(request),
    }


def vectors(case: Case) -> dict[str, Any]:
    scope = (Credentials(ACCESS_KEY_ID, SECRET, case.token), case.service, case.region)
    forms = {
        "header": sign(SigV4Auth(*scope), request_of(case, case.body), case.time),
        # botocore presigns only requests without a body.
        "query": sign(SigV4QueryAuth(*scope, expires=case.expires_s), request_of(case, ""), case.time),
    }
    files = {f"{form}-{name}": text for form, texts in forms.items() for name, text in texts.items()}
    context = {
        "credentials": {"access_key_id": ACCESS_KEY_ID, "secret_access_key": SECRET, "token": case.token},
        "region": case.region,
        "service": case.service,
        "timestamp": case.time,
        "expiration_in_seconds": case.expires_s,
        "normalize": True,
    }
    return {
        "name": case.name,
        "context": context,
        "files": {"request.txt": text_of(request_of(case, case.body))} | files,
    }


if __name__ == "__main__":
    OUTPUT.write_text(json.dumps([vectors(case) for case in CASES], indent=1) + "\n")
