"""Sends the requests of botocore and aiobotocore to a cluster, whenever their client was created.

aiobotocore derives from botocore's classes, and overrides none of the methods that are patched here.
"""

import functools
import importlib
import inspect
import ipaddress
import re
import weakref
from collections.abc import Callable
from typing import Any, Protocol
from urllib.parse import urlsplit

import pytest
from botocore.args import ClientArgsCreator
from botocore.credentials import Credentials, DeferredRefreshableCredentials, RefreshableCredentials
from botocore.endpoint import Endpoint
from botocore.httpsession import ProxyConfiguration

SERVICES = ("kms", "iam", "sts", "cloudtrail")
# An account id, or a key that IAM or STS has issued. Everything else is a placeholder such as "testing". These are
# replaced here, and not by the gateway, because each test may have another account. Both rules are tested against
# crates/lab/meridian-services/src/placeholders/cases.txt.
KNOWN_KEY = re.compile(r"\d{12}|A[KS]IA\w+(?<!EXAMPLE)")
MERIDIAN_KEY = re.compile(r"A[KS]IAMRDN\w+")

#: The endpoints of all clusters that the plugin has started. A cached client may still name an earlier one.
cluster_endpoints: set[str] = set()


class Destination(Protocol):
    endpoint: str
    credentials: dict[str, str]
    variables: dict[str, str]
    has_emulator: bool


class ExplicitUrl(str):
    """An `endpoint_url` that code has passed, as opposed to one from a variable or a profile."""


class Redirection:
    """In force until `monkeypatch` is undone. `refuse` must raise."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, refuse: Callable[[str], None]) -> None:
        self.destination: Destination | None = None
        self.replaces_placeholders = False
        self.find_destination: Callable[[], object] = lambda: None
        self._refuse = refuse
        self._own_credentials: weakref.WeakSet[Any] = weakref.WeakSet()
        _wrap(monkeypatch, Endpoint, "make_request", self._make_request)
        _wrap(monkeypatch, ProxyConfiguration, "proxy_url_for", _proxy_url_for)
        for kind in (Credentials, RefreshableCredentials, DeferredRefreshableCredentials):
            _wrap(monkeypatch, kind, "__init__", self._create_credentials)

    def _create_credentials(self, create: Callable[..., None], credentials: Any, *args: Any, **kwargs: Any) -> None:
        create(credentials, *args, **kwargs)
        if self.destination:
            self._own_credentials.add(credentials)

    def _make_request(self, send: Callable[..., Any], endpoint: Any, operation_model: Any, request_dict: Any) -> Any:
        service = operation_model.service_model.service_name
        if service in SERVICES and not self.destination and not isinstance(endpoint.host, ExplicitUrl):
            self.find_destination()
        destination = self.destination
        is_cluster = endpoint.host in cluster_endpoints
        is_served = service in SERVICES or (destination and destination.has_emulator)
        if is_served and (is_cluster or not (isinstance(endpoint.host, ExplicitUrl) and _is_local(endpoint.host))):
            if destination:
                is_moved = endpoint.host != destination.endpoint
                if is_moved:
                    request_dict["url"] = destination.endpoint + _path(service, request_dict)
                # Only the signer knows the client's credentials, and it passes itself to this event.
                request_dict["context"]["meridian"] = functools.partial(self._credentials, destination, is_moved)
                endpoint._event_emitter.register("before-sign", _before_sign, unique_id="meridian")
            elif not is_cluster:
                self._refuse(f"{service}:{operation_model.name}")
        return send(endpoint, operation_model, request_dict)

    def _credentials(self, destination: Destination, is_moved: bool, present: Any) -> dict[str, str] | None:
        """Returns the credentials that replace `present`, if any do."""
        # Reading `access_key` of refreshable credentials would start the developer's login.
        key = present and (vars(present).get("access_key") or vars(present).get("_access_key"))
        is_explicit = getattr(present, "method", None) == "explicit"
        if key and MERIDIAN_KEY.fullmatch(key):
            return None
        if present is not None and (present in self._own_credentials or (is_explicit and not is_moved)):
            if not (self.replaces_placeholders and key and not KNOWN_KEY.fullmatch(key)):
                return None
        return destination.credentials


def _before_sign(request: Any, request_signer: Any, **_: Any) -> None:
    choose = request.context.get("meridian")
    if keys := choose and choose(request_signer._credentials):
        kind = Credentials
        if inspect.iscoroutinefunction(request_signer.sign):
            kind = importlib.import_module("aiobotocore.credentials").AioCredentials
        credentials = kind(keys["aws_access_key_id"], keys["aws_secret_access_key"], keys.get("aws_session_token"))
        request.context.setdefault("signing", {})["request_credentials"] = credentials


def _path(service: str, request: Any) -> str:
    url = urlsplit(request["url"])
    path = "/" if service in SERVICES else url.path
    bucket = request["context"].get("s3_redirect", {}).get("bucket")
    if bucket and url.netloc.startswith(f"{bucket}."):
        path = f"/{bucket}{path}"
    return f"{path}?{url.query}" if url.query else path


def _is_local(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return address.is_loopback or address.is_unspecified


def _proxy_url_for(choose: Callable[..., str | None], proxies: Any, url: str) -> str | None:
    """A client keeps the proxy that the environment named when it was created."""
    return None if "{}://{}".format(*urlsplit(url)) in cluster_endpoints else choose(proxies, url)


def _mark_explicit_url(compute: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    result = compute(*args, **kwargs)
    if inspect.signature(compute).bind(*args, **kwargs).arguments.get("endpoint_url"):
        result["endpoint_config"]["endpoint_url"] = ExplicitUrl(result["endpoint_config"]["endpoint_url"])
    return result


def _wrap(monkeypatch: pytest.MonkeyPatch, owner: type, name: str, wrapper: Callable[..., Any]) -> None:
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, functools.wraps(method)(lambda *args, **kwargs: wrapper(method, *args, **kwargs)))


# Never undone, because clients are created before tests begin, and botocore does not keep where their URL came from.
_wrap(pytest.MonkeyPatch(), ClientArgsCreator, "compute_client_args", _mark_explicit_url)
