"""A real kube-apiserver and its etcd, on loopback."""

import contextlib
import http.client
import json
import pathlib
import secrets
import ssl
import subprocess
from collections.abc import Iterator
from typing import Any

from harness import conda, daemons
from harness.cluster import wait_until
from harness.key_stores import certificates, write_secret


class ApiServer:
    def __init__(self, home: pathlib.Path, version: str) -> None:
        self.home = home
        self.program = conda.program("kube-apiserver", f"kubernetes-server={version}")
        self.port, *ports = daemons.free_ports(3)
        self.etcd, self.etcd_peer = (f"http://127.0.0.1:{port}" for port in ports)
        self.token = secrets.token_hex()
        certificates(home, "localhost")
        write_secret(home / "tokens.csv", f"{self.token},admin,1,system:masters\n")
        cluster = {"server": f"https://localhost:{self.port}", "certificate-authority": "ca.pem"}
        configuration = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig = write_secret(home / "kubeconfig", json.dumps(configuration))

    @contextlib.contextmanager
    def running(self, *flags: str) -> Iterator[None]:
        """Runs both servers. A second run finds the stored objects, but has an empty cache."""
        etcd = [
            f"--listen-client-urls={self.etcd}",
            f"--advertise-client-urls={self.etcd}",
            f"--listen-peer-urls={self.etcd_peer}",
            f"--initial-advertise-peer-urls={self.etcd_peer}",
            f"--initial-cluster=default={self.etcd_peer}",
        ]
        flags += (
            f"--etcd-servers={self.etcd}",
            f"--secure-port={self.port}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--tls-cert-file=localhost.pem",
            "--tls-private-key-file=localhost.key",
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=https://localhost",
            "--service-account-key-file=localhost.pem",
            "--service-account-signing-key-file=localhost.key",
            "--service-cluster-ip-range=192.0.2.0/24",
            # No controller creates the default service accounts.
            "--disable-admission-plugins=ServiceAccount",
        )
        log = self.home / "apiserver.log"
        with (
            daemons.running(self.home / "etcd.log", conda.program("etcd", "etcd"), *etcd),
            daemons.running(log, self.program, *flags) as server,
        ):
            wait_until(lambda: server.poll() or self.is_ready(), f"it starts; see {log}", timeout_s=240, every_s=1)
            assert server.poll() is None, log.read_text()[-2000:]
            yield

    def request(self, method: str, path: str, body: object = None) -> tuple[int, str]:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(self.home / "ca.pem")
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        with contextlib.closing(http.client.HTTPSConnection("localhost", self.port, context=tls, timeout=60)) as client:
            client.request(method, path, None if body is None else json.dumps(body), headers)
            response = client.getresponse()
            return response.status, response.read().decode()

    def call(self, method: str, path: str, body: object = None) -> Any:
        status, text = self.request(method, path, body)
        assert status in (200, 201), text
        return json.loads(text)

    def is_ready(self) -> bool:
        try:
            return all(self.request("GET", path)[0] == 200 for path in ("/readyz", "/api/v1/namespaces/default"))
        except OSError:
            return False

    def stored(self, key: str) -> bytes:
        """Returns a value as etcd holds it."""
        etcdctl = conda.program("etcdctl", "etcd")
        return subprocess.check_output([etcdctl, f"--endpoints={self.etcd}", "get", key, "--print-value-only"])
