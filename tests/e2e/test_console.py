"""The console in Chromium: a Region that is killed by a click, a key, a denied call and its statement, a drill. The
pictures are kept in target/test-logs/pictures."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import urllib.parse

import pytest
from harness import settings
from harness.browser import Browser
from harness.clients import gateway, multi_region_key, node, refused, wait_primary
from harness.cluster import Cluster, wait_until
from harness.fixtures import serve
from harness.identities import iam, keys_of, kms, policy, session_of, sts, trust
from harness.key_stop import confirmed

FIRST, SECOND, THIRD = settings.REGIONS
MOST_BYTES = 100_000


@pytest.fixture(scope="module")
def own(binary, tmp_path_factory):
    """A cluster to break."""
    yield from serve(Cluster(tmp_path_factory.mktemp("console") / "data", settings.REGIONS, nodes=1))


@pytest.fixture(scope="module")
def browser(own, tmp_path_factory):
    browser = Browser(tmp_path_factory.mktemp("chromium"))
    try:
        browser.open(own.status()["console"])
        browser.is_titled("All three Regions are available.")
        yield browser
    finally:
        browser.close()


@pytest.fixture(scope="module")
def payments(own):
    key = multi_region_key(own, FIRST, SECOND, THIRD)
    for region in settings.REGIONS:
        gateway(own, region).create_alias(AliasName="alias/payments", TargetKeyId=key)
    return key


def ask(console: str, path: str, method: str = "GET", body: str | None = None, **headers):
    """A request as another program or page would send it; status, headers, bytes."""
    address = urllib.parse.urlsplit(console)
    connection = http.client.HTTPConnection(address.hostname, address.port, timeout=20)
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, body, headers)
    answer = connection.getresponse()
    return answer.status, answer.headers, answer.read()


def cookie(console: str) -> str:
    token = urllib.parse.urlsplit(console).query
    status, headers, _ = ask(console, f"/?{token}")
    assert status == 200
    assert "HttpOnly" in headers["set-cookie"] and "SameSite=Strict" in headers["set-cookie"]
    return headers["set-cookie"].split(";")[0]


@pytest.mark.parametrize("sent", ["", "GET / HT", "GET /none HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\n\r\n"])
def test_idle_connections_do_not_block_the_console(own, sent):
    console = own.status()["console"]
    address, known = urllib.parse.urlsplit(console), cookie(console)
    with contextlib.ExitStack() as idle:
        for _ in range(260):
            connection = idle.enter_context(socket.create_connection((address.hostname, address.port), timeout=20))
            connection.sendall(sent.format(host=address.netloc, cookie=known).encode())
            if sent.endswith("\r\n\r\n"):
                # The connection is idle only once its request has been served.
                assert connection.recv(4096).startswith(b"HTTP/1.1 404")
        assert ask(console, "/", Cookie=known)[0] == 200


def test_a_stopped_key_is_not_shown_as_enabled(own):
    console, key = own.status()["console"], kms(own).create_key()["KeyMetadata"]["KeyId"]
    confirmed(own, "stop", key)
    for path in (f"/keys/{key}", "/keys"):
        wait_until(lambda at=path: b">stopped<" in ask(console, at, Cookie=cookie(console))[2], f"a stop in {path}")
    confirmed(own, "resume", key)


def test_what_the_console_may_not_read_is_not_shown_as_absent(own):
    console = own.status()["console"]
    allowed = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    hidden = ["kms:ListResourceTags", "kms:GetKeyLastUsage", "kms:GetKeyPolicy", "kms:ListKeyRotations"]
    statements = [allowed, {**allowed, "Effect": "Deny", "Action": hidden}]
    key = kms(own).create_key(Policy=json.dumps({"Statement": statements}))["KeyMetadata"]["KeyId"]

    def page(path: str) -> str:
        status, _, body = ask(console, path, Cookie=cookie(console))
        return body.decode() if status == 200 else ""

    shown = wait_until(lambda: page(f"/keys/{key}"), "the console lists the key")
    for part in ("Tags", "Key materials", "Its last use is unknown"):
        assert f"{part}: AccessDeniedException" in shown
    assert "The current policy could not be read: AccessDeniedException" in page(f"/policy?key={key}")


def test_only_who_has_the_address_gets_in(own):
    console = own.status()["console"]
    known = cookie(console)
    assert ask(console, "/")[0] == 403
    assert ask(console, "/?token=guess")[0] == 403
    status, headers, _ = ask(console, "/", Cookie=known)
    assert status == 200 and "script-src 'self'" in headers["content-security-policy"]
    assert ask(console, "/", Cookie=known, Host="evil.example")[0] == 403
    order = urllib.parse.urlencode({"order": f"local kill {FIRST}"})
    for origin in ({}, {"Origin": "https://evil.example"}, {"Origin": "null"}, {"Origin": "http://127.0.0.1:1"}):
        assert ask(console, "/", "POST", order, Cookie=known, **origin)[0] == 403
    assert own.status()["faults"] == []


def test_all_of_it_is_small(own, payments):
    console = own.status()["console"]
    known = cookie(console)
    page = ask(console, "/", Cookie=known)[2]
    parts = [ask(console, path)[2] for path in ("/console.css", "/console.js", "/icon.svg")]
    total = len(page) + sum(map(len, parts))
    print(f"the map: {len(page)} bytes, with style and behaviour {total}")
    assert total < MOST_BYTES


def test_a_region_is_killed_and_others_go_on(own, browser, payments):
    browser.open(browser.run("location.origin") + "/")
    browser.wait("document.querySelectorAll('.heart .opened[d^=M]').length == 9", "every Region opens what others encrypted")
    browser.shot("map")
    browser.click(f"Kill {FIRST}")
    browser.sees(f"{FIRST} is down. The other two are available.")
    browser.sees("no response for", "#heart")
    # What it had encrypted opens in the others.
    browser.sees("before the outage", "#heart")
    assert browser.run("document.querySelectorAll('.heart td:not(.bad)').length") == 6
    browser.shot("region-down")
    browser.size(scheme="dark")
    browser.shot("region-down-dark")
    browser.size(390, 844)
    assert browser.run("document.documentElement.scrollWidth") <= 390
    browser.shot("phone")
    browser.size()
    browser.click(f"Make {SECOND} primary")
    browser.click("Start", "#break")
    browser.is_titled("All three Regions are available.")
    # The page does not wait for one order before it takes the next.
    wait_primary(gateway(own, SECOND), payments, SECOND)


def test_links_lie_between_their_regions_and_keys_name_theirs(own, browser, payments):
    browser.open(browser.run("location.origin") + "/")
    browser.sees("(primary)", "#keys")
    browser.sees(THIRD, "#keys")
    boxes = "[...document.querySelectorAll('%s')].map((it) => [it.innerText.split(/\\s+/), it.getBoundingClientRect().toJSON()])"
    cards = {words[0]: box for words, box in browser.run(boxes % ".region")}
    links = browser.run(boxes % ".link")
    assert len(links) == 3
    for words, box in links:
        for region, end in ((words[0], "left"), (words[1], "right")):
            assert cards[region]["left"] < box[end] < cards[region]["right"]


@pytest.fixture
def three_nodes(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", (FIRST,), nodes=3))


@pytest.mark.slow
def test_denials_of_the_other_nodes_are_shown_while_one_is_down(three_nodes):
    console, leader = three_nodes.status()["console"], three_nodes.region(FIRST)["leader"]
    down, client = leader % 3 + 1, node(three_nodes, FIRST, leader)
    allowed = {"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    statements = [allowed, {**allowed, "Effect": "Deny", "Action": "kms:GenerateDataKey"}]
    key = client.create_key(Policy=json.dumps({"Statement": statements}))["KeyMetadata"]["KeyId"]
    refused(lambda: client.generate_data_key(KeyId=key, NumberOfBytes=8), "AccessDeniedException")

    def shows_denial():
        page = ask(console, "/access", Cookie=cookie(console))[2].decode()
        return "GenerateDataKey" in page and page

    assert "may be incomplete" not in wait_until(shows_denial, "the denial is listed")
    for lose in (three_nodes.pause, three_nodes.kill):
        lose(f"{FIRST}/{down}")
        page = wait_until(shows_denial, "the denial is still listed", timeout_s=60)
        assert f"node {down}" in page and "may be incomplete" in page and '<th scope="col">Principal</th>' in page


def test_a_link_is_cut_in_its_own_dialog(own, browser):
    browser.press("m")
    browser.choose(".link")
    browser.click("Partition", "#sheet")
    browser.sees("cannot reach each other")
    browser.shot("link-cut")
    browser.click("Heal the link")
    browser.is_titled("All three Regions are available.")
    assert own.status()["faults"] == []


def test_a_key_is_made_disabled_and_described(own, browser):
    browser.press("k")
    browser.click("Create key")
    browser.fill("Alias", "invoices")
    browser.choose(f"[name=Replica][value={SECOND}]")
    browser.click("Create", "#create form")
    browser.sees("invoices", "h1")
    key = browser.run("location.pathname").rsplit("/", 1)[1]
    browser.click("Disable", f"#in-{SECOND}")
    browser.sees("disabled", f"#in-{SECOND}")
    assert not gateway(own, SECOND).describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
    browser.click("Enable", f"#in-{SECOND}")
    browser.click("Rotate now")
    browser.sees("on-demand rotation")
    browser.shot("key")
    browser.size(390, 844)
    browser.shot("key-phone")
    right_edges = "[...document.querySelectorAll('main :is(td, button)')].map((it) => it.getBoundingClientRect().right)"
    widest = browser.run(f"Math.max(document.documentElement.scrollWidth, ...{right_edges})")
    browser.size()
    assert widest <= 390


def test_from_a_denied_call_to_its_statement(own, browser, payments):
    # SECOND is the home of users since it took over.
    ann = {"UserName": "ann"}
    iam(own).create_user(**ann)
    iam(own).put_user_policy(PolicyName="own", PolicyDocument=policy("kms:DescribeKey"), **ann)
    credentials = keys_of(iam(own).create_access_key(**ann))
    home = gateway(own, SECOND)
    sealed = home.encrypt(KeyId=payments, Plaintext=b"x")["CiphertextBlob"]
    as_ann = kms(own, SECOND, credentials)
    log = str(refused(lambda: as_ann.decrypt(CiphertextBlob=sealed), "AccessDeniedException"))
    # The message does not name the key, but its record does.
    browser.press("a")
    browser.fill("said", f"12:00:01 ERROR worker: {log}")
    browser.click("Find the statement")
    browser.sees(f"user/ann may not Decrypt in {SECOND}.", "h1")
    browser.sees("delegates access to identity policies, but none allows the request")
    # What ann has instead is there as it is written.
    assert "kms:DescribeKey" in browser.run("document.querySelector('#statements').textContent")
    browser.shot("denied")
    browser.click("Allow it")
    browser.sees("user/ann gains Decrypt", "#effects")
    browser.shot("policy")
    browser.click("Save policy")
    browser.sees("PutKeyPolicy: done", "#note")
    assert as_ann.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"x"
    # A Deny is shown as it is written.
    document = json.loads(home.get_key_policy(KeyId=payments)["Policy"])
    deny = {"Sid": "NotAnn", "Effect": "Deny", "Principal": {"AWS": "*"}, "Action": "kms:Decrypt", "Resource": "*"}
    deny["Condition"] = {"StringLike": {"aws:PrincipalArn": "*/ann"}}
    home.put_key_policy(KeyId=payments, Policy=json.dumps({**document, "Statement": [*document["Statement"], deny]}))
    with_key = {"KeyId": "alias/payments", "CiphertextBlob": sealed}
    log = str(refused(lambda: as_ann.decrypt(**with_key), "AccessDeniedException"))
    browser.press("a")
    browser.fill("said", log)
    browser.click("Find the statement")
    browser.sees("NotAnn", ".denies")
    browser.sees("aws:PrincipalArn", ".denies pre")
    browser.shot("denied-by-a-statement")


def test_a_fix_allows_only_the_role_and_only_in_the_region_that_refused(own, browser, payments):
    starter = iam(own).create_user(UserName="starter")["User"]["Arn"]
    keys = keys_of(iam(own).create_access_key(UserName="starter"))
    role = iam(own).create_role(RoleName="shop", Path="/a/", AssumeRolePolicyDocument=trust({"AWS": starter}))["Role"]
    own.settle()
    as_role = kms(own, THIRD, session_of(sts(own, THIRD, keys).assume_role(RoleArn=role["Arn"], RoleSessionName="job")))

    def statements():
        policies = {it: gateway(own, it).get_key_policy(KeyId=payments)["Policy"] for it in settings.REGIONS}
        return {region: json.loads(text)["Statement"] for region, text in policies.items()}

    def explain(request):
        browser.press("a")
        browser.fill("said", str(refused(request, "AccessDeniedException")))
        browser.click("Find the statement")

    expected = statements()
    explain(as_role.list_keys)
    browser.sees("may not ListKeys", "h1")
    assert "Allow it" not in browser.text()

    explain(lambda: as_role.encrypt(KeyId=payments, Plaintext=b"x"))
    browser.click("Allow it")
    browser.sees("gains Encrypt", "#effects")
    browser.click("Save policy")
    browser.sees("PutKeyPolicy: done", "#note")
    allow = {"Effect": "Allow", "Principal": {"AWS": role["Arn"]}, "Action": "kms:Encrypt", "Resource": "*"}
    expected[THIRD].append(allow)
    assert statements() == expected


def test_a_drill_is_watched_and_stopped(own, browser):
    keys = gateway(own, FIRST).list_keys()["Keys"]
    browser.press("d")
    assert "It needs your application" in browser.text("#known tr:has(button:disabled)")
    browser.click("Run", "#known tr:has([value=leader-loss])")
    browser.sees("leader-loss is running", "h1")
    browser.press("m")
    # The user's cluster has one node in each Region.
    browser.sees("node 3", "#regions", timeout_s=90)
    browser.shot("drill")
    assert own.status()["faults"] == [] and gateway(own, FIRST).list_keys()["Keys"] == keys
    browser.click("Stop")
    browser.wait("!!document.querySelector('#ended')", "it has ended", timeout_s=60)
    browser.sees("? interrupted", "#ended")


@pytest.mark.slow
def test_a_drill_on_the_users_cluster_first_says_what_it_will_change(own, browser):
    browser.press("d")
    browser.choose("a[href='/drills/leader-loss']")
    browser.sees("nodes", "#sheet .obstacle")
    assert browser.run("document.querySelector('#sheet button').disabled")
    browser.run("document.querySelector('#sheet').close()")
    browser.choose("a[href='/drills/primary-failover']")
    browser.sees("keys", "#sheet ul")
    browser.click("Run it here", "#sheet")
    browser.sees("primary-failover ✓ passed", "#ended", timeout_s=180)


def test_a_deployment_that_serves_has_no_faults(own):
    """`meridian console` takes the cluster for one that applications rely on."""
    places = [f"--region={region}={own.gateway()}" for region in settings.REGIONS]
    command = [settings.BINARY, "console", "--port=0", f"--data-dir={own.data_dir}", *places]
    environment = {**os.environ, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            console = process.stdout.readline().split()[-1]
            known = cookie(console)

            def says(text):
                return text in ask(console, "/", Cookie=known)[2].decode()

            wait_until(lambda: says("All three Regions are available."), "every Region is seen")
            assert not says("Inject a fault") and not says("/drills") and not says("decrypted in")
            origin = console.split("/?")[0]
            order = urllib.parse.urlencode({"order": f"local kill {FIRST}"})
            answer = ask(console, "/", "POST", order, Cookie=known, Origin=origin)[2].decode()
            assert "only available in local clusters" in answer and own.status()["faults"] == []
            own.kill(THIRD)
            wait_until(lambda: says(f"{THIRD} is not responding. The other two are available."), "the loss is seen")
            assert ask(console, "/keys", Cookie=known)[0] == 200
        finally:
            process.terminate()
            own.start(THIRD)
            own.wait_ready()
