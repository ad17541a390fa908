"""Authorities, revocations, addresses and positions reach every Region."""

import re
import shutil
import signal
import time

import pytest

from harness.cluster import wait_until
from harness.operator_jobs import POSITION_BOUND_S, UNKNOWN_CLIENT
from harness.production import EAST, SOUTH, WEST, WITNESS, Node, Production, install, outcome, until

pytestmark = pytest.mark.slow


@pytest.fixture
def site(tmp_path):
    with Production(tmp_path) as running:
        yield running


def stopped_key(site):
    key = site.create_key(EAST, WEST)
    blob = site.encrypt(EAST, key)
    site.run("key", "stop", key)
    return key, blob


def test_a_later_region_knows_revocations_and_the_stops_of_a_retired_authority(site):
    key, blob = stopped_key(site)
    retired, old_kit = site.operator, site.kit
    site.replace_authority(register_between=True)
    revoked = site.new_operator()
    site.kill(WEST, WITNESS)
    site.run("cert", "revoke", revoked / "operator.pem", *site.at(site.of(EAST)[0]))
    site.start(*site.of(WEST, WITNESS))
    site.add_region(SOUTH)
    site.replicate(key, EAST, SOUTH)
    for node in site.nodes:
        assert "revoked" in site.fails("key", "resume", key, *site.at(node, revoked))
        assert site.run("region", "registers", *site.at(node, retired), check=False).returncode == 3
    assert outcome(site.kms(SOUTH).decrypt, CiphertextBlob=blob) == "DisabledException"
    assert "this recovery kit has been replaced" in site.fails("kit", "register", "--kit", old_kit)
    site.run("key", "resume", key)
    site.kms(SOUTH).decrypt(CiphertextBlob=blob)


def test_a_region_that_cannot_verify_a_stop_gets_no_material_and_says_so(site):
    # The stop is by an operator of a second authority in ca.pem, which the new Region lacks.
    first, site.authority = site.authority, site.path("second")
    site.run("cert", "authority", "--output", site.authority)
    site.kill(*site.regions())
    for node in site.nodes:
        (node.directory / "ca.pem").write_text("".join((it / "ca.pem").read_text() for it in (first, site.authority)))
    site.start(*site.nodes)
    key = site.create_key(EAST, WEST)
    blob = site.encrypt(EAST, key)
    site.run("key", "stop", key, operator=site.new_operator())
    site.authority = first
    site.add_region(SOUTH)
    site.kms(EAST).replicate_key(KeyId=key, ReplicaRegion=SOUTH)
    wait_until(lambda: f"`{SOUTH}` have different key stops" in site.alarms(), "the alarm", every_s=2)
    assert site.kms(SOUTH).describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Creating"
    site.run("key", "resume", key)
    until("ok", site.kms(SOUTH).decrypt, CiphertextBlob=blob)


def test_a_grown_region_is_reached_without_its_first_node(site):
    outdated, key = site.new_operator(), site.create_key(EAST, WEST)
    added = [site.grow(WEST), site.grow(WEST)]
    site.of(WEST)[0].kill()
    site.run("key", "stop", key, "--timeout", "60s", operator=outdated)
    site.run("node", "snapshot", "--in", WEST, operator=outdated)
    site.rotate(key, EAST)
    for node in added:
        until("DisabledException", site.kms(node).encrypt, KeyId=key, Plaintext="x")


def test_an_emptied_node_is_replaced_although_it_was_once_the_whole_region(site):
    blob = site.encrypt(WEST, site.create_key(WEST))
    site.wait_for_backups()
    site.kill(WEST)
    # Its first snapshot has one member, like the first node's configuration.
    site.recover(WEST)
    first, *_ = *site.of(WEST), site.grow(WEST), site.grow(WEST)
    first.kill()
    shutil.rmtree(first.directory / "data")
    site.start(first, wait=False)
    log = site.root / f"{WEST}-{first.host}.log"
    wait_until(lambda: "its disk was rolled back" in log.read_text(), "it is refused")
    site.run("node", "replace", 1, "--in", WEST)
    until("ok", site.kms(first).decrypt, CiphertextBlob=blob)


def test_a_region_moves_while_the_kit_is_replaced_and_its_old_node_never_serves(site):
    blob, [old] = site.encrypt(WEST, site.create_key(WEST)), site.of(WEST)
    site.wait_for_backups()
    earlier, output = set(site.backups.glob("*.backup")), site.path("replacement")
    replace = ["kit", "replace", "--kit", site.kit, "--output"]
    site.fails(*replace, output)
    assert "has not finished" in site.fails(*replace, site.path("second"))
    site.wait_for_backups()
    assert earlier < set(site.backups.glob("*.backup"))
    old.kill()
    assert "has been replaced" in site.fails(*site.recover_command(WEST))
    site.kit = output / "recovery.kit"
    site.recover(site.placed(WEST))

    site.start(old, wait=False)
    log = site.root / f"{WEST}-{old.host}.log"

    def is_excluded():
        assert outcome(site.kms(old).decrypt, CiphertextBlob=blob) != "ok"
        return "a later state of it" in log.read_text()

    for node in site.of(EAST, WITNESS):
        for file in (output / node.directory.name).iterdir():
            install(file, node.directory)
    wait_until(is_excluded, "the old node learns of its successor", every_s=0)
    site.run(*replace, output, "--confirm", "retire")


def test_a_replacement_names_each_file_that_a_node_still_lacks(site):
    [node], output = site.of(WEST), site.path("replacement")
    node.kill()
    # This is the name that `region prepare` gives it.
    certificate = (node.directory / "node.pem").rename(node.directory / "node-1.pem")
    node.config.write_text(node.config.read_text().replace('"node.pem"', '"node-1.pem"'))
    site.start(node)
    replace = ["kit", "replace", "--kit", site.kit, "--output", output]
    said = site.fails(*replace)
    assert f"node.pem replaces {certificate}" in said and f"ca.pem replaces {node.directory}/ca.pem" in said

    for each in site.nodes:
        for file in (output / each.directory.name).iterdir():
            if each.region != EAST or file.stem != "issuer":
                install(file, each.directory)
    [east] = site.of(EAST)
    # Otherwise the command would deliver what it lacks.
    (east.directory / "delivered").touch()
    lacks_issuer = f"issuer.pem replaces {east.directory}/issuer.pem"
    assert re.findall(r"\S+ replaces [^,\n]*", site.fails(*replace)) == [
        f"node.pem replaces {certificate}",
        lacks_issuer,
    ]
    (node.directory / "node.pem").rename(certificate)
    # That node would serve, but could not renew its certificate.
    assert re.findall(r"\S+ replaces [^,\n]*", site.fails(*replace, "--confirm", "retire")) == [lacks_issuer]
    for file in (output / east.directory.name).glob("issuer.*"):
        install(file, east.directory)
    retired = site.run(*replace, "--confirm", "retire")
    assert "Finish `meridian kit replace`" not in retired.stdout


def test_an_old_snapshot_never_serves_as_a_clone_or_in_place(site):
    key, [node] = site.create_key(WEST), site.of(WEST)
    request = {"CiphertextBlob": site.encrypt(WEST, key)}
    node.process.send_signal(signal.SIGSTOP)
    clone, old = (shutil.copytree(node.directory, site.path("copy")) for _ in range(2))
    node.process.send_signal(signal.SIGCONT)
    until("ok", site.kms(WEST).disable_key, KeyId=key)
    time.sleep(POSITION_BOUND_S)

    ports = [f"--listen-{name}={node.host}:{port}" for port, name in enumerate(("api", "health", "cluster"), 7101)]
    site.start(clone := Node(clone), wait=False, flags=ports)
    wait_until(lambda: f"two copies of Region `{WEST}`" in site.alarms(), "the alarm", every_s=1)
    # The original is still heard.
    site.create_key(WEST, EAST)
    clone.kill()
    node.kill()
    site.start(Node(old), wait=False)

    def is_excluded():
        assert "ok" not in [outcome(site.kms(WEST).decrypt, **request) for _ in range(50)]
        return "rolled back" in site.alarms()

    wait_until(is_excluded, "the rollback is reported", every_s=0)


def test_a_former_home_keeps_its_deletions_and_follows_the_new_root_secret(site):
    name, deleted = site.create_user(EAST)
    site.run("region", "isolate", EAST)
    site.client("iam", EAST).delete_access_key(UserName=name, AccessKeyId=deleted[0])
    site.client("iam", EAST).delete_user_policy(UserName=name, PolicyName="kms")
    site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit, "--accept-iam-loss")
    site.client("iam", WEST).tag_user(UserName=name, Tags=[{"Key": "changed", "Value": "on both sides"}])
    [west], old = site.of(WEST), site.root_key
    site.root_key = old[0], "a" * 40
    line = f'access_key_id = "{old[0]}"\n'
    west.config.write_text(west.config.read_text().replace(line, f'{line}secret_access_key = "{"a" * 40}"\n'))
    west.kill()
    site.start(west)
    site.run("region", "return", EAST)

    until("ok", site.kms(EAST).list_keys)
    assert outcome(site.kms(EAST, old).list_keys) == "InvalidSignatureException"
    assert outcome(site.kms(EAST, deleted).list_keys) == UNKNOWN_CLIENT
    assert "has another secret" in site.alarms()
    until(UNKNOWN_CLIENT, site.kms(WEST, deleted).list_keys)
    wait_until(lambda: "never received" not in site.alarms(), "the alarm ends")


def test_a_home_that_is_restored_by_hand_accepts_its_users_and_no_revoked_operator(site):
    _, user = site.create_user(EAST)
    site.run("backup", "create", "--in", EAST, "--output", backup := site.root / "east.backup")
    [node], revoked, prepared = site.of(EAST), site.new_operator(), site.path("prepared")
    key, _ = stopped_key(site)
    site.run("cert", "revoke", revoked / "operator.pem")
    node.kill()
    shutil.rmtree(node.directory / "data")
    incarnation = site.json("region", "prepare", EAST, "--output", prepared)["incarnation"]
    place = ["--node", node.address, "--output", node.directory / "invitation.json"]
    renew = ["region", "renew", prepared, "--in", WEST, *place, "--confirm", EAST]
    assert "would undo the IAM changes" in site.fails(*renew, "--stays-primary")
    site.run("region", "promote", "--lost", EAST, "--to", WEST, "--kit", site.kit)
    site.run(*renew)
    shutil.copy(prepared / "signing.key", node.directory)
    text = re.sub(r"\[\[voter]]\n(.+\n)*|incarnation = .*\n", "", node.config.read_text())
    node.config.write_text(f'incarnation = "{incarnation}"\ninvitation = "invitation.json"\n{text}')
    site.run("restore", backup, "--key", site.authority / "backup.key", "--config", node.config, "--confirm", EAST)
    site.start(node)

    assert "revoked" in site.fails("key", "resume", key, *site.at(node, revoked))
    wait_until(lambda: site.view(EAST)["identity"]["home"] == WEST, "it has caught up")
    site.kms(EAST, user).list_keys()
