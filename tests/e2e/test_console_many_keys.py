"""The console's key list in Chromium, with 120 keys and with 10,000."""

import concurrent.futures
import contextlib

import pytest

from harness import settings
from harness.browser import Browser
from harness.cluster import Cluster
from harness.fixtures import serve
from harness.identities import kms

FIRST_ROW = "#all tbody tr"


@pytest.fixture
def own(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", regions=settings.REGIONS[:1], nodes=1))


@pytest.mark.parametrize("count", [120, pytest.param(10_000, marks=pytest.mark.full)])
def test_all_keys_are_counted_searched_sorted_and_paged(own, tmp_path, count):
    client = kms(own)

    def create(number):
        key = client.create_key(Description=f"customer {number:05}")["KeyMetadata"]["KeyId"]
        client.create_alias(AliasName=f"alias/tenant-{number:05}", TargetKeyId=key)
        return key

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        keys = list(pool.map(create, range(count)))
    # ListKeys returns this key last.
    last = f"{keys.index(max(keys)):05}"
    client.disable_key(KeyId=min(keys))
    with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
        browser.open(own.status()["console"])
        browser.press("k")
        browser.fill("q", f"TENANT-{last}")
        browser.sees("1 key found", "#pages", timeout_s=60)
        browser.click(f"tenant-{last}", "#all")
        browser.sees("Status: enabled", timeout_s=60)

        browser.open(browser.run("location.origin") + "/keys")
        # The console adds a key of its own.
        browser.is_titled(f"{count + 1} keys in 1 Region", timeout_s=300)
        browser.wait("!document.querySelector('#loading')", "all keys are described", timeout_s=300)
        assert browser.run("document.querySelector('#create').offsetTop < document.querySelector('#all').offsetTop")
        assert browser.run(f"document.querySelectorAll('{FIRST_ROW}').length") == 50
        browser.shot(f"keys-{count}")
        browser.fill("q", f"customer {last}")
        browser.sees("1 key found", "#pages")
        browser.fill("q", "tenant")
        browser.sees(f"{count} keys found", "#pages")
        for link, first in [("Next", 50), ("Name", count - 1), ("Status", keys.index(min(keys)))]:
            browser.run("window.isLeft = true")
            browser.click(link, "#results")
            browser.wait("!window.isLeft && document.readyState == 'complete'", f"the page behind `{link}`")
            assert f"tenant-{first:05}" in browser.text(FIRST_ROW)
        browser.size(390, 844)
        assert browser.run("document.documentElement.scrollWidth") <= 390
