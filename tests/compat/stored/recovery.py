"""The `recovery` fixture: one deployment that the release founded, lost, recovered, and gave a new kit.

    recovery.kit             the kit from `meridian init`
    sealed/recovery.kit      its successor from `meridian kit replace`, with its passphrase and shares
    offsite/original         the backup location when the deployment was lost
    offsite/recovered        the same location later, with the backups of the recovered deployment too
    offsite/replaced-kit     the same location at the end; only the sealed kit opens its newest backups
    deployment               the nodes and the operator directory at the end
    operators                certificates that the deployment refuses

`details["generations"]` has the release's responses for each copy in `offsite`.
"""

import copy
import pathlib
import shutil
import time

from compat.stored import agent, restrictions
from compat.stored.calls import Call
from compat.stored.clock import Clock
from compat.stored.content import Content
from compat.stored.deployment import FIXTURE_ROOT, HOME, REPLICA, WITNESS, ProductionRegion
from compat.stored.fixture import DEPLOYMENT
from compat.stored.site import ProductionSite
from harness import identities
from harness.clients import wait_primary, wait_state
from harness.cluster import wait_until
from harness.key_stores import write_secret
from harness.production import install

KIT, SEALED_KIT, PASSPHRASE = "recovery.kit", "sealed/recovery.kit", "sealed/passphrase"
ORIGINAL, RECOVERED, REPLACED_KIT = "original", "recovered", "replaced-kit"
# The configured location. It is empty in the archive, so that a recovery reads only the copy that it is given.
BACKUPS = "backups"
# A user whose access key was deleted by an identity home that had already been replaced.
UNDONE = "undone"
# Only the profile in the backups has this setting: it is made after the kit.
LATE_SETTING = "audit_keep_days = 4321"


def initialize(root: pathlib.Path, binary: pathlib.Path, subnet: str) -> ProductionSite:
    directory = root / DEPLOYMENT
    (root / BACKUPS).mkdir()
    hosts = [f"--region={HOME}={subnet}.1", f"--region={REPLICA}={subnet}.2", f"--witness={WITNESS}={subnet}.3"]
    flags = ["--output", directory, "--backup-to", f"{FIXTURE_ROOT}/{BACKUPS}"]
    ProductionSite(directory, binary, Clock(), {}).run("init", *hosts, *flags)
    shutil.copy(directory / "authority" / KIT, root)
    site = ProductionSite(directory, binary, Clock(), ProductionRegion(directory, binary, Clock()).root())
    for node in site.nodes.values():
        node.config.write_text(f"usage_interval_s = 1\n{LATE_SETTING}\n{node.config.read_text()}")
    return site


def wait_for_backups(site: ProductionSite) -> None:
    began = time.monotonic()

    def are_current() -> bool:
        elapsed_ms, views = (time.monotonic() - began) * 1000, site.views()
        return all(views[it]["backup"] and views[it]["backup"]["age_ms"] < elapsed_ms for it in site.regions)

    wait_until(are_current, "the backups have every change", every_s=0.5)


def take_snapshot(site: ProductionSite, region: str, node: ProductionRegion) -> None:
    folder = node.config.parent / "data" / "snapshots"
    earlier = set(folder.glob("*.snap"))
    site.operator("node", "snapshot", "--in", region)
    wait_until(lambda: set(folder.glob("*.snap")) - earlier, f"{region} has a new snapshot")


class RecoveryHistory:
    """Takes a running deployment through each generation."""

    def __init__(self, site: ProductionSite, content: Content) -> None:
        self.site, self.content, self.root = site, content, site.directory.parent
        content.credentials["root"] = site.root()

    def add_all(self, new_subnet: str) -> None:
        self._rescue_key()
        self._revoke_operator("revoked", "--kit", KIT)
        restrictions.record(self.content)
        self._save_generation(ORIGINAL)
        self._lose_and_recover(new_subnet)
        self._save_generation(RECOVERED)
        self._add_and_remove_node(f"{new_subnet}.4")
        self._replace_kit()
        self._revoke_operator("revoked-later", "--kit", SEALED_KIT, "--kit-passphrase-file", PASSPHRASE)
        self._undo_identity_change()
        agent.add(self.content)
        for region, node in self.site.nodes.items():
            take_snapshot(self.site, region, node)
        self._save_generation(REPLACED_KIT)
        self.site.stop()
        shutil.rmtree(self.root / BACKUPS)
        (self.root / BACKUPS).mkdir()

    def _save_generation(self, name: str) -> None:
        """Each generation has a key and a material of its own, so that recovering an older one is noticed."""
        content = self.content
        content.use(content.create_key(f"new in {name}"))
        content.rotate("multi-Region", REPLICA)
        content.finish()
        content.details.setdefault("generations", {})[name] = copy.deepcopy(content.reads + content.uses)
        wait_for_backups(self.site)
        shutil.copytree(self.root / BACKUPS, self.root / "offsite" / name)

    def _rescue_key(self) -> None:
        nobody = identities.document([{"Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*"}])
        key = self.content.keys[self.content.create_key("rescued")]
        self.content.kms.put_key_policy(KeyId=key, Policy=nobody, BypassPolicyLockoutSafetyCheck=True)
        self.site.operator("key", "rescue", key, "--in", HOME, "--kit", KIT, "--confirm", key)
        self.content.use("rescued")

    def _revoke_operator(self, name: str, *kit: str) -> None:
        directory = self.root / "operators" / name
        directory.parent.mkdir(exist_ok=True)
        self.site.run("kit", "operator", *kit, "--peer", self.site.nodes[HOME].admin_address(), "--output", directory)
        self.site.operator("cert", "revoke", directory / "operator.pem")

    def _lose_and_recover(self, subnet: str) -> None:
        site, content = self.site, self.content
        site.stop()
        shutil.rmtree(site.directory)
        site.recover(subnet, f"{FIXTURE_ROOT}/{BACKUPS}", "--kit", KIT)
        content.kms, content.iam = site.client(), site.client("iam")
        # A recovery ends all sessions.
        content.uses = [call for call in content.uses if call.subject != "session"]

    def _add_and_remove_node(self, host: str) -> None:
        """Leaves an announcement of addresses that has a former member."""
        site = self.site
        node = ProductionRegion(site.directory, site.binary, site.clock, f"{REPLICA}-node-2")
        flags = ["--like", site.nodes[REPLICA].config.parent, "--host", host, "--output", node.config.parent]
        prepared = site.operator("node", "prepare", 2, "--kit", KIT, *flags)
        node.spawn()
        try:
            site.operator(*prepared["next"].split()[1:])
            site.operator("node", "remove", 2, "--in", REPLICA, "--confirm", REPLICA)
        finally:
            node.stop()
        shutil.rmtree(node.config.parent)

    def _replace_kit(self) -> None:
        site, output = self.site, (self.root / SEALED_KIT).parent
        passphrase = write_secret(self.root / "passphrase", "the passphrase of a fixture\n")
        command = ["kit", "replace", "--kit", KIT, "--output", output, "--new-passphrase-file", passphrase]
        command += ["--new-shares", "2/3", *site.operator_flags()]
        first = site.run(*command, check=False)
        assert "Copy the files" in first.stdout + first.stderr, first.stderr
        for node in site.nodes.values():
            for file in (output / node.name).iterdir():
                install(file, node.config.parent)
        site.run(*command, "--confirm", "retire")
        passphrase.rename(self.root / PASSPHRASE)
        (site.directory / "operator").rename(self.root / "operators" / "retired")
        (output / "operator").rename(site.directory / "operator")

    def _undo_identity_change(self) -> None:
        site, content = self.site, self.content
        content.iam.create_user(UserName=UNDONE)
        credentials = content.credentials[UNDONE] = identities.keys_of(content.iam.create_access_key(UserName=UNDONE))
        access_key = credentials["aws_access_key_id"]
        at_home, at_replica = (Call(UNDONE, "list_keys", {}, "kms", it, credentials) for it in site.regions)
        wait_until(lambda: at_replica.send(site) == {"Error": "AccessDeniedException"}, "the access key is replicated")
        site.operator("region", "isolate", HOME)
        content.iam.delete_access_key(UserName=UNDONE, AccessKeyId=access_key)
        kit = ["--kit", SEALED_KIT, "--kit-passphrase-file", PASSPHRASE]
        site.operator("region", "promote", "--lost", HOME, "--to", REPLICA, *kit, "--accept-iam-loss")
        site.client("iam", REPLICA).tag_user(UserName=UNDONE, Tags=[{"Key": "changed", "Value": "on both sides"}])
        site.operator("region", "return", HOME)
        wait_until(lambda: access_key in str(site.views()[HOME]["alarms"]), "the former home reports its deletion")
        content.record(at_home, "UnrecognizedClientException")
        content.record(at_replica, "AccessDeniedException")
        for call in content.reads:
            if call.service == "iam":  # Only the identity home serves these.
                call.region = REPLICA
        # The promotion has also moved this key, which `Content` rotates through its first primary.
        key = content.keys["multi-Region"]
        site.client(region=REPLICA).update_primary_region(KeyId=key, PrimaryRegion=HOME)
        wait_primary(content.kms, key, HOME)
        wait_state(content.kms, key)
