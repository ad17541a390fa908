"""A reset keeps its promise while threads of the earlier test still send requests."""

import concurrent.futures
import contextlib
import os
import threading

import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError
from pytest_meridian import wait_until

RESETS = 1000 if os.environ.get("MERIDIAN_TEST_FULL") else 12
REGIONS = ("us-east-1", "us-west-2")
ONCE = Config(retries={"total_max_attempts": 1})


def test_nothing_of_the_earlier_test_is_visible_and_all_of_the_snapshot_is(kms_new_cluster):
    cluster = kms_new_cluster(regions=REGIONS, add_regions=True)
    clients = [cluster.client(region, config=ONCE) for region in REGIONS]
    iam = cluster.client(None, "iam", config=ONCE)
    key = cluster.multi_region_key(*REGIONS)
    ciphertext = clients[0].encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    iam.create_user(UserName="kept")
    cluster.snapshot()
    writes = [lambda kms=kms: kms.create_key()["KeyMetadata"]["KeyId"] for kms in clients]
    writes.append(lambda: iam.create_user(UserName=os.urandom(8).hex())["User"]["UserName"])
    acknowledged, done = [], threading.Event()

    def write(request):
        while not done.is_set():
            # A reset disconnects the requests that it overtakes.
            with contextlib.suppress(BotoCoreError):
                acknowledged.append(request())

    with concurrent.futures.ThreadPoolExecutor() as threads:
        writers = [threads.submit(write, request) for request in writes]
        try:
            for number in range(RESETS):
                if number == 2:
                    # The next reset keeps this Region, and takes a new snapshot for that.
                    cluster.client("eu-north-1").list_keys()
                earlier = set(acknowledged)
                cluster.reset()
                visible = {user["UserName"] for user in iam.list_users(MaxItems=1000)["Users"]}
                for kms in clients:
                    visible |= {listed["KeyId"] for listed in kms.list_keys(Limit=1000)["Keys"]}
                    assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"kept"
                assert {key, "kept"} <= visible and not visible & earlier, number
        finally:
            done.set()
        for writer in writers:
            writer.result()
    assert len(acknowledged) > RESETS

    cluster.chaos.fail_calls("CreateKey", delay_ms=3000)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        before = len(cluster.calls())
        delayed = threads.submit(clients[0].create_key)
        wait_until(lambda: len(cluster.calls()) > before, "the request arrives")
        cluster.reset()
        with pytest.raises(BotoCoreError):
            delayed.result()
    assert [listed["KeyId"] for listed in clients[0].list_keys()["Keys"]] == [key]
