"""Presses every control of the pages other than the Map in Chromium, and compares what the API shows before and after.

The controls come from the pages, so a new one fails here until `ANNOUNCED` says what it may change."""

import contextlib
import json
import os
import shlex
import subprocess

import pytest
from botocore.exceptions import ClientError

from harness import aws_cli, settings
from harness.browser import Browser
from harness.clients import gateway, multi_region_key, wait_primary
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve

FIRST, SECOND, THIRD = settings.REGIONS
TEXT = "file://a, 'b' \"c\" <i>ключ</i> $(x)"
TAG = "Cost  Center=ключ"
TYPED = {
    "AliasName": "alias/typed",
    "Description": TEXT,
    "GranteePrincipal": f"arn:aws:iam::{settings.ACCOUNT}:root",
    "Name": "typed",
    "TagKey": f"{TAG} 2",
    "TagValue": "a b",
    "Policy": json.dumps({"Statement": {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "*", "Resource": "*"}}),
}
# For each button: the property that changes, and its new value, given the form's fields and the old one.
ANNOUNCED = {
    "Disable": ("state", lambda *_: "Disabled"),
    "Enable": ("state", lambda *_: "Enabled"),
    "Schedule key deletion": ("state", lambda form, _: f"Pending{'Replica' if form['is_primary'] else ''}Deletion"),
    "Cancel key deletion": ("state", lambda *_: "Disabled"),
    "Make primary": ("primary", lambda form, _: form["PrimaryRegion"]),
    "Replicate": ("members", lambda form, old: old | {form["ReplicaRegion"]}),
    "Rotate now": ("rotations", lambda _, old: old + 1),
    "Enable automatic rotation": ("rotates", lambda *_: True),
    "Disable automatic rotation": ("rotates", lambda *_: False),
    "Create grant": ("grants", lambda _, old: old | {"typed"}),
    "Revoke": ("grants", lambda _, old: old - {"old"}),
    "Remove": ("names", lambda form, old: {it for it in old if it[0] != form.get("TagKeys", form.get("AliasName"))}),
    "Add alias": ("names", lambda _, old: old | {("alias/typed", None)}),
    "Add tag": ("names", lambda _, old: old | {(TYPED["TagKey"], "a b")}),
    "Save description": ("description", lambda *_: TEXT),
    "Save policy": ("policy", lambda *_: json.loads(TYPED["Policy"])),
    "Preview": ("policy", lambda _, old: old),
}
SHARED = {"primary", "members", "rotations", "rotates"}
BUTTONS = "[...document.querySelectorAll('main button')]"


@pytest.fixture(scope="module")
def own(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("controls") / "data", settings.REGIONS, nodes=1))


@pytest.fixture(params=["local", pytest.param("deployment", marks=pytest.mark.full)])
def console(request, own):
    if request.param == "local":
        yield own.status()["console"]
        return
    places = [f"--region={region}={own.gateway()}" for region in settings.REGIONS]
    command = [settings.BINARY, "console", "--port=0", f"--data-dir={own.data_dir}", *places]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=os.environ | own.env()) as process:
        try:
            yield process.stdout.readline().split()[-1]
        finally:
            process.terminate()


def new_key(own, is_retired, rotates=False):
    """Returns a key with something to remove in each list. A retired one offers the opposite buttons."""
    key = multi_region_key(own, FIRST, SECOND)
    client = gateway(own, FIRST)
    for alias in client.list_aliases()["Aliases"]:
        if alias["AliasName"] in ("alias/old", "alias/typed"):
            client.delete_alias(AliasName=alias["AliasName"])
    client.create_alias(AliasName="alias/old", TargetKeyId=key)
    client.tag_resource(KeyId=key, Tags=[{"TagKey": it, "TagValue": "kept"} for it in (TAG, "Cost")])
    client.create_grant(KeyId=key, GranteePrincipal=TYPED["GranteePrincipal"], Operations=["Encrypt"], Name="old")
    if is_retired or rotates:
        client.enable_key_rotation(KeyId=key)
        wait_until(lambda: observe(own, key, [SECOND])[SECOND, "rotates"], "the replica knows of the rotation")
    if is_retired:
        gateway(own, SECOND).disable_key(KeyId=key)
        client.schedule_key_deletion(KeyId=key)
    return key


def observe(own, key, regions):
    seen = {}
    for region in regions:
        client, named = gateway(own, region), {"KeyId": key}
        metadata = client.describe_key(**named)["KeyMetadata"]
        shared = metadata["MultiRegionConfiguration"]
        tags = {(it["TagKey"], it["TagValue"]) for it in client.list_resource_tags(**named)["Tags"]}
        properties = {
            "state": metadata["KeyState"],
            "description": metadata["Description"],
            "primary": shared["PrimaryKey"]["Region"],
            "members": {it["Region"] for it in [shared["PrimaryKey"], *shared["ReplicaKeys"]]},
            "rotations": len(client.list_key_rotations(**named)["Rotations"]),
            "rotates": client.get_key_rotation_status(**named)["KeyRotationEnabled"],
            "grants": {it["Name"] for it in client.list_grants(**named)["Grants"]},
            "names": tags | {(it["AliasName"], None) for it in client.list_aliases(**named)["Aliases"]},
            "policy": json.loads(client.get_key_policy(**named)["Policy"]),
        }
        seen |= {(region, name): value for name, value in properties.items()}
    return seen


def require_change(own, key, label, form, before):
    name, change = ANNOUNCED[label.partition(" to ")[0]]
    changed = [it for it in before if it[1] == name and (name in SHARED or it[0] == form["region"])]
    expected = before | {it: change(form, before[it]) for it in changed}
    if label == "Cancel key deletion":
        # A key reports no rotation while it is pending deletion.
        expected[FIRST, "rotates"] = True
    regions = {region for region, _ in before}
    with contextlib.suppress(AssertionError, ClientError):
        wait_until(lambda: observe(own, key, regions) == expected, label, timeout_s=20)
    assert observe(own, key, regions) == expected, label


def visit(browser, path):
    browser.run(f"window.isLeft = true; location.assign({json.dumps(path)})")
    browser.wait("!window.isLeft && document.readyState == 'complete'", path)


def all_keys(own, regions):
    """The console's own key may appear at any time."""
    found = {}
    for region in regions:
        client = gateway(own, region)
        for key in client.list_keys(Limit=1000)["Keys"]:
            metadata = client.describe_key(KeyId=key["KeyId"])["KeyMetadata"]
            if "console" not in metadata["Description"]:
                found[key["KeyArn"]] = metadata["KeyState"], metadata["Description"]
    return found


def press_others(own, browser, regions):
    """Of the buttons on Keys, Access and Failover, only Create changes anything."""
    for path in ("/keys", "/access", "/failover"):
        visit(browser, path)
        for index in range(browser.run(f"{BUTTONS}.length")):
            visit(browser, path)
            before = all_keys(own, regions)
            label = browser.run(f"""(() => {{ const button = {BUTTONS}[{index}];
                if (button.form.Description) button.form.Description.value = {json.dumps(TEXT)};
                button.click(); return button.textContent; }})()""")
            browser.wait(f"location.href != location.origin + '{path}' && document.readyState == 'complete'", label)
            after = all_keys(own, regions)
            new = [after.pop(it) for it in after.keys() - before.keys()]
            assert after == before and new == [("Enabled", TEXT)] * (label == "Create"), label


def press_all(own, browser, path, make_key, regions, runs_commands=True, skipped=()):
    """Returns the labels that it has pressed. A key is replaced only after a press has changed it."""
    pressed, index, key = set(), 0, None
    while True:
        if not key:
            key = make_key()
            visit(browser, path + key)
        if index == browser.run(f"{BUTTONS}.length"):
            return pressed
        button = f"{BUTTONS}[{index}]"
        index += 1
        label = browser.run(f"{button}.innerText")
        if browser.run(f"{button}.disabled"):
            assert browser.run(f"{button}.nextElementSibling.innerText"), f"`{label}` gives no reason"
            continue
        if label.partition(" to ")[0] in skipped:
            continue
        before = observe(own, key, regions)
        form = browser.run(f"""(() => {{ const button = {button}, typed = {json.dumps(TYPED)};
            for (const it of button.form.elements)
                if (it.type != 'hidden' && it.name in typed) it.value = typed[it.name];
            const fields = Object.fromEntries(new FormData(button.form)); button.click(); return fields; }})()""")
        form["is_primary"] = before[FIRST, "primary"] == form["region"]
        browser.wait("!document.querySelector('[aria-busy]')", f"`{label}` has ended")
        assert not browser.text("#note .refusal"), label
        require_change(own, key, label, form, before)
        pressed.add(label.partition(" to ")[0])
        if runs_commands and (command := browser.text("#note .command")):
            # The displayed command does the same to a second key.
            twin = make_key()
            command = command.replace(key, twin)
            if "GrantId" in form:
                [grant] = gateway(own, FIRST).list_grants(KeyId=twin)["Grants"]
                command = command.replace(form["GrantId"], grant["GrantId"])
            before = observe(own, twin, regions)
            assert aws_cli.run(shlex.split(command)[1:], own.env())[0] == 0, command
            require_change(own, twin, label, form, before)
        key = None


def test_each_control_of_a_key_makes_the_change_that_it_announces_and_no_other(own, console, tmp_path):
    with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
        browser.open(console)
        pressed = set()
        for path, is_retired in [("/keys/", False), ("/keys/", True), ("/policy?key=", False)]:
            pressed |= press_all(own, browser, path, lambda it=is_retired: new_key(own, it), [FIRST, SECOND])
        pressed |= press_all(own, browser, "/keys/", lambda: new_key(own, False, True), [FIRST, SECOND], True, pressed)
        assert pressed == set(ANNOUNCED)
        press_others(own, browser, [FIRST])


@pytest.mark.slow
def test_with_the_primary_down_each_control_works_or_says_why_not(own, console, tmp_path):
    keys = [multi_region_key(own, SECOND, FIRST) for _ in range(12)]
    for alias in gateway(own, FIRST).list_aliases()["Aliases"]:
        if alias["AliasName"] == "alias/typed":
            gateway(own, FIRST).delete_alias(AliasName="alias/typed")
    own.kill(SECOND)
    try:
        with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
            browser.open(console)
            pressed = press_all(own, browser, "/keys/", keys.pop, [FIRST], runs_commands=False)
            visit(browser, "/")
            browser.click(f"Make {FIRST} primary")
            wait_primary(gateway(own, FIRST), keys[0], FIRST)
            press_others(own, browser, [FIRST, THIRD])
        assert "Add tag" in pressed and not {"Rotate now", "Make primary", "Replicate"} & pressed
    finally:
        own.start(SECOND)
        own.wait_ready()


@pytest.mark.full
def test_each_drill_on_offer_passes_and_leaves_the_users_keys_alone(own, tmp_path):
    multi_region_key(own, FIRST, SECOND)
    before = all_keys(own, settings.REGIONS)
    with contextlib.closing(Browser(tmp_path / "chromium")) as browser:
        browser.open(own.status()["console"])
        visit(browser, "/drills")
        offered = "document.querySelectorAll('#known form:has(button:enabled)')"
        names = browser.run(f"[...{offered}].map((it) => it.drill.value)")
        assert len(names) > 10
        for name, label in [*((it, "Run") for it in names), (names[0], "Run full length")]:
            browser.click(label, f"#known tr:has([value={name}])")
            browser.sees(f"{name} ", "#ended h2", timeout_s=600)
            assert "✓ passed" in browser.text("#ended h2"), browser.text("#ended")
    assert all_keys(own, settings.REGIONS) == before
