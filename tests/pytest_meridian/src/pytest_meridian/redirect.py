"""Sends the requests of botocore and aiobotocore to a cluster, whenever their client was created.

aiobotocore derives from botocore's classes, and overrides only one of the methods that are patched here.
"""

import functools
import importlib
import inspect
import ipaddress
import re
import sys
import weakref
from collections.abc import Callable
from typing import Any, NoReturn, Protocol
from urllib.parse import urlsplit

import pytest
from botocore.args import ClientArgsCreator
from botocore.client import BaseClient
from botocore.credentials import Credentials, DeferredRefreshableCredentials, RefreshableCredentials
from botocore.endpoint import Endpoint
from botocore.httpsession import ProxyConfiguration

REGION_VARIABLES = ("AWS_REGION", "AWS_DEFAULT_REGION")
SERVICES = ("kms", "iam", "sts", "cloudtrail")
# An account id, or a key that IAM or STS has issued. Everything else is a placeholder such as "testing". These are
# replaced here, and not by the gateway, because each test may have another account. Both rules are tested against
# crates/lab/meridian-services/src/placeholders/cases.txt.
KNOWN_KEY = re.compile(r"\d{12}|A[KS]IA\w+(?<!EXAMPLE)")
MERIDIAN_KEY = re.compile(r"A[KS]IAMRDN\w+")
# The identities that a cluster has from its start.
NAMED_KEY = re.compile(r"test|second|meridian-data-check|.+\.amazonaws\.com")
AWS_REGIONAL_HOST = re.compile(r"(?:.+\.)?([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?(?:amazonaws\.com(?:\.cn)?|api\.aws)")

#: The endpoints of all clusters that the plugin has started. A cached client may still name an earlier one.
cluster_endpoints: set[str] = set()


class Destination(Protocol):
    endpoint: str
    credentials: dict[str, str]
    variables: dict[str, str]
    has_emulator: bool


class ExplicitUrl(str):
    """An `endpoint_url` that code has passed, as opposed to one from a variable or a profile."""


class PluginRegion(str):
    """The Region of a client that `Cluster.client` has created."""


class Observer(Protocol):
    #: The variables that the environment has had without the plugin, with their values.
    shell: set[tuple[str, str]]

    def refuse(self, what: str, why: str | None = None) -> NoReturn: ...

    def note_request(self, region: str) -> bool: ...


class Redirection:
    """In force until `monkeypatch` is undone."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, observer: Observer) -> None:
        self.destination: Destination | None = None
        self.has_own_account = False
        self.find_destination: Callable[[], object] = lambda: None
        self._observer = observer
        self._own_credentials: weakref.WeakSet[Any] = weakref.WeakSet()
        wrap(monkeypatch, Endpoint, "make_request", self._make_request)
        wrap(monkeypatch, BaseClient, "_convert_to_request_dict", self._presign)
        if aio_client := getattr(sys.modules.get("aiobotocore.client"), "AioBaseClient", None):
            wrap(monkeypatch, aio_client, "_convert_to_request_dict", self._presign)
        wrap(monkeypatch, ProxyConfiguration, "proxy_url_for", _proxy_url_for)
        for kind in (Credentials, RefreshableCredentials, DeferredRefreshableCredentials):
            wrap(monkeypatch, kind, "__init__", self._create_credentials)

    def is_chosen(self, url: str) -> bool:
        """Whether a URL that the test has given is another local address, and not one that repeats the shell's."""
        if url in cluster_endpoints or not _is_local(url):
            return False
        of_shell = (value for name, value in self._observer.shell if name.startswith("AWS_") and "ENDPOINT" in name)
        return all(value.rstrip("/") != url.rstrip("/") for value in of_shell)

    def is_placeholder(self, key: str | None, token: str | None) -> bool:
        is_named = key and NAMED_KEY.fullmatch(key) and not (token or self.has_own_account)
        return bool(key and not (is_named or KNOWN_KEY.fullmatch(key)))

    def _create_credentials(self, create: Callable[..., None], credentials: Any, *args: Any, **kwargs: Any) -> None:
        create(credentials, *args, **kwargs)
        # A fixture that outlasts the test still sees the shell's variables.
        is_shells = credentials.method == "env" and ("AWS_ACCESS_KEY_ID", _key(credentials)) in self._observer.shell
        if self.destination and not is_shells:
            self._own_credentials.add(credentials)

    def _make_request(self, send: Callable[..., Any], endpoint: Any, operation_model: Any, request_dict: Any) -> Any:
        request_dict["url"] = self._route(endpoint, operation_model, request_dict["url"], request_dict["context"])
        return send(endpoint, operation_model, request_dict)

    def _presign(self, convert: Callable[..., Any], client: Any, *args: Any, **kwargs: Any) -> Any:
        if (context := kwargs.get("context") or {}).get("is_presign_request"):
            url = kwargs["endpoint_url"]
            kwargs["endpoint_url"] = self._route(client._endpoint, kwargs["operation_model"], url, context)
        return convert(client, *args, **kwargs)

    def _route(self, endpoint: Any, operation_model: Any, url: str, context: dict[str, Any]) -> str:
        """Returns the URL for a request, and arranges its credentials."""
        service, host = operation_model.service_model.service_name, endpoint.host
        what, is_explicit = f"{service}:{operation_model.name}", isinstance(host, ExplicitUrl)
        if is_explicit and self.is_chosen(host):
            return url
        if service in SERVICES and not self.destination and not (is_explicit and host in cluster_endpoints):
            self.find_destination()
        destination = self.destination
        if not (service in SERVICES or (destination and destination.has_emulator)):
            return url
        if not destination:
            return url if host in cluster_endpoints else self._observer.refuse(what)
        # Only the signer knows the client's Region and credentials, and it passes itself to this event.
        context["meridian"] = functools.partial(self._prepare_signature, destination, host, what)
        endpoint._event_emitter.register("before-sign", _before_sign, unique_id="meridian")
        return url if host == destination.endpoint else destination.endpoint + _path(service, url, context)

    def _prepare_signature(
        self, destination: Destination, host: str, what: str, signer: Any, request: Any
    ) -> dict[str, str] | None:
        """Returns the credentials that replace the signer's, if any do."""
        region, present = signer.region_name, signer._credentials
        named = isinstance(host, ExplicitUrl) and AWS_REGIONAL_HOST.fullmatch(urlsplit(host).hostname or "")
        if named and named[1] != region:
            why = f"it is for {host} but signed for {region}, which AWS refuses. Pass region_name={named[1]!r}"
            self._observer.refuse(what, why)
        # Any process may use a presigned URL, and none would send the header.
        is_presigned = request.context.get("is_presign_request")
        if what.startswith("kms:") and not is_presigned and self._observer.note_request(region):
            # The gateway counts the requests without it as those of children.
            request.headers["X-Pytest-Meridian"] = "true"
        is_direct = getattr(present, "method", None) == "explicit" and host == destination.endpoint
        key = present and _key(present)
        if key and MERIDIAN_KEY.fullmatch(key):
            return None
        if is_direct and isinstance(host, ExplicitUrl) and not self.has_own_account:
            # As in `kms_client(aws_access_key_id="nobody")`, which tests a refusal.
            return None
        is_own = is_direct or (present is not None and present in self._own_credentials)
        return None if is_own and not self.is_placeholder(key, vars(present).get("token")) else destination.credentials


def wrap(monkeypatch: pytest.MonkeyPatch, owner: object, name: str, wrapper: Callable[..., Any]) -> None:
    """Replaces a function with `wrapper`, which gets the original as its first argument."""
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, functools.wraps(method)(lambda *args, **kwargs: wrapper(method, *args, **kwargs)))


def _key(credentials: Any) -> str | None:
    # Reading `access_key` of refreshable credentials would start the developer's login.
    return vars(credentials).get("access_key") or vars(credentials).get("_access_key")


def _before_sign(request: Any, request_signer: Any, **_: Any) -> None:
    prepare = request.context.get("meridian")
    if keys := prepare and prepare(request_signer, request):
        kind = Credentials
        if inspect.iscoroutinefunction(request_signer.sign):
            kind = importlib.import_module("aiobotocore.credentials").AioCredentials
        credentials = kind(keys["aws_access_key_id"], keys["aws_secret_access_key"], keys.get("aws_session_token"))
        request.context.setdefault("signing", {})["request_credentials"] = credentials


def _path(service: str, address: str, context: dict[str, Any]) -> str:
    url = urlsplit(address)
    path = "/" if service in SERVICES else url.path
    bucket = context.get("s3_redirect", {}).get("bucket")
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


def _mark_client(compute: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    call = inspect.signature(compute).bind(*args, **kwargs)
    region = call.arguments["region_name"]
    is_marked = isinstance(region, PluginRegion)
    # The client shows a plain string, which any program can serialize.
    if is_marked:
        call.arguments["region_name"] = str(region)
    result = compute(*call.args, **call.kwargs)
    endpoint = result["endpoint_config"]
    if call.arguments.get("endpoint_url"):
        endpoint["endpoint_url"] = ExplicitUrl(endpoint["endpoint_url"])
    if is_marked and endpoint["signing_region"] == region:
        endpoint["signing_region"] = region
    return result


# Never undone, because clients are created before tests begin, and botocore forgets where their settings came from.
wrap(pytest.MonkeyPatch(), ClientArgsCreator, "compute_client_args", _mark_client)
