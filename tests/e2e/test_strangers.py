"""What strangers on the API port can take from clients, and what a planned stop takes from them: nothing."""

import resource
import socket
import threading
import time
import urllib.parse

import pytest
from botocore.exceptions import ClientError, EndpointConnectionError, HTTPClientError
from harness import settings
from harness.clients import node
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve

HOME = settings.REGIONS[0]
MOST_CONNECTIONS = 4096  # of a node


@pytest.fixture(scope="module")
def region(binary, tmp_path_factory):
    """One Region of its own, whose nodes may be filled and stopped."""
    yield from serve(Cluster(tmp_path_factory.mktemp("strangers") / "data", regions=[HOME], nodes=3))


@pytest.fixture
def descriptors():
    """Room for as many sockets as a node has."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    if before[1] != resource.RLIM_INFINITY and before[1] < MOST_CONNECTIONS + 1000:
        pytest.skip(f"only {before[1]} file descriptors")
    resource.setrlimit(resource.RLIMIT_NOFILE, (MOST_CONNECTIONS + 1000, before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def test_silent_connections_keep_nobody_out(region, descriptors):
    pooled = node(region, HOME, 1)
    key = pooled.create_key()["KeyMetadata"]["KeyId"]
    address = urllib.parse.urlsplit(region.api(HOME, 1))
    crowd = []
    try:
        for _ in range(MOST_CONNECTIONS + 300):
            crowd.append(socket.create_connection((address.hostname, address.port), timeout=10))
        started = time.monotonic()
        assert node(region, HOME, 1).describe_key(KeyId=key), "a new client"
        assert pooled.describe_key(KeyId=key), "a client with a connection"
        assert time.monotonic() - started < 5
        assert all(found["ready"] for found in region.nodes(HOME))
    finally:
        for stream in crowd:
            stream.close()


def test_a_node_that_stops_answers_the_calls_that_it_has(region):
    """They ended with a 500, because the cluster port closed before them."""
    leader = wait_until(lambda: region.region(HOME)["leader"], "a leader")
    client = node(region, HOME, leader, pool=16)
    # A key each: changes of one would stand in each other's way.
    keys = [client.create_key()["KeyMetadata"]["KeyId"] for _ in range(16)]
    answered, failed = [], []

    def call(key):
        while True:
            try:
                answered.append(client.update_key_description(KeyId=key, Description="x"))
            except (EndpointConnectionError, HTTPClientError):
                return  # The port is closed, or an idle connection was.
            except ClientError as error:
                failed.append(error)
                return

    callers = [threading.Thread(target=call, args=[key]) for key in keys]
    for caller in callers:
        caller.start()
    wait_until(lambda: len(answered) > 100, "calls under way")
    region.local("stop", f"{HOME}/{leader}")
    for caller in callers:
        caller.join(timeout=30)
        assert not caller.is_alive()
    assert not failed, failed
    wait_until(lambda: not any(n["id"] == leader and n.get("pid") for n in region.nodes(HOME)), "it ended")
    region.start(f"{HOME}/{leader}")
    region.wait_ready()
