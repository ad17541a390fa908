"""After the procedures of docs/operate/theft.md, nothing that was copied works, or it is listed."""

import contextlib
import json
import shutil

import pytest

from harness.cluster import wait_until
from harness.production import EAST, WEST, Production, install, outcome, until

UNVERIFIABLE = {"node-key", "api-certificate", "thief-changes", "external-credentials", "old-data"}


def exposed(site):
    answer = site.json("secrets", check=False)
    return answer["unchecked"] or {it["kind"] for it in answer["exposed"]} - UNVERIFIABLE


def expect(site, *kinds):
    with contextlib.suppress(AssertionError):
        wait_until(lambda: exposed(site) == set(kinds), "the list", timeout_s=30, every_s=0.3)
    assert exposed(site) == set(kinds)


def rekey(site, region, *flags):
    return finish_rekey(site, begin_rekey(site, region, *flags)[0])


def begin_rekey(site, region, *flags):
    (files := site.path("files")).mkdir()
    copies = [shutil.copy(site.of(region)[0].directory / name, files) for name in ("root.key", "signing.key")]
    command = ["region", "rekey", region, "--files", files, "--confirm", region, *flags]
    site.fails(*command)
    for node in site.of(region):
        for copy in copies:
            install(files / copy, node.directory)
    return command, files


def finish_rekey(site, command):
    return wait_until(lambda: site.run(*command, check=False).stdout, "the nodes have read their keys", every_s=0.5)


def replace_api_authority(site):
    site.run("cert", "api-authority", *(it.host for it in site.nodes), "--output", new := site.path("api"))
    for file in new.iterdir():
        install(file, site.authority)
    site.kit, site.bundle = site.path("kit"), new / "api-ca.pem"
    site.run("kit", "create", "--from", site.authority, "--output", site.kit)
    site.run("kit", "register", "--kit", site.kit)
    site.clients.clear()
    for node in site.nodes:
        site.run("cert", "api", node.host, "--ca-dir", site.authority, "--output", issued := site.path("api"))
        for name in ("api.key", "api.pem"):
            install(issued / name, node.directory)
        until("ok", site.kms(node).list_keys)


@pytest.mark.slow
@pytest.mark.parametrize("stolen", ["kit", pytest.param("home node", marks=pytest.mark.full)])
def test_an_alarm_stays_until_no_copied_secret_works(tmp_path, stolen):
    with Production(tmp_path, {EAST: 1 if stolen == "kit" else 3, WEST: 1}, scheduled_backups=False) as site:
        key, (name, user), root = site.create_key(EAST, WEST), site.create_user(EAST), site.root_key
        old_kit, old_root_key = site.kit, shutil.copy(site.of(EAST)[-1].directory / "root.key", tmp_path)
        site.run("secrets")
        if stolen == "kit":
            said = site.replace_authority(flags=["--stolen"])
            expect(site, "sessions", "domain-key", "credential", "access-key", "key-material")
            for region in (EAST, WEST):
                rekey(site, region)
        else:
            site.nodes.pop(2).kill()
            site.run("node", "remove", 3, "--in", EAST)
            said = rekey(site, EAST, "--stolen")
            expect(site, "sessions", "issuer", "credential", "access-key", "key-material")
            site.replace_authority()
        assert root[0] in said and user[0] in said and root[1] not in said
        assert [outcome(site.kms(WEST, it).list_keys) for it in (root, user)] == ["ok", "ok"], "nobody is cut off"

        made = site.client("sts", WEST, user).get_session_token()["Credentials"]
        session = site.kms(WEST, (made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]))
        site.root_key = (root[0], root[1][::-1])
        expect(site, "sessions", "credential", "access-key", "key-material")
        for node in site.of(EAST):
            node.config.write_text(node.config.read_text().replace(root[1], site.root_key[1]))
            node.kill()
            site.start(node)
        expect(site, "sessions", "access-key", "key-material")
        site.client("iam", EAST).create_access_key(UserName=name)
        site.client("iam", EAST).delete_access_key(UserName=name, AccessKeyId=user[0])
        expect(site, "sessions", "key-material")
        site.rotate(key, EAST)
        expect(site, "sessions")
        assert outcome(session.list_keys) == "ok"
        for region in (EAST, WEST):
            rekey(site, region)
        expect(site)
        assert outcome(session.list_keys) == "UnrecognizedClientException"
        for node in site.nodes:
            results = [outcome(site.kms(node, it).list_keys) for it in (root, user, site.root_key)]
            assert results == ["InvalidSignatureException", "UnrecognizedClientException", "ok"]

        assert "stolen secrets still work" in site.fails("status")
        assert "no exposed secret is named" in site.fails("secrets", "--acknowledge", "everything")
        site.run("secrets", *(f"--acknowledge={it}" for it in UNVERIFIABLE))
        site.run("secrets")
        assert "stolen" not in site.alarms()
        if stolen == "home node":
            replace_api_authority(site)
        site.back_up(EAST)
        site.run("backup", "verify", site.backups, "--kit", site.kit)
        site.fails("backup", "verify", site.backups, "--kit", old_kit)
        site.kill(EAST)
        disk = ["--from-disk", site.of(EAST)[0].directory / "data", "--config", site.of(EAST)[0].config]
        assert "cannot unwrap domain key" in site.fails("restore", *disk, "--root-key", old_root_key)


def test_a_reported_theft_counts_in_a_rekey_without_the_flag(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        _, files = begin_rekey(site, EAST)
        stolen = (files / "signing.key").read_text()
        site.fails("secrets", "--stolen-node", EAST)
        _, access_key = site.create_user(EAST)
        command = ["region", "rekey", EAST, "--files", files, "--confirm", EAST]
        site.fails(*command)
        assert (files / "signing.key").read_text() != stolen, "the keys of the routine rekey were on the stolen node"
        for name in ("root.key", "signing.key"):
            install(files / name, site.nodes[0].directory)
        assert access_key[0] in finish_rekey(site, command)
        assert exposed(site) == {"issuer", "credential", "access-key", "sessions"}


def test_a_node_that_is_removed_only_after_the_rekey_exposes_the_new_keys(tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        site.fails("secrets", "--stolen-node", EAST)
        rekey(site, EAST)
        assert "root-key" not in exposed(site)
        assert "exposed again" in site.fails("node", "remove", 3)
        assert {"signing-key", "root-key", "domain-key"} <= exposed(site)


def test_a_routine_rekey_lists_the_credentials_and_raises_no_alarm(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        said = rekey(site, EAST)
        assert site.root_key[0] in said and "key-material" not in said and "signing-key" not in said
        assert "stolen" not in site.alarms()
        assert "signing-key" in site.fails("secrets", "--stolen-node", EAST) and "stolen" in site.alarms()


@pytest.mark.full
def test_a_theft_is_recorded_by_a_run_that_continues_after_the_signing_key_has_changed(tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        command, files = begin_rekey(site, EAST)
        journal = files / "rekey-in-progress.json"
        unfinished = json.loads(journal.read_text())
        finish_rekey(site, command)
        view = site.view(EAST)
        switch = {"new_signing_key": view["signing_key"], "old_domain_key": view["domain_keys"][-1]["version"]}
        journal.write_text(json.dumps(unfinished | {"switch": switch}))
        assert "began before the theft" in site.fails(*command, "--stolen")
        # The routine rekey's keys were on the nodes before the theft was reported.
        new_keys = {"signing-key", "root-key", "domain-key", "key-material"}
        assert exposed(site) == {"issuer", "credential", "sessions", *new_keys}
        rekey(site, EAST)
        assert exposed(site) == {"issuer", "credential", "sessions"}


@pytest.mark.full
def test_stolen_sessions_stay_listed_if_a_node_may_have_accepted_the_credential(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        site.fails("secrets", "--stolen-kit")
        site.kill(WEST)
        assert site.run("secrets", "--acknowledge", "credential", check=False).returncode == 3
        rekey(site, EAST)
        listed = {it["kind"]: it["regions"] for it in site.json("secrets", check=False)["exposed"]}
        assert "credential" not in listed and listed.get("sessions") == [EAST]
