"""An operator who omits optional flags, and whose commands are killed at each step until they end."""

import random
import re
import shutil
import subprocess

from harness import prediction
from harness.fallible_operator import FallibleOperator
from harness.kill_points import KillPoint
from harness.production import EAST, WEST, Node, Production, execute, install, outcome, until
from harness.revocations import REFUSALS, Revocations

PROCEDURES = (
    "grow",
    "shrink",
    "replace",
    "revive_learner",
    "add_region",
    "evict",
    "promote",
    "fail_back",
    "seal",
    "retire_root_key",
    "rekey",
    "renew",
    "revoke",
    "replace_authority",
    "move",
    "recover",
    "restore",
)
JOB = re.compile(
    r"node (add|promote|remove|replace)|region (promote|failback|invite|renew|link|remove|evict|readmit|rekey)"
    r"|root-key (seal|rotate|retire)|domain-key rotate|cert (renew|revoke)|kit replace|recover .*"
)
OPTIONAL = {
    "region promote": ["--kit"],
    "region failback": ["--kit"],
    "region invite": ["--in"],
    "region remove": ["--in", "--confirm"],
    "region evict": ["--confirm"],
    "region readmit": ["--confirm"],
    "region rekey": ["--confirm"],
    "kit replace": ["--confirm"],
}
# A job deletes this record as its last step. After that, the same command begins another job.
RECORD = {"node remove": r"\.removing-[^.]*$", "root-key retire": r"\.retiring$", "region rekey": r"progress\.json$"}
# A job that polls sends the same requests for seconds, so later kill points are further apart.
EVEN_ATTEMPTS = 20
EVEN_ATTEMPTS_AT_EVERY_STEP = 120


def value(command: list[str], flag: str) -> str:
    return command[command.index(flag) + 1]


class InterruptedOperator(FallibleOperator):
    def __init__(self, site: Production, draw: random.Random, every_step: bool = False) -> None:
        self.every_step = every_step
        self.revocations = Revocations(site)
        # Known from the commands alone, so that no status can mislead the client.
        self.expected_home = EAST
        # The Regions and nodes that the present job has taken out.
        self.gone: set[str | Node] = set()
        super().__init__(site, draw)

    def execute(self, command: list[str], environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
        name = " ".join(command[1:3])
        if not JOB.fullmatch(name):
            return execute(command, environment)
        if name.startswith("recover"):
            name = "recover"
        omitted = [flag for flag in OPTIONAL.get(name, []) if flag in command and self.draw.random() < 0.5]
        while True:
            dropped = {command.index(flag) + offset for flag in omitted for offset in (0, 1)}
            done = self.run_interrupted(name, [it for at, it in enumerate(command) if at not in dropped], environment)
            named = [flag for flag in omitted if flag != "--in" and flag in done.stderr]
            if done.returncode == 0 or not named:
                break
            self.judge.checked["named a flag"] += 1
            omitted = [flag for flag in omitted if flag not in named]
        if done.returncode == 0:
            self.judge.checked["succeeded without a flag"] += bool(omitted)
            self.note(name, command)
            if name != "recover":
                self.check_as_client()
        return done

    def run_interrupted(
        self, name: str, command: list[str], environment: dict[str, str]
    ) -> subprocess.CompletedProcess[str]:
        """Kills the command at a later request or file operation each time, until it ends by itself."""
        stride = 1 if self.every_step else self.draw.randrange(2, 9)
        even_attempts = EVEN_ATTEMPTS_AT_EVERY_STEP if self.every_step else EVEN_ATTEMPTS
        point, attempts = KillPoint(self.draw.randint(1, stride)), 0
        while True:
            done = point.run(command, 240, env=environment | {"KILL_POINTS_SEND": "1"}, stdin=subprocess.DEVNULL)
            if not point.killed:
                return done
            self.judge.checked[f"killed {name}"] += 1
            removed = [it.path for it in point.operations[:-1] if it.name == "remove"]
            if name in RECORD and any(re.search(RECORD[name], path) for path in removed):
                # The client and the judge check that it has done its work.
                return subprocess.CompletedProcess(command, 0, done.stdout, done.stderr)
            attempts += 1
            stride += (stride + 1) // 2 * (attempts > even_attempts)
            point = KillPoint(point.number + stride)

    def note(self, name: str, command: list[str]) -> None:
        match name:
            case "region promote" if value(command, "--lost") == self.expected_home:
                self.expected_home = value(command, "--to")
            case "region remove" | "region evict":
                self.gone.add(command[3])
            case "node remove":
                self.gone.update(it for it in self.site.of(value(command, "--in")) if str(it.number) == command[3])

    def check_as_client(self) -> None:
        site = self.site
        running = [it for it in site.of(*site.data_regions()) if it.process and it.process.poll() is None]
        nodes = [it for it in running if not {it, it.region} & self.gone]
        site.wait_ready(*nodes)
        # The harness calls a Region at its first node.
        everyone, site.nodes = site.nodes, nodes
        try:
            user = site.create_user(self.expected_home)
            self.revocations.revoke(self.expected_home, user, self.draw.choice(sorted(REFUSALS)))
            self.revocations.check(self.expected_home)
            for node in nodes:
                self.judge.check_api(node)
                for key in [it for it in self.shared if node.region in self.judge.members[it]]:
                    until("ok", site.kms(node).encrypt, KeyId=key, Plaintext=b"new")
        finally:
            site.nodes = everyone
        self.judge.checked["client"] += 1

    def check(self) -> None:
        self.gone.clear()
        prediction.wait_for_agreement(self.site)
        super().check()

    def revive_learner(self) -> None:
        site, region = self.site, min((EAST, WEST), key=lambda it: len(self.site.of(it)))
        node, add = site.start_new_node(region)
        site.run(*(word for word in add if word != "--promote"))
        node.kill()
        promote = ["node", "promote", node.number, "--in", region]
        assert "stays a learner" in execute(*site.command(*promote)).stderr
        self.check_as_client()
        site.start(node)
        site.run(*promote)

    def move(self) -> None:
        """Announces a wrong address first, which must cut nothing off."""
        site, region = self.site, self.region()
        site.run("region", "link", region, "--node", f"{next(site.hosts)}:9101")
        site.run("region", "link", region, *(word for it in site.of(region) for word in ("--node", it.address)))

    def recover(self) -> None:
        """The client checks last, when the changes that the plan has given up are repeated."""
        self.lose([self.region()])
        self.check_as_client()

    def lose_and_return(self, lost: str) -> None:
        site, other = self.site, WEST if lost == EAST else EAST
        site.kill(lost)
        site.run("region", "promote", "--lost", lost, "--to", other, "--kit", site.kit)
        for key in self.shared:
            until("ok", site.kms(other).enable_key_rotation, KeyId=key)
        site.start(*site.of(lost))

    def promote(self) -> None:
        self.lose_and_return(self.draw.choice([EAST, WEST]))

    def fail_back(self) -> None:
        site, home = self.site, self.expected_home
        keys = prediction.keys_led_by(site, home)
        self.lose_and_return(home)
        self.expected_home = home
        site.run("region", "failback", "--to", home, "--kit", site.kit)
        assert keys <= prediction.keys_led_by(site, home)
        assert outcome(site.client("iam", home).list_users) == "ok"

    def rekey(self) -> None:
        site, region, copies = self.site, self.region(), self.site.path("keys")
        files = [copies / "root.key", copies / "signing.key"]
        copies.mkdir(0o700)
        for file in files:
            shutil.copy(site.of(region)[0].directory / file.name, file)
        before = site.view(region)["root_keys"]
        command = ["region", "rekey", region, "--files", copies, "--confirm", region, *self.unseal]
        assert "Put root.key and signing.key" in site.fails(*command)
        for node in site.of(region):
            for file in files:
                install(file, node.directory)
        site.run(*command)
        self.judge.retired_root_keys.update(before)
