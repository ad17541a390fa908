"""A benchmark compares; what its figures are is the machine's business."""

import json

from harness import settings
from harness.clients import gateway
from harness.cluster import meridian

HOME = settings.REGIONS[0]


def test_another_server_gets_the_same_calls(cluster, tmp_path):
    def keys() -> int:
        pages = gateway(cluster, HOME).get_paginator("list_keys").paginate()
        return sum(len(page["Keys"]) for page in pages)

    other, before = cluster.region_endpoint(HOME), keys()
    flags = ["--seconds", 0.1, "--connections", 2, "--data-dir", tmp_path, "--json"]
    figures = json.loads(meridian("bench", "--against", other, *flags).stdout)
    # How many calls a busy machine ends in time is not promised.
    assert [(line["name"], line["failed"]) for line in figures["against"]] == [("Encrypt", 0), ("Decrypt", 0), ("CreateKey", 0)]
    assert keys() > before
    wrong = meridian("bench", "--against", "https://127.0.0.1:1", "--data-dir", tmp_path, check=False)
    assert wrong.returncode == 2 and "http://HOST:PORT" in wrong.stderr


def test_an_operation_that_outlasts_the_period_is_still_measured(binary, tmp_path):
    flags = ["--only", "GenerateDataKeyPair RSA_2048", "--seconds", 0.02, "--data-dir", tmp_path, "--json"]
    (row,) = json.loads(meridian("bench", "operations", *flags).stdout)["rows"]
    assert row["request_ns"] > 0
