"""Signs requests to the cluster with the real time, also under freezegun and time-machine."""

import time
from typing import Any

import pytest
from botocore import auth

from pytest_meridian.redirect import SERVICES

# Neither library changes this clock, and it continues while the machine sleeps.
CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
CLOCK_START_S = time.time() - time.clock_gettime(CLOCK)


def sign_with_real_time(monkeypatch: pytest.MonkeyPatch) -> None:
    for version, signer in SIGNERS.items():
        monkeypatch.setitem(auth.AUTH_TYPE_MAPS, version, signer)


def _with_real_time(base: Any) -> type:
    class RealTimeSigner(base):
        def _modify_request_before_signing(self, request: Any) -> None:
            if "meridian" in request.context or self._service_name in SERVICES:
                now = time.gmtime(CLOCK_START_S + time.clock_gettime(CLOCK))
                request.context["timestamp"] = time.strftime(auth.SIGV4_TIMESTAMP, now)
            super()._modify_request_before_signing(request)

    return RealTimeSigner


# These also replace the signers of awscrt, whose time cannot be set.
SIGNERS = {
    "v4": _with_real_time(auth.SigV4Auth),
    "v4-query": _with_real_time(auth.SigV4QueryAuth),
    "s3v4": _with_real_time(auth.S3SigV4Auth),
    "s3v4-query": _with_real_time(auth.S3SigV4QueryAuth),
}
