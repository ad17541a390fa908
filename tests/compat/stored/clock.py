"""A wall clock that starts at a chosen date, for the programs under test and for the clients that call them.

The programs run unchanged, with every check of dates in force: a preloaded library shifts what the C library reports.
"""

import datetime
import pathlib
import subprocess
from typing import Any

import botocore
from botocore.auth import SIGV4_TIMESTAMP, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from harness import clients


class Clock:
    """The machine's clock, shifted by whole seconds."""

    def __init__(self) -> None:
        self.shift_s = 0
        self.environment: dict[str, str] = {}

    @classmethod
    def starting_at(cls, date: datetime.datetime, scratch: pathlib.Path) -> "Clock":
        """Compiles the preloaded library into `scratch`."""
        library = scratch / "shifted_clock.so"
        if not library.exists():
            source = pathlib.Path(__file__).with_name("shifted_clock.c")
            subprocess.run(["cc", "-shared", "-fPIC", source, "-o", library, "-ldl"], check=True)
        clock = cls()
        clock.shift_s = round((date - clock.now()).total_seconds())
        clock.environment = {"LD_PRELOAD": str(library), "CLOCK_SHIFT_S": str(clock.shift_s)}
        return clock

    def now(self) -> datetime.datetime:
        return datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=self.shift_s)

    def client(self, service: str, endpoint: str, region: str, credentials: dict[str, str]) -> Any:
        """Returns a boto3 client that dates its signatures by this clock."""
        # The default user agent describes this machine, and would end up in the audit records of a fixture.
        config = Config(signature_version=botocore.UNSIGNED, retries=dict(clients.STANDARD), user_agent="fixtures")
        client = clients.client(service, endpoint, region, credentials, config)
        signer = _Signer(self, credentials, service, region)
        client.meta.events.register("request-created", lambda request, **_: signer.add_auth(request))
        return client


class _Signer(SigV4Auth):
    def __init__(self, clock: Clock, credentials: dict[str, str], service: str, region: str) -> None:
        key, secret = credentials["aws_access_key_id"], credentials["aws_secret_access_key"]
        super().__init__(Credentials(key, secret, credentials.get("aws_session_token")), service, region)
        self.clock = clock

    def _modify_request_before_signing(self, request: AWSRequest) -> None:
        request.context["timestamp"] = self.clock.now().strftime(SIGV4_TIMESTAMP)
        super()._modify_request_before_signing(request)
        if self._service_name == "s3":
            request.headers["X-Amz-Content-SHA256"] = self.payload(request)
