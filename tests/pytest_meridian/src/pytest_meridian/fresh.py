"""An empty KMS for each test, in the place of moto's `mock_aws`."""

import re
from collections.abc import Callable
from typing import Any

import boto3
import botocore.session
import pytest

from pytest_meridian.chaos import Chaos
from pytest_meridian.cluster import Cluster

DEFAULT_ACCOUNT = "123456789012"
# Fewer Regions make a reset faster. Others are added on demand.
INITIAL_REGIONS = ("us-east-1", "us-west-2")
SERVICES = ("kms", "iam", "sts", "cloudtrail")
SECRET = "test"
# An account id, or a key that IAM or STS has issued. Everything else is a placeholder such as "testing". These are
# replaced here, and not by the gateway, because each test may have another account. Both rules are tested against
# crates/lab/meridian-services/src/placeholders/cases.txt.
KNOWN_KEY = re.compile(r"\d{12}|A[KS]IA\w+(?<!EXAMPLE)")
OTHER_CREDENTIALS = ("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN")

#: Decorates a test or a class that needs `kms_fresh` but does not name it.
mock_kms = pytest.mark.usefixtures("kms_fresh")


class ResettableCluster:
    """A cluster that adds Regions on demand, and is reset before every test but the first."""

    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.environment: dict[str, str] = cluster.env
        self._is_used = False
        cluster.snapshot()

    def take(self) -> Cluster:
        if self._is_used:
            self.cluster.reset()
        self._is_used = True
        return self.cluster


class FreshKms:
    """What the `kms_fresh` fixture yields."""

    def __init__(self, shared: ResettableCluster, account: str, monkeypatch: pytest.MonkeyPatch):
        if not re.fullmatch(r"\d{12}", account):
            raise pytest.UsageError(f"the account `{account}` must have 12 digits")
        self.account = account
        self.cluster = shared.take()
        self._key = account
        if self.cluster.drop_in and self.cluster.has_emulator and account == DEFAULT_ACCOUNT:
            self._key = "test"
            self.account = self.cluster.client(None, "sts", aws_access_key_id="test").get_caller_identity()["Account"]
        self.cluster.credentials["aws_access_key_id"] = self._key
        self.chaos = Chaos(self.cluster)
        for name in (*OTHER_CREDENTIALS, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"):
            monkeypatch.delenv(name, raising=False)
        for name, value in {**shared.environment, "AWS_ACCESS_KEY_ID": self._key}.items():
            monkeypatch.setenv(name, value)
        # boto3's default session keeps the credentials and the Region that it has seen first.
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)
        create_client = botocore.session.Session.create_client
        monkeypatch.setattr(botocore.session.Session, "create_client", self._redirected(create_client))

    def client(self, region: str | None = None, service: str = "kms", **options: Any) -> Any:
        """Returns a boto3 client of the account's root user, in any Region."""
        return self.cluster.client(region, service, **options)

    def _redirected(self, create_client: Callable[..., Any]) -> Callable[..., Any]:
        """Also covers clients with placeholder credentials, and sessions from before the test."""

        def create(session: botocore.session.Session, service_name: str, *arguments: Any, **options: Any) -> Any:
            if service_name in SERVICES or self.cluster.has_emulator:
                options["endpoint_url"] = options.get("endpoint_url") or self.cluster.endpoint
                key = options.get("aws_access_key_id") or getattr(session.get_credentials(), "access_key", "")
                if not KNOWN_KEY.fullmatch(key):
                    options.update(aws_access_key_id=self._key, aws_secret_access_key=SECRET, aws_session_token=None)
            return create_client(session, service_name, *arguments, **options)

        return create
