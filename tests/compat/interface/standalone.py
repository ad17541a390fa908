"""Observes the exit codes and JSON output of the commands that need no running cluster, or start their own."""

import json

from compat.interface import snapshot
from compat.interface.program import Program
from compat.interface.recorder import Recorder
from compat.stored import archive
from harness import emulator, planted
from harness.machines import Machines
from harness.seeded_account import SeededAccount

# Every kind of entry of a report comes up: a fault, a promotion, a checkpoint and a target.
DRILL = """
version = 1
name = "short"
description = "Loses a Region."
topology = { regions = ["us-east-1", "eu-west-1"], nodes = 1, witness = "eu-central-1" }
parts = { lost = 1, successor = 2 }
load = { rate = 10, keys = 1, led-by = "lost" }
targets = { rpo = 0 }
steps = [
  { hold = "1s" },
  { kill = "lost" },
  { wait-until = { condition = "noticed", in = "lost", within = "60s" } },
  { promote = { from = "lost", to = "successor", within = "60s" } },
  { rotate = { in = "successor", within = "60s" } },
  { check = "during the loss" },
  { start = "lost" },
  { wait-until = { condition = "serving", in = "lost", within = "90s" } },
  { wait-until = { condition = "agreement", within = "90s" } },
]
"""


def observe_offline(program: Program) -> snapshot.Surface:
    recorder = Recorder(program, "output-offline")
    recorder.run("version")
    recorder.run("version", "--crypto", case="crypto")
    recorder.run("--version", as_json=False)
    recorder.run("--help", as_json=False)
    recorder.run("completions", "bash", as_json=False)
    recorder.run("no-such-command", case="usage error", fails=True, as_json=False)
    recorder.run("local status", "--no-such-flag", case="usage error", fails=True)
    recorder.run("local status", case="no cluster", fails=True)
    recorder.run("server", "--config", "missing.toml", case="no configuration", fails=True, as_json=False)

    sites = ["--region", "us-east-1=127.0.0.1", "--witness", "eu-central-1=127.0.0.2"]
    recorder.run("init", *sites, "--backup-to", "/var/backups/meridian", "--output", "new")
    recorder.run("cert authority", "--output", "pki")
    signed = ("--ca-dir", "pki", "--output", "certificates")
    recorder.run("cert node", "us-east-1", 1, *signed)
    recorder.run("cert issuer", "us-east-1", *signed)
    recorder.run("cert operator", "admin", *signed)
    recorder.run("cert renew", "certificates/node-1.pem", "--ca-dir", "pki")
    recorder.run("cert status", "pki", "certificates")
    recorder.run("cert api-authority", "kms.example", "--output", "api-pki")
    recorder.run("cert api", "kms.example", "--ca-dir", "api-pki", "--output", "api")
    recorder.run("twin sample")
    recorder.run("region prepare", "us-east-1", "--output", "prepared")
    recorder.run("region prepare", "us-east-1", *signed[:2], "--output", "certified", "--nodes", 1, case="certificates")
    policy = program.run("twin", "policy").stdout
    if policy:
        recorder.document("twin policy", json.loads(policy))
    for drill in recorder.run("drill list")["drills"]:
        recorder.run(f"drill show {drill['name']}", as_json=False)
    archive.unpack(archive.path_of("843016f", "local"), program.directory / "old")
    recorder.run("migrate", "--data-dir", "old/deployment", "--to", "migrated")
    return {recorder.section: recorder.facts}


def observe_founding(program: Program) -> snapshot.Surface:
    """Runs `init`, `server` and `region found`, as a deployment script does."""
    recorder = Recorder(program, "output-founding")
    machines = Machines(program.directory / "deployment", "--region", "us-east-1=127.0.96.1")
    try:
        machines.start("us-east-1-node-1")
        recorder.run("region found", "--in", "us-east-1", "--operator", machines.output / "operator")
    finally:
        machines.end()
    return {recorder.section: recorder.facts}


def observe_drill(program: Program) -> snapshot.Surface:
    recorder = Recorder(program, "output-drill")
    recorder.run("drill run", program.write("short.toml", DRILL), "--seed", 1)
    for report in program.directory.glob("store/**/report.json"):
        recorder.document("report.json", json.loads(report.read_text()))
        recorder.facts |= {f"drill run writes {path.name}" for path in report.parent.iterdir() if path.is_file()}
    recorder.run("drill trend", "short")
    return {recorder.section: recorder.facts}


def observe_long(program: Program) -> snapshot.Surface:
    """The built-in drill, the benchmarks and the twin of an account."""
    recorder = Recorder(program, "output-long")
    small = ["--quick", "--nodes", 1, "--rate", 5]
    recorder.run("drill region-loss", *small, "--seed", 1, "--part", "successor=ap-southeast-2")
    recorder.run("bench", "--seconds", 0.1, "--connections", 1)
    recorder.run("bench operations", "--seconds", 0.1, "--only", "HMAC_256")
    recorder.run("bench restore", "--keys", 10, "--clients", 2)

    aws = emulator.Emulator(program.directory)
    try:
        aws.wait()
        account = SeededAccount(aws, 1)
        planted.plant(account, False)
        program.env = aws.env(account.id)
        recorder.run("twin read", "--regions", ",".join(account.regions), "--output", "account.twin")
        recorder.run("twin calls", "account.twin", account.write_trail(program.directory / "trail"))
        recorder.run("twin lose", account.lost, "account.twin", case="calls would fail", fails=True)
        recorder.run("twin up", "account.twin", "--data-dir", "twin", "--nodes", 1)
    finally:
        program.run("local", "down", "--data-dir", "twin")
        aws.close()
    return {recorder.section: recorder.facts}
