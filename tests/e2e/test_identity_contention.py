"""Concurrent IAM changes of one record all succeed, through whichever node."""

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from harness import settings
from harness.cluster import Cluster
from harness.identities import client, policy

pytestmark = pytest.mark.cluster(3)

REGION = settings.REGIONS[0]


def leader_first(cluster: Cluster) -> list[Any]:
    """Returns a client without retries for each node."""
    region = cluster.region(REGION)
    nodes = sorted((node["id"] for node in region["nodes"]), key=lambda node: node != region["leader"])
    return [client("iam", cluster.api(REGION, node), REGION) for node in nodes]


def test_a_deny_through_a_follower_is_not_starved_by_the_leaders_clients(cluster: Cluster) -> None:
    leader, follower, _ = leader_first(cluster)
    leader.create_user(UserName="busy")
    done, deny = threading.Event(), policy("*", effect="Deny")

    def tag() -> int:
        count = 0
        while not done.is_set():
            count += 1
            leader.tag_user(UserName="busy", Tags=[{"Key": "count", "Value": str(count)}])
        return count

    with ThreadPoolExecutor(4) as pool:
        taggers = [pool.submit(tag) for _ in range(4)]
        try:
            for number in range(20):
                follower.put_user_policy(UserName="busy", PolicyName=f"deny-{number % 5}", PolicyDocument=deny)
        finally:
            done.set()
    assert all(tagger.result() > 1 for tagger in taggers)
    assert len(leader.list_user_policies(UserName="busy")["PolicyNames"]) == 5


def test_ten_calls_at_a_time_change_one_group_and_one_policy(cluster: Cluster) -> None:
    nodes = leader_first(cluster)
    nodes[0].create_group(GroupName="all")
    arn = nodes[0].create_policy(PolicyName="shared", PolicyDocument=policy("kms:*"))["Policy"]["Arn"]

    def add(number: int) -> None:
        iam, name = nodes[number % 3], f"user-{number}"
        iam.create_user(UserName=name)
        iam.add_user_to_group(UserName=name, GroupName="all")
        iam.attach_user_policy(UserName=name, PolicyArn=arn)

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(add, range(100)))
    assert len(nodes[0].get_group(GroupName="all")["Users"]) == 100
    assert nodes[0].get_policy(PolicyArn=arn)["Policy"]["AttachmentCount"] == 100
