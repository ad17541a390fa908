"""A client of the control API that validates every exchange against the OpenAPI file."""

import http.client
import json
import re
import urllib.parse
from typing import Any

import jsonschema
import yaml

from harness import settings
from harness.cluster import Cluster

OPENAPI = (settings.ROOT / "proto" / "control-api.yaml").read_text()
DOCUMENT = yaml.safe_load(OPENAPI)


def strict(value: Any) -> Any:
    """Resolves references, and forbids the fields that a schema does not declare."""
    if isinstance(value, list):
        return [strict(inner) for inner in value]
    if not isinstance(value, dict):
        return value
    if "$ref" in value:
        _, _, kind, name = value["$ref"].split("/")
        return strict(DOCUMENT["components"][kind][name])
    value = {name: strict(inner) for name, inner in value.items()}
    for part in value.pop("allOf", []):
        value["properties"] |= part["properties"]
    return {"additionalProperties": False, **value} if value.get("type") == "object" else value


def validate(value: Any, described: dict[str, Any]) -> None:
    jsonschema.Draft202012Validator(strict(described)["content"]["application/json"]["schema"]).validate(value)


class Api:
    def __init__(self, cluster: Cluster) -> None:
        self.variables = json.loads(cluster.local("env", "--json").stdout)
        self.address = urllib.parse.urlsplit(self.variables["MERIDIAN_CONTROL_URL"]).netloc
        self.authorization = {"Authorization": f"Bearer {self.variables['MERIDIAN_CONTROL_TOKEN']}"}

    def send(
        self, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None
    ) -> tuple[int, str]:
        connection = http.client.HTTPConnection(self.address, timeout=180)
        try:
            connection.request(method, path, body, self.authorization if headers is None else headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def __call__(self, method: str, path: str, expect: int = 200, **fields: Any) -> Any:
        status, text = self.send(method, path, json.dumps(fields) if fields else None)
        assert status == expect, text
        operation = DOCUMENT["paths"][re.sub(r"/\d+$", "/{id}", path.partition("?")[0])][method.lower()]
        if fields and status == 200:
            validate(fields, operation["requestBody"])
        validate(json.loads(text), operation["responses"]["200" if status == 200 else "default"])
        return json.loads(text)
