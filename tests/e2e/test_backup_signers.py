"""`backup verify` and the rehearsal pass for genuine signers, and fail for those that the kit cannot vouch for."""

import shutil

from compat.stored import fixture
from harness.production import EAST, Production, until


def checks(site):
    return [["backup", "verify", site.backups, "--kit", site.kit], site.recover_command(flags=["--rehearse"])]


def test_a_node_that_was_removed_and_added_again_continues_the_history(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        node = site.nodes[1]
        for keys, add in enumerate((["add", 2, "--promote"], ["replace", 2]), 1):
            site.run("node", "remove", 2)
            site.back_up()
            node.kill()
            shutil.rmtree(node.directory / "data")
            site.start(node, wait=False)
            assert "warning" not in site.run("node", *add).stderr
            site.run("node", "transfer-leader", 2)
            site.wait_ready(node)
            site.kms(node).create_key()
            site.back_up()
            verify, rehearse = checks(site)
            verified = site.json(*verify)
            assert (verified["about"]["keys"], verified["doubt"]) == (keys, None)
        assert site.json(*rehearse)["status"] == "verified"
        site.run("kit", "unpack", "--kit", site.kit, "--output", tmp_path / "unpacked")
        site.run("backup", "verify", site.backups, "--key", tmp_path / "unpacked" / "backup.key")


def test_an_unknown_authority_fails_both_checks_unless_it_is_accepted(binary, tmp_path):
    with Production(tmp_path, {EAST: 1}, scheduled_backups=False) as site:
        ciphertext = site.encrypt(EAST, site.create_key(EAST))
        site.back_up()
        first_kit = site.kit
        site.replace_authority()
        assert "made no new kit" in site.run("kit", "replace", "--kit", first_kit, "--output", site.kit.parent).stderr
        assert site.run(*checks(site)[0], check=False).returncode == 3
        verified = site.json(*checks(site)[0], "--accept-unknown-authority")
        assert verified["authenticity"] == "signed" and "that this kit replaces" in verified["doubt"]
        assert "that this kit replaces" in site.run(*checks(site)[1]).stderr
        # This kit still decrypts the backup, but has forgotten the first authority.
        site.replace_authority()
        for check in checks(site):
            assert "--accept-unknown-authority" in site.fails(*check)
            assert "unknown authority" in site.run(*check, "--accept-unknown-authority").stdout
        site.kill(EAST)
        site.recover(EAST)
        until("ok", site.kms(EAST).decrypt, CiphertextBlob=ciphertext)


def test_an_unsigned_backup_of_another_deployment_fails_with_the_kit(binary, tmp_path):
    with fixture.unpack("33660dee", "production", tmp_path) as stored:
        (tmp_path / "own").mkdir()
        own, kit = Production(tmp_path / "own", {EAST: 1}, scheduled_backups=False), tmp_path / "own.kit"
        # The kit opens the backup, but is that of another deployment.
        shutil.copy(stored.directory / "authority" / "backup.key", own.authority)
        own.run("kit", "create", "--from", own.output, "--output", kit)
        refusal = own.fails("backup", "verify", stored.directory / "backups", "--kit", kit)
        assert "the backup is of deployment" in refusal
