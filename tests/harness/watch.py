"""Runs `meridian audit watch`, and receives its alerts."""

import contextlib
import http.server
import json
import pathlib
import ssl
import subprocess
import threading

from harness import settings
from harness.cluster import Cluster, wait_until


class Watcher:
    """A watcher that keeps its checkpoint and its output across restarts."""

    def __init__(self, cluster: Cluster, folder: pathlib.Path, *flags: object) -> None:
        self.checkpoint = folder / "checkpoint.json"
        self.stdout = folder / "alerts.jsonl"
        self.stderr = folder / "watch.err"
        access = ["--data-dir", cluster.data_dir, "--checkpoint", self.checkpoint]
        self.arguments = [str(word) for word in ["audit", "watch", *access, *flags]]

    def __enter__(self) -> "Watcher":
        self.start()
        wait_until(lambda: self.checkpoint.exists() or self.process.poll() is not None, "the watcher starts")
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self.stdout.open("ab") as out, self.stderr.open("ab") as err:
            self.process = subprocess.Popen([settings.BINARY, *self.arguments], stdout=out, stderr=err, env={})

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(60) == 0, self.stderr.read_text()

    def alerts(self) -> list[dict]:
        assert not self.process.poll(), self.stderr.read_text()
        return [json.loads(line) for line in self.stdout.read_bytes().split(b"\n")[:-1]]

    def heap_bytes(self) -> int:
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) * 1024


class Webhook(http.server.ThreadingHTTPServer):
    """Responds with `status`, or never if that is None. `alerts` has the accepted alerts."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https://localhost' if tls else 'http://127.0.0.1'}:{self.server_port}/hook?token=secret"
        self.status: int | None = 200
        # The status, headers and body of the next responses.
        self.script: list[tuple[int, dict[str, str], str]] = []
        self.alerts: list[dict] = []
        self.requests: list[tuple[str, str | None]] = []
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Webhook

    def handle(self) -> None:
        # Tests kill the watcher in the middle of a request.
        with contextlib.suppress(ConnectionError, json.JSONDecodeError):
            super().handle()

    def do_POST(self) -> None:
        alert = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status, headers, body = self.server.script.pop(0) if self.server.script else (self.server.status, {}, "")
        self.server.requests.append((self.path, self.headers["Authorization"]))
        if status == 200:
            self.server.alerts.append(alert)
        if status:
            self.send_response_only(status)
            for name, value in {"Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body.encode())
