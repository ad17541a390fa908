"""An operator's job exits with 0 only if its goal holds for a client."""

import concurrent.futures
import itertools
import json
import re
import shutil
import threading
import urllib.request

import pytest

from harness import kill_points
from harness.cluster import wait_until
from harness.production import EAST, SOUTH, WEST, WITNESS, Production, outcome, until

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


def test_a_promotion_names_the_keys_of_another_region_that_is_down(binary, tmp_path):
    sizes = dict.fromkeys((EAST, WEST, SOUTH, "us-west-2", WITNESS), 1)
    with Production(tmp_path, sizes, scheduled_backups=False) as site:
        key = site.create_key(SOUTH, WEST)
        site.settle()
        site.kill(EAST, SOUTH)
        assert f"1 keys have their primary in {SOUTH}" in site.fails(*PROMOTE, "--kit", site.kit)
        site.run("region", "promote", "--lost", SOUTH, "--to", WEST)
        site.run(*PROMOTE, "--kit", site.kit)
        site.kms(WEST).enable_key_rotation(KeyId=key)


def test_a_removal_can_be_repeated_and_the_region_invited_again_at_once(binary, tmp_path):
    with Production(tmp_path, dict.fromkeys((SOUTH, EAST, WEST, WITNESS), 1), scheduled_backups=False) as site:
        key = site.create_key(EAST, WEST)
        evict = ["region", "evict", WEST, "--key", key, "--in", EAST, "--confirm", WEST]
        site.run(*evict)
        assert "is not a member" in site.run(*evict).stdout
        assert "has no Region" in site.fails("region", "evict", "eu-west-9", "--in", EAST)

        site.create_key(EAST, WEST)
        # The first Region that could propose the removal is down.
        site.kill(SOUTH)
        site.run("region", "remove", WEST, "--confirm", WEST)
        assert WEST not in (site.operator / "nodes.json").read_text()
        assert "removed already" in site.run("region", "remove", WEST).stdout
        site.fails("region", "remove", "eu-west-9")

        site.start(*site.of(SOUTH))
        site.run("region", "prepare", WEST, "--output", prepared := site.path("prepared"))
        site.run("region", "invite", prepared, "--node", f"{next(site.hosts)}:9101")


def test_an_interrupted_removal_of_a_node_is_finished_and_a_mistyped_one_fails(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        assert "not a member" in site.fails("node", "remove", 4)
        command, environment = site.command("node", "remove", 3)
        for point in kill_points.each():
            point.run(command, env=environment)
            if len(site.view(EAST)["members"]) == 2:
                break
        assert point.killed
        site.run("node", "remove", 3)
        assert site.nodes[2].host not in (site.operator / "nodes.json").read_text()


def test_a_kit_is_not_known_to_cover_a_failover_with_a_separate_recovery_key(site):
    site.wait_for_backups()
    site.run("region", "recovery-key", "--output", site.path("recovery.key"))
    assert site.run("kit", "check", check=False).returncode == 3
    site.run("kit", "check", "--accept-separate-key")


def test_an_alarm_has_a_metric_and_a_state_that_was_set_aside_is_deleted(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1}, scheduled_backups=False) as site:
        follower, alone = site.of(EAST)[2], site.of(WEST)[0]
        for node in (follower, alone):
            node.kill()
            (node.directory / "data/state.opening").touch()
            site.start(node)
        site.fails("secrets", "--stolen-kit")

        def has_alarm():
            with urllib.request.urlopen(f"http://{alone.host}:8102/metrics", timeout=5) as page:
                return re.search(r"(?m)^meridian_node_alarms [1-9]", page.read().decode())

        wait_until(has_alarm, "the metric", every_s=0.5)
        wait_until(lambda: not (follower.directory / "data/state.broken-1").exists(), "the deletion")
        assert (alone.directory / "data/state.broken-1").exists(), "an only voter may need it"


def test_a_promotion_fails_if_the_home_that_the_candidate_knows_is_none(binary, tmp_path):
    with Production(tmp_path, dict.fromkeys((SOUTH, EAST, WEST, WITNESS), 1), scheduled_backups=False) as site:
        site.run("region", "isolate", WEST)
        site.run("region", "promote", "--lost", SOUTH, "--to", EAST, "--kit", site.kit)
        wait_until(lambda: site.view(SOUTH)["identity"]["home"] == EAST, "the former home steps down")
        site.kill(EAST)
        assert "IAM cannot change" in site.fails(*PROMOTE, "--kit", site.kit)


def test_an_interrupted_replacement_remembers_the_addresses_of_a_node_that_was_added(binary, tmp_path):
    with Production(tmp_path, {EAST: 2}, scheduled_backups=False) as site:
        node = site.grow(EAST)
        node.kill()
        shutil.rmtree(node.directory / "data")
        assert "does not respond" in site.fails("node", "replace", node.number)
        assert len(site.view(EAST)["members"]) == 3
        site.start(node, wait=False)
        command, environment = site.command("node", "replace", node.number)
        for point in kill_points.each():
            point.run(command, env=environment | {"KILL_POINTS_SEND": "1"})
            if len(site.view(EAST)["members"]) == 2:
                break
        assert point.killed
        site.run("node", "replace", node.number)
        site.wait_ready(node)


def test_an_address_or_a_file_of_another_region_is_refused(site):
    east, west = site.of(EAST)[0], site.of(WEST)[0]
    assert f"belongs to `{EAST}`" in site.fails("region", "link", WEST, "--node", east.address)
    assert f"--confirm {WEST}" in site.fails("region", "link", WEST, "--node", f"{west.host}:8101")
    site.run("region", "link", WEST, "--node", f"{west.host}:1")
    assert_revokes(site, EAST, *site.create_user(EAST))
    assert f"{west.host}:1" not in site.run("region", "link", WEST, "--node", west.address).stdout
    site.run("region", "prepare", SOUTH, "--output", prepared := site.path("prepared"))
    assert f"belongs to `{EAST}`" in site.fails("region", "invite", prepared, "--node", east.address)

    copy = shutil.copy(west.directory / "root.key", site.root)
    assert "contains no key" in site.fails("root-key", "rotate", "--file", copy, "--in", EAST)
    (foreign := site.path("foreign")).mkdir()
    assert "contains no key" in site.fails("root-key", "rotate", "--file", shutil.copy(prepared / "root.key", foreign))
    site.create_key(EAST, WEST)
    assert f"keys whose primary is {EAST}" in site.run("region", "evict", EAST, "--in", WEST, "--confirm", EAST).stdout

    contacts = [{"region": WEST, "role": "data", "nodes": [east.address]}]
    (site.operator / "nodes.json").write_text(json.dumps(contacts))
    assert f"belongs to `{EAST}`" in site.fails("domain-key", "rotate", "--in", WEST)


def test_a_second_promotion_names_the_home_and_a_foreign_kit(binary, tmp_path):
    (other := tmp_path / "other").mkdir()
    foreign = Production(other, {EAST: 1}, scheduled_backups=False).kit
    with Production(tmp_path, dict.fromkeys((EAST, WEST, SOUTH), 1), scheduled_backups=False) as site:
        site.kill(EAST)
        assert "another deployment" in site.fails(*PROMOTE, "--kit", foreign)
        wait_until(lambda: site.view(SOUTH)["identity"]["home"] == WEST, "the third Region knows the home")
        done = site.run("region", "promote", "--lost", EAST, "--to", SOUTH, "--kit", site.kit)
        assert f"The identity home is {WEST}" in done.stdout
        site.create_user(WEST, [SOUTH])


def test_a_job_does_not_pass_on_what_a_silent_region_would_have_said(site):
    west = site.of(WEST)[0]
    site.kill(WEST)
    assert "no majority without it" in site.fails("region", "link", WITNESS, "--node", f"{west.host}:2")
    assert "IAM changes that only it has" in site.fails("region", "remove", WEST)
    rotate = ["root-key", "rotate", "--file", shutil.copy(west.directory / "root.key", site.root)]
    assert site.run(*rotate, check=False).returncode == 3
    site.start(west)
    assert site.json(*rotate)["status"] == "unfinished"


def test_a_node_is_not_added_with_another_api_address_than_its_own(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        node, add = site.start_new_node(EAST)
        wait_until(lambda: site.run("region", "status", *site.at(node), check=False).stdout, "the node responds")
        wrong = [word.replace(":8101", ":9101") for word in add]
        assert f"API address {node.host}:8101" in site.fails(*wrong)
        assert len(site.view(EAST)["members"]) == 1
        site.run(*add)


def test_a_removal_says_that_the_audit_log_of_a_running_node_has_no_copy(binary, tmp_path):
    with Production(tmp_path, {EAST: 2}, scheduled_backups=False) as site:
        staying, leaving = site.of(EAST)
        staying.kill()
        shutil.rmtree(copies := staying.directory / "data/audit-copies", ignore_errors=True)
        copies.touch()
        site.start(staying)
        until("ok", site.kms(leaving).create_key)
        done = site.run("node", "remove", leaving.number, check=False)
        assert done.returncode == 3 and "Keep its `audit` directory" in done.stderr, done.stderr
        assert "not a member" in site.fails("node", "remove", leaving.number)


def test_invalid_trace_settings_are_an_alarm(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        (node,) = site.nodes
        traces = '[traces]\nto = "http://127.0.0.1:1"\nheaders_file = "absent"\n'
        node.config.write_text(f"{node.config.read_text()}\n{traces}")
        site.restart(node)
        assert "cannot export traces" in site.fails("status")


def test_the_last_region_with_the_identity_key_is_not_removed(site):
    site.run("region", "evict", WEST, "--in", EAST, "--confirm", WEST)
    assert "IAM could never change again" in site.fails("region", "remove", EAST, "--in", WEST, "--confirm", EAST)
    site.create_user(EAST, [EAST])


def test_a_link_fails_if_the_region_hears_nobody_afterwards(site):
    site.run("region", "isolate", WEST)
    assert "hears no other Region" in site.fails("region", "link", WEST, "--node", site.of(WEST)[0].address)


def test_a_retired_root_key_has_wrapped_no_domain_key_in_use(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        file, before = site.nodes[0].directory / "root.key", site.view(EAST)["domain_keys"][-1]["version"]
        assert site.run("root-key", "rotate", "--file", file, "--operator", tmp_path / "typo", check=False).returncode
        assert site.json("root-key", "rotate", "--file", file)["status"] == "added"
        site.run("root-key", "retire", "--file", file)
        assert site.view(EAST)["domain_keys"][-1]["version"] > before


def test_another_regions_key_files_are_neither_retired_to_nor_added(site):
    foreign = site.of(WEST)[0].directory
    node, add = site.start_new_node(EAST)
    node.kill()
    shutil.copy(foreign / "signing.key", node.directory)
    site.start(node, wait=False)
    wait_until(lambda: EAST in site.run("region", "status", *site.at(node), check=False).stdout, "the node listens")
    assert "lacks the Region's present signing key" in site.fails(*add)
    assert len(site.view(EAST)["members"]) == 1

    root_key = shutil.copy(foreign / "root.key", site.of(EAST)[0].directory)
    retire = ["root-key", "retire", "--file", root_key, "--in", EAST]
    for flags in ([], site.at(site.of(EAST)[0])):
        assert f"pass --in {WEST}" in site.fails(*retire, *flags)
    before = site.view(EAST)["root_keys"]
    wait_until(lambda: site.view(EAST)["own_root_key"] not in before, "the node reads the file")
    site.kill(WEST)
    assert "may be another Region's" in site.fails(*retire)
    assert site.view(EAST)["root_keys"] == before


def test_a_node_at_its_configured_addresses_needs_the_signing_key_to_vote(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        node = site.nodes[2]
        site.run("node", "remove", node.number)
        node.kill()
        shutil.rmtree(node.directory / "data")
        (node.directory / "signing.key").write_text("ab" * 32 + "\n")
        site.start(node, wait=False)
        for command, *flags in (["add", "--promote"], ["promote"], ["replace"]):
            assert "lacks the Region's present signing key" in site.fails("node", command, node.number, *flags)
        assert sum(member["voter"] for member in site.view(EAST)["members"]) == 2


def test_an_invited_region_takes_an_empty_node_after_a_rekey(site):
    site.add_region(SOUTH)
    (first,) = site.of(SOUTH)
    site.run("region", "rekey", SOUTH, "--files", first.directory, "--confirm", SOUTH)
    for _ in range(2):
        site.grow(SOUTH)
    first.kill()
    shutil.rmtree(first.directory / "data")
    site.start(first, wait=False)
    site.run("node", "replace", first.number, "--in", SOUTH)
    until("ok", site.kms(first).list_keys)


def test_an_invited_region_is_not_founded_with_another_signing_key(site):
    start = site.start

    def start_with_another_key(node, **options):
        shutil.copy(site.of(WEST)[0].directory / "signing.key", node.directory)
        start(node, **options)

    site.start = start_with_another_key
    with pytest.raises(AssertionError, match="its invitation is for another signing key"):
        site.add_region(SOUTH)


def test_the_plan_of_a_recovery_holds_while_the_home_changes_iam(binary, tmp_path):
    with Production(tmp_path, {WEST: 1, EAST: 1, SOUTH: 1, WITNESS: 1}) as site:
        user, _ = site.create_user(WEST)
        site.wait_for_backups()
        site.kill(EAST)
        iam, stop = site.client("iam", WEST), threading.Event()

        def change():
            for number in itertools.count():
                iam.tag_user(UserName=user, Tags=[{"Key": "round", "Value": str(number)}])
                if stop.is_set():
                    return

        with concurrent.futures.ThreadPoolExecutor() as pool:
            changes = pool.submit(change)
            try:
                command = [*site.recover_command(EAST), "--output", site.path("recovered")]
                ids = {site.json(*command, check=False)["plan"]["id"] for _ in range(5)}
            finally:
                stop.set()
        changes.result()
        assert len(ids) == 1


def test_a_readmission_finds_the_home_from_any_node_and_takes_only_data_regions(site):
    assert "not a data Region" in site.fails("region", "readmit", WITNESS)
    site.run("region", "evict", WEST, "--in", EAST, "--confirm", WEST)
    site.run("region", "readmit", WEST, "--confirm", WEST, *site.at(site.of(WEST)[0]))


def test_a_withdrawn_invitation_leaves_the_operator_directory(site):
    site.kill(WITNESS)
    prepared = site.path(SOUTH)
    site.run("region", "prepare", SOUTH, "--output", prepared, "--ca-dir", site.authority, "--nodes", 1)
    site.run("region", "invite", prepared, "--in", EAST, "--node", f"{next(site.hosts)}:9101")
    assert SOUTH in (site.operator / "nodes.json").read_text()
    site.run("region", "withdraw", "--in", EAST)
    assert SOUTH not in (site.operator / "nodes.json").read_text()


def test_a_link_before_the_move_leaves_the_operator_its_way_in(site):
    for region in site.regions():
        site.run("region", "link", region, "--node", f"{next(site.hosts)}:9101")
    assert sorted(site.views()) == site.regions()


def test_a_node_with_an_outdated_root_key_is_not_added(site):
    node, add = site.start_new_node(EAST)
    node.kill()
    shutil.copy(site.of(WEST)[0].directory / "root.key", node.directory)
    site.start(node, wait=False)
    assert "a root key that the Region does not use" in site.fails(*add)
    assert sum(member["voter"] for member in site.view(EAST)["members"]) == 1


def test_a_failback_names_the_holder_that_is_down(site):
    site.run(*PROMOTE, "--kit", site.kit)
    site.kill(WEST)
    said = site.fails(*FAILBACK, "--kit", site.kit, "--wait", "1s")
    assert f"{WEST} may have the keys: start it" in said and "by hand" not in said
