"""A throwaway Debian system under systemd-nspawn, with systemd, Docker and Podman.

It has its own network with no route out, its own cgroup, and a read-only view of the kernel's
other settings. What it writes goes to an overlay, so the cached root file system stays as it is.
"""

import contextlib
import fcntl
import hashlib
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator

import pytest

from harness import daemons, debian, settings
from harness.cluster import wait_until

CACHE = settings.ROOT / "target" / "debian"
SUITE = "trixie"
PACKAGES = (
    "systemd systemd-sysv dbus iproute2 curl ca-certificates sudo "
    "docker.io docker-cli docker-compose iptables podman busybox-static"
)
ENVIRONMENT = {
    "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "DEBIAN_FRONTEND": "noninteractive",
    "AWS_EC2_METADATA_DISABLED": "true",
}
NAMESPACES = ["unshare", "--cgroup", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
# The engines' storage is bound, because an overlay cannot be the upper layer of another.
BOOT = """
mkdir upper work root docker containers
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay root
mount -t tmpfs none /sys/fs/cgroup
mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs none /run
# Docker then starts on its first use, and nothing starts on a schedule.
rm -r root/etc/systemd/system/multi-user.target.wants root/etc/systemd/system/timers.target.wants
echo localhost >root/etc/hostname
# Podman's default limits need cgroup controllers and privileges that a nested system may lack.
cat >root/etc/containers/containers.conf <<END
[containers]
pids_limit = 0
default_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]
END
exec systemd-nspawn --directory=root --boot --register=no --keep-unit --private-network \
  --resolv-conf=off --link-journal=no --console=read-only --system-call-filter='@keyring bpf' \
  --bind="$PWD/docker:/var/lib/docker" --bind="$PWD/containers:/var/lib/containers" "$@"
"""


class SystemdHost:
    def __init__(self, init_pid: int) -> None:
        self.init_pid = init_pid

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs a bash script as root, in /root, up to its first failing command."""
        enter = ["nsenter", f"--target={self.init_pid}", "--all", "--root", "--wd"]
        command = [*enter, "bash", "-euo", "pipefail", "-c", f"cd\n{script}"]
        return subprocess.run(command, env=ENVIRONMENT, input="", capture_output=True, text=True, timeout=280)

    def run(self, script: str) -> str:
        """Returns the output of a script that must succeed."""
        result = self.attempt(script)
        assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).returncode == 0

    def wait_for(self, script: str, timeout_s: float = 120) -> None:
        wait_until(lambda: self.succeeds(script), script, timeout_s, every_s=0.5)


def root_file_system() -> pathlib.Path:
    """Returns the cached system, and installs it first if need be. Skips where it cannot boot."""
    if os.geteuid() or subprocess.run([*NAMESPACES, "true"], capture_output=True).returncode:
        pytest.skip("booting systemd in a container needs root, with the right to create namespaces")
    _own_cgroup()
    debian.program("systemd-nspawn", "systemd-container")
    root = CACHE / f"{SUITE}-{hashlib.sha256(PACKAGES.encode()).hexdigest()[:8]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            _install(root)
    return root


@contextlib.contextmanager
def booted(root: pathlib.Path, shared: dict[str, pathlib.Path]) -> Iterator[SystemdHost]:
    """Boots a copy of `root`, which sees each directory of `shared` read-only at the given path."""
    binds = [f"--bind-ro={source}:{target}" for target, source in shared.items()]
    # Not in the temporary directory: a node refuses to keep its data on tmpfs.
    with tempfile.TemporaryDirectory(dir=CACHE) as home, _child_cgroup() as cgroup:
        log = pathlib.Path(home, "console.log")
        log.with_name("lower").symlink_to(root)
        join = ["sh", "-ec", 'echo $$ > "$0"; exec "$@"', cgroup / "cgroup.procs"]
        with daemons.running(log, *join, *NAMESPACES, "sh", "-ec", BOOT, "boot", *binds) as container:
            wait_until(lambda: container.poll() is not None or _init_pid(cgroup), "systemd starts", 120)
            assert (pid := _init_pid(cgroup)), log.read_text()
            host = SystemdHost(pid)
            host.wait_for("systemctl is-active multi-user.target")
            try:
                yield host
            finally:
                # pytest shows this if the test has failed.
                print(host.attempt("journalctl --lines=60").stdout)
                os.kill(pid, signal.SIGKILL)
                container.wait(60)


def _install(root: pathlib.Path) -> None:
    debootstrap = debian.program("debootstrap", "debootstrap", "debian-archive-keyring")
    partial = root.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    # In a mount namespace, so that an interruption leaves nothing mounted.
    subprocess.run(["unshare", "--mount", debootstrap, "--variant=minbase", SUITE, partial], check=True)
    install = ["apt-get", "install", "-y", "--no-install-recommends", "-oDpkg::Options::=--force-unsafe-io"]
    subprocess.run(["chroot", partial, *install, *PACKAGES.split()], env=os.environ | ENVIRONMENT, check=True)
    # Without package lists, apt starts faster and cannot try to download anything.
    subprocess.run(["chroot", partial, "apt-get", "distclean"], check=True)
    partial.rename(root)


def _own_cgroup() -> pathlib.Path:
    mounts = subprocess.run(["findmnt", "-nlt", "cgroup2", "-o", "TARGET"], capture_output=True, text=True).stdout
    path = pathlib.Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    if not mounts or not os.access(cgroup := pathlib.Path(mounts.splitlines()[0], path), os.W_OK):
        pytest.skip("booting systemd in a container needs a writable cgroup2 file system")
    return cgroup


@contextlib.contextmanager
def _child_cgroup() -> Iterator[pathlib.Path]:
    cgroup = pathlib.Path(tempfile.mkdtemp(prefix="meridian-test-", dir=_own_cgroup()))
    cgroup.chmod(0o755)
    try:
        yield cgroup
    finally:
        wait_until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), "the container has ended", 60)
        for directory, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(directory)


def _init_pid(cgroup: pathlib.Path) -> int | None:
    # systemd's generators share its cgroup, and come and go.
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for pid in (cgroup / "payload/init.scope/cgroup.procs").read_text().split():
            status = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
            if any(line.startswith("NSpid:") and line.endswith("\t1") for line in status):
                return int(pid)
    return None
