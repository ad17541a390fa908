"""Observes a running cluster: the exit codes and JSON output of commands, the metrics and the HTTP routes."""

import contextlib
import json
import shutil
import tomllib
from typing import Any

from compat.interface import endpoints, snapshot
from compat.interface.program import Program
from compat.interface.recorder import Recorder
from harness import clients
from harness.cluster import Cluster, wait_until
from harness.watch import Watcher

HOME, SECOND, WITNESS, GUEST = "us-east-1", "eu-west-1", "eu-central-1", "sa-east-1"
ROOT = "000000000000"
ALIAS = "alias/app"
DENY_ALL = {"Sid": "No", "Effect": "Deny", "Principal": "*", "Action": "kms:*", "Resource": "*"}


def observe(program: Program) -> snapshot.Surface:
    recorder = Recorder(program, "output-cluster")
    cluster = Cluster(program.directory / "cluster", (HOME, SECOND), nodes=3)
    program.env["MERIDIAN_DATA_DIR"] = str(cluster.data_dir)
    try:
        start(recorder)
        key = create_keys(cluster)
        read_status(recorder, key)
        read_audit_log(recorder)
        watch_audit_log(recorder, cluster)
        compare_and_stop_keys(recorder, key)
        use_files_and_backups(recorder, cluster)
        inject_faults(recorder)
        cluster.wait_ready(HOME, SECOND, WITNESS)
        recorder.run("region isolate", SECOND, "--in", HOME)
        recorder.query("region status", case="isolated", until=has_refused_messages)
        surface = endpoints.observe(program, cluster, key)
        recorder.run("region return", SECOND, "--in", HOME)
        replace_keys(recorder, cluster)
        change_nodes(recorder, cluster)
        change_regions(recorder, cluster, key)
        stop(recorder, cluster)
    finally:
        program.run("local", "down")
        cluster.end()
    return surface | {recorder.section: recorder.facts}


def has_refused_messages(status: list[dict]) -> bool:
    return any(peer["refused"] for region in status for peer in region["peers"])


def start(recorder: Recorder) -> None:
    program = recorder.program
    (program.directory / "backups").mkdir()
    recorder.run("backup key", "backup.key")
    program.env["MERIDIAN_BACKUP_TO"] = str(program.directory / "backups")
    program.env["MERIDIAN_BACKUP_RECIPIENTS"] = str(program.directory / "backup.key.pub")
    shape = ("--detach", "--regions", f"{HOME},{SECOND}", "--witness", WITNESS, "--wait", 120)
    # Release 843016f takes one number of nodes for all Regions.
    started = recorder.run("local up", *shape, "--nodes", "3,1") or recorder.run("local up", *shape, "--nodes", 3)
    assert started, "the cluster did not start"
    program.env["AWS_ENDPOINT_URL"] = started["endpoint"]
    program.env["AWS_REGION"] = HOME


def create_keys(cluster: Cluster) -> str:
    """Creates a multi-Region key that has been used and has refused a call, and one key that nobody uses."""
    key = clients.multi_region_key(cluster, HOME, SECOND)
    kms = clients.gateway(cluster, HOME)
    kms.create_alias(AliasName=ALIAS, TargetKeyId=key)
    kms.create_alias(AliasName="alias/unused", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
    ciphertext = kms.encrypt(KeyId=key, Plaintext=b"x", EncryptionContext={"tenant": "a"})["CiphertextBlob"]
    with contextlib.suppress(kms.exceptions.InvalidCiphertextException):
        kms.decrypt(KeyId=key, CiphertextBlob=ciphertext)
    return key


def read_status(recorder: Recorder, key: str) -> None:
    recorder.query("local env")
    recorder.run("local hosts")
    recorder.query("local calls")
    recorder.run("local logs", "-n", 1)
    recorder.query("local clock show")
    recorder.query("region status", until=lambda regions: all(region.get("backup", True) for region in regions[:2]))
    recorder.query("local status")
    recorder.query("status")
    recorder.query("key list", "--in", HOME)
    recorder.query("region clock", "--in", HOME)
    recorder.query("region upgrade", "--in", HOME)
    recorder.query("region registers", "--in", HOME, "--key", key)
    recorder.query("node compare", "--in", HOME)
    recorder.run("node pin", "--in", HOME)
    question = ("--principal", ROOT, "--action", "kms:Decrypt", "--key", ALIAS, "--in", HOME)
    recorder.query("authz explain", *question)
    recorder.program.write("policy.json", json.dumps({"Version": "2012-10-17", "Statement": [DENY_ALL]}))
    recorder.query("authz simulate", *question, "--key-policy", "policy.json", case="denied")
    recorder.run("region status", "--in", "ca-west-1", case="unknown Region", fails=True)


def read_audit_log(recorder: Recorder) -> None:
    recorder.query("audit who", ALIAS)
    recorder.query("audit denied", "--key", ALIAS)
    tail = recorder.query("audit tail", "--event", "Encrypt", "--key", ALIAS)
    recorder.query("key safe-to-delete", ALIAS, case="in use", fails=True)
    recorder.run("key safe-to-delete", ALIAS, case="in use, as text", fails=True, as_json=False)
    recorder.query("key safe-to-delete", "alias/unused", case="new key", fails=True)
    if recorder.query("audit keys") and tail:
        recorder.program.write("keys", recorder.program.run("audit", "keys").stdout)
        event = find(tail, "eventID")
        recorder.query("audit prove", event)
        recorder.run("audit check", f"{event}.json", f"{event}.tlog-proof", "--keys", "keys")
        recorder.program.write("changed.json", "{}")
        recorder.run("audit check", "changed.json", f"{event}.tlog-proof", "--keys", "keys", case="changed", fails=True)
        recorder.query("audit verify")


def watch_audit_log(recorder: Recorder, cluster: Cluster) -> None:
    if built_in := recorder.run("audit watch", "--check", case="check"):
        recorder.facts |= {f"audit watch has the built-in rule {name}" for name in built_in["rules"]}
        rules = recorder.program.write("rules.json", json.dumps({"detail": {"eventName": ["Encrypt"]}}))
        with Watcher(cluster, recorder.program.directory, "--rules", rules, "--since", "1h", "--in", HOME) as watcher:
            alerts = wait_until(lambda: [it for it in watcher.alerts() if it["source"] == "aws.kms"], "an alert")
        recorder.document("audit watch", alerts[0])


def find(value: Any, name: str) -> Any:
    """The first field of this name, at any depth."""
    if isinstance(value, dict) and name in value:
        return value[name]
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return next(filter(None, (find(item, name) for item in inner)), None)


def compare_and_stop_keys(recorder: Recorder, key: str) -> None:
    """The replica lacks the key's alias."""
    recorder.query("key diff", key, case="different", fails=True)
    recorder.query("key sync", key, "--from", HOME, "--plan", case="plan")
    recorder.run("key sync", key, "--from", HOME, case="unconfirmed", fails=True)
    recorder.run("key sync", key, "--from", HOME, "--confirm", key)
    recorder.query("key diff", key)
    timeout = ("--timeout", "60s")
    recorder.run("key bound", key, "1h", *timeout)
    recorder.run("key stop", key, *timeout)
    recorder.query("key status", key, *timeout)
    recorder.run("key resume", key, *timeout)
    recorder.run("key bound", key, "off", *timeout, case="off")


def use_files_and_backups(recorder: Recorder, cluster: Cluster) -> None:
    recorder.program.write("note", "text")
    recorder.run("encrypt", "note", "--key", ALIAS, as_json=False)
    recorder.run("decrypt", "note.encrypted", "--key", ALIAS, "--output", "note.copy", as_json=False)
    recorder.run("decrypt", "note", "--any-key", "--output", "-", case="not encrypted", fails=True, as_json=False)

    recorder.run("backup create", "--in", SECOND, "--recipient", "backup.key.pub", "--output", "one.backup")
    recorder.run("backup show", "one.backup")
    recorder.query("backup show", "backups", case="directory")
    recorder.run("backup verify", "one.backup", "--key", "backup.key")
    recorder.run("backup verify", "note", "--key", "backup.key", case="no backup", fails=True)


def inject_faults(recorder: Recorder) -> None:
    sides = (SECOND, WITNESS)
    recorder.run("local latency", recorder.program.write("latency.txt", f"{SECOND} {WITNESS} 2ms\n"))
    recorder.run("local delay", *sides, "2ms", "--jitter", "1ms")
    recorder.run("local loss", *sides, "1%")
    recorder.run("local rate", *sides, "100mbit")
    recorder.run("local slow-replication", *sides, "1s")
    recorder.run("local partition", *sides, "--one-way")
    recorder.run("local isolate", WITNESS)
    recorder.run("local skew", WITNESS, "+1s")
    recorder.run("local fail-calls", "--error", "ThrottlingException", "--operation", "Sign", "--times", 1)
    recorder.run("local eventual-consistency", "--requests", 1, "--operation", "Sign")
    recorder.run("local disk-slow", WITNESS, "1ms")
    recorder.query("local faults")
    recorder.run("local disk-hang", WITNESS)
    recorder.run("local heal")
    for verb in ("pause", "resume", "disk-full", "disk-free", "kill", "start"):
        recorder.run(f"local {verb}", WITNESS)


def replace_keys(recorder: Recorder, cluster: Cluster) -> None:
    recorder.run("domain-key rotate", "--in", SECOND)
    recorder.run("root-key rotate", "--in", SECOND)
    root_key = cluster.data_dir / SECOND / "root.key"
    recorder.run("root-key rotate", "--file", root_key, case="file")
    recorder.run("root-key retire", "--in", SECOND, "--file", root_key)
    recorder.run("region rekey", SECOND, "--confirm", SECOND)
    recorder.run("region rekey", SECOND, "--list", case="list")
    recorder.run("region recovery-key", "--output", "recovery.key")
    recorder.program.write("passphrase", "correct horse\n")
    shutil.copy(root_key, recorder.program.directory / "sealed.key")
    recorder.run("root-key seal", "--file", "sealed.key", "--new-passphrase-file", "passphrase")
    recorder.run("root-key unlock", "--in", SECOND, "--passphrase-file", "passphrase")
    recorder.run("cert operator", "guest", "--ca-dir", cluster.data_dir / "pki", "--output", "guest")
    recorder.run("cert revoke", "guest/guest.pem")


def addresses(cluster: Cluster, region: str, node: int) -> dict[str, str]:
    return tomllib.loads((cluster.data_dir / region / f"node-{node}" / "meridian.toml").read_text())["listen"]


def change_nodes(recorder: Recorder, cluster: Cluster) -> None:
    def wipe(node: int) -> None:
        cluster.kill(f"{HOME}/{node}")
        shutil.rmtree(cluster.data_dir / HOME / f"node-{node}" / "data", ignore_errors=True)
        cluster.start(f"{HOME}/{node}")

    recorder.run("node snapshot", "--in", HOME)
    # Node 1 would found a new Region on an empty disk, so node 3 is the one that leaves.
    recorder.run("node transfer-leader", 1 if cluster.region(HOME)["leader"] != 1 else 2, "--in", HOME)
    cluster.wait_ready(HOME)
    recorder.run("node remove", 3, "--in", HOME)
    wipe(3)
    listen = addresses(cluster, HOME, 3)
    recorder.run("node add", 3, "--cluster-address", listen["cluster"], "--api-address", listen["api"], "--in", HOME)
    recorder.run("node promote", 3, "--in", HOME)
    wipe(3)
    recorder.run("node replace", 3, "--in", HOME)


def change_regions(recorder: Recorder, cluster: Cluster, key: str) -> None:
    home = clients.gateway(cluster, HOME)
    recorder.run("local add-region", GUEST, "--nodes", 1)
    address = addresses(cluster, GUEST, 1)["cluster"]
    recorder.run("region link", GUEST, "--node", address, "--node", "127.0.0.1:1", "--in", HOME)
    recorder.run("region withdraw", "--in", HOME, case="nothing waits")
    guest = clients.gateway(cluster, GUEST)
    moved = [clients.multi_region_key(cluster, GUEST, HOME) for _ in range(2)]
    home.replicate_key(KeyId=key, ReplicaRegion=GUEST)
    clients.wait_state(guest, key)

    recorder.run("local stop", GUEST)
    wait_until(lambda: cluster.nodes(GUEST)[0]["state"] != "running", "the Region has stopped")
    home.rotate_key_on_demand(KeyId=key)
    recorder.query("rotation status", "--in", HOME, until=lambda output: GUEST in json.dumps(output))
    recorder.run("key promote", moved[0], "--in", HOME)
    recorder.run("region promote", GUEST, "--in", HOME)
    recorder.run("region prepare", GUEST, "--output", "renewed")
    renewal = ("--node", "127.0.0.1:1", "--output", "renewal.json", "--in", HOME, "--confirm", GUEST)
    recorder.run("region renew", "renewed", *renewal)
    recorder.run("region evict", GUEST, "--in", HOME, "--confirm", GUEST)
    recorder.run("region remove", GUEST, "--in", HOME, "--confirm", GUEST)
    recorder.run("local remove-region", GUEST)

    # A witness that never starts: the three others are a majority without it.
    invitation = ("--node", "127.0.0.1:1", "--output", "invitation.json", "--in", HOME)
    recorder.run("region prepare", "ca-west-1", "--witness", "--output", "invited")
    recorder.run("region invite", "invited", *invitation)


def stop(recorder: Recorder, cluster: Cluster) -> None:
    recorder.run("local clock advance", "1m")
    recorder.run("local down")
    recorder.run("local status", case="stopped", fails=True)
    config = cluster.data_dir / SECOND / "node-1" / "meridian.toml"
    shutil.rmtree(config.parent / "data", ignore_errors=True)
    other = shutil.copy(config, config.with_name("other.toml"))
    restore = ("one.backup", "--key", "backup.key", "--config", config, "--others", other)
    recorder.run("restore", *restore, case="unconfirmed", fails=True)
    recorder.run("restore", *restore, "--confirm", SECOND)
    recorder.run("local down", "--wipe", case="wipe with keys, unconfirmed", fails=True)
    recorder.run("local down", "--wipe", "--confirm", cluster.data_dir.name, case="wipe")
