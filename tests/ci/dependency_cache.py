"""Keeps compiled dependencies outside the clone, so that a fresh clone compiles only this project.

An entry is a copy of the third-party part of a profile's directory. Each clone still has its own `target`, and cargo
still checks every unit, so an outdated entry costs time but cannot change a result.
"""

import contextlib
import hashlib
import os
import pathlib
import shutil
import subprocess
import tempfile
import time
import tomllib
from collections.abc import Iterator

LOCK_FILES = ("Cargo.lock", "examples/rust-envelope/Cargo.lock")
# These change the compiled code in ways that cargo does not notice.
COMPILER_FILES = ("tests/rustc",)
MAX_ENTRIES = 4
# Entries are filled from their predecessors, so units of replaced dependencies must expire.
MAX_UNIT_AGE_S = 90 * 24 * 3600


def default_directory() -> pathlib.Path:
    """Returns the directory that holds the entries of all clones."""
    cache_home = os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache"
    return pathlib.Path(cache_home) / "meridian" / "dependencies"


@contextlib.contextmanager
def in_use(root: pathlib.Path, profiles: set[str]) -> Iterator[None]:
    """Restores the profiles' dependencies, and saves them at the end."""
    for profile in profiles:
        with best_effort("restore"):
            if entry := DependencyCache(root, default_directory(), profile).restore():
                print(f"-- compiled dependencies come from {entry}", flush=True)
    yield
    for profile in profiles:
        with best_effort("save"):
            DependencyCache(root, default_directory(), profile).save()


@contextlib.contextmanager
def best_effort(action: str) -> Iterator[None]:
    """A cache that cannot be used only costs time."""
    try:
        yield
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"-- cannot {action} compiled dependencies: {error}", flush=True)


class DependencyCache:
    """The entry for one toolchain, one profile and one set of lock files."""

    def __init__(self, root: pathlib.Path, directory: pathlib.Path, profile: str = "debug") -> None:
        self.root = root
        self.directory = directory
        self.profile = root / "target" / profile
        version = subprocess.run(["rustc", "-vV"], cwd=root, capture_output=True, check=True).stdout
        self.toolchain = digest(version, profile.encode(), *((root / name).read_bytes() for name in COMPILER_FILES))
        self.entry = directory / f"{self.toolchain}-{digest(*((root / name).read_bytes() for name in LOCK_FILES))}"

    def restore(self) -> pathlib.Path | None:
        """Fills an unbuilt clone from this entry, or else from the newest one of the same toolchain."""
        candidates = sorted(self.directory.glob(f"{self.toolchain}-*"), key=modified_at)
        if (self.profile / "build").exists() or not candidates:
            return None
        source = self.entry if self.entry in candidates else candidates[-1]
        copy_units(source, self.profile, units_in(source))
        source.touch()
        return source

    def save(self) -> bool:
        """Replaces the entry if the clone has compiled units that it lacks. Returns whether it did."""
        units = self.third_party_units()
        if units <= units_in(self.entry):
            return False
        self.directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=self.directory) as temporary:
            new = pathlib.Path(temporary) / "new"
            copy_units(self.profile, new, units)
            if self.entry.exists():
                self.entry.rename(pathlib.Path(temporary) / "old")
            new.rename(self.entry)
        for outdated in sorted(self.directory.iterdir(), key=modified_at)[:-MAX_ENTRIES]:
            shutil.rmtree(outdated)
        return True

    def third_party_units(self) -> set[pathlib.Path]:
        """Returns the recently compiled units of packages from a registry."""
        locked = [tomllib.loads((self.root / name).read_text())["package"] for name in LOCK_FILES]
        packages = {package["name"] for lock in locked for package in lock if "source" in package}
        oldest = time.time() - MAX_UNIT_AGE_S
        return {
            unit
            for unit in units_in(self.profile)
            if unit.parent.name in packages and modified_at(self.profile / unit / "fingerprint") > oldest
        }


def units_in(profile: pathlib.Path) -> set[pathlib.Path]:
    """Returns `build/PACKAGE/HASH` of each unit that cargo has finished: it writes the JSON fingerprint last."""
    return {path.parents[1].relative_to(profile) for path in profile.glob("build/*/*/fingerprint/*.json")}


def copy_units(source: pathlib.Path, destination: pathlib.Path, units: set[pathlib.Path]) -> None:
    """Copies these units with their modification times, which cargo compares."""
    for unit in units:
        # The fingerprint comes last: cargo trusts a unit only when it has one, so an interrupted copy is harmless.
        for part in sorted((source / unit).iterdir(), key=lambda part: part.name == "fingerprint"):
            if part.is_dir():
                shutil.copytree(part, destination / unit / part.name, symlinks=True, dirs_exist_ok=True)


def digest(*parts: bytes) -> str:
    return hashlib.sha256(b"\0".join(parts)).hexdigest()[:16]


def modified_at(path: pathlib.Path) -> float:
    return path.stat().st_mtime
