"""The XKS proxy API as its specification has it, with botocore's signatures and OpenSSL's AES-GCM."""

import base64
import contextlib
import hashlib
import http.server
import json
import os
import pathlib
import re
import ssl
import threading

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from harness.key_stores import XKS_ID, XKS_SECRET

SEALED = ("ciphertextMetadata", "initializationVector", "ciphertext", "authenticationTag")
STATUS = {"AuthenticationFailed": 401, "AccessDenied": 403, "KeyNotFound": 404, "InvalidUriPath": 404}


def text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def gcm_aad(aad: bytes, metadata: bytes) -> bytes:
    return len(aad).to_bytes(2, "big") + aad + bytes([len(metadata)]) + metadata


def authorization(url: str, body: bytes, date: str, region: str, credential=(XKS_ID, XKS_SECRET), service="kms-xks-proxy"):
    request = AWSRequest("POST", url, {"X-Amz-Date": date}, body)
    request.context["timestamp"] = date
    signer = SigV4Auth(Credentials(*credential), service, region)
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    return f"AWS4-HMAC-SHA256 Credential={signer.scope(request)}, SignedHeaders=host;x-amz-date, Signature={signature}"


class Refusal(Exception):
    """By its `errorName`."""


class Proxy(http.server.ThreadingHTTPServer):
    """Asks for a client's certificate, has one key under most names, and fails when it is told to."""

    def __init__(self, certificates: pathlib.Path):
        super().__init__(("127.0.0.1", 0), Handler)
        self.certificates = certificates
        self.key = AESGCM(os.urandom(32))
        self.fault = ""
        self.seen: list[dict] = []
        tls = self.tls("localhost")
        tls.sni_callback = self.choose_certificate
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def tls(self, host: str) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificates / f"{host}.pem", self.certificates / f"{host}.key")
        context.load_verify_locations(self.certificates / "ca.pem")
        context.verify_mode = ssl.CERT_REQUIRED
        context.num_tickets = 0  # A session that is resumed shows no certificate.
        return context

    def choose_certificate(self, connection, host, _):
        connection.context = self.tls("client.example" if self.fault == "certificate" else host)

    @contextlib.contextmanager
    def failing(self, fault: str):
        self.fault = fault
        try:
            yield
        finally:
            self.fault = ""

    def answer(self, api: str, key: str, body: dict) -> dict:
        self.seen.append(body)
        if self.fault.endswith("Exception") or key == "absent":
            raise Refusal(self.fault or "KeyNotFoundException")
        if api == "health":
            manager = {"id": "1", "model": "m", "healthStatus": "UNAVAILABLE" if self.fault else "DEGRADED"}
            names = dict.fromkeys(("xksProxyVendor", "xksProxyModel", "ekmVendor"), "test")
            return {"xksProxyFleetSize": 1, "ekmFleetDetails": [manager], **names}
        if api == "metadata":
            status = "DISABLED" if key == "disabled" else "ENABLED"
            return {"keySpec": "AES_256", "keyUsage": ["WRAP", "DECRYPT", "ENCRYPT"], "keyStatus": status}
        assert body["encryptionAlgorithm"] == "AES_GCM"
        return getattr(self, api)(base64.b64decode(body["additionalAuthenticatedData"]), body)

    def encrypt(self, aad: bytes, body: dict) -> dict:
        metadata, iv, plaintext = b"v1", os.urandom(16), base64.b64decode(body["plaintext"])
        assert len(plaintext) <= 4300 and body["ciphertextDataIntegrityValueAlgorithm"] == "SHA_256"
        sealed = self.key.encrypt(iv, plaintext, gcm_aad(aad, metadata))
        integrity = hashlib.sha256(aad + metadata + iv + sealed).digest()
        parts = (metadata, iv, sealed[:-16], bytes(16) if self.fault == "damage" else sealed[-16:])
        return {**dict(zip(SEALED, map(text, parts), strict=True)), "ciphertextDataIntegrityValue": text(integrity)}

    def decrypt(self, aad: bytes, body: dict) -> dict:
        metadata, iv, ciphertext, tag = (base64.b64decode(body[name]) for name in SEALED)
        try:
            return {"plaintext": text(self.key.decrypt(iv, ciphertext + tag, gcm_aad(aad, metadata)))}
        except InvalidTag:
            raise Refusal("InvalidCiphertextException") from None


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            status, answer = 200, self.answer(body)
        except Refusal as name:
            status = STATUS.get(str(name).removesuffix("Exception"), 400)
            answer = {"errorName": str(name), "errorMessage": "for the operator"}
        content = json.dumps(answer).encode() + b" " * (1 << 20 if self.server.fault == "endless" else 0)
        with contextlib.suppress(OSError):  # The client may have had enough.
            if self.server.fault == "silence":
                self.rfile.read(1)
            self.send_response(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

    def answer(self, body: bytes) -> dict:
        route = re.fullmatch(r"(?:/terraform)?/kms/xks/v1/(?:keys/([^/]+)/)?(\w+)", self.path)
        if not route:
            raise Refusal("InvalidUriPathException")
        url = f"https://{self.headers['Host']}{self.path}"
        if self.headers["Authorization"] != authorization(url, body, self.headers["X-Amz-Date"], "us-east-1"):
            raise Refusal("AuthenticationFailedException")
        return self.server.answer(route[2], route[1], json.loads(body))

    def log_message(self, *_):
        pass
