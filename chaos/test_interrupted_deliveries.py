"""A job that delivers secrets is killed at each step, alone or with a node, and then repeated."""

import contextlib
import itertools
import random
import subprocess
import time

import pytest

from harness import kill_points, settings
from harness.cluster import wait_until
from harness.deliveries import assert_decrypts, follow, key_lines, steal
from harness.key_stores import write_secret
from harness.production import EAST, Production, outcome
from harness.tokens import PIN, Tokens

JOBS = ["rekey", "passphrase", "shares", "token", "theft", "kit", "secret"]
# CI takes this many points of each job, by the seed.
SAMPLES = 2
# The number of files that the members store.
STEPS = {"rekey": 12, "passphrase": 6, "shares": 6, "token": 6, "theft": 22, "kit": 21, "secret": 3}


class Job:
    """One deployment, and a command that replaces its secrets."""

    def __init__(self, root, name, stack):
        root.mkdir()
        self.site, self.name = Production(root, {EAST: 3}), name
        site, self.output = self.site, self.site.path("output")
        seal = ["root-key", "seal"]
        words = {
            "rekey": ["region", "rekey", EAST, "--confirm", EAST],
            "passphrase": [*seal, "--new-passphrase-file", site.passphrase],
            "shares": [*seal, "--new-shares", "2/2", "--output", self.output],
            "token": [*seal, "--new-tokens", site.nodes[0].config],
            "theft": ["theft", "--node", 3, "--in", EAST, "--output", self.output, "--confirm", f"{EAST}/3"],
            "kit": ["kit", "replace", "--output", self.output, "--confirm", "retire"],
            "secret": ["secrets", "--replace", site.root_key[0], "--confirm", site.root_key[0]],
        }
        self.words = [*words[name], "--kit", site.kit]
        if name == "token":
            self.add_tokens(stack)
        stack.enter_context(site)
        self.user = site.create_user(EAST)[1]
        self.ciphertext, self.before = site.encrypt(EAST, site.create_key(EAST)), site.view(EAST)
        self.clear = key_lines(site.output)
        site.wait_for_backups()
        if name == "theft":
            steal(site, site.nodes[2])

    def add_tokens(self, stack):
        tokens = Tokens(self.site.root)
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("SOFTHSM2_CONF", str(tokens.configuration))
        write_secret(tokens.home / "pin", PIN)
        for label in ("first", "second"):
            tokens.add(label)
            entry = f'[[root_key.token]]\nmodule = "{tokens.module}"\nlabel = "{label}"\npin_file = "{tokens.home}/pin"'
            for node in self.site.nodes:
                node.config.write_text(f"{node.config.read_text()}\n{entry}\n")

    def run(self, point):
        command, environment = self.site.command(*self.words)
        return point.run(command, env=environment | {"KILL_POINTS_SEND": "1"}, stdin=subprocess.DEVNULL)

    def restart(self, *nodes):
        for node in nodes:
            node.kill()
        self.site.start(*nodes, wait=False)
        if shares := sorted(self.output.glob("*.share")):
            flags = [word for share in shares for word in ("--share", share)]
            unlock = ["root-key", "unlock", *flags[:4]]
            # A node that still has the clear key is ready without this, and may not listen yet.
            wait_until(lambda: self.site.run(*unlock, check=False).returncode == 0, "every node is unlocked")
        self.site.wait_ready(*nodes)
        for node in nodes:
            kms = self.site.kms(node, self.user)
            wait_until(lambda kms=kms: decrypts(kms, self.ciphertext), f"node {node.number} decrypts")

    def assert_finished(self):
        site = self.site
        if self.name in ("theft", "kit"):
            follow(site, self.output)
        if self.name == "secret":
            name, secret = site.root_key
            site.root_key = name, (site.operator / "credentials").read_text().split()[-1]
            assert site.root_key[1] != secret
        self.restart(*site.nodes)
        assert_decrypts(site, self.ciphertext, *site.nodes)
        after = site.view(EAST)
        if self.name not in ("kit", "secret"):
            assert len(after["root_keys"]) == 1 and after["root_keys"] != self.before["root_keys"]
        if self.name in ("passphrase", "shares", "token"):
            assert key_lines(site.root) == self.clear
            for node in site.nodes:
                (node.directory / "root.key").unlink()
        # A backup has failed if the leader was locked.
        wait_until(lambda: all("stolen secrets" in it for it in site.view(EAST)["alarms"]), "no other alarm")


def decrypts(kms, ciphertext):
    return outcome(kms.decrypt, CiphertextBlob=ciphertext) == "ok"


@pytest.mark.parametrize("name", JOBS)
def test_every_node_restarts_a_backup_recovers_and_a_repetition_finishes(binary, tmp_path, name):
    with contextlib.ExitStack() as stack:
        job = Job(tmp_path / "whole", name, stack)
        assert job.run(whole := kill_points.KillPoint(0)).returncode == 0
        job.assert_finished()
    # Most writes to a socket only ask for a status, so only some are points of their own.
    points = [number for number, it in enumerate(whole.operations, 1) if it.name == "rename" or number % 23 == 0]
    if not settings.FULL:
        # The last two writes of a theft's journal follow its report and its removal.
        journal = [number for number in points if whole.operations[number - 1].path.endswith(".theft")]
        points = sorted({*random.Random(settings.SEED).sample(points, SAMPLES), *journal[-2:]})
    for number in points:
        with contextlib.ExitStack() as stack:
            job = Job(tmp_path / str(number), name, stack)
            site, point = job.site, kill_points.KillPoint(number)
            job.run(point)
            print(point)
            job.restart(*(site.nodes if number % 2 else site.nodes[:1]))
            kits = [site.kit, *job.output.glob("recovery.kit")]
            rehearse = ["recover", site.backups, "--rehearse", "--kit", kits[-1]]
            site.run(*rehearse)
            if point.killed:
                repeated = site.run(*job.words, check=False)
                assert repeated.returncode == 0 or "has sealed the Region" in repeated.stderr, repeated.stderr
            job.assert_finished()


@pytest.mark.parametrize("name", JOBS)
def test_a_node_is_killed_at_each_of_its_new_files(binary, tmp_path, name):
    """The victim dies as soon as the members together have stored so many files."""
    cases = list(zip(range(STEPS[name] + 1), itertools.cycle((0, 1))))
    for count, victim in cases if settings.FULL else random.Random(settings.SEED).sample(cases, 1):
        with contextlib.ExitStack() as stack:
            job = Job(tmp_path / f"{count}-{victim}", name, stack)
            site = job.site
            command, environment = site.command(*job.words)
            with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as run:
                while run.poll() is None and len(list(site.output.glob("*/delivered/*/[!.]*"))) < count:
                    time.sleep(0.001)
                print(f"node {victim + 1} is killed after {count} files")
                job.restart(site.nodes[victim])
            site.run("recover", site.backups, "--rehearse", "--kit", [site.kit, *job.output.glob("recovery.kit")][-1])
            if run.returncode:
                site.run(*job.words)
            job.assert_finished()
