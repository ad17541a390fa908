"""What the console's pages show is true, and what they report is what has happened."""

import contextlib
import json
import shlex
import urllib.parse

import pytest

from harness import aws_cli, settings
from harness.browser import Browser
from harness.clients import gateway, key_state, multi_region_key, refused, wait_primary
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.identities import document, iam, keys_of, kms, policy, session_of, sts, trust

FIRST, SECOND, THIRD = settings.REGIONS
EVERYTHING = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}


@pytest.fixture(scope="module")
def own(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("truth") / "data", settings.REGIONS, nodes=1))


@pytest.fixture(scope="module")
def browser(own, tmp_path_factory):
    with contextlib.closing(Browser(tmp_path_factory.mktemp("chromium"))) as browser:
        browser.open(own.status()["console"])
        yield browser


def visit(browser, path, **query):
    address = f"{path}?{urllib.parse.urlencode(query)}"
    browser.run(f"window.isLeft = true; location.assign({json.dumps(address)})")
    browser.wait("!window.isLeft && document.readyState == 'complete'", path)


def user(own, name, allowed="kms:DescribeKey", resource="*"):
    arn = iam(own).create_user(UserName=name)["User"]["Arn"]
    iam(own).put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(allowed, resource))
    keys = keys_of(iam(own).create_access_key(UserName=name))
    own.settle()
    return arn, keys


def denial(request):
    return str(refused(request, "AccessDenied", "AccessDeniedException"))


def test_a_page_follows_changes_made_elsewhere_and_a_message_shows_after_a_faded_one(own, browser):
    key = kms(own).create_key()["KeyMetadata"]["KeyId"]
    visit(browser, f"/keys/{key}")
    kms(own).tag_resource(KeyId=key, Tags=[{"TagKey": it, "TagValue": "42"} for it in ("Cost Center", "Cost")])
    browser.sees("Cost Center=42", "#names")
    browser.click("Remove", "form:has([value='Cost Center'])")
    browser.sees("done", "#note")
    assert [it["TagKey"] for it in kms(own).list_resource_tags(KeyId=key)["Tags"]] == ["Cost"]
    browser.run("document.getAnimations().forEach((it) => it.finish())")
    browser.click("Add alias")
    browser.sees("Exception", "#note")
    assert browser.run("document.querySelector('.note').checkVisibility({opacityProperty: true})")
    visit(browser, "/keys", q=key)
    kms(own).disable_key(KeyId=key)
    browser.sees("disabled", "#all")


def test_neither_a_double_click_nor_a_stale_button_removes_another_alias(own, browser):
    key, other = (kms(own).create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    for name in "abc":
        kms(own).create_alias(AliasName=f"alias/stale-{name}", TargetKeyId=key)
    visit(browser, f"/keys/{key}")
    button = "document.querySelector('#names button')"
    browser.run(f"{button}.dispatchEvent(new MouseEvent('click', {{bubbles: true, cancelable: true, detail: 2}}))")
    assert browser.run("!document.querySelector('[aria-busy], .note')")
    browser.run(f"window.stale = {button}.form.cloneNode(true); true")
    kms(own).update_alias(AliasName="alias/stale-a", TargetKeyId=other)
    browser.run("document.body.append(stale); stale.querySelector('button').click()")
    browser.sees("Nothing was removed", "#note")
    assert kms(own).describe_key(KeyId="alias/stale-a")["KeyMetadata"]["KeyId"] == other


def test_a_page_reads_nothing_again_while_nothing_changes(own, browser):
    key = kms(own).create_key()["KeyMetadata"]["KeyId"]
    visit(browser, f"/keys/{key}")

    def count(operation):
        words = ["audit", "tail", "--event", operation, "--in", FIRST, "-n", 5000, "--json", "--data-dir", own.data_dir]
        return len(json.loads(meridian(*words).stdout)["events"])

    def is_quiet():
        # The console encrypts once a second, which makes a clock that stops with it.
        reads, beats = count("ListGrants"), count("Encrypt")
        wait_until(lambda: count("Encrypt") >= beats + 7, "seven beats", every_s=1)
        return count("ListGrants") == reads

    wait_until(is_quiet, "the page has stopped reading")


def test_a_policy_that_has_changed_since_it_was_opened_is_not_overwritten(own, browser):
    key = kms(own).create_key()["KeyMetadata"]["KeyId"]
    visit(browser, "/policy", key=key)
    kms(own).put_key_policy(KeyId=key, Policy=document([EVERYTHING | {"Sid": "Newer"}]))
    browser.click("Preview")
    browser.wait("!document.querySelector('[aria-busy]')", "the preview has arrived")
    browser.click("Save policy")
    browser.sees("Nothing was saved", "#note")
    assert "Newer" in kms(own).get_key_policy(KeyId=key)["Policy"]


def test_a_key_is_not_created_under_an_alias_that_cannot_be_its_own(own, browser):
    taken = kms(own, SECOND).create_key()["KeyMetadata"]["KeyId"]
    kms(own, SECOND).create_alias(AliasName="alias/taken", TargetKeyId=taken)
    for alias in ("taken", "a b", "aws/s3"):
        visit(browser, "/keys")
        browser.click("Create key")
        browser.fill("Alias", alias)
        browser.fill("Description", "refused")
        browser.choose(f"[name=Replica][value={SECOND}]")
        browser.click("Create", "#create form")
        browser.sees("No key was created", "#note")
    keys = [kms(own).describe_key(KeyId=it["KeyId"])["KeyMetadata"] for it in kms(own).list_keys()["Keys"]]
    assert "refused" not in [it["Description"] for it in keys]


def test_a_pasted_denial_is_replayed_from_its_record(own, browser):
    _, keys = user(own, "tenant", "kms:Encrypt")
    red = {"Sid": "NotRed", "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"}
    red["Condition"] = {"StringLike": {"kms:EncryptionContext:tenant": "red*"}}
    key = kms(own, THIRD).create_key(Policy=document([EVERYTHING, red]))["KeyMetadata"]["Arn"]

    def encrypt(tenant):
        client = kms(own, THIRD, keys)
        return denial(lambda: client.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"tenant": tenant}))

    message = encrypt("red 1")
    visit(browser, "/access", said=message)
    browser.is_titled(f"user/tenant may not Encrypt in {THIRD}.")
    browser.sees("NotRed", ".denies")
    assert "Allow it" not in browser.text()
    assert meridian(*shlex.split(browser.text("#assumed .command"))[1:]).stdout.startswith("denied")
    encrypt("red 2")
    visit(browser, "/access", said=message)
    browser.sees("2 different requests", "h1")
    browser.shot("choice")
    kms(own, THIRD).put_key_policy(KeyId=key, Policy=document([EVERYTHING]))
    browser.click("Explain", "#which")
    browser.is_titled("The cause of this denial is unknown.")
    assert "Allow it" not in browser.text()


def test_access_agrees_with_the_api_on_any_action_and_in_any_region(own, browser):
    arn, keys = user(own, "namer", "kms:CreateAlias", "arn:aws:kms:*:*:key/*")
    key = kms(own, SECOND).create_key()["KeyMetadata"]["Arn"]
    role = iam(own).create_role(RoleName="closed", AssumeRolePolicyDocument=trust({"Service": "s3.amazonaws.com"}))
    iam(own).put_user_policy(UserName="namer", PolicyName="roles", PolicyDocument=policy("sts:AssumeRole"))
    own.settle()
    assume = {"RoleArn": role["Role"]["Arn"], "RoleSessionName": "job"}
    client = kms(own, SECOND, keys)
    for request, action, named, resource in [
        (lambda: client.create_alias(AliasName="alias/n", TargetKeyId=key), "CreateAlias", key, "alias/"),
        (iam(own, keys).list_users, "iam:ListUsers", "", ""),
        (lambda: sts(own, FIRST, keys).assume_role(**assume), "sts:AssumeRole", assume["RoleArn"], "role/closed"),
    ]:
        for query in ({"said": denial(request)}, {"who": arn, "what": action, "key": named}):
            visit(browser, "/access", **query)
            browser.is_titled(f"user/namer may not {action} in {SECOND if named == key else FIRST}.")
            assert resource in browser.text("#verdict code") and "Allow it" not in browser.text()
            assert "no audit record" not in browser.text("#assumed")


def test_a_replay_has_the_conditions_the_alias_and_the_grants_of_its_request(own, browser):
    arn, keys = user(own, "maker", "kms:CreateAlias", "arn:aws:kms:*:*:alias/app-*")
    single = policy("kms:CreateKey", Condition={"Bool": {"kms:MultiRegion": "true"}}, effect="Deny")
    iam(own).put_user_policy(UserName="maker", PolicyName="single", PolicyDocument=single)
    client, key = kms(own, FIRST, keys), kms(own).create_key()["KeyMetadata"]["KeyId"]
    blue = {"EncryptionContextSubset": {"tenant": "blue"}}
    grant = kms(own).create_grant(KeyId=key, GranteePrincipal=arn, Operations=["Encrypt"], Constraints=blue)["GrantId"]
    own.settle()
    for request, cause, has_fix in [
        (lambda: client.create_key(MultiRegion=True), "single", False),
        (lambda: client.encrypt(KeyId=key, Plaintext=b"x"), grant, False),
        (lambda: client.create_alias(AliasName="alias/app-1", TargetKeyId=key), key, True),
    ]:
        visit(browser, "/access", said=denial(request))
        assert "may not" in browser.text("h1") and cause in browser.text("#verdict")
        assert ("Allow it" in browser.text()) == has_fix


def test_no_fix_is_offered_for_a_cause_that_the_replay_lacks(own, browser):
    arn, keys = user(own, "starter")
    role = iam(own).create_role(RoleName="limited", AssumeRolePolicyDocument=trust({"AWS": arn}))["Role"]["Arn"]
    own.settle()
    limit = policy("kms:Encrypt", effect="Deny")
    session = session_of(sts(own, FIRST, keys).assume_role(RoleArn=role, RoleSessionName="job", Policy=limit))
    key = kms(own).create_key()["KeyMetadata"]["KeyId"]
    visit(browser, "/access", said=denial(lambda: kms(own, FIRST, session).encrypt(KeyId=key, Plaintext=b"x")))
    browser.is_titled("The cause of this denial is unknown.")
    assert "Allow it" not in browser.text()
    # Without a policy that allows it, the replay is denied too, but not by the session's Deny.
    done = meridian(*shlex.split(browser.text("#assumed .command"))[1:], check=False)
    assert done.returncode == 3 and done.stdout.startswith("denied") and "the replay lacks" in done.stderr


def test_failover_is_a_table_with_each_fix_beside_its_finding(own, browser):
    key = multi_region_key(own, FIRST, SECOND)
    kms(own).create_alias(AliasName="alias/orders", TargetKeyId=key)
    kms(own).encrypt(KeyId=key, Plaintext=b"x")
    kms(own, SECOND).disable_key(KeyId=key)
    visit(browser, "/failover", lost=FIRST)
    row = f"#findings tr:has(a[href$='{key}']):has(.command)"
    browser.sees("orders", row, timeout_s=60)
    assert "✗ fails" in browser.text("#findings tbody tr") and "enable-key" in browser.text(row)
    browser.shot("failover")
    fix = shlex.split(browser.text(f"{row} .command"), comments=True)
    assert aws_cli.run(fix[1:], own.env())[0] == 0
    assert key_state(kms(own, SECOND), key) == "Enabled"
    browser.wait("!document.querySelector('main').innerText.includes('enable-key')", "the page follows the fix", 60)


def test_live_regions_outrank_a_dead_one_and_healing_ends_every_fault(own, browser):
    key = multi_region_key(own, SECOND, FIRST, THIRD)
    visit(browser, f"/keys/{key}")
    own.kill(SECOND)
    browser.sees(f"{SECOND} is unavailable.", "#materials")
    assert browser.run("document.querySelector('#materials button').disabled")
    own.region_promote(SECOND, FIRST)
    wait_primary(gateway(own, FIRST), key, FIRST)
    browser.sees("primary", f"#in-{FIRST} td")
    browser.click("Rotate now")
    browser.sees(f"done in {FIRST}", "#note")
    own.pause(THIRD)
    visit(browser, "/")
    browser.click("Heal all faults")
    browser.is_titled("All three Regions are available.", timeout_s=60)
    wait_until(lambda: own.status()["faults"] == [], "no fault remains")
