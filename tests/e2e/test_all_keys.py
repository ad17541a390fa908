"""Commands that visit all keys overlap them, count them, and keep their order."""

import collections
import http.server
import json
import re
import subprocess
import threading
import time

import pytest

from harness import programs, settings
from harness.clients import multi_region_key
from harness.cluster import Cluster, meridian
from harness.fixtures import serve

HOME, OTHER, THIRD = settings.REGIONS
KEYS = [f"mrk-{number:032x}" for number in range(40, 0, -1)]
PROGRESS_INTERVAL_S = 3


class Kms(http.server.ThreadingHTTPServer):
    """Describes no key until four different ones are waiting."""

    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.lock, self.overlap = threading.Lock(), threading.Event()
        self.described, self.requests, self.gave_up = set(), collections.Counter(), False
        self.on_describe = lambda key: None
        self.tags, self.tagged, self.aliases = {}, [], {}

    def respond(self, region, operation, body):
        key = body.get("KeyId", "").rpartition("/")[2]
        with self.lock:
            self.requests[region, operation] += 1
        if operation == "TagResource":
            self.tagged += body["Tags"]
        if operation != "DescribeKey":
            lists = {"Keys": [{"KeyId": it} for it in KEYS], "Tags": self.tags.get((region, key), [])}
            return lists | {"Aliases": self.aliases.get(region, []), "Grants": [], "Policy": '{"Statement": []}'}
        self.described.add(key)
        if len(self.described) < 4 and not self.overlap.wait(8):
            self.gave_up = True
        self.overlap.set()
        self.on_describe(body["KeyId"])
        primary, replica = (
            {"Arn": f"arn:aws:kms:{it}:{settings.ACCOUNT}:key/{key}", "Region": it} for it in (HOME, OTHER)
        )
        regions = {"PrimaryKey": primary, "ReplicaKeys": [replica]}
        metadata = {"KeyId": key, "Arn": primary["Arn"], "KeyState": "Enabled", "MultiRegionConfiguration": regions}
        return {"KeyMetadata": metadata}

    def run(self, home, *words):
        env = programs.environment(home) | {
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_REGION": HOME,
        }
        return meridian("key", *words, "--endpoint", f"http://127.0.0.1:{self.server_port}", "--json", env=env)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        region, operation = self.headers["Authorization"].split("/")[2], self.headers["X-Amz-Target"].split(".")[1]
        response = json.dumps(self.server.respond(region, operation, body))
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(response.encode())


@pytest.fixture
def kms(binary):
    with Kms() as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("command", ["diff --all", f"sync --all --from {HOME} --confirm all", "list"])
def test_four_keys_overlap_and_the_results_keep_their_order(kms, tmp_path, command):
    keys = json.loads(kms.run(tmp_path, *command.split()).stdout)["keys"]
    assert not kms.gave_up
    assert [it.get("key") or it["key_id"] for it in keys] == KEYS
    assert kms.requests[HOME, "ListAliases"] == 1


def test_a_long_run_counts_its_keys_without_a_terminal(kms, tmp_path):
    kms.on_describe = lambda key: key == KEYS[20] and time.sleep(PROGRESS_INTERVAL_S)
    result = kms.run(tmp_path, "diff", "--all")
    assert re.search(rf"^Keys compared in {HOME}: \d+ of 40$", result.stderr, re.MULTILINE)
    assert json.loads(result.stdout)["verdict"] == "same"


def test_sync_reads_a_key_again_before_it_changes_it(kms, tmp_path):
    tag = {"TagKey": "team", "TagValue": "old"}
    kms.tags[HOME, KEYS[0]] = [tag]
    kms.on_describe = lambda key: key == KEYS[-1] and tag.update(TagValue="new")
    kms.run(tmp_path, "sync", "--all", "--from", HOME, "--confirm", "all", "--allow-widening")
    assert kms.tagged == [{"TagKey": "team", "TagValue": "new"}]


@pytest.mark.parametrize("is_deleted_meanwhile", [False, True])
def test_sync_lists_the_aliases_again_before_it_copies_one(kms, tmp_path, is_deleted_meanwhile):
    kms.aliases[HOME] = [{"AliasName": "alias/orders", "TargetKeyId": KEYS[0]}]
    kms.on_describe = lambda key: is_deleted_meanwhile and key == KEYS[-1] and kms.aliases.clear()
    kms.run(tmp_path, "sync", "--all", "--from", HOME, "--confirm", "all", "--allow-widening")
    assert kms.requests[OTHER, "CreateAlias"] == (0 if is_deleted_meanwhile else 1)


@pytest.mark.full
def test_a_promotion_that_waits_counts_the_keys_that_are_left(binary, tmp_path):
    for cluster in serve(Cluster(tmp_path / "data", regions=settings.REGIONS)):
        multi_region_key(cluster, HOME, OTHER)
        multi_region_key(cluster, OTHER, THIRD)
        cluster.kill(HOME)
        cluster.pause(THIRD)
        command = [binary, "region", "promote", HOME, "--to", OTHER, "--data-dir", cluster.data_dir, "--json"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            # The third is the identity key.
            has_count = f"Keys whose primary is still {HOME}: 2 of 3\n" in process.stderr
            cluster.resume(THIRD)
            assert has_count and len(json.loads(process.communicate()[0])["keys"]) == 2
