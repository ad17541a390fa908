"""An operator's job exits with 0 only if its goal holds for a client."""

import concurrent.futures
import json
import threading

import pytest

from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, outcome, until

PROMOTE = ["region", "promote", "--lost", EAST, "--to", WEST]
FAILBACK = ["region", "failback", "--to", EAST]
LACKS_SECRETS = "lacks the secrets"


@pytest.fixture
def site(binary, tmp_path):
    with Production(tmp_path) as site:
        yield site


def assert_revokes(site, home, user, access_key):
    site.client("iam", home).delete_access_key(UserName=user, AccessKeyId=access_key[0])
    for region in site.data_regions():
        until("UnrecognizedClientException", site.kms(region, access_key).list_keys)


def test_the_identity_home_moves_with_its_secrets_or_the_job_says_that_it_needs_the_kit(site):
    key, user = site.create_key(EAST, WEST), site.create_user(EAST)
    site.wait_for_backups()
    site.kill(EAST)
    assert "--kit" in site.fails(*PROMOTE) and LACKS_SECRETS in site.alarms()
    promoted = site.json(*PROMOTE, "--kit", site.kit)
    assert LACKS_SECRETS not in site.alarms(), promoted
    site.recover(EAST)

    assert "--kit" in site.fails(*FAILBACK)
    described = site.kms(WEST).describe_key(KeyId=key)["KeyMetadata"]
    assert described["MultiRegionConfiguration"]["MultiRegionKeyType"] == "PRIMARY", "it has changed something"
    site.create_user(WEST)

    # This leaves what a failback does that is interrupted before it has used the kit.
    assert "--kit" in site.fails("region", "promote", "--lost", WEST, "--to", EAST)
    assert LACKS_SECRETS in site.fails("status")
    site.run(*FAILBACK, "--kit", site.kit)
    assert LACKS_SECRETS not in site.alarms()
    assert_revokes(site, EAST, *user)


def test_a_promotion_keeps_the_revocation_of_a_home_that_has_isolated_the_candidate(site):
    user, access_key = site.create_user(EAST)
    site.run("region", "isolate", WEST, "--in", EAST)
    site.client("iam", EAST).delete_access_key(UserName=user, AccessKeyId=access_key[0])
    promote = [*PROMOTE, "--kit", site.kit]
    assert f"{EAST} may have newer" in site.fails(*promote)
    assert site.view(WEST)["identity"]["home"] == EAST

    site.run("region", "return", WEST, "--in", EAST)
    site.run(*promote)
    assert outcome(site.kms(WEST, access_key).list_keys) == "UnrecognizedClientException"


def test_a_dead_learner_does_not_become_a_voter(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        node, add = site.start_new_node(EAST)
        site.run(*(word for word in add if word != "--promote"))
        node.kill()
        assert "stays a learner" in site.fails("node", "promote", node.number)
        site.create_key(EAST)

        site.start(node)
        assert "is a voter" in site.run("node", "promote", node.number).stdout


def test_a_recovery_is_confirmed_while_policies_change_and_its_first_errors_are_retried(site):
    key = site.create_key(EAST, WEST)
    ciphertext, west = site.encrypt(EAST, key), site.kms(WEST)
    site.wait_for_backups()
    site.kill(EAST)
    output = site.path("recovered")
    command = [*site.recover_command(EAST), "--output", output]
    before = site.json(*command, check=False)["plan"]
    policy = json.loads(west.get_key_policy(KeyId=key, PolicyName="default")["Policy"])
    policy["Statement"].append({"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"})
    west.put_key_policy(KeyId=key, PolicyName="default", Policy=json.dumps(policy))
    assert "stricter policy" in site.run(*command, "--confirm", before["id"], "--no-wait").stdout

    # Without the other Regions, the replica cannot learn its present record.
    survivors = [node for node in site.nodes if node.region != EAST]
    site.kill(*site.regions())
    site.adopt(output)
    site.wait_ready(*site.of(EAST))
    until("KeyUnavailableException", site.kms(EAST).decrypt, CiphertextBlob=ciphertext)
    seen, done = set(), threading.Event()

    def decrypt():
        while not done.is_set():
            seen.add(outcome(site.kms(EAST).decrypt, CiphertextBlob=ciphertext))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            pool.submit(decrypt)
            site.start(*survivors)
            wait_until(lambda: "ok" in seen, "the replica has caught up")
        finally:
            done.set()
    assert "KMSInvalidStateException" not in seen
