"""A Region gets another root key and domain key while it serves: no call fails, and the earlier keys open nothing."""

import json

import pytest
from harness.clients import gateway, refused
from harness.cluster import Cluster, meridian, wait_until
from harness.fixtures import serve
from harness.guest import views
from harness.identities import client, session_of, sts
from harness.load import Load

REGION = "us-east-1"


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """One Region of three nodes."""
    yield from serve(Cluster(tmp_path_factory.mktemp("roots") / "data", (REGION,), nodes=3))


def order(cluster: Cluster, *words: str) -> str:
    answer = meridian(*words, "--in", REGION, "--data-dir", cluster.data_dir, "--json")
    return json.loads(answer.stdout)["summary"]


def alarms(cluster: Cluster) -> str:
    return " ".join(views(cluster)[REGION]["alarms"])


def lines(cluster: Cluster) -> list[str]:
    return (cluster.data_dir / REGION / "root.key").read_text().splitlines()


def test_root_key_and_domain_key_are_replaced_without_a_lost_call(cluster):
    kms = gateway(cluster, REGION)
    keys = [kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(20)]
    sealed = {key: kms.encrypt(KeyId=key, Plaintext=key.encode())["CiphertextBlob"] for key in keys}
    before = lines(cluster)

    def call(worker: int, number: int):
        key = keys[(worker + number) % len(keys)]
        assert kms.decrypt(CiphertextBlob=sealed[key])["Plaintext"] == key.encode()

    with Load(call, workers=2, pause_s=0.01) as load:
        rotated = order(cluster, "root-key", "rotate")
        assert "alone" in rotated and "domain key 2" in rotated
        assert "domain key 3" in order(cluster, "domain-key", "rotate")
        earlier = lambda: views(cluster)[REGION]["domain_keys"][:-1]
        wait_until(lambda: all(key["materials"] == 0 for key in earlier()), "materials have moved")
    assert load.calls > 0 and not load.failures, load.failures[:3]
    assert len(lines(cluster)) == len(before) == 2 and lines(cluster) != before

    # The file has all that a node needs to start.
    cluster.kill(f"{REGION}/2")
    cluster.start(f"{REGION}/2")
    cluster.wait_ready(REGION)
    call(0, 0)
    # Import tokens, which are valid for a day, are the last that need the earlier domain key.
    cluster.advance_clock("25h")
    wait_until(lambda: [key["version"] for key in views(cluster)[REGION]["domain_keys"]] == [3], "it is gone")
    for number in range(len(keys)):
        call(0, number)


def test_a_node_with_a_retired_root_key_says_so_and_gives_it_no_way_back(cluster):
    path = cluster.data_dir / REGION / "root.key"
    before = path.read_text()
    order(cluster, "root-key", "rotate")
    after = path.read_text()
    path.write_text(before)
    wait_until(lambda: "was retired" in alarms(cluster), "the nodes say so")
    assert len(views(cluster)[REGION]["root_keys"]) == 1
    path.write_text(after)
    wait_until(lambda: not alarms(cluster), "all is well again")


def test_after_a_theft_one_command_replaces_the_keys_of_the_region(cluster):
    kms = gateway(cluster, REGION)
    key, other = (kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(2))
    session = session_of(sts(cluster).get_session_token())
    signed_in = client("kms", cluster.gateway(), REGION, session)
    assert signed_in.list_keys()["Keys"]
    sealed = kms.encrypt(KeyId=key, Plaintext=b"before")["CiphertextBlob"]
    signing = cluster.data_dir / REGION / "signing.key"
    before = lines(cluster) + signing.read_text().split()
    words = ("region", "rekey", REGION, "--data-dir", cluster.data_dir, "--json")
    asked = meridian(*words, check=False)
    assert asked.returncode == 1 and "sessions" in asked.stderr and REGION in asked.stderr
    assert lines(cluster) + signing.read_text().split() == before, "nothing is done before that is accepted"

    answer = json.loads(meridian(*words, "--confirm", REGION).stdout)
    exposed = {found["arn"].rsplit("/", 1)[1]: found["what"] for found in answer["to_rotate"]}
    assert "rotate" in exposed[key]
    assert lines(cluster)[1] not in before and signing.read_text().split()[0] not in before
    refused(signed_in.list_keys, "InvalidClientTokenId", "UnrecognizedClientException")
    assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"before"
    # What was made in the same second may have been made before.
    cluster.advance_clock("1m")
    kms.rotate_key_on_demand(KeyId=key)
    left = json.loads(meridian(*words, "--list").stdout)["to_rotate"]
    left = [found["arn"].rsplit("/", 1)[1] for found in left]
    assert other in left and key not in left


def assert_the_last_unsealed_node_is_not_removed(cluster):
    cluster.kill(f"{REGION}/2")
    cluster.start(f"{REGION}/2")
    wait_until(lambda: "node 2: the root key of this node is sealed" in alarms(cluster), "two are sealed")
    wait_until(lambda: cluster.region(REGION)["leader"] == 1, "the unsealed node leads")
    removal = meridian("node", "remove", 1, "--data-dir", cluster.data_dir, check=False)
    assert removal.returncode == 1 and "stops serving" in removal.stderr and f"{REGION}/1" in removal.stderr


def test_a_sealed_root_key_waits_for_whoever_can_open_it(cluster, tmp_path):
    path, passphrase = cluster.data_dir / REGION / "root.key", tmp_path / "passphrase"
    passphrase.write_text("correct horse\n")
    passphrase.chmod(0o600)
    sealing = ("--new-passphrase-file", passphrase, "--new-shares", "2/3", "--output", tmp_path / "shares")
    meridian("root-key", "seal", "--file", path, *sealing)
    assert lines(cluster)[0].startswith("meridian-sealed")
    unlock = ("root-key", "unlock", "--in", REGION, "--data-dir", cluster.data_dir)
    shares = [word for number in (1, 3) for word in ("--share", tmp_path / "shares" / f"{number}.share")]
    for opener in (("--passphrase-file", passphrase), shares):
        cluster.kill(f"{REGION}/3")
        cluster.start(f"{REGION}/3")
        wait_until(lambda: "node 3: the root key of this node is sealed" in alarms(cluster), "it says so")
        if opener is shares:
            assert_the_last_unsealed_node_is_not_removed(cluster)
        one_share = meridian(*unlock, *shares[:2], check=False)
        assert one_share.returncode == 1 and "wrong passphrase or shares" in one_share.stderr
        meridian(*unlock, *opener)
        wait_until(lambda: "sealed" not in alarms(cluster), "it is open")
    cluster.wait_ready(REGION)
    opened = order(cluster, "root-key", "rotate", "--passphrase-file", passphrase)
    assert "alone" in opened and lines(cluster)[0].startswith("meridian-sealed")


@pytest.mark.parametrize("name", ["root.key", "signing.key"])
def test_a_key_file_that_no_restart_could_read_is_an_alarm(cluster, name):
    path = cluster.data_dir / REGION / name
    sound = path.read_bytes()
    path.write_text("a slip\n")
    try:
        wait_until(lambda: "before this node restarts" in alarms(cluster), "the nodes say so", timeout_s=20)
        assert name in alarms(cluster)
        assert gateway(cluster, REGION).create_key()["KeyMetadata"]["KeyId"]
    finally:
        path.write_bytes(sound)
    wait_until(lambda: "before this node restarts" not in alarms(cluster), "all is well again")
