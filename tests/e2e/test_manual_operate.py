"""Runs the commands of docs/operate."""

import json
import os
import re

from compat.stored import fixture
from harness import conda, devices, settings
from harness.apiserver import ApiServer
from harness.cluster import wait_until
from harness.tokens import PIN, Tokens
from manual import commands, pages
from manual.clusters import AP, EU, US, WITNESS, Deployment, local_cluster
from manual.shell import runs

BACKUP = "docs/operate/backup.md"
FAILOVER = "docs/operate/failover.md"
PROMOTE_REGION = f"{FAILOVER}#Promote another Region:meridian region"
ROOT_KEYS = "docs/operate/root-keys.md"


@runs("docs/operate/deploy.md#Deploy two Regions and a witness", "docs/operate/monitoring.md", blocks=3)
def test_two_regions_and_a_witness_become_healthy(shell):
    (shell.root / "var/backups/meridian").mkdir(parents=True)
    shell.paste_through("meridian init")
    site = Deployment(shell).found()
    key = re.search(r"mrk-\w+", shell.paste_through("replicate-key"))[0]
    shell.paste_through("create-alias")
    ciphertext = site.encrypt(key)
    assert len(site.jobs) == 7
    wait_until(lambda: site.decrypts(ciphertext, EU), "the replica decrypts")
    shell.wait_for("meridian status")
    shell.paste_rest()
    assert key in shell.run("cat registers.jsonl")
    assert "1970-" not in shell.run("meridian audit tail")


@runs("docs/operate/server.md#:meridian ", "docs/operate/upgrade.md", blocks=8)
def test_a_node_is_founded_and_its_certificates_are_managed(shell):
    site = Deployment.generate(shell, {US: 1})
    shell.link("/etc/meridian", site.directory(US))
    certificates = [site.home / "operator" / "operator.pem", site.directory(US) / "api.pem"]
    originals = {path.read_text() for path in certificates}
    server = shell.paste_in_background("meridian server")
    shell.paste_through("cert operator")
    as_ann = "meridian node compare --admin 127.1.0.11:9101 --ca operator/ca.pem"
    as_ann += " --cert ann/ann.pem --key-file ann/ann.key"
    shell.run(as_ann)
    shell.paste_rest()
    assert "revoked" in shell.run(f"{as_ann} 2>&1", code=3)
    assert originals.isdisjoint(path.read_text() for path in certificates)
    shell.run("openssl verify -CAfile api-authority/api-ca.pem -verify_ip 127.1.0.14 four/api.pem")
    assert json.loads(server.log.read_text().splitlines()[0])


@runs("docs/operate/nodes.md", blocks=3)
def test_nodes_are_added_removed_and_replaced(shell):
    site = Deployment.generate(shell, {US: 3}).found()
    shell.run("cp authority/recovery.kit .")
    shell.paste_through("node prepare")
    shell.run(f"mv {US}-node-4 deployment")
    site.start(US, 4)
    shell.paste_through("node add")
    site.wait_ready(US, 4)
    shell.paste_through("node remove")
    shell.wait_for(f"! {site.probe(US, 2, 'ready')}")
    site.lose_disk(US, 3)
    site.start(US, 3)
    shell.paste_rest()
    site.wait_ready(US, 3)


@runs("docs/operate/regions.md", blocks=6)
def test_regions_are_added_removed_rebuilt_and_moved(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, AP: 1}).found()
    key = site.create_key(US, EU, AP)
    ciphertext = site.encrypt(key)

    new = "ap-south-1"
    shell.paste_through("region invite")
    for node in (1, 2, 3):
        site.copy_node(EU, new, node, certificates=new)
        site.install_invitation(new, node)
        site.remove_tables(new, node, "member")
        for member in (1, 2, 3):
            site.add_member(new, node, member)
        site.start(new, node)
    *_, added = shell.json("cat operator/nodes.json")
    assert added["region"] == new
    shell.paste_through("region found")
    site.wait_ready(new)
    site.replicate(key, US, new)
    assert site.decrypts(ciphertext, new)

    shell.paste_through("region remove")
    wait_until(lambda: new not in site.members(key, US), "the key loses the removed Region")
    for node in (1, 2, 3):
        site.lose_disk(new, node)

    site.lose_disk(AP)
    shell.paste_through("region prepare")
    wait_until(lambda: site.members(key, US) == [US, EU], "the key loses the lost Region")
    shell.paste_through("region invite")
    site.install_invitation(AP)
    site.start(AP)
    shell.run(f"meridian region found --in {AP}")
    site.wait_ready(AP)
    site.replicate(key, US, AP)
    assert site.decrypts(ciphertext, AP)

    shell.paste_rest()
    site.stop(EU)
    site.edit(EU, 1, r"127\.2\.0\.11:9101", "127.2.0.21:9101")
    site.start(EU)
    assert site.decrypts(site.encrypt(site.create_key(US, EU)), EU)


@runs(
    "docs/operate/forecast.md",
    f"{FAILOVER}#Promote another Region:meridian key",
    PROMOTE_REGION,
    f"{FAILOVER}#Unblock rotations",
    blocks=4,
)
def test_a_lost_region_is_replaced_and_evicted(shell):
    kms = local_cluster(shell, US, EU, flags="--witness")
    keys = [kms.create_key(US, EU) for _ in range(2)]
    shell.export(KEY=keys[0])
    assert f"IAM can move to {EU}" in shell.paste_through("status --if-lost")
    shell.replace(" --kit recovery.kit", "")
    shell.run(f"meridian local kill {US}")
    shell.paste_through("key promote")
    assert [kms.members(key, EU)[0] for key in keys] == [EU, US]
    shell.paste_through("region status", code=1)
    shell.paste_through("rotation status", code=3)
    shell.paste_rest()
    wait_until(lambda: all(kms.members(key, EU) == [EU] for key in keys), "both keys have one member")


# The three ways to fail back are alternatives, so each follows a failover of its own.
@runs(
    *(PROMOTE_REGION, f"{FAILOVER}#Fail back"),
    PROMOTE_REGION,
    *(PROMOTE_REGION, f"{FAILOVER}#Move a primary without an outage"),
    blocks=5,
)
def test_keys_and_the_identity_home_fail_back(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, WITNESS: 1}).found()
    shell.run("cp authority/recovery.kit .")
    key = site.create_key(US, EU)
    ciphertext = site.encrypt(key)
    in_eu = f"--region {EU} --endpoint-url {site.endpoint(EU)}"

    ways = (("amy", "region failback", EU), ("ann", None, US), ("bob", "key promote", EU))
    for user, last_command, primary_of_other in ways:
        other = site.create_key(EU, US)
        site.stop(US)
        shell.paste_through("region status", code=1)
        promoted = shell.paste_through("region promote")
        shell.export(KEY=key, IDENTITY_KEY=re.search(r"(mrk-\w+) .* the identity key", promoted)[1])
        shell.run(f"aws iam create-user --user-name {user} {in_eu}")
        shell.run(f"aws iam create-access-key --user-name {user} {in_eu}")
        site.start(US)
        site.wait_ready(US)
        shell.wait_for(f"meridian region status --in {US} | grep 'identities  home {EU} .* lag 0'")

        # `failback` prints this step for a promotion without a record.
        reverse = f"meridian region promote --lost {EU} --to {US} --kit recovery.kit"
        printed = shell.paste_through(last_command) if last_command else shell.run(reverse)
        assert "access keys work until" not in printed
        wait_until(lambda: site.members(key, US) == [US, EU], "the key has its first primary")
        assert site.members(other, US)[0] == primary_of_other
        # Only the home accepts this, and only if it has the user from the outage.
        shell.run(f"aws iam create-access-key --user-name {user}")
        shell.wait_for(f"meridian region status --in {EU} | grep 'identities  home {US} .* lag 0'")
        assert site.decrypts(ciphertext, US) and site.decrypts(ciphertext, EU)


@runs("docs/operate/key-drift.md", f"{FAILOVER}#Without a majority", blocks=2)
def test_replicas_are_aligned_and_one_continues_without_a_majority(shell):
    kms = local_cluster(shell, US, EU)
    key = kms.create_key(US, EU, alias="payments")
    shell.paste_through("key diff", code=1)
    shell.paste_through("key diff --all", code=1)
    shell.paste_through("key sync", typed="alias/payments")
    shell.run("meridian key diff --all")
    keys = "--from .meridian/local/pki --backup-key .meridian/local/pki/recovery.key"
    shell.run(f"meridian kit create {keys} --output recovery.kit")
    shell.run(f"meridian local kill {US}")
    shell.paste_rest()
    wait_until(lambda: kms.members(key, EU) == [EU], "the survivor is the only member")


@runs(
    f"{BACKUP}#Add a backup key",
    f"{BACKUP}#Backup and restore",
    f"{BACKUP}#Restore a Region",
    f"{BACKUP}#Restore from a surviving node",
    blocks=5,
)
def test_a_region_is_restored_from_a_backup_and_from_a_disk(shell):
    site = Deployment.generate(shell, {US: 2})
    shell.link("/etc/meridian", site.directory(US))
    site.edit(US, 1, r"^data_dir = .*", f'data_dir = "{shell.root}/var/lib/meridian/data"')
    (shell.root / "backups").mkdir()
    shell.paste_through("backup key")
    shell.run("cp backup.key.pub operator")
    for node in (1, 2):
        shell.run(f"cp backup.key.pub {site.directory(US, node)}")
        site.append(US, node, commands.localize(pages.example(BACKUP, "toml"), shell.root))
    site.found()
    ciphertext = site.encrypt(site.create_key())
    shell.paste_through("backup verify")

    def renew_incarnation():
        """The next command first refuses the old incarnation, and prints a command that replaces it."""
        sed = re.search(r"sed -i '.*'", shell.attempt(shell.pending[0]).stderr)[0]
        shell.run(f"{sed} {site.configuration(US, 1)} {site.configuration(US, 2)}")

    for node in (1, 2):
        site.lose_disk(US, node)
    renew_incarnation()
    plan = shell.paste_through("meridian restore", code=1)
    shell.export(PLAN=re.search(r"--plan (\w+)", plan)[1])
    shell.paste_through("--confirm")
    for node in (1, 2):
        site.start(US, node)
    shell.paste_through("node add")
    site.wait_ready(US, 2)
    assert site.decrypts(ciphertext)

    site.lose_disk(US, 2)
    site.stop(US)
    shell.paste_through("mv ")
    renew_incarnation()
    (restore,) = shell.pending
    plan = shell.paste_through("--from-disk", code=1)
    shell.run(f"{restore} {re.search(r'--confirm .*', plan)[0]}")
    site.start(US)
    site.wait_ready(US)
    assert site.decrypts(ciphertext)


@runs(f"{BACKUP}#Restore one Region of several", blocks=1)
def test_one_region_of_several_is_restored(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, WITNESS: 1}).found()
    shared = site.create_key(US, EU)
    ciphertexts = [site.encrypt(shared), site.encrypt(site.create_key())]
    shell.run(f"meridian backup create --in {US} --output saved")
    shell.run("cp authority/recovery.kit .")
    site.lose_disk(US)
    assert "run `meridian restore` before" in shell.paste_rest()
    site.install_invitation(US)
    shell.run(f"meridian restore saved --key authority/backup.key --config {site.configuration(US)} --confirm {US}")
    site.start(US)
    site.wait_ready(US)
    wait_until(lambda: all(map(site.decrypts, ciphertexts)), "the restored Region decrypts")
    assert site.members(shared, EU) == [EU, US]


# The page starts with the emergency, but the kit must exist first.
RECOVERY_SECTIONS = ["The recovery kit", "Check and rehearse", "Recover", "Replace an operator directory"]
RECOVERY_SECTIONS += ["Rescue a key", "Replace the kit and the authority"]


@runs(*(f"docs/operate/recovery.md#{name}" for name in RECOVERY_SECTIONS), blocks=8)
def test_each_loss_is_recovered_and_the_kit_is_replaced(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, WITNESS: 1})
    (shell.root / "backups").mkdir()
    for region in (US, EU):
        shell.run(f"cp operator/backup.key.pub {site.directory(region)}")
        site.append(region, 1, commands.localize(pages.example(BACKUP, "toml"), shell.root))
    site.found()
    shell.export(KEY=site.create_key(US, EU))
    shell.paste_until_success("kit check")
    assert "Rehearsed in" in shell.paste_through("--rehearse")

    for output, lost in (("region", [EU]), ("majority", [US]), ("all", [US, EU, WITNESS])):
        shell.wait_for("meridian kit check")
        for region in lost:
            site.stop(region)
        command = shell.pending[0]
        plan = json.loads(shell.attempt(f"{command} --json").stdout)["plan"]
        shell.run(f"{command} --confirm {plan['id']} --no-wait")
        site.home = shell.cwd / f"recovered-{output}"
        for directory in site.home.glob("*-node-*"):
            region, node = directory.name.split("-node-")
            site.jobs[region, int(node)] = shell.start(f"meridian server --config {directory}/meridian.toml")
        assert "Recovered." in shell.paste_through("meridian recover")

    shell.replace("kit operator", "kit operator --peer 127.5.0.11:9101")
    shell.paste_through("kit operator")
    shell.export(MERIDIAN_OPERATOR=shell.cwd / "new-operator")
    assert "is retired" in shell.paste_rest()


ROOT_KEY_SECTIONS = ["Replace keys", "Seal the root key", "Seal the root key with HSMs"]


@runs(*(f"{ROOT_KEYS}#{name}" for name in ROOT_KEY_SECTIONS), blocks=4)
def test_root_keys_are_replaced_and_sealed(shell):
    tokens = Tokens(shell.home)
    shell.export(SOFTHSM2_CONF=tokens.configuration, SECOND_PIN=PIN)
    site = Deployment.generate(shell, {US: 1}).found()
    ciphertext = site.encrypt(site.create_key())
    node = site.directory(US)
    shell.run("cp authority/recovery.kit .")

    def restart():
        site.stop(US)
        site.start(US)

    def assert_serves():
        site.wait_ready(US)
        assert site.decrypts(ciphertext)

    shell.paste_through("region rekey")
    # The two ways to seal are alternatives, and so are those to unlock.
    seal, seal_shares, unlock, unlock_shares, seal_tokens = shell.pending
    shell.pending[:] = seal, unlock, seal_shares, unlock_shares, seal_tokens
    passphrase = "a long passphrase for a test"
    shell.paste_through("root-key seal", typed=f"{passphrase}\n{passphrase}")
    restart()
    assert not site.decrypts(ciphertext)
    shell.paste_through("root-key unlock", typed=passphrase)
    assert_serves()

    shell.paste_through("--new-shares")
    for name, share in zip(("ann", "bob", "eve"), (shell.cwd / "shares").glob("*.share"), strict=False):
        share.rename(shell.cwd / f"{name}.share")
    for label in ("first", "second"):
        tokens.add(label)
    site.append(US, 1, pages.example(ROOT_KEYS, "toml"))
    shell.write(node / "first.pin", PIN)
    restart()
    assert not site.decrypts(ciphertext)
    shell.paste_through("root-key unlock")
    assert_serves()

    shell.run(f"cp {node}/meridian.toml {node}/first.pin .")
    shell.paste_rest()
    shell.run(f"meridian root-key rotate --in {US} --kit recovery.kit")
    restart()
    assert_serves()


@runs(f"{ROOT_KEYS}#Copy the files yourself", blocks=2)
def test_key_files_are_copied_by_hand(shell):
    site = Deployment.generate(shell, {US: 1}).found()
    ciphertext, node = site.encrypt(site.create_key()), site.directory(US)
    passphrase = "a long passphrase for a test"
    shell.run(f"cp {node}/root.key .")
    shell.paste_through("root-key seal", typed=f"{passphrase}\n{passphrase}")
    shell.paste_through("root-key rotate", typed=passphrase)
    shell.write(shell.cwd / "passphrase", passphrase)
    shell.run(f"cp root.key {node} && meridian root-key unlock --passphrase-file passphrase")
    shell.paste_through("root-key retire", typed=passphrase)
    shell.run(f"mkdir {US} && cp root.key {node}/signing.key {US}")
    shell.paste_through("region rekey", code=1, typed=passphrase)
    shell.run(f"cp {US}/*.key {node}")
    shell.paste_through("region rekey", typed=passphrase)
    assert site.decrypts(ciphertext)


@runs("docs/operate/theft.md", blocks=4)
def test_a_thief_is_locked_out(shell):
    site = Deployment.generate(shell, {US: 3}).found()
    ciphertext = site.encrypt(site.create_key())
    shell.run("cp authority/recovery.kit .")
    site.lose_disk(US, 2)
    theft = shell.pending[0]
    shell.paste_through("meridian theft", typed=f"{US}/2")
    assert site.decrypts(ciphertext)
    name = re.search(r"AKIA\w+", shell.run("cat operator/credentials"))[0]
    shell.export(ROOT_KEY_ID=name)
    shell.run("unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY")
    shell.paste_through("AWS_SHARED_CREDENTIALS_FILE")
    shell.paste_through("meridian secrets", code=1)
    shell.paste_through("--replace", typed=name)
    assert name not in shell.paste_through("--acknowledge")
    assert "offline copies" not in shell.run(theft)
    shell.paste_through("cert api 1")
    shell.run(f"cp node-1-api/api.* {site.directory(US)}")
    shell.paste_rest()
    shell.wait_for(f"aws kms list-keys --endpoint-url {site.endpoint(US)} --ca-bundle after-theft/operator/api-ca.pem")
    shell.run("meridian kit operator --kit final.kit --output another")


@runs("docs/operate/hsms.md", blocks=1)
def test_a_tpm_is_checked(shell):
    with devices.software_tpm(shell.home / "tpm", "tpm"):
        shell.export(**{name: value for name, value in os.environ.items() if name.startswith(("TPM2_", "TSS2_"))})
        shell.write("tpm.pin", PIN)
        assert "CKM_RSA_PKCS_OAEP" in shell.paste_rest()


@runs("docs/operate/migration.md", blocks=3)
def test_old_data_is_migrated(shell):
    with fixture.unpack("843016f", "local", shell.home) as stored:
        old = stored.directory
        shell.export(**stored.clock().environment)
        shell.run(f"mkdir .meridian && cp -a {old} .meridian/local")
        shell.paste_through("local up")
        shell.export(MERIDIAN_DATA_DIR=".meridian/local-migrated")
        shell.run('eval "$(meridian local env)"')
        assert stored.keys["shared"] in shell.run("aws kms list-keys")
        shell.run("meridian local down")
        shell.run("unset MERIDIAN_DATA_DIR")

        shell.link("/etc/meridian", old / US / "node-1")
        for node, path in enumerate(("/var/lib/meridian", "/srv/node-2", "/srv/node-3"), start=1):
            shell.link(path, old / US / f"node-{node}" / "data")
        for peer in (EU, WITNESS):
            shell.run(f"meridian migrate --config {old}/{peer}/node-1/meridian.toml --write-summary {peer}.summary")
        shell.paste_rest()
        assert len(list(shell.root.glob(f"var/lib/meridian-migrated/{US}/node-*/data"))) == 3


@runs("docs/operate/helm.md", blocks=2, private_network=False)
def test_the_chart_is_installed_and_a_secret_is_replaced(shell):
    for name, package in (("helm", "kubernetes-helm"), ("kubectl", "kubernetes-client=1.34")):
        (shell.home / "bin" / name).symlink_to(conda.program(name, package))
    (shell.cwd / "deploy").symlink_to(settings.ROOT / "deploy")
    server = ApiServer(shell.home / "server", "1.34")
    policies = "--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1"
    with server.running(*policies):
        shell.export(KUBECONFIG=server.kubeconfig)
        shell.paste_through("helm install")
        assert shell.json("kubectl -n kms get statefulset meridian -o json")["spec"]["replicas"] == 3
        shell.write("deployment/us-east-1-node-1/added", "text")
        shell.paste_rest()
        assert "added" in shell.json("kubectl -n kms get secret meridian-node-1 -o json")["data"]
