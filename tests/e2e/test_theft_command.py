"""After `meridian theft`, nothing that was stolen works, apart from what the command lists."""

import configparser
import datetime
import itertools
import json
import shutil

import pytest

from compat.stored.clock import Clock
from harness.cluster import wait_until
from harness.deliveries import assert_decrypts, follow, key_lines, steal
from harness.production import EAST, WEST, WITNESS, Production, install, outcome, until

FOR_THE_OPERATOR = {
    "credential", "access-key", "sessions", "api-certificate", "external-credentials", "old-data", "thief-changes"
}  # fmt: skip


@pytest.fixture
def site(binary, tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1, WITNESS: 1}) as site:
        yield site


def theft(site, node):
    """Returns the command and its output directory."""
    output, name = site.path("after"), f"{node.region}/{node.number}"
    words = ["theft", "--node", node.number, "--in", node.region, "--kit", site.kit, "--output", output]
    return [*words, "--confirm", name], output


def listed(result):
    return {entry["kind"]: entry["ids"] for entry in result["secrets"]["exposed"]}


def material(site, region, key):
    return site.kms(region).generate_data_key(KeyId=key, NumberOfBytes=1)["KeyMaterialId"]


def replace_root_secret(site):
    name = site.root_key[0]
    site.run("secrets", "--replace", name, "--kit", site.kit, "--confirm", name)
    profiles = configparser.ConfigParser()
    profiles.read(site.operator / "credentials")
    site.root_key = tuple(profiles["default"].values())
    for region in site.data_regions():
        until("ok", site.kms(region).list_keys)


def test_one_command_locks_out_a_stolen_node_and_its_repetition_ends_the_sessions(site):
    kms = site.kms(EAST)
    keys = [(EAST, site.create_key(EAST)), (EAST, site.create_key(EAST, WEST)), (WEST, site.create_key(WEST, EAST))]
    for _ in range(10):
        site.rotate(keys[0][1], EAST)
    only_use = {"Effect": "Allow", "Principal": "*", "Action": ["kms:Generate*", "kms:*crypt"], "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [only_use]})
    kms.put_key_policy(KeyId=keys[0][1], Policy=policy, BypassPolicyLockoutSafetyCheck=True)
    elsewhere = WEST, site.create_key(WEST)
    before = {key: material(site, *key) for key in [*keys, elsewhere]}
    ciphertexts = [site.encrypt(*key) for key in keys]
    user, access_key = site.create_user(EAST)
    stolen = steal(site, site.nodes[1])
    command, output = theft(site, stolen)

    plan = site.fails(*command[:-2])
    assert "sessions" in plan and "every operator's certificate" in plan and len(site.view(EAST)["members"]) == 3
    site.start(stolen, wait=False)
    left = listed(site.json(*command))
    assert set(left) == FOR_THE_OPERATOR and left["access-key"] == [access_key[0]]
    assert site.run("region", "status", check=False).returncode, "the old operator still works"
    follow(site, output)
    assert [key for key, old in before.items() if material(site, *key) == old] == [elsewhere]
    newest = [*site.output.glob("*/delivered/*/root.key"), *site.output.glob("*/delivered/*/signing.key")]
    newest = {next(line for line in path.read_text().split() if len(line) == 64) for path in newest}
    assert len(newest) == 2 and not newest & key_lines(stolen.directory)
    assert outcome(site.kms(stolen).decrypt, CiphertextBlob=site.encrypt(*keys[0])) != "ok"
    stolen.kill()
    for ciphertext in ciphertexts:
        assert_decrypts(site, ciphertext, *site.of(EAST))

    made = site.client("sts", WEST, access_key).get_session_token()["Credentials"]
    session = made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]
    views = site.views()
    assert set(listed(site.json(*command))) == FOR_THE_OPERATOR
    assert all(view["signing_key"] == views[region]["signing_key"] for region, view in site.views().items())
    site.client("iam", EAST).delete_access_key(UserName=user, AccessKeyId=access_key[0])
    replace_root_secret(site)
    assert set(listed(site.json(*command))) == FOR_THE_OPERATOR - {"credential", "access-key", "sessions"}
    for region in site.data_regions():
        until("UnrecognizedClientException", site.kms(region, session).list_keys)
    assert "already exists" in site.fails(*theft(site, site.nodes[0])[0][:-3], output, "--confirm", f"{EAST}/1")


def test_a_primary_whose_clocks_are_behind_rotates_after_the_date_of_the_rekey(binary, tmp_path, monkeypatch):
    with Production(tmp_path, {EAST: 3, WEST: 1}) as site:
        site.create_key(WEST, EAST)
        site.kill(EAST)
        ahead = Clock.starting_at(Clock().now() + datetime.timedelta(seconds=10), tmp_path)
        with monkeypatch.context() as patch:
            for name, value in ahead.environment.items():
                patch.setenv(name, value)
            site.start(*site.of(EAST))
        command, _ = theft(site, steal(site, site.of(EAST)[1]))
        assert "key-material" not in listed(site.json(*command))


def test_a_majority_is_enough_and_a_repetition_serves_the_others(binary, tmp_path):
    with Production(tmp_path, {EAST: 5}) as site:
        ciphertext, before = site.encrypt(EAST, site.create_key(EAST)), site.view(EAST)
        command, output = theft(site, steal(site, site.nodes[4]))
        late = site.nodes[3]
        late.kill()
        said = site.fails(*command)
        assert f"node 4 of {EAST}" in said and f"{EAST}-node-4" in said
        follow(site, output)
        rekeyed = site.view(EAST)
        assert not set(rekeyed["root_keys"]) & set(before["root_keys"])
        assert rekeyed["signing_key"] != before["signing_key"]
        site.start(late, wait=False)
        wait_until(lambda: "repeat the command" in site.alarms(), "status names the node")
        assert "issuer" not in listed(site.json(*command))
        assert site.view(EAST)["root_keys"] == rekeyed["root_keys"]
        site.restart(late)
        assert_decrypts(site, ciphertext, *site.nodes)


def test_with_read_only_files_the_operator_copies_them_and_the_command_does_the_rest(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}) as site:
        key = site.create_key(EAST)
        before = material(site, EAST, key)
        for node in site.nodes:
            (node.directory / "delivered").touch()
        command, output = theft(site, steal(site, site.nodes[2]))
        assert "cannot keep files" in site.fails(*command) and len(site.view(EAST)["members"]) == 2
        copies = shutil.copytree(site.nodes[0].directory, site.path("copies"), ignore=shutil.ignore_patterns("d*"))
        rekey = ["region", "rekey", EAST, "--files", copies, "--confirm", EAST]
        site.fails(*rekey)
        for node, name in itertools.product(site.nodes, ("root.key", "signing.key")):
            install(copies / name, node.directory)
        site.run(*rekey)
        assert "Copy the files" in site.fails(*command) and material(site, EAST, key) != before
        for node in site.nodes:
            for file in (output / node.directory.name).iterdir():
                install(file, node.directory)
        assert "issuer" not in listed(site.json(*command))


def test_a_routine_job_gives_a_reported_thief_nothing(site):
    site.fails("secrets", "--stolen-node", EAST)
    name = site.root_key[0]
    secret = ["secrets", "--replace", name, "--confirm", name]
    for job in (["root-key", "rotate", "--in", EAST], ["cert", "renew"], secret):
        assert "meridian theft" in site.fails(*job, "--kit", site.kit)
    replace = ["kit", "replace", "--kit", site.kit, "--output", site.path("kit"), "--confirm", "retire"]
    assert "meridian theft" in site.fails(*replace) and not list(site.output.glob("*/delivered"))
    command, _ = theft(site, steal(site, site.nodes[2]))
    assert f"node 2 at {site.nodes[1].address}" in site.fails(*command[:-2])
    site.fails("secrets", "--stolen-node", WEST)
    assert "`meridian secrets --acknowledge node-key`" in site.fails(*command)
    exposed = {entry["kind"]: entry["regions"] for entry in site.json("secrets", check=False)["exposed"]}
    assert exposed["node-key"] == [WEST], "the plan has vouched only for the members of its own Region"


def test_a_theft_that_was_reported_earlier_still_takes_one_command(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}) as site:
        site.fails("secrets", "--stolen-node", EAST)
        command, _ = theft(site, steal(site, site.nodes[2]))
        assert set(listed(site.json(*command))) <= FOR_THE_OPERATOR


def test_a_rekey_after_a_report_lists_what_was_made_in_between(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        site.fails("secrets", "--stolen-node", EAST)
        _, access_key = site.create_user(EAST)
        site.kms(EAST).disable_key(KeyId=site.create_key(EAST))
        site.run("secrets", "--acknowledge", "node-key", check=False)
        rekeyed = site.json("region", "rekey", EAST, "--kit", site.kit, "--confirm", EAST)
        assert listed(rekeyed)["access-key"] == [access_key[0]] and "enable and rotate it" in str(rekeyed)
        assert not {"node-key", "signing-key", "root-key"} & set(listed(rekeyed))


def test_a_member_that_has_joined_since_the_plan_gets_no_secret_without_proof(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}) as site:
        [stolen] = site.nodes
        command, _ = theft(site, stolen)
        assert "the only one of" in site.fails(*command)
        successor = site.grow(EAST)
        site.grow(EAST)
        site.grow(EAST)
        successor.kill()
        assert f"node {successor.number} of `{EAST}` has joined since the plan" in site.fails(*command)
        assert not list(site.root.glob("**/delivered"))
        site.nodes.remove(stolen)
        site.start(successor)
        site.run(*command)


def test_a_read_only_minority_gets_its_keys_from_the_operator(binary, tmp_path):
    with Production(tmp_path, {EAST: 4}) as site:
        site.run("node", "transfer-leader", 1)
        node = site.nodes[2]
        (node.directory / "delivered").touch()
        command, output = theft(site, steal(site, site.nodes[3]))
        assert "cannot keep files" in site.fails(*command)
        follow(site, output)
        site.run("kit", "unpack", "--kit", site.kit, "--output", unpacked := site.path("unpacked"))
        for file in [*(unpacked / EAST).glob("*.key"), *(output / node.directory.name).iterdir()]:
            install(file, node.directory)
        wait_until(lambda: site.run(*command, check=False).returncode == 0, "the node has loaded its files")


def test_a_witness_of_one_node_is_removed(site):
    command, output = theft(site, steal(site, *site.of(WITNESS)))
    assert set(listed(site.json(*command))) <= {"api-certificate"}
    follow(site, output)
    assert sorted(site.view(EAST)["directory"]["voters"]) == [WEST, EAST]
    site.run(*command)


@pytest.mark.parametrize("still_runs", [True, False])
def test_a_regions_only_node_needs_a_successor_first(site, still_runs):
    key = site.create_key(WEST)
    ciphertext, before, (node,) = site.encrypt(WEST, key), material(site, WEST, key), site.of(WEST)
    command, output = theft(site, node)
    site.wait_for_backups()
    if not still_runs:
        node.kill()
    assert "the only one of" in site.fails(*command) and "stolen secrets" in site.alarms()
    if still_runs:
        site.grow(WEST)
        site.nodes.remove(node)
    else:
        site.recover(WEST)
    assert set(listed(site.json(*command))) == FOR_THE_OPERATOR - {"access-key"}
    follow(site, output)
    assert material(site, WEST, key) != before
    assert_decrypts(site, ciphertext, *site.of(WEST))


def test_a_stolen_operator_directory_ends_even_if_it_is_the_only_one(site):
    stolen, output, root_key = site.operator, site.path("after"), site.root_key
    command = ["theft", "--certificate", stolen / "operator.pem", "--kit", site.kit, "--output", output]
    command += ["--confirm", site.fails(*command).split("--confirm ")[1].split()[0].strip("`")]
    assert set(listed(site.json(*command))) == {"credential", "sessions", "thief-changes"}
    follow(site, output)
    for region in site.regions():
        assert "revoked" in site.run("region", "status", *site.at(site.of(region)[0], stolen), check=False).stderr
    replace_root_secret(site)
    until("InvalidSignatureException", site.kms(EAST, root_key).list_keys)
    assert set(listed(site.json(*command))) == {"thief-changes"}
