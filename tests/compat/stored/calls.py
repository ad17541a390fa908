"""API calls with the responses that a release gave, and their comparison with the responses of another build."""

import base64
import dataclasses
import datetime
import json
from collections.abc import Iterator
from typing import Any

from botocore.exceptions import ClientError

from compat.stored.deployment import HOME, Deployment


@dataclasses.dataclass
class Call:
    """A call whose response depends only on stored data."""

    # The name of the key or identity that it is about, so that a test can leave out what has expired.
    subject: str
    operation: str
    parameters: dict[str, Any]
    service: str = "kms"
    region: str = HOME
    # The account's root without them.
    credentials: dict[str, str] | None = None
    response: dict[str, Any] = dataclasses.field(default_factory=dict)

    def client(self, deployment: Deployment) -> Any:
        return deployment.client(self.service, self.region, self.credentials)

    def send(self, deployment: Deployment) -> dict[str, Any]:
        """Returns the response, or `{"Error": code}`."""
        try:
            response = getattr(self.client(deployment), self.operation)(**self.parameters)
        except ClientError as error:
            return {"Error": error.response["Error"]["Code"]}
        del response["ResponseMetadata"]
        assert not response.get("Truncated") and not response.get("IsTruncated"), f"{self} has a second page"
        if "Body" in response:
            response["Body"] = response["Body"].read()
        if "Policy" in response and self.service == "kms":
            # Releases differ in the white space of a key policy.
            response["Policy"] = json.loads(response["Policy"])
        return response

    def __str__(self) -> str:
        return f"{self.subject}: {self.service} {self.operation} in {self.region}"


def differences(recorded: Any, found: Any, path: str = "") -> Iterator[str]:
    """Yields where `found` departs from `recorded`. A later release may add fields to an object, and nothing else."""
    if isinstance(recorded, dict) and isinstance(found, dict) and ("Error" in recorded) == ("Error" in found):
        for name, value in recorded.items():
            if name in found:
                yield from differences(value, found[name], f"{path}.{name}")
            else:
                yield f"{path}.{name} is missing"
    elif isinstance(recorded, list) and isinstance(found, list) and len(recorded) == len(found):
        for index, pair in enumerate(zip(recorded, found, strict=True)):
            yield from differences(*pair, f"{path}[{index}]")
    elif recorded != found:
        yield f"{path or 'the response'} was {recorded!r:.300}, and is {found!r:.300}"


def to_json(value: Any) -> str:
    """Serializes JSON values, calls, bytes and dates."""

    def encode(value: Any) -> dict[str, Any]:
        if isinstance(value, Call):
            return {"$call": vars(value)}
        if isinstance(value, bytes):
            return {"$bytes": base64.b64encode(value).decode()}
        return {"$date": value.astimezone(datetime.UTC).isoformat()}

    return json.dumps(value, default=encode, indent=1)


def from_json(text: str) -> Any:
    def decode(value: dict[str, Any]) -> Any:
        if "$call" in value:
            return Call(**value["$call"])
        if "$bytes" in value:
            return base64.b64decode(value["$bytes"])
        return datetime.datetime.fromisoformat(value["$date"]) if "$date" in value else value

    return json.loads(text, object_hook=decode)
