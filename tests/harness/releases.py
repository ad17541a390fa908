"""The binaries of earlier releases, built from git history and cached outside the clone."""

import fcntl
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

from harness import settings

# The full commit of each release by its short name, oldest first.
COMMITS = {
    "843016f": "843016f2ab5506d5209754a8030bdef68f8e1841",
    "bde43bdd": "bde43bdd54b411fdb991d862b0c2bcc9ef179349",
    "35d5bb8f": "35d5bb8f689d6336ecbe1ae409bc63cbaf6ca9b6",
    "01c2dc39": "01c2dc3908746388d8eb20b33a8c5eb16d27dd71",
    "33660dee": "33660dee7e7b6f60d0840b7dae372ab5055169bc",
    "1b2fee98": "1b2fee984936eab330900b65be52646762871ae0",
    "57ab45ca": "57ab45ca27770e49281aba641ee62b728cdaeef3",
}
LATEST = list(COMMITS)[-1]

# `tests/run` sets these for the current source tree. A release is built with its own settings.
BUILD_VARIABLES = ("RUSTC_WRAPPER", "RUSTC_WORKSPACE_WRAPPER", "RUSTFLAGS", "RUSTUP_TOOLCHAIN", "CARGO_TARGET_DIR")


class BuildError(Exception):
    """A release could not be built."""


def since(first: str) -> list[str]:
    """Returns `first` and every later release."""
    names = list(COMMITS)
    return names[names.index(first) :]


def binary(release: str) -> pathlib.Path:
    """Returns the path of the binary of `release`, and builds it first if it is not in the cache."""
    cache = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
    path = cache / "meridian" / "releases" / release / "meridian"
    path.parent.mkdir(parents=True, exist_ok=True)
    with (path.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not path.exists():
            _build(release, path)
    return path


def _build(release: str, path: pathlib.Path) -> None:
    commit = COMMITS[release]
    source = subprocess.run(["git", "archive", commit], cwd=settings.ROOT, capture_output=True, check=False)
    if source.returncode != 0:
        raise BuildError(
            f"cannot read release {release} from git history: {source.stderr.decode().strip()}. "
            f"Run `git fetch --unshallow` in a shallow clone, or copy a binary of that release to {path}"
        )
    print(f"building release {release} into {path}; this takes several minutes", file=sys.stderr, flush=True)
    environment = {name: value for name, value in os.environ.items() if name not in BUILD_VARIABLES}
    environment |= {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false"}
    with tempfile.TemporaryDirectory(prefix=f"meridian-{release}-") as tree:
        subprocess.run(["tar", "-x", "-C", tree], input=source.stdout, check=True)
        command = ["cargo", "build", "--locked", "--package", "meridian", "--bin", "meridian"]
        if subprocess.run(command, cwd=tree, env=environment, check=False).returncode != 0:
            raise BuildError(f"cannot build release {release}: `{' '.join(command)}` failed; see its output")
        # An interrupted copy must not be taken for the binary.
        partial = path.with_suffix(".partial")
        shutil.copy(pathlib.Path(tree, "target", "debug", "meridian"), partial)
        partial.rename(path)


def adapt_configuration(path: pathlib.Path, program: pathlib.Path) -> None:
    """Removes the line from this build's `init` that an earlier release would refuse."""
    if pathlib.Path(program).parent.name in COMMITS and (text := path.read_text()).count("no_backups = true\n"):
        path.write_text(text.replace("no_backups = true\n", ""))
