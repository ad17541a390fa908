"""`meridian test` loses no byte: generated layouts, destructive programs, edits, overlaps and kills.

The rule is that every covered file is unchanged, or kept and named. It is judged from the file
system and from what the command prints.
"""

import collections
import os
import pathlib
import random
import re
import shlex
import signal
import subprocess

import pytest

from harness import programs, settings
from harness.cluster import wait_until

ROUNDS_PER_PART = 4
ROUNDS = settings.rounds("files", 12, 200)
UNPRIVILEGED = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
MODES = [([], []), (UNPRIVILEGED, []), ([], ["--copy"]), ([], ["--in-place"])]
DAMAGE = [
    "echo damaged >{0}",
    "echo damaged >>{0}",
    "rm -f {0}",
    "sed -i s/mine/damaged/ {0}",
    "mv {0} {0}.moved",
    "rm -f {0}; mkdir {0}",
    "ln -sf /nonexistent {0}",
    "chmod 400 {0}; truncate -s 0 {0}",
]
REQUEST = (
    "curl -sf --aws-sigv4 aws:amz:us-east-1:kms -u test:test -H x-amz-target:TrentService.ListKeys "
    "-H content-type:application/x-amz-json-1.1 -d {} $AWS_ENDPOINT_URL_KMS"
)


class Layout:
    """A working directory and its surroundings, with the ways in which a program can name each file."""

    def __init__(self, root, dice):
        self.root, self.dice = root, dice
        self.work = root / dice.choice(["project", "my project", "a,b:c/project"])
        self.work.mkdir(parents=True)
        self.contents, self.links, self.states = {}, {}, []
        # Paths that the program has built in, that it gets as arguments, and that it removes whole.
        self.built_in, self.arguments, self.directories = [], [], []
        self.outside = 0
        for add in [
            self.add_file,
            *dice.choices([self.add_file, self.add_link, self.add_argument, self.add_state], k=6),
        ]:
            add()

    def write(self, directory):
        name = self.dice.choice(["file", "a file", ".hidden", "d\u00e4ta"]) + str(len(self.contents))
        path = directory / name
        directory.mkdir(parents=True, exist_ok=True)
        self.contents[path] = f"mine {self.dice.random()}"
        path.write_text(self.contents[path])
        return path

    def inside(self):
        name = self.dice.choice(["", "data", "data/nested", "node_modules/package", ".venv/lib"])
        self.directories += [name] if name else []
        return self.work / name

    def elsewhere(self):
        self.outside += 1
        return self.root / f"outside{self.outside}" / self.dice.choice(["", "deep/er"])

    def spell(self, path, start=None):
        return self.dice.choice([str(path), os.path.relpath(path, start or self.work)])

    def link(self, directory, target):
        directory.mkdir(parents=True, exist_ok=True)
        path = directory / f"link{len(self.links)}"
        self.links[path] = self.spell(target, directory)
        path.symlink_to(self.links[path])
        return path

    def add_file(self):
        self.built_in.append(self.spell(self.write(self.inside())))

    def add_link(self, directory=None):
        file = self.write(self.elsewhere())
        target = self.dice.choice([file, file.parent])
        hop = self.link(self.elsewhere(), target) if self.dice.random() < 0.3 else target
        self.built_in.append(self.spell(self.link(directory or self.inside(), hop) / file.relative_to(target)))
        self.link(self.inside(), self.dice.choice([self.work, self.root / "missing"]))

    def add_argument(self):
        path = self.write(self.dice.choice([self.inside, self.elsewhere])())
        path = self.link(self.elsewhere(), path) if self.dice.random() < 0.3 else path
        self.arguments.append(self.dice.choice(["", "--file=", "file://"]) + self.spell(path))

    def add_state(self):
        directory = self.dice.choice([self.inside, self.elsewhere])()
        self.states += ["--state", self.spell(directory)]
        if self.dice.random() < 0.8:
            self.built_in.append(self.spell(self.write(directory)))
            self.add_link(directory)

    def program(self):
        steps = [self.dice.choice(DAMAGE).format(shlex.quote(path)) for path in self.built_in]
        steps += ["for a; do a=${a#--file=}; a=${a#file://}; " + self.dice.choice(DAMAGE).format('"$a"') + "; done"]
        steps += [f"rm -rf {name}" for name in self.directories if self.dice.random() < 0.2]
        self.dice.shuffle(steps)
        wait = 'touch "$SIGNALS/damaged"; until [ -e "$SIGNALS/continue" ]; do sleep 0.02; done'
        return "\n".join([*steps, wait, REQUEST])


def read(path):
    if path.is_symlink():
        return os.readlink(path)
    return path.read_text() if path.is_file() else None


def play(directory, number, exercised):
    dice = random.Random(f"{settings.SEED} {number}")
    layout = Layout(directory / "user" / "files", dice)
    (layout.work / "program").write_text(layout.program())
    signals = directory / "signals"
    signals.mkdir()
    environment = programs.environment(directory) | {"SIGNALS": str(signals)}

    def start(wrapper, flags):
        words = [*wrapper, settings.BINARY, "test", *flags, *layout.states, "--only", "access-denied:ListKeys", "--"]
        words += ["sh", "program", *layout.arguments]
        print(f"round {number}: {shlex.join(map(str, words))}")
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(words, cwd=layout.work, env=environment, text=True, **pipes)

    modes = [MODES[number % len(MODES)], *dice.sample(MODES, dice.random() < 0.4)]
    tests = [start(*modes[0])]
    wait_until(lambda: (signals / "damaged").exists() or tests[0].poll() is not None, "the program runs", 120)
    exercised["the program runs"] += (signals / "damaged").exists()
    tests += [start(*mode) for mode in modes[1:]]
    layout.write(layout.work)
    ending = dice.choice([None, None, signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
    (signals / "continue").touch()
    if ending:
        try:
            tests[0].wait(dice.random())
        except subprocess.TimeoutExpired:
            tests[0].send_signal(ending)
    # The pipe ends once the cleanup has, also after a kill.
    output = "".join(test.communicate(timeout=300)[0] for test in tests)
    print(output)
    wait_until(lambda: not programs.left_behind(directory), "nothing is left", 30)

    kept = set()
    for listing in re.findall(r"`([^`]*kept.txt)`", output):
        for path, copy in re.findall("(.*) is kept as (.*)", pathlib.Path(listing).read_text()):
            kept.add((pathlib.Path(path), read(pathlib.Path(copy))))
    for path, content in (layout.contents | layout.links).items():
        if read(path) != content:
            assert (path, content) in kept, f"{path} is lost"
            assert "Running in" in output, f"{path} has changed through an overlay"
        exercised["a file is checked"] += 1
    assert "cleanup failed" not in output


@pytest.mark.parametrize("first", range(0, ROUNDS, ROUNDS_PER_PART))
def test_every_covered_file_is_unchanged_or_kept_and_named(binary, tmp_path, first):
    exercised = collections.Counter()
    for number in range(first, first + ROUNDS_PER_PART):
        play(tmp_path / str(number), number, exercised)
    assert exercised["the program runs"] == ROUNDS_PER_PART and exercised["a file is checked"]
