"""Lists every operation, member and enum value of botocore's KMS model that Meridian lacks.

Requests are probed on a running node. Response members and their enum values cannot all be provoked, so their names
are looked up in the sources that write responses.
"""

import copy
import re
from collections.abc import Iterator
from typing import Any

import botocore.session
from botocore.model import ListShape, ServiceModel, Shape, StructureShape

from harness import model, settings
from harness.cluster import Cluster
from harness.raw import call

REGION = settings.REGIONS[0]
SOURCES = ["server/kms-http/src/shapes", "core/kms-ops/src/cryptography", "core/kms-types/src"]


def members(shape: Shape | None, path: tuple[str | int, ...] = ()) -> Iterator[tuple[tuple[str | int, ...], Shape]]:
    """Yields every member at every depth, with its path."""
    if path:
        yield path, shape
    if isinstance(shape, StructureShape):
        for name, member in shape.members.items():
            yield from members(member, (*path, name))
    elif isinstance(shape, ListShape):
        yield from members(shape.member, (*path, 0))


def request_gaps(endpoint: str, name: str, shape: Shape | None) -> Iterator[str]:
    def send(path: tuple[str | int, ...], value: Any) -> Any:
        body = parent = model.example(shape)
        for step in path[:-1]:
            parent = parent[step]
        parent[path[-1]] = value
        return call(endpoint, REGION, name, body)

    for path, member in members(shape):
        # An unknown member is ignored, whatever its type.
        if send(path, "text" if member.type_name in ("structure", "map") else {}).error != "SerializationException":
            yield ".".join([name, *map(str, path)])
        for value in member.metadata.get("enum", []):
            response = send(path, value)
            if response.status != 200 and "enum value set" in response.message:
                yield f"{member.name}={value}"


def response_gaps(shape: Shape | None, literals: set[str]) -> Iterator[str]:
    for path, member in members(shape):
        if isinstance(path[-1], str) and path[-1] not in literals:
            yield path[-1]
        yield from (f"{member.name}={value}" for value in member.metadata.get("enum", []) if value not in literals)


def gaps(cluster: Cluster, service: ServiceModel) -> set[str]:
    files = [file for folder in SOURCES for file in (settings.ROOT / "crates" / folder).glob("*.rs")]
    literals = {word for file in files if file.stem != "tests" for word in re.findall(r'"(\w+)"', file.read_text())}
    endpoint, found = cluster.api(REGION, 1), set()
    for operation in map(service.operation_model, service.operation_names):
        if model.implemented(operation.name):
            found |= set(request_gaps(endpoint, operation.name, operation.input_shape))
            found |= set(response_gaps(operation.output_shape, literals))
        else:
            found.add(operation.name)
    return found


def test_the_manual_lists_exactly_what_is_lacking(cluster: Cluster) -> None:
    page = (settings.ROOT / "docs/reference/compatibility.md").read_text()
    section = page.split("## The API model\n")[1].split("\n## ")[0]
    assert f"botocore {botocore.__version__}" in section
    listed = {name for cell in re.findall(r"^\|(.*?)\|", section, re.MULTILINE) for name in re.findall("`(.*?)`", cell)}
    found = gaps(cluster, model.SERVICE)
    assert found == listed, f"lacking: {sorted(found - listed)}; no longer lacking: {sorted(listed - found)}"


def test_additions_to_the_model_are_found(cluster: Cluster) -> None:
    newer = copy.deepcopy(botocore.session.get_session().get_service_data("kms"))
    sign, shapes = newer["operations"]["Sign"], newer["shapes"]
    newer["operations"] = {"Sign": sign, "Cosign": sign | {"name": "Cosign"}}
    shapes["SignRequest"]["members"]["Salt"] = shapes["SignResponse"]["members"]["Proof"] = {"shape": "KeyIdType"}
    shapes["MessageType"]["enum"].append("TREE_HASH")
    assert gaps(cluster, ServiceModel(newer)) == {"Cosign", "Sign.Salt", "Proof", "MessageType=TREE_HASH"}
