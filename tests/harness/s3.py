"""A small S3 on loopback: as much of it as backups need. Signatures are checked by AWS's own code."""

import hashlib
import http.server
import threading
import urllib.parse

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

KEY, SECRET, REGION = "AKIAS3", "secret of s3", "eu-central-1"
# So that lists have more than one page.
PAGE = 2


class S3:
    """A server with one bucket, `backups`."""

    def __init__(self):
        self.objects: dict[str, bytes] = {}
        self.parts: dict[int, bytes] = {}
        self.refused: list[str] = []
        # Reading an object whose name ends like one of these gets 503 SlowDown.
        self.throttled: tuple[str, ...] = ()
        handler = type("Handler", (Handler,), {"s3": self})
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        self.thread = threading.Thread(target=self.server.serve_forever, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def environment(self) -> dict[str, str]:
        """What a client is told, in AWS's variables."""
        return {
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{self.server.server_port}",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }

    def names(self) -> list[str]:
        return sorted(self.objects)


class Handler(http.server.BaseHTTPRequestHandler):
    s3: S3
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def handle_one(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if not self.is_signed(body):
            self.s3.refused.append(self.requestline)
            return self.answer(403, b"<Error><Code>SignatureDoesNotMatch</Code></Error>")
        path, _, query = self.path.partition("?")
        parameters = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        bucket, _, name = urllib.parse.unquote(path).removeprefix("/").partition("/")
        if bucket != "backups":
            return self.answer(404, b"<Error><Code>NoSuchBucket</Code></Error>")
        return getattr(self, self.command.lower())(name, parameters, body)

    do_GET = do_PUT = do_POST = do_DELETE = handle_one

    def is_signed(self, body: bytes) -> bool:
        given = self.headers.get("Authorization", "")
        if "SignedHeaders=" not in given:
            return False
        names = given.split("SignedHeaders=")[1].split(",")[0].split(";")
        signed = {name: self.headers[name] for name in names}
        if signed.get("x-amz-content-sha256") != hashlib.sha256(body).hexdigest():
            return False
        request = AWSRequest(self.command, f"http://{self.headers['Host']}{self.path}", signed, body)
        request.context["timestamp"] = signed["x-amz-date"]
        auth = S3SigV4Auth(Credentials(KEY, SECRET), "s3", REGION)
        text = auth.string_to_sign(request, auth.canonical_request(request))
        return given.endswith(f"Signature={auth.signature(text, request)}")

    def answer(self, status: int, body: bytes = b"", **headers):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def would_overwrite(self, name: str) -> bool:
        return self.headers.get("If-None-Match") == "*" and name in self.s3.objects

    def put(self, name, parameters, body):
        if self.would_overwrite(name):
            return self.answer(412, b"<Error><Code>PreconditionFailed</Code></Error>")
        number = parameters.get("partNumber")
        if number:
            self.s3.parts[int(number)] = body
        else:
            self.s3.objects[name] = body
        return self.answer(200, ETag=f'"{hashlib.md5(body).hexdigest()}"')

    def post(self, name, parameters, body):
        if "uploads" in parameters:
            return self.answer(200, b"<R><UploadId>id+/=</UploadId></R>")
        assert parameters["uploadId"] == "id+/=" and body.count(b"<Part>") == len(self.s3.parts)
        self.s3.objects[name] = b"".join(part for _, part in sorted(self.s3.parts.items()))
        self.s3.parts.clear()
        return self.answer(200, b"<R></R>")

    def delete(self, name, _parameters, _body):
        self.s3.objects.pop(name, None)
        self.answer(204)

    def get(self, name, parameters, _body):
        if name.endswith(self.s3.throttled):
            return self.answer(503, b"<Error><Code>SlowDown</Code></Error>")
        if name:
            found = self.s3.objects.get(name)
            if found is None:
                return self.answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
            return self.answer(200, found)
        names = [key for key in self.s3.names() if key.startswith(parameters["prefix"])]
        names = [key for key in names if key > parameters.get("continuation-token", "")]
        page, rest = names[:PAGE], names[PAGE:]
        text = "".join(f"<Contents><Key>{key}</Key><Size>{len(self.s3.objects[key])}</Size></Contents>" for key in page)
        if rest:
            text += f"<NextContinuationToken>{page[-1]}</NextContinuationToken>"
        return self.answer(200, f"<ListBucketResult>{text}</ListBucketResult>".encode())
