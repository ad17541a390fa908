"""`meridian local emulate` on its usual ports, for a test that is in a network namespace of its own."""

import contextlib
import pathlib
import subprocess
from collections.abc import Iterator
from typing import Any

import urllib3

from harness import daemons, programs, settings
from harness.cluster import wait_until
from harness.services import ACCOUNT, Caller

TOKEN = "0123456789abcdef"


class Emulation:
    def __init__(self, home: pathlib.Path) -> None:
        self.home, self.starts = home, 0
        (home / "tmp").mkdir()

    def write(self, name: str, text: str) -> pathlib.Path:
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    @contextlib.contextmanager
    def starting(self, *flags: Any, **variables: Any) -> Iterator[subprocess.Popen[bytes]]:
        """Kills the process at the end. Hooks belong in `init/ready.d`."""
        self.starts += 1
        if not any(name.endswith(("SERVICES", "MERIDIAN_EMULATOR")) for name in variables):
            # A hook would otherwise start any moto that this machine has.
            variables["SERVICES"] = "kms"
        env = programs.environment(self.home) | {"TMPDIR": self.home / "tmp"} | variables
        words = ["env", "-i", *(f"{name}={value}" for name, value in env.items()), settings.BINARY]
        hooks = ["--init-dir", self.home / "init"] if (self.home / "init").exists() else []
        with daemons.running(self.home / f"log-{self.starts}", *words, "local", "emulate", *hooks, *flags) as process:
            yield process

    @contextlib.contextmanager
    def ready(self, *flags: Any, **variables: Any) -> Iterator[subprocess.Popen[bytes]]:
        with self.starting(*flags, **variables) as process:
            wait_until(lambda: "\nReady.\n" in self.log() or process.poll() is not None, "it is ready", timeout_s=180)
            assert process.poll() is None, self.log()
            yield process

    def log(self) -> str:
        return (self.home / f"log-{self.starts}").read_text()

    def control(self, method: str, path: str, status: int = 200, **fields: Any) -> Any:
        headers = {"Authorization": f"Bearer {TOKEN}"}
        url = f"http://127.0.0.1:7599/v1/{path}"
        response = urllib3.PoolManager().request(method, url, headers=headers, json=fields or None, retries=False)
        assert response.status == status, response.data
        return response.json()

    def past_the_front(self, service: str) -> Any:
        """Returns a client of the emulator's own port."""
        client = Caller(self.control("GET", "status")["services"]["emulator"], ACCOUNT)(service)
        client.meta.events.register(
            "before-sign", lambda request, **_: request.headers.add_header("x-moto-account-id", ACCOUNT)
        )
        return client

    def kill(self, region: str, status: int = 200) -> Any:
        return self.control("POST", "faults", status, fault="kill", target=region)


def caller(port: int | str = 4566, key: str = "dummy") -> Caller:
    """`port` may end in a path."""
    return Caller(f"http://127.0.0.1:{port}", key)


def session(credentials: dict[str, str], port: int | str = 4566) -> Caller:
    parts = (credentials[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
    return Caller(f"http://127.0.0.1:{port}", *parts)


def key_ids(kms: Any, **options: Any) -> list[str]:
    pages = kms.get_paginator("list_keys").paginate(PaginationConfig=options)
    return [key["KeyId"] for page in pages for key in page["Keys"]]


def round_trip(kms: Any, key: str) -> str:
    """Returns the ARN of the key that has decrypted."""
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    result = kms.decrypt(CiphertextBlob=ciphertext, KeyId=key)
    assert result["Plaintext"] == b"kept"
    return str(result["KeyId"])
