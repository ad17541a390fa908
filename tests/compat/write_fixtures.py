"""Writes the stored-data fixtures of a release to tests/compat/data, by running that release's binary.

    .venv/bin/python tests/compat/write_fixtures.py 35d5bb8f

The binary is built from git history unless it is cached. For a new release, add it to `COMMITS` in
tests/harness/releases.py and run this once. Never write a fixture again to make a test pass: users have the same data.
"""

# ruff: noqa: E402

import argparse
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from compat.migration import interrupted
from compat.stored import archive, emulation, files, key_stores, recovery, restrictions, services, theft, watch
from compat.stored.calls import to_json
from compat.stored.clock import Clock
from compat.stored.content import CONTEXT, MESSAGE, Content
from compat.stored.deployment import FIXTURE_ROOT, HOME, NODE, REMOVED, REPLICA, WITNESS, LocalCluster, ProductionRegion
from compat.stored.fixture import DEPLOYMENT, MANIFEST
from harness import releases, settings
from harness.cluster import wait_until
from harness.key_stores import write_secret

RELEASES = list(releases.COMMITS)


def since(first: str, release: str) -> bool:
    return release in releases.since(first)


def first_port(release: str) -> int:
    """Each release has 50 ports, below the range from which other local clusters choose theirs."""
    return 9300 + 50 * RELEASES.index(release)


def write_local(release: str, root: pathlib.Path) -> Content:
    """A Region of three nodes, a Region of one and a witness, with keys of every spec."""
    cluster = LocalCluster(root / DEPLOYMENT, releases.binary(release), Clock())
    shape = ["--regions", f"{HOME},{REPLICA}", "--witness", WITNESS, "--port", first_port(release)]
    if since("bde43bdd", release):
        shape += ["--nodes", "3,1"]
    else:
        # This release takes one number of nodes for all Regions, but starts whatever `cluster.json` describes.
        generate_without_data(cluster, *shape)
        plan = json.loads((cluster.directory / "cluster.json").read_text())
        del plan["regions"][1]["nodes"][1:]
        (cluster.directory / "cluster.json").write_text(json.dumps(plan, indent=2))
        for node in (2, 3):
            shutil.rmtree(cluster.directory / REPLICA / f"node-{node}")
        shape = []
    try:
        cluster.start(*shape)
        content = Content(cluster)
        add_common(content, release)
        content.add_every_key_spec()
        # Leaves a directory of voting Regions that has changed twice.
        cluster.operator("local", "add-region", REMOVED, "--witness")
        cluster.operator("local", "remove-region", REMOVED)
        if since("35d5bb8f", release):
            plaintext = root / "file"
            plaintext.write_bytes(MESSAGE * 10)
            context = [f"--context={name}={value}" for name, value in CONTEXT.items()]
            cluster.run("encrypt", plaintext, "--key", content.key_arn("multi-Region"), *context)
        for region, node in ((HOME, 3), (HOME, 2), (HOME, 1), (REPLICA, 1), (WITNESS, 1)):
            if region == HOME:  # Only a leader takes a snapshot on request.
                cluster.operator("node", "transfer-leader", node, "--in", region)
            cluster.operator("node", "snapshot", "--in", region)
            wait_for_snapshot(cluster.directory / region / f"node-{node}")
        finish(content, release)
    finally:
        cluster.stop()
    return content


def write_production(release: str, root: pathlib.Path) -> Content:
    """A Region of one node with a real clock; with backups and a sealed root key where the release has them."""
    region = ProductionRegion(root / DEPLOYMENT, releases.binary(release), Clock())
    has_backups = since("bde43bdd", release)
    if has_backups:
        configure_with_init(release, region, host=f"127.0.93.{RELEASES.index(release)}")
    else:
        configure_by_hand(release, region)
    with region:
        content = Content(region)
        add_common(content, release)
        if since("35d5bb8f", release):
            fill_audit_file(content, region)
        region.operator("node", "snapshot")
        wait_for_snapshot(region.config.parent)
        finish(content, release)
        if since("01c2dc39", release):
            create_backup(region, root / "manual-backups")
    if since("01c2dc39", release):
        backups = sorted([*root.rglob("*.backup"), *root.rglob("*.changes")])
        content.details["backups"] = {
            str(file.relative_to(root)): json.loads(region.run("backup", "show", file, "--json").stdout)
            for file in backups
        }
    if has_backups:
        passphrase = write_secret(root / "passphrase", "the passphrase of a fixture\n")
        sealed = shutil.copy(region.directory / NODE / "root.key", root / "sealed-root.key")
        shares = ["--new-shares", "2/3", "--output", root / "shares"]
        region.run("root-key", "seal", "--file", sealed, "--new-passphrase-file", passphrase, *shares)
    return content


def write_key_stores(release: str, root: pathlib.Path) -> Content:
    """A Region of one node with custom key stores, and a root key that PKCS#11 tokens hold."""
    region = ProductionRegion(root / DEPLOYMENT, releases.binary(release), Clock())
    configure_with_init(release, region, host=f"127.0.94.{RELEASES.index(release)}")
    region.config.write_text(region.config.read_text() + key_stores.ROOT_KEY_CONFIGURATION)
    key_stores.create(root)
    with key_stores.attached(root, region):
        region.run("root-key", "seal", "--file", region.config.with_name("root.key"), "--new-tokens", region.config)
        with region:
            content = Content(region)
            content.add_key_stores(key_stores.HSM_CLUSTER, (root / "certificates" / "ca.pem").read_text())
            content.finish()
    return content


def write_killed(release: str, root: pathlib.Path) -> Content:
    """A Region of one node that was killed just after a change, with records in its audit journal and its outbox."""
    region = ProductionRegion(root / DEPLOYMENT, releases.binary(release), Clock())
    configure_with_init(release, region, host=f"127.0.95.{RELEASES.index(release)}")
    with region:
        content = Content(region)
        content.use(content.create_key("changed"))
        changed = content.kms.update_key_description(KeyId=content.keys["changed"], Description="the last change")
        region.kill()
    content.reads.clear()
    content.details["last_request"] = changed["ResponseMetadata"]["RequestId"]
    return content


def write_watch(release: str, root: pathlib.Path) -> Content:
    """Two Regions of one node, and the checkpoint of a watcher that stopped before they did."""
    cluster = LocalCluster(root / DEPLOYMENT, releases.binary(release), Clock())
    try:
        cluster.start("--regions", f"{HOME},{REPLICA}", "--nodes", 1, "--port", first_port(release) + 30)
        content = Content(cluster)
        watch.add(content, root)
        content.finish()
    finally:
        cluster.stop()
    return content


def write_services(release: str, root: pathlib.Path) -> Content:
    """Two Regions of one node in front of an emulator, with an advanced clock and a snapshot for `local reset`."""
    cluster = LocalCluster(root / DEPLOYMENT, releases.binary(release), Clock())
    shape = ["--regions", f"{HOME},{REPLICA}", "--nodes", 1, "--port", first_port(release) + 40]
    with services.running_emulator(root, cluster.clock) as url:
        try:
            cluster.start(*shape, "--services", url)
            content = Content(cluster)
            resources = services.ServiceResources(content)
            resources.add_all()
            cluster.operator("local", "snapshot")
            content.create_key("after the snapshot")
            content.finish()
            resources.add_pending_replication()
        finally:
            cluster.stop()
    return content


def write_recovery(release: str, root: pathlib.Path) -> Content:
    """Two production Regions and a witness, with their kits, and their backups from before and after a recovery."""
    number = RELEASES.index(release)
    with recovery.initialize(root, releases.binary(release), subnet=f"127.1.{number}") as site:
        content = Content(site)
        add_common(content, release)
        recovery.RecoveryHistory(site, content).add_all(new_subnet=f"127.2.{number}")
    return content


def write_theft(release: str, root: pathlib.Path) -> Content:
    """Two production Regions and a witness, with an open theft, a replaced root secret and signed backups."""
    with recovery.initialize(root, releases.binary(release), subnet=f"127.4.{RELEASES.index(release)}") as site:
        content = Content(site)
        content.add_identities()
        content.add_multi_region_keys()
        theft.add(site, content)
    return content


def add_common(content: Content, release: str) -> None:
    content.add_identities()
    if since("35d5bb8f", release):
        content.add_federation()
    content.add_access_control()
    content.add_key_states()
    if since("bde43bdd", release):
        content.deployment.operator("domain-key", "rotate", "--in", HOME)
    content.add_imported_material()
    content.add_multi_region_keys()
    if since("01c2dc39", release):
        content.add_common_aws_policy()
        restrictions.add(content)


def finish(content: Content, release: str) -> None:
    """Makes the changes that follow the snapshot, and records the responses."""
    content.add_late_changes()
    if since("01c2dc39", release):
        restrictions.add_late_stop(content)
        restrictions.record(content)
    content.finish()


def create_backup(region: ProductionRegion, output: pathlib.Path) -> None:
    output.mkdir()
    recipient = region.directory / "operator" / "backup.key.pub"
    region.operator("backup", "create", "--in", HOME, "--recipient", recipient, "--output", output)


def generate_without_data(cluster: LocalCluster, *shape: object) -> None:
    """Leaves the keys, certificates and configuration of a new cluster, as before its first start."""
    try:
        cluster.start(*shape)
    finally:
        cluster.stop()
    for data in cluster.directory.glob("*/node-*/data"):
        shutil.rmtree(data)


def configure_with_init(release: str, region: ProductionRegion, host: str) -> None:
    command = [str(region.binary), "init", "--output", str(region.directory), "--region", f"{HOME}={host}"]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
    region.needs_founding = release == "01c2dc39"
    (region.directory / "backups").mkdir()
    region.allow_plain_http()
    location = f"{FIXTURE_ROOT}/{DEPLOYMENT}/backups" if since("33660dee", release) else "../backups"
    backup = f'[backup]\nto = "{location}"\nrecipients = ["../operator/backup.key.pub"]\n'
    region.config.write_text(f"usage_interval_s = 1\n{region.config.read_text()}\n{backup}")
    if since("35d5bb8f", release):
        region.config.write_text(f"audit_file_mib = 1\n{region.config.read_text()}")


def configure_by_hand(release: str, region: ProductionRegion) -> None:
    """For a release without `meridian init`: the files of a local cluster, in the layout that `init` has."""
    with tempfile.TemporaryDirectory() as scratch:
        local = LocalCluster(pathlib.Path(scratch, "local"), region.binary, region.clock)
        generate_without_data(local, "--regions", HOME, "--nodes", 1, "--port", first_port(release) + 40)
        node = local.directory / HOME / "node-1"
        for folder, patterns in {
            NODE: ["pki/ca.pem", f"{HOME}/*.key", f"{HOME}/node-1/node.pem", f"{HOME}/node-1/node.key"],
            "operator": ["pki/ca.pem", "pki/operator.*"],
            "authority": ["pki/ca.*"],
        }.items():
            (region.directory / folder).mkdir(0o700, parents=True)
            for file in (file for pattern in patterns for file in local.directory.glob(pattern)):
                shutil.copy(file, region.directory / folder)
        text = (node / "meridian.toml").read_text().split("[local]")[0]
        for source in (node, node.parent, local.directory / "pki"):
            text = text.replace(str(source), str(region.config.parent))
    write_secret(region.config, text)


def fill_audit_file(content: Content, region: ProductionRegion) -> None:
    """Writes records until a full audit file has been compressed."""
    for _ in range(200):
        content.kms.encrypt(KeyId=content.keys["rotated"], Plaintext=MESSAGE, EncryptionContext={"pad": "x" * 5_000})
    wait_until(lambda: list(region.config.parent.glob("data/audit/*.zst")), "an audit file is compressed")


def wait_for_snapshot(node: pathlib.Path) -> None:
    wait_until(lambda: list(node.glob("data/snapshots/*.snap")), f"{node} has a snapshot")


# Each kind of fixture, with the first release that has it.
KINDS = {
    "local": (write_local, "843016f"),
    "production": (write_production, "843016f"),
    "key-stores": (write_key_stores, "35d5bb8f"),
    "killed": (write_killed, "01c2dc39"),
    "watch": (write_watch, "01c2dc39"),
    "services": (write_services, "01c2dc39"),
    "recovery": (write_recovery, "33660dee"),
    "theft": (write_theft, "1b2fee98"),
}
# The kinds that have a manifest of their own.
OTHER_KINDS = {emulation.KIND: (emulation.write, "57ab45ca"), files.KIND: (files.write, "57ab45ca")}


def write(release: str, kind: str) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        root = pathlib.Path(scratch)
        if kind in OTHER_KINDS:
            settings.BINARY = releases.binary(release)
            OTHER_KINDS[kind][0](release, root)
            return
        content = KINDS[kind][0](release, root)
        manifest = {
            "kind": kind,
            "written_at": Clock().now(),
            "keys": content.keys,
            "credentials": content.credentials,
            "calls": content.reads + content.uses,
            "details": content.details,
        }
        (root / MANIFEST).write_text(to_json(manifest))
        path = archive.path_of(release, kind)
        archive.pack(root, path)
    print(f"{path.name}: {len(content.reads + content.uses)} calls, {path.stat().st_size // 1024} KiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", choices=RELEASES)
    parser.add_argument("--kind", choices=[*KINDS, *OTHER_KINDS, interrupted.NAME], help="write only this fixture")
    arguments = parser.parse_args()
    if arguments.kind == interrupted.NAME:
        if arguments.release != interrupted.RELEASE:
            parser.error(f"only {interrupted.RELEASE} has a fixture of this kind")
        interrupted.write()
        return
    kinds = [kind for kind, (_, first) in (KINDS | OTHER_KINDS).items() if since(first, arguments.release)]
    if arguments.kind and arguments.kind not in kinds:
        parser.error(f"release {arguments.release} has only these kinds of fixture: {', '.join(kinds)}")
    for kind in [arguments.kind] if arguments.kind else kinds:
        write(arguments.release, kind)


if __name__ == "__main__":
    main()
