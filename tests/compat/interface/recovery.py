"""Observes the commands that use the recovery kit, on a production Region of one node."""

import shutil

from compat.interface import snapshot
from compat.interface.program import Program
from compat.interface.recorder import Recorder
from harness.production import EAST, Production, install


def observe(program: Program) -> snapshot.Surface:
    recorder = Recorder(program, "output-recovery")
    # The nodes of a rehearsal are in the temporary directory, which is on tmpfs on many systems.
    program.env["MERIDIAN_ALLOW_VOLATILE_DATA_DIR"] = "1"
    with Production(program.directory, {EAST: 1}) as site:
        use_kit(recorder, site)
        recover(recorder, site)
        replace_kit(recorder, site)
    return {recorder.section: recorder.facts}


def use_kit(recorder: Recorder, site: Production) -> None:
    kit, operator = ("--kit", site.kit), ("--operator", site.operator)
    key = site.create_key(EAST)
    recorder.run("kit create", "--from", site.output, "--output", "created.kit")
    recorder.run("kit unpack", *kit, "--output", "unpacked")
    recorder.run("kit operator", *kit, "--output", "new-operator")
    recorder.run("kit register", *kit, *operator)
    recorder.run("key rescue", key, "--confirm", key, *kit, *operator)
    like = ("--like", site.nodes[0].directory, "--host", next(site.hosts))
    recorder.run("node prepare", 2, *like, "--output", "prepared", *kit, *operator)
    site.wait_for_backups()
    recorder.query("kit check", *operator)
    recorder.query("secrets", *operator)
    recorder.query("status", "--if-lost", *operator, case="if lost", fails=True)


def recover(recorder: Recorder, site: Production) -> None:
    site.kill(EAST)
    shutil.rmtree(site.nodes[0].directory)
    sources, output = (site.backups, "--kit", site.kit), site.path("recovered")
    recorder.run("recover", *sources, "--rehearse", case="rehearsal")

    def step(case: str, *flags: object, fails: bool = False) -> dict:
        result = recorder.run("recover", *sources, "--lost", EAST, "--output", output, *flags, case=case, fails=fails)
        recorder.facts.add(f"recover ({case}) has the status {result['status']}")
        return result

    plan = step("unconfirmed", fails=True)["plan"]
    step("no wait", "--confirm", plan["id"], "--no-wait")
    step("nodes not started", "--timeout", "1s", fails=True)
    site.adopt(output)
    step("nodes started", "--timeout", "90s")
    # Only now may the audit log have a gap.
    recorder.query("status", "--if-lost", "--operator", site.operator, case="if lost", fails=True)


def replace_kit(recorder: Recorder, site: Production) -> None:
    output, [node] = site.path("replacement"), site.nodes
    flags = ("--kit", site.kit, "--output", output, "--operator", site.operator)
    recorder.run("kit replace", *flags, case="first run", fails=True)
    for file in (output / node.directory.name).iterdir():
        install(file, node.directory)
    recorder.run("kit replace", *flags, "--confirm", "retire")
