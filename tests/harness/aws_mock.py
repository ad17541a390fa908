"""One loopback server that plays KMS, STS, SSO, the credential endpoints and an HTTP proxy, and notes who calls KMS."""

import dataclasses
import datetime
import http.server
import json
import pathlib
import re
import ssl
import threading
import time
import urllib.parse

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

SECRET = "secret"
# The proxy serves these hosts itself, so no request leaves the machine.
PROXIED_HOSTS = ["*.eu-west-1.amazonaws.com", "*.us-east-1.amazonaws.com", "*.eu-west-1.api.aws"]


@dataclasses.dataclass(frozen=True)
class KmsCall:
    """Who signed a KMS request, for which Region, and where it was sent: a path, or a proxied host."""

    access_key: str
    region: str
    endpoint: str


class AwsMock:
    """Use as a context manager. Every KMS request is refused, or answered with `{}` if `serves_kms`."""

    def __init__(self, folder: pathlib.Path):
        self.calls: list[KmsCall] = []
        # The session token and the `DurationSeconds` of each request to KMS or STS.
        self.sessions: list[tuple[str | None, str | None]] = []
        self.serves_kms = False
        # The container's role: its current key and that key's lifetime, or a failure.
        self.role_key = "ASIACONTAINER"
        self.role_lifetime_s = 3600
        self.role_fails = False
        self.role_requests = 0
        self.ca_bundle = folder / "ca.pem"
        self.tls = make_tls(self.ca_bundle, folder / "server.pem")
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (Handler,), {"mock": self}))
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> "AwsMock":
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.server.shutdown()
        self.server.server_close()


def expiry(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + seconds))


def make_tls(ca_file: pathlib.Path, server_file: pathlib.Path, *more_hosts: str) -> ssl.SSLContext:
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.now(datetime.UTC)

    def issue(name: str, subject_key: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> bytes:
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name.from_rfc4514_string("CN=ca"),
            subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
            public_key=subject_key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - datetime.timedelta(days=1),
            not_valid_after=now + datetime.timedelta(days=1),
        )
        return builder.add_extension(extension, False).sign(ca_key, hashes.SHA256()).public_bytes(pem)

    pem = serialization.Encoding.PEM
    ca_file.write_bytes(issue("ca", ca_key, x509.BasicConstraints(True, None)))
    names = x509.SubjectAlternativeName([x509.DNSName(host) for host in [*PROXIED_HOSTS, *more_hosts]])
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    server_file.write_bytes(issue("server", key, names) + private)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server_file)
    return context


class Handler(http.server.BaseHTTPRequestHandler):
    mock: AwsMock
    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        pass

    def respond(self, status: int, body: str | dict) -> None:
        text = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("x-aws-ec2-metadata-token-ttl-seconds", "300")
        self.end_headers()
        self.wfile.write(text)

    def do_CONNECT(self) -> None:
        self.send_response(200)
        self.end_headers()
        try:
            self.request = self.mock.tls.wrap_socket(self.request, server_side=True)
        except OSError:  # The client does not trust the certificate.
            self.close_connection = True
            return
        self.setup()
        self.close_connection = False

    def do_PUT(self) -> None:
        self.respond(200, "token")

    def do_GET(self) -> None:
        mock, path = self.mock, self.path.partition("?")[0]
        if path.endswith("/federation/credentials"):
            keys = {"accessKeyId": "ASIASSO", "secretAccessKey": SECRET, "sessionToken": "t"}
            return self.respond(200, {"roleCredentials": keys | {"expiration": int(time.time() + 3600) * 1000}})
        if path.endswith("/security-credentials/"):
            return self.respond(200, "role")
        mock.role_requests += 1
        if mock.role_fails:
            return self.respond(404, {})
        keys = {"AccessKeyId": "ASIAINSTANCE" if "meta-data" in path else mock.role_key, "SecretAccessKey": SECRET}
        times = {"Expiration": expiry(mock.role_lifetime_s), "LastUpdated": expiry(0)}
        return self.respond(200, keys | times | {"Code": "Success", "Type": "AWS-HMAC", "Token": "t"})

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        signer = re.search(r"Credential=(\w+)/\d+/([\w-]+)/", self.headers.get("Authorization", ""))
        form = dict(urllib.parse.parse_qsl(body))
        self.mock.sessions.append((self.headers["X-Amz-Security-Token"], form.get("DurationSeconds")))
        if "X-Amz-Target" in self.headers:
            is_direct = self.headers["Host"].startswith("127.")
            assert signer, "a KMS request is not signed"
            endpoint = self.path.strip("/") if is_direct else self.headers["Host"]
            self.mock.calls.append(KmsCall(signer[1], signer[2], endpoint))
            return self.respond(200, {}) if self.mock.serves_kms else self.respond(400, {"__type": "Noted"})
        # The key of a session says which role was assumed, and by whom.
        key = f"ASIA{form['RoleArn'].rsplit('/', 1)[1]}BY{signer[1] if signer else form['WebIdentityToken']}"
        keys = {"AccessKeyId": key, "SecretAccessKey": SECRET, "SessionToken": "t", "Expiration": expiry(3600)}
        members = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items())
        user = "<AssumedRoleUser><Arn>arn:aws:sts::111122223333:assumed-role/r/s</Arn></AssumedRoleUser>"
        result = f"<{form['Action']}Result><Credentials>{members}</Credentials>{user}</{form['Action']}Result>"
        return self.respond(200, f"<{form['Action']}Response>{result}</{form['Action']}Response>")
