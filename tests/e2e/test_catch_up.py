"""A Region that returns refuses, from its first response, what was denied while it was away."""

import concurrent.futures
import functools
import json
import re
import shutil
import signal
import time

import pytest
from botocore.exceptions import ClientError

from harness.cluster import wait_until
from harness.judging import require, until_judged
from harness.production import EAST, WEST, Production, outcome

UNKNOWN = "UnrecognizedClientException"
# Longer than an election, which causes no catch-up.
OUTAGE_S = 3


@pytest.fixture
def site(tmp_path):
    with Production(tmp_path, scheduled_backups=False, settle=False) as site:
        yield site


def require_refusal(site, region, come_back, refusal, call, **request):
    """Sends requests while the Region comes back, and judges the first that it decides."""

    def timeouts():
        return re.findall(".*serves without.*", (site.root / f"{region}-{site.of(region)[0].host}.log").read_text())

    def decision():
        return {outcome(call, **request)} & {"ok", refusal}

    earlier = len(timeouts())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        first = pool.submit(wait_until, decision, f"{region} decides", every_s=0.01)
        come_back()
    # On a starved machine a denial can miss the node's time limit.
    require(first.result() == {refusal}, f"the first response is {refusal}", excuse=timeouts()[earlier:])


def delete_access_key(site, home, user, access_key):
    site.client("iam", home).delete_access_key(UserName=user, AccessKeyId=access_key[0])


def test_a_region_that_was_down_or_frozen_first_learns_what_was_denied(site):
    [west] = site.of(WEST)

    def deletion(leave, come_back):
        user, access_key = site.create_user(EAST)
        leave()
        delete_access_key(site, EAST, user, access_key)
        require_refusal(site, WEST, come_back, UNKNOWN, site.kms(WEST, access_key).list_keys)

    def freeze():
        west.process.send_signal(signal.SIGSTOP)
        time.sleep(OUTAGE_S)

    until_judged(lambda: deletion(west.kill, lambda: site.start(west)))
    until_judged(lambda: deletion(freeze, lambda: west.process.send_signal(signal.SIGCONT)))


def test_a_node_that_outlived_its_quorum_refuses_a_stopped_key(tmp_path):
    with Production(tmp_path, {EAST: 1, WEST: 3}, scheduled_backups=False, settle=False) as site:
        others = site.of(WEST)[1:]

        def case():
            key = site.create_key(EAST, WEST)
            for node in others:
                node.kill()
            until = time.monotonic() + OUTAGE_S
            site.run("key", "stop", key, "--timeout", f"{OUTAGE_S}s", check=False)
            assert outcome(site.kms(EAST).encrypt, KeyId=key, Plaintext="x") == "DisabledException"
            time.sleep(max(0, until - time.monotonic()))
            encrypt = site.kms(WEST).encrypt
            require_refusal(
                site, WEST, lambda: site.start(*others), "DisabledException", encrypt, KeyId=key, Plaintext="x"
            )

        until_judged(case)


def evict_and_remove(site):
    blob = site.encrypt(WEST, site.create_key(EAST, WEST))
    start = functools.partial(site.start, *site.of(WEST), wait=False)
    site.kill(WEST)
    site.run("region", "evict", WEST, "--in", EAST, "--confirm", WEST)
    require_refusal(site, WEST, start, "KMSInvalidStateException", site.kms(WEST).decrypt, CiphertextBlob=blob)
    site.kill(WEST)
    site.run("region", "remove", WEST, "--in", EAST, "--confirm", WEST)
    require_refusal(site, WEST, start, "ServiceUnavailableException", site.kms(WEST).list_keys)


def restore_former_home(site):
    user, access_key = site.create_user(EAST)
    site.back_up(EAST)
    site.kill(EAST)
    site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
    delete_access_key(site, WEST, user, access_key)
    [east], new = site.of(EAST), site.path("prepared")
    site.run("region", "prepare", EAST, "--output", new)
    invitation = ["--node", east.address, "--output", east.directory / "invitation.json"]
    site.run("region", "renew", new, "--in", WEST, *invitation, "--confirm", EAST)
    shutil.copy(new / "signing.key", east.directory)
    shutil.rmtree(east.directory / "data")
    incarnation = json.loads((new / "region.json").read_text())["incarnation"]
    text = re.sub(r"(?m)\[\[voter]]\n(.+\n)*|^incarnation = .*\n", "", east.config.read_text())
    east.config.write_text(f'incarnation = "{incarnation}"\ninvitation = "invitation.json"\n{text}')
    key = site.authority / "backup.key"
    site.run("restore", site.backups, "--key", key, "--config", east.config, "--confirm", EAST)
    require_refusal(site, EAST, lambda: site.start(east), UNKNOWN, site.kms(EAST, access_key).list_keys)


@pytest.mark.parametrize("job", [evict_and_remove, restore_former_home])
def test_a_region_obeys_from_its_first_response_after(job, tmp_path_factory):
    def case():
        with Production(tmp_path_factory.mktemp("site"), scheduled_backups=False, settle=False) as site:
            job(site)

    until_judged(case)


def test_a_returning_region_does_not_obey_an_operator_who_was_revoked_meanwhile(site):
    [west] = site.of(WEST)

    def case():
        operator = site.new_operator()
        site.kill(WEST)
        site.run("cert", "revoke", operator / "operator.pem", check=False)

        def command():
            done = site.run("region", "return", EAST, *site.at(west, operator), check=False)
            if done.returncode:
                raise ClientError({"Error": {"Code": "revoked" if "revoked" in done.stderr else ""}}, "command")

        require_refusal(site, WEST, lambda: site.start(west), "revoked", command)

    until_judged(case)
