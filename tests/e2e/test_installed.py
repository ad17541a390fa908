"""The wheel, the Debian package under systemd, and the image under Docker and Podman, with the manual's commands.

MERIDIAN_PACKAGES names an output directory of `deploy/package` to test instead of the debug build.
"""

import base64
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys

import pytest
import yaml

from harness import javascript, releases, settings, systemd_host
from harness.cluster import wait_until
from manual import pages

pytestmark = pytest.mark.full

NODE = "us-east-1-node-1"
INIT = "meridian init --output . --region us-east-1=127.0.0.1 --no-backups"
IS_READY = "curl -f http://127.0.0.1:8102/ready"
PLAINTEXT = base64.b64encode(b"kept").decode()
ENABLE, MOVE_DATA, DOCKER_RUN = (block.text for block in pages.blocks("docs/operate/server.md#Run as a service"))
EXAMPLE = settings.ROOT / "examples/control-api"


def package(tree, binary, output):
    subprocess.run([tree / "deploy/package", "--binary", binary, "--level=1", "--output", output], check=True)
    return output


@pytest.fixture(scope="module")
def system():
    return systemd_host.root_file_system()


@pytest.fixture(scope="module")
def packages(system, binary, tmp_path_factory):
    if given := os.environ.get("MERIDIAN_PACKAGES"):
        return pathlib.Path(given).resolve()
    return package(settings.ROOT, binary, tmp_path_factory.mktemp("dist"))


@pytest.fixture
def host(system, packages, tmp_path):
    with systemd_host.booted(system, {"/packages": packages, "/shared": tmp_path}) as host:
        yield host


def install(host, directory="/packages"):
    return host.run(f"apt-get install -y --allow-downgrades {directory}/meridian_*.deb")


def unit(host, name):
    return host.run(f"systemctl show meridian --value --property={name}")


def kms(host, operation, **request):
    credentials = dict(re.findall(r"(\w+) *= *(\S+)", host.run("cat operator/credentials")))
    command = ["curl", "-sS", "--fail-with-body", "--cacert", "operator/api-ca.pem", "https://127.0.0.1:8101"]
    command += ["--user", "{aws_access_key_id}:{aws_secret_access_key}".format(**credentials)]
    command += ["--aws-sigv4", "aws:amz:us-east-1:kms", "-H", f"X-Amz-Target: TrentService.{operation}"]
    command += ["-H", "Content-Type: application/x-amz-json-1.1", "-d", json.dumps(request)]
    return json.loads(host.run(shlex.join(command)))


def found_and_encrypt(host):
    host.run("meridian region found --operator operator")
    host.wait_for(IS_READY)
    key = kms(host, "CreateKey")["KeyMetadata"]["KeyId"]
    return kms(host, "Encrypt", KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]


def deploy(host, directory="/packages"):
    """Runs a Region of one node under systemd, and returns a ciphertext."""
    install(host, directory)
    host.run(f"{INIT}\n{ENABLE}")
    return found_and_encrypt(host)


def assert_decrypts(host, ciphertext):
    host.wait_for(IS_READY)
    assert kms(host, "Decrypt", CiphertextBlob=ciphertext)["Plaintext"] == PLAINTEXT


def test_start_waits_for_the_ports_but_not_for_a_quorum(host):
    install(host)
    assert (unit(host, "ActiveState"), unit(host, "UnitFileState")) == ("inactive", "disabled")
    host.run(f"{INIT},127.0.0.2,127.0.0.3\n{ENABLE}: </dev/tcp/127.0.0.1/8101")
    assert not host.succeeds(IS_READY)
    host.run("systemctl stop meridian")
    assert unit(host, "Result") == "success"


def test_a_bad_configuration_fails_the_start_and_is_not_retried_for_ever(host):
    install(host)
    host.run(f"{INIT}\nsed -i '1i misspelt = true' {NODE}/meridian.toml")
    assert "Job for meridian.service failed" in host.attempt(ENABLE).stderr
    host.wait_for("journalctl -u meridian --grep 'repeated too quickly'")
    assert unit(host, "ActiveState") == "failed" and "misspelt" in host.run("journalctl -u meridian")
    host.run("sed -i 1d /etc/meridian/meridian.toml; systemctl reset-failed meridian; systemctl start meridian")
    assert_decrypts(host, found_and_encrypt(host))


def test_reload_changes_the_log_level_without_procps(host):
    deploy(host)
    pid, has_debug_lines = unit(host, "MainPID"), "journalctl -u meridian --grep DEBUG"
    assert not host.succeeds("test -e /bin/kill") and not host.succeeds(has_debug_lines)
    host.run("""sed -i '1i log = "debug"' /etc/meridian/meridian.toml; systemctl reload meridian""")
    wait_until(lambda: kms(host, "CreateKey") and host.succeeds(has_debug_lines), "the node logs more")
    assert unit(host, "MainPID") == pid


def test_systemd_restarts_a_crashed_node(host):
    ciphertext = deploy(host)
    host.run(f"kill -KILL {unit(host, 'MainPID')}")
    wait_until(lambda: unit(host, "NRestarts") == "1", "the node restarts", every_s=1)
    assert_decrypts(host, ciphertext)


@pytest.mark.parametrize("release", [releases.LATEST])
def test_the_previous_package_is_upgraded_and_rolled_back_when_the_operator_restarts(host, tmp_path, release):
    sources = subprocess.check_output(["git", "archive", releases.COMMITS[release]], cwd=settings.ROOT)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=sources, check=True)
    package(tmp_path, releases.binary(release), tmp_path / "dist")
    ciphertext = deploy(host, "/shared/dist")
    for directory in ("/packages", "/shared/dist", "/packages"):
        pid, version = unit(host, "MainPID"), host.run("meridian version")
        printed = install(host, directory)
        assert "systemctl restart meridian" in printed or directory != "/packages"
        assert (unit(host, "MainPID"), unit(host, "UnitFileState")) == (pid, "enabled")
        assert_decrypts(host, ciphertext)
        host.run("systemctl restart meridian")
        assert_decrypts(host, ciphertext)
        # Only now: with Type=simple, `restart` returns before systemd has executed the program.
        assert host.run(f"/proc/{unit(host, 'MainPID')}/exe version") != version


@pytest.fixture
def lost_ciphertext(system, packages, host, tmp_path):
    """Comes from a lost machine. `host` has the package, a backup and the output of `init`."""
    with systemd_host.booted(system, {"/packages": packages}) as lost:
        ciphertext = deploy(lost)
        lost.run("mkdir backups; meridian backup create --output backups --operator operator")
        (tmp_path / "saved").write_text(lost.run(f"tar c backups authority operator {NODE} | base64"))
    host.run("base64 -d /shared/saved | tar x")
    install(host)
    return ciphertext


def test_a_restore_on_a_new_machine_writes_to_the_state_directory(host, lost_ciphertext):
    copy_configuration, start = ENABLE.splitlines()
    host.run(f"{copy_configuration}; cp -r backups authority/backup.key /srv; chown -R meridian /srv")
    flags = "--key backup.key --config /etc/meridian/meridian.toml --confirm us-east-1"
    restore = f"cd /srv; sudo -u meridian meridian restore backups {flags}"
    set_new_incarnation = re.search(r"sed -i .*", host.attempt(restore).stderr)[0]
    host.run(f"{set_new_incarnation}\n{restore}")
    host.run("test ! -e /etc/meridian/data; test -e /var/lib/meridian/data/node.json")
    host.run(start)
    assert_decrypts(host, lost_ciphertext)


@pytest.mark.parametrize("manager", ["systemd", "docker"])
def test_a_region_is_recovered_from_the_kit_on_a_new_machine(host, lost_ciphertext, manager):
    host.run(f"rm -r {NODE}")
    recover = "meridian recover backups --kit authority/recovery.kit --lost us-east-1 --output recovered --json"
    recover += f" --confirm {json.loads(host.attempt(recover).stdout)['plan']['id']}"
    host.run(f"{recover} --no-wait; cp -a recovered/{NODE} .")
    if manager == "systemd":
        host.run(MOVE_DATA + ENABLE)
    else:
        load_image(host)
        host.run(DOCKER_RUN.replace("meridian:ro", "meridian"))
    assert json.loads(host.run(recover))["status"] == "verified"
    assert_decrypts(host, lost_ciphertext)


def test_removal_stops_the_node_and_keeps_its_keys(host):
    ciphertext = deploy(host)
    for verb, state in (("remove", "enabled"), ("purge", "disabled")):
        pid = unit(host, "MainPID")
        printed = host.run(f"apt-get {verb} -y meridian")
        host.run(f"test ! -e /proc/{pid}")
        assert unit(host, "LoadState") == "not-found"
        install(host)
        assert unit(host, "UnitFileState") == state
        host.run("systemctl start meridian")
        assert_decrypts(host, ciphertext)
    assert "kept /etc/meridian" in printed and "kept /var/lib/meridian" in printed


def test_purging_an_unused_package_leaves_no_files(host):
    install(host)
    host.run("apt-get purge -y meridian")
    assert host.run("find /etc /usr /var/lib -name '*meridian*'") == ""


def load_image(host, engine="docker"):
    return re.search(r"Loaded image: (\S+)", host.run(f"{engine} load -i /packages/*-image.tar"))[1]


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_the_container_restarts_after_a_crash_and_has_time_to_stop(host, engine):
    def inspect():
        return json.loads(host.run(f"{engine} container inspect {container}"))[0]

    install(host)
    load_image(host, engine)
    container = host.run(f"{INIT} >&2\n{DOCKER_RUN.replace('docker', engine)}")
    ciphertext = found_and_encrypt(host)
    host.run(f"kill -KILL {inspect()['State']['Pid']}")
    wait_until(lambda: inspect()["RestartCount"] == 1, "the container restarts", every_s=1)
    assert_decrypts(host, ciphertext)

    assert inspect()["Config"]["StopTimeout"] > 13
    host.run(f"{engine} stop {container}")
    assert inspect()["State"]["ExitCode"] == 0
    host.run(f"{engine} rm --volumes {container}\n{DOCKER_RUN.replace('docker', engine)}")
    assert_decrypts(host, ciphertext)


def import_node_image(host, shared, name):
    """Nothing can be pulled, so this machine's Node.js stands in for the image, with the SDK installed."""
    if why := javascript.missing():
        pytest.skip(why)
    root = javascript.install(shared / "node")
    node = subprocess.check_output(["node", "-p", "process.execPath"], text=True).strip()
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", node], text=True))
    subprocess.run(["cp", "--parents", *libraries, root], check=True)
    (root / "bin").mkdir()
    shutil.copy(node, root / "bin/node")
    (root / "bin/sh").symlink_to("../busybox")
    (root / "bin/npm").write_text("#!/bin/sh\n")
    (root / "bin/npm").chmod(0o755)
    host.run(f"tar c -C /shared/node . -C /usr/bin busybox | docker import - {name}")


def test_the_compose_example_passes_again_after_a_kill(host, tmp_path):
    shutil.copytree(EXAMPLE, tmp_path / EXAMPLE.name)
    services = yaml.safe_load((EXAMPLE / "compose.yaml").read_text())["services"]
    import_node_image(host, tmp_path, services["tests"]["image"])
    # Compose builds the image only if there is none of this name.
    host.run(f"docker tag {load_image(host)} {EXAMPLE.name}-kms")
    compose = f"cd /shared/{EXAMPLE.name}; MERIDIAN_CONTROL_TOKEN=0123456789abcdef docker compose"
    for _ in range(2):
        assert "pass 1" in host.run(f"{compose} run --rm tests")
        host.run(f"{compose} kill kms")


def test_the_build_context_has_every_source_file_and_no_secret(host, tmp_path):
    tracked = subprocess.check_output(["git", "ls-files"], cwd=settings.ROOT, text=True).splitlines()
    for name in tracked:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    shutil.copy(settings.ROOT / ".dockerignore", tmp_path)
    install(host)
    host.run(f"cp -r /shared tree; cd tree; for d in deployment deploy/other; do mkdir $d; (cd $d; {INIT}); done")
    host.run(r"printf 'FROM scratch\nCOPY . /src' | docker build -t context -f - tree")
    host.run("docker export $(docker create context unused) | tar x src")
    copied = set(host.run(r"find src -type f -printf '%P\n'").splitlines())
    public = {name for name in copied if re.fullmatch(r"deploy/other/.*\.(pem|pub|json)", name)}
    assert copied - public == set(tracked)


@pytest.fixture(scope="module")
def wheel_programs(packages, tmp_path_factory):
    programs = tmp_path_factory.mktemp("venv") / "bin"
    subprocess.run([sys.executable, "-m", "venv", programs.parent], check=True)
    subprocess.run([programs / "pip", "install", *packages.glob("*.whl")], check=True)
    return programs


@pytest.mark.parametrize(
    ("service", "verdict"),
    [(None, "PASSED  region-loss"), ("corrected", "PASSED  aws-outage"), ("weak", "FAILED  aws-outage")],
)
def test_the_wheel_runs_the_drills_outside_the_checkout(wheel_programs, tmp_path, service, verdict):
    command = "meridian drill region-loss"
    if service:
        shutil.copytree(settings.ROOT / "examples/failover", tmp_path, dirs_exist_ok=True)
        [command] = (it.text for it in pages.blocks("examples/failover/README.md") if f"{service}.py 8" in it.text)
    environment = {"PATH": f"{wheel_programs}:{os.defpath}", "HOME": tmp_path, "AWS_EC2_METADATA_DISABLED": "true"}
    isolated = ["unshare", "--net", "sh", "-ec", f"ip link set lo up; {command}"]
    done = subprocess.run(isolated, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=900)
    assert done.returncode == int(service == "weak") and verdict in done.stdout, done.stdout + done.stderr[-5000:]
    assert ("would be unreadable" in done.stdout) == (service == "weak")
