"""A stand-in for one Region of KMS whose responses a test chooses."""

import http.server
import json
import threading
import time

KEY_ID = "mrk-1234abcd12ab34cd56ef1234567890ab"
ACCOUNT = "111122223333"


class ScriptedKms:
    """Responds to every request after `delay_s`: with the error code `error`, or else with success.

    Its ciphertext is the plaintext.
    """

    def __init__(self, region: str) -> None:
        self.region = region
        self.arn = f"arn:aws:kms:{region}:{ACCOUNT}:key/{KEY_ID}"
        self.error: str | None = None
        self.spared_operation: str | None = None
        self.delay_s = 0.0
        self.key_state = "Enabled"
        self.requests = 0
        respond = self._respond

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                request = json.loads(self.rfile.read(int(self.headers["content-length"])))
                status, body = respond(self.headers["x-amz-target"].split(".")[1], request)
                self.send_response(status)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: object) -> None:
                pass

        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _respond(self, operation: str, request: dict[str, str]) -> tuple[int, bytes]:
        self.requests += 1
        error = None if operation == self.spared_operation else self.error
        time.sleep(self.delay_s)
        if error:
            status = 500 if error == "KMSInternalException" else 400
            return status, json.dumps({"__type": error, "message": f"{self.arn} is refused"}).encode()
        members: dict[str, object]
        if "Plaintext" in request:
            members = {"KeyId": self.arn, "CiphertextBlob": request["Plaintext"]}
        elif "DestinationKeyId" in request:
            members = {"KeyId": self.arn, "CiphertextBlob": request["CiphertextBlob"]}
        elif "CiphertextBlob" in request:
            members = {"KeyId": self.arn, "Plaintext": request["CiphertextBlob"]}
        elif operation != "DescribeKey":
            members = {"KeyId": self.arn}
        else:
            members = {"KeyMetadata": {"KeyId": KEY_ID, "Arn": self.arn, "KeyState": self.key_state}}
        return 200, json.dumps(members).encode()
