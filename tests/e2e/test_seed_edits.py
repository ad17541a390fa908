"""Each edit of a seed file is obeyed or ends the start. What clients have changed stays."""

import json
import shutil
import uuid

import pytest

from harness import clients, settings
from harness.cluster import Cluster, wait_until

HOME, SECOND, THIRD = settings.REGIONS
ONE, TWO, OWN = (str(uuid.UUID(int=n)) for n in range(1, 4))


class Project:
    def __init__(self, home, regions):
        self.cluster, self.seed = Cluster(home / "data", regions=regions, nodes=1), home / "seed.toml"
        self.is_up = False

    def prepare(self, keys):
        if self.is_up:
            self.cluster.down()
        self.is_up = False
        tables = ("".join(f"{name} = {json.dumps(value)}\n" for name, value in key.items()) for key in keys)
        self.seed.write_text("".join(f"[[key]]\n{table}" for table in tables))

    def start(self, *keys):
        self.prepare(keys)
        self.cluster.up("--seed", self.seed)
        self.is_up = True
        return self.targets()

    def refusal(self, *keys):
        self.prepare(keys)
        done = self.cluster.local("up", "--detach", "--seed", self.seed, check=False)
        assert done.returncode, done.stderr
        return done.stderr

    def kms(self, region=HOME):
        return clients.gateway(self.cluster, region)

    def targets(self, region=HOME):
        aliases = self.kms(region).list_aliases()["Aliases"]
        return {it["AliasName"].removeprefix("alias/"): it["TargetKeyId"] for it in aliases if "TargetKeyId" in it}

    def move(self, alias, key):
        self.kms().update_alias(AliasName=f"alias/{alias}", TargetKeyId=key)

    def make_records_old(self):
        """Leaves the fields that 57ab45ca wrote."""
        for path in self.cluster.data_dir.glob("aws/seed-*.json"):
            record = json.loads(path.read_text())
            fields = ("material", "spec", "usage", "description", "policy", "tags")
            path.write_text(json.dumps({name: record[name] for name in fields}))


@pytest.fixture
def project(binary, tmp_path, request):
    project = Project(tmp_path, getattr(request, "param", (HOME,)))
    yield project
    project.cluster.end()


def key(names, **fields):
    return {"aliases": [f"alias/{name}" for name in names]} | fields


def test_an_alias_follows_the_last_one_who_has_changed_it(project):
    project.start(key("abc", id=ONE), key("", id=TWO))
    project.move("b", TWO)
    assert project.start(key("b", id=ONE), key("a", id=TWO)) == {"a": TWO, "b": TWO}
    project.move("a", ONE)
    assert project.start(key("b", id=ONE), key("a", id=TWO)) == {"a": ONE, "b": TWO}
    assert project.start(key("a", id=ONE)) == {"a": ONE, "b": TWO}
    mac = key("ab", id=OWN, spec="HMAC_256", usage="GENERATE_VERIFY_MAC")
    assert project.start(mac) == {"a": OWN, "b": OWN}
    # A key that the file no longer lists keeps its other aliases, as another file's key must.
    assert project.start(key("a", id=ONE)) == {"a": ONE, "b": OWN}
    assert project.start(mac) == {"a": OWN, "b": OWN}


def test_an_entry_without_an_id_keeps_its_key(project):
    first = project.start(key("ab"), key("x"))
    assert project.start(key("cb"), key("x")) == {"c": first["a"], "b": first["a"], "x": first["x"]}
    project.move("c", first["x"])
    split = project.start(key("b"), key("c", description="edited"), key("x"))
    assert split["c"] == first["x"] and split["b"] not in first.values()
    assert project.kms().describe_key(KeyId=first["a"])["KeyMetadata"]["Description"] == "edited"


@pytest.mark.parametrize("project", [(HOME, SECOND)], indirect=True)
def test_what_cannot_be_obeyed_ends_the_start(project):
    project.start(key("ab", replicas=[SECOND]), key("x"))
    project.kms().create_key(Tags=[{"TagKey": "_custom_id_", "TagValue": OWN}])
    kept = key("a", replicas=[SECOND])
    assert "`replicas` has changed" in project.refusal(key("a"), key("x"))
    assert "`replicas` has changed" in project.refusal(kept, key("x", replicas=[SECOND]))
    assert 'two keys have "alias/a"' in project.refusal(kept, key("xa"))
    assert "`material` has changed" in project.refusal(kept, key("x"), key("", id=OWN, material="A" * 43 + "="))
    assert project.start(kept, key("x"))["a"] == project.targets(SECOND)["a"]
    assert list(project.targets(SECOND)) == ["a"]


def test_only_an_edit_for_a_key_that_is_pending_deletion_ends_the_start(project):
    project.start(key("a", id=ONE))
    project.kms().schedule_key_deletion(KeyId=ONE)
    assert "pending deletion" in project.refusal(key("ab", id=ONE))
    assert project.start(key("a", id=ONE)) == {"a": ONE}


def test_the_records_of_an_earlier_release_tell_an_edit_from_a_clients_change(project):
    drawn = [key("x", description="x"), key("y", description="y")]
    first = project.start(key("ab", id=ONE), key("", id=TWO), *drawn)

    def move_later():
        project.move("b", TWO)
        [alias] = project.kms().list_aliases(KeyId=TWO)["Aliases"]
        return alias["LastUpdatedDate"] != alias["CreationDate"]

    wait_until(move_later, "the Region's time has advanced")
    project.move("x", first["y"])
    project.make_records_old()
    expected = first | {"a": TWO, "b": TWO, "x": first["y"]}
    for _ in range(2):
        assert project.start(key("b", id=ONE), key("a", id=TWO), *drawn) == expected
    assert project.kms().describe_key(KeyId="alias/y")["KeyMetadata"]["Description"] == "y"


def test_an_entry_without_an_id_finds_its_key_in_the_records_of_an_earlier_release(project):
    first = project.start(key("ab"), key("cd"), key("ef"), key("x", description="x"), key("y"))
    own = project.kms().create_key()["KeyMetadata"]["KeyId"]
    project.move("a", own)
    project.move("c", own)
    project.kms().delete_alias(AliasName="alias/e")
    project.make_records_old()
    assert project.start(key("ab"), key("cd"), key("ef"), key("x"), key("y")) == first | {"a": own, "c": own}
    assert project.kms().describe_key(KeyId="alias/x")["KeyMetadata"]["Description"] == ""
    assert len(project.kms().list_keys()["Keys"]) == 6


def test_an_edit_applies_again_after_a_reset_to_the_snapshot_of_an_earlier_release(project):
    project.start(key("a", id=ONE, description="one"))
    project.cluster.local("snapshot")
    project.make_records_old()
    shutil.rmtree(project.cluster.data_dir / "snapshot/aws")
    project.start(key("a", id=ONE, description="two"))
    project.cluster.local("reset", "--confirm", "data")
    project.start(key("a", id=ONE, description="two"))
    assert project.kms().describe_key(KeyId=ONE)["KeyMetadata"]["Description"] == "two"


@pytest.mark.parametrize("project", [(HOME, SECOND)], indirect=True)
def test_a_promoted_key_still_takes_edits(project):
    promoted = project.start(key("a", replicas=[SECOND]))["a"]
    project.kms().update_primary_region(KeyId=promoted, PrimaryRegion=SECOND)
    clients.wait_primary(project.kms(), promoted, SECOND)
    assert project.start(key("ab", replicas=[SECOND])) == {"a": promoted, "b": promoted}
    assert project.start(key("ab", region=SECOND, replicas=[HOME])) == {"a": promoted, "b": promoted}


@pytest.mark.parametrize("project", [(HOME, SECOND, THIRD)], indirect=True)
def test_only_a_client_moves_the_primary_and_the_seed_adds_replicas_there(project):
    moved = project.start(key("a", replicas=[SECOND]))["a"]
    assert "`region` has changed" in project.refusal(key("a", region=SECOND, replicas=[HOME]))
    project.start(key("a", replicas=[SECOND]))
    project.kms().update_primary_region(KeyId=moved, PrimaryRegion=SECOND)
    for region in (HOME, SECOND):
        clients.wait_primary(project.kms(region), moved, SECOND)
    project.start(key("a", replicas=[SECOND, THIRD]))
    assert project.kms(THIRD).describe_key(KeyId="alias/a")["KeyMetadata"]["KeyId"] == moved


def test_a_refused_seed_changes_nothing(project):
    project.start(key("ab", id=ONE), key("", id=TWO))
    assert "`material` has changed" in project.refusal(key("a", id=ONE), key("", id=TWO, material="A" * 43 + "="))
    assert "ValidationException" in project.refusal(key("a", id=ONE), key("", id=OWN, material="AAAA"))
    assert project.start() == {"a": ONE, "b": ONE}


@pytest.mark.parametrize("project", [(HOME, SECOND)], indirect=True)
def test_a_moved_alias_is_updated_and_a_description_reaches_the_replicas(project):
    def created():
        aliases = project.kms().list_aliases()["Aliases"]
        return next(it["CreationDate"] for it in aliases if it["AliasName"] == "alias/b")

    first, date = project.start(key("ab"), key("x", replicas=[SECOND])), created()
    assert project.start(key("a"), key("xb", replicas=[SECOND], description="edited"))["b"] == first["x"]
    assert created() == date
    assert project.kms(SECOND).describe_key(KeyId="alias/b")["KeyMetadata"]["Description"] == "edited"


def test_only_adding_enabled_brings_back_a_key_that_a_client_has_disabled(project):
    seed = project.seed.with_suffix(".yaml")
    for fields, is_enabled in (({}, True), ({"Enabled": True}, True), ({"Enabled": True}, False), ({}, False)):
        entry = {"Metadata": {"KeyId": ONE, **fields}, "BackingKeys": ["37" * 32]}
        seed.write_text(json.dumps({"Keys": {"Symmetric": {"Aes": [entry]}}}))
        project.cluster.up("--seed", seed)
        assert project.kms().describe_key(KeyId=ONE)["KeyMetadata"]["Enabled"] == is_enabled
        project.kms().disable_key(KeyId=ONE)
        project.cluster.down()


def test_one_edit_can_switch_a_key_and_its_rotation(project):
    seed = project.seed.with_suffix(".yaml")
    for is_enabled, rotates in ((False, False), (True, True), (False, False)):
        entry = {"Metadata": {"KeyId": ONE, "Enabled": is_enabled}, "BackingKeys": ["37" * 32]}
        entry |= {"NextKeyRotation": "2040-01-01T00:00:00Z"} if rotates else {}
        seed.write_text(json.dumps({"Keys": {"Symmetric": {"Aes": [entry]}}}))
        project.cluster.up("--seed", seed)
        assert project.kms().describe_key(KeyId=ONE)["KeyMetadata"]["Enabled"] == is_enabled
        assert project.kms().get_key_rotation_status(KeyId=ONE)["KeyRotationEnabled"] == rotates
        project.cluster.down()
