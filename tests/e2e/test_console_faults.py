"""Presses every control of the Map and its dialogs in Chromium, then runs the command that it displays instead.

The controls come from the pages, so a new one fails here until `ANNOUNCED` says what it may change."""

import contextlib
import json
import random
import shlex

import pytest

from harness import settings
from harness.browser import Browser
from harness.clients import gateway, multi_region_key, wait_primary
from harness.cluster import Cluster, meridian
from harness.fixtures import serve

FIRST, SECOND, THIRD = settings.REGIONS
# For the start of each label, a word that is in every fact that the button changes.
ANNOUNCED = {
    "Kill": "kill",
    "Stop": "stop",
    "Freeze": "pause",
    "Start": "kill",
    "Isolate": "partition",
    "Partition": "partition",
    "Add inter-Region latency": "delay",
    "Add latency": "delay",
    "Add packet loss": "loss",
    "Limit bandwidth": "rate",
    "Delay replication": "slow-replication",
    "Fill the disk": "disk-full",
    "Slow the disk": "disk-slow",
    "Hang the disk": "disk-hang",
    "Skew the clock": "skew",
    "Fail requests": "ThrottlingException",
    "Delay responses": "delay",
    "Disconnect": "disconnect",
    "Do not respond": "silence",
    "Hide changes": "eventual-consistency",
    "Move time forward": "days",
    "Add a Region": "sa-east-1",
    "Remove permanently": THIRD,
    "Make": "primary",
    "Promote another Region": "primary",
    "Heal": "kill",
}
BUTTONS = "[...document.querySelectorAll('main button')]"


class Subject:
    """A cluster whose third Region is the primary of a key, and is down if `is_down`."""

    def __init__(self, cluster, is_down):
        self.cluster, self.is_down, self.key = cluster, is_down, None
        self.restore()

    def faults(self):
        listed = json.loads(self.cluster.local("faults", "--json").stdout).get("faults", [])
        return {f"{it['fault']}: {it['description']}" for it in listed if it["active"]}

    def facts(self):
        """Those that hold whether or not a Region responds."""
        return self.faults() | {f"Region {name}" for name in self.cluster.data_regions()}

    def facts_after_healing(self):
        self.cluster.local("heal", "--all")
        key = gateway(self.cluster, FIRST).describe_key(KeyId=self.key)["KeyMetadata"]
        days = self.cluster.clock()[0]["offset_ms"] // 86_400_000
        return {f"primary {key['MultiRegionConfiguration']['PrimaryKey']['Region']}", key["KeyState"], f"{days} days"}

    def restore(self):
        cluster, regions = self.cluster, self.cluster.data_regions()
        if "sa-east-1" in regions:
            cluster.local("remove-region", "sa-east-1")
        if THIRD not in regions:
            cluster.local("add-region", THIRD, "--nodes", 1)
        # Only a primary that is down may have moved.
        self.key = multi_region_key(cluster, *((THIRD, FIRST) if self.is_down else (FIRST, SECOND)))
        self.lasting = self.facts_after_healing()
        if self.is_down:
            cluster.kill(THIRD)

    def change_by(self, action, word):
        before, lasting = self.facts(), self.lasting
        action()
        changed = self.facts() ^ before
        if word == "primary":
            wait_primary(gateway(self.cluster, FIRST), self.key, FIRST)
        changed |= self.facts_after_healing() - lasting
        self.restore()
        return changed


@pytest.fixture
def own(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", settings.REGIONS, nodes=1))


@pytest.mark.parametrize("is_down", [False, True])
def test_each_control_of_the_map_makes_the_change_that_it_announces_as_its_command_does(own, tmp_path, is_down):
    subject = Subject(own, is_down)
    with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
        browser.open(own.status()["console"])
        origin = browser.run("location.origin")

        def show(address):
            browser.run("window.isLeft = true")
            browser.call("Page.navigate", url=address)
            browser.wait("!window.isLeft && document.readyState == 'complete'", address)

        dialogs = browser.run("[...document.querySelectorAll('a[data-sheet]')].map((it) => it.href)")
        controls = []
        for address in [origin, *(it for it in dialogs if THIRD in it and SECOND not in it or "?" not in it)]:
            show(address)
            states = browser.run(f"{BUTTONS}.map((it) => [it.innerText, it.disabled, it.nextSibling?.innerText])")
            assert all(reason for _, is_disabled, reason in states if is_disabled)
            controls += [(address, label) for label, is_disabled, _ in states if not is_disabled]
        words = {it: next(word for start, word in ANNOUNCED.items() if it[1].startswith(start)) for it in controls}
        if not settings.FULL:
            controls = random.Random(settings.SEED).sample(controls, 3)
        for address, label in controls:

            def press(address=address, label=label):
                show(address)
                browser.click(label, "main")
                browser.wait("!!document.querySelector('.note')", f"`{label}` has ended", timeout_s=120)
                assert not browser.text("#note .refusal"), label
                browser.run("window.command = document.querySelector('.note .command').innerText")

            word = words[address, label]
            changed = subject.change_by(press, word)
            print(label, changed)
            assert (changed or label.startswith("Heal")) and all(word in it for it in changed), (label, changed)
            command = shlex.split(browser.run("window.command"))[1:]
            again = subject.change_by(lambda words=command: meridian(*words), word)
            assert again == changed or word == "days" and again, command


def test_a_control_is_disabled_exactly_while_the_regions_would_refuse_it(own, tmp_path):
    with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
        browser.open(own.status()["console"])

        def expect(region, label, reason):
            """Waits until the label's button has this reason, or none."""
            found = f"""fetch('/break?a={region}').then((it) => it.text()).then((text) => {{
                const buttons = new DOMParser().parseFromString(text, 'text/html').querySelectorAll('main button');
                const button = [...buttons].find((it) => it.textContent == '{label}');
                return button.disabled ? button.nextSibling.textContent : '';
            }})"""
            browser.wait(f"{found}.then((it) => it == {json.dumps(reason)})", f"{label} in {region}: {reason}")

        # A key without a replica is lost with its Region, which the user may confirm.
        gateway(own, THIRD).create_key(MultiRegion=True)
        multi_region_key(own, SECOND, THIRD)
        for region in (FIRST, SECOND):
            expect(region, "Remove permanently", "It is the primary of keys, or the identity home. Move those first.")
        expect(THIRD, "Remove permanently", "")

        own.kill(SECOND)
        expect(THIRD, "Remove permanently", "No majority of Regions can agree on it.")
        own.start(SECOND)

        own.local("partition", FIRST, SECOND)
        expect(SECOND, "Promote another Region", "This Region is not lost.")
        own.local("partition", SECOND, THIRD)
        expect(SECOND, "Promote another Region", "")
        own.local("partition", FIRST, THIRD)
        expect(SECOND, "Promote another Region", "No majority of Regions can agree on it.")
