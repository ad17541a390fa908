"""The image `meridian-emulator` under Docker, used as the emulators' images are."""

import json
import re
import shlex
import shutil
import subprocess

import pytest
import yaml

from harness import debian, emulator, javascript, settings, systemd_host
from harness.emulator_projects import HOOK, KEY_ID, SEED
from manual import pages

pytestmark = pytest.mark.full

IMAGE = "meridian-emulator:latest"
SOCKET = "-v /var/run/docker.sock:/var/run/docker.sock"
ROUND_TRIP = """
result = kms.decrypt(CiphertextBlob=kms.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"])
print(result["Plaintext"].decode(), result["KeyId"])
"""
# The host has no route out, so each script makes the package that it installs.
APT_INSTALL = r"""
mkdir -p greet/DEBIAN greet/usr/bin
printf 'Package: greet\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' >greet/DEBIAN/control
printf '#!/bin/sh\necho installed\n' >greet/usr/bin/greet
chmod +x greet/usr/bin/greet
dpkg-deb --build greet
(cat greet/DEBIAN/control; echo Filename: ./greet.deb; stat -c 'Size: %s' greet.deb) >Packages
echo "SHA256: $(sha256sum greet.deb | cut -c -64)" >>Packages
echo "deb [trusted=yes] copy:$PWD ./" >/etc/apt/sources.list
apt update
apt-get install -y greet
greet
"""
PIP_INSTALL = r"""
mkdir greet-1.dist-info
printf 'Metadata-Version: 2.1\nName: greet\nVersion: 1\n' >greet-1.dist-info/METADATA
printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\n' >greet-1.dist-info/WHEEL
touch greet-1.dist-info/RECORD
echo 'print("installed")' >greet.py
zip -r greet-1-py3-none-any.whl greet*
unzip -t greet-1-py3-none-any.whl
pip install --no-index --find-links . greet
cd /
python -m greet
"""


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    return tmp_path_factory.mktemp("shared")


@pytest.fixture(scope="module")
def host(binary, shared):
    system = systemd_host.root_file_system()
    debian.program("mmdebstrap", "mmdebstrap", "debian-archive-keyring")
    package = [settings.ROOT / "deploy/package", "--emulator", "--binary", binary, "--level=1", "--output", shared]
    subprocess.run(package, check=True)
    with systemd_host.booted(system, {"/shared": shared}) as host:
        assert IMAGE in host.run("docker load -i /shared/meridian-emulator-*.tar")
        yield host


@pytest.fixture(autouse=True)
def without_containers(host):
    yield
    print(host.run("for id in $(docker ps -aq); do docker logs $id 2>&1; docker rm -f $id; done"))


def project(directory, file, text, port, **changes):
    """Writes the manual's Compose file with a client, for which the image only lends its boto3."""
    (directory / "init").mkdir(parents=True)
    (directory / "init" / file).write_text(text)
    (directory / "init" / file).chmod(0o755)
    compose = yaml.safe_load(pages.example("docs/test/emulators.md", "yaml"))
    compose["services"]["kms"] |= changes
    compose["services"]["app"] = {
        "image": IMAGE,
        "entrypoint": ["python", "-c", f"import boto3; kms, key = boto3.client('kms'), 'alias/orders' {ROUND_TRIP}"],
        "environment": [f"AWS_ENDPOINT_URL=http://kms:{port}", "AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=x"],
        "depends_on": {"kms": {"condition": "service_healthy"}},
    }
    (directory / "compose.yaml").write_text(json.dumps(compose))
    return f"cd /shared/{directory.name}; docker compose"


def test_a_compose_project_with_a_hook_starts_empty_after_a_kill(host, shared):
    compose = project(shared / "hook", "keys.sh", HOOK, 4566, environment=["SERVICES=kms", "MERIDIAN_CONTROL_TOKEN="])
    for _ in range(2):
        assert host.run(f"{compose} run --rm app") == f"kept arn:aws:kms:us-east-1:000000000000:key/{KEY_ID}"
        assert "SUCCESSFUL" in host.run("curl -f 127.0.0.1:4566/_localstack/init/ready")
        host.run(f"{compose} exec kms meridian local kill us-east-1")
        host.wait_for("! curl -f 127.0.0.1:4566/_localstack/health")
        host.run(f"{compose} kill kms")


def test_a_compose_project_with_a_seed(host, shared):
    list_keys = "wget -qO- --header 'X-Amz-Target: TrentService.ListKeys' --post-data '{}' localhost:8080"
    check = {"test": f"nc -z localhost 8080 && {list_keys}", "interval": "1s", "retries": 60}
    changes = {"volumes": ["./init:/init"], "healthcheck": check, "user": "1000"}
    compose = project(shared / "seed", "seed.yaml", SEED, 8080, **changes)
    assert host.run(f"{compose} run --rm app") == f"kept arn:aws:kms:eu-west-2:111122223333:key/{KEY_ID}"


def test_a_hook_uses_other_services(host, shared):
    hook = HOOK + "awslocal s3 mb s3://orders\nawslocal sqs create-queue --queue-name orders\n"
    hook += "echo kept | awslocal s3 cp - s3://orders/1 --sse aws:kms --sse-kms-key-id alias/orders\n"
    compose = project(shared / "services", "keys.sh", hook, 4566)
    aws = f"{compose} run --rm --entrypoint aws app"
    assert host.run(f"{aws} s3 cp s3://orders/1 -") == "kept"
    assert '"s3": "running"' in host.run("curl -f 127.0.0.1:4566/_localstack/health")
    host.run(f"{aws} kms disable-key --key-id arn:aws:kms:us-east-1:000000000000:key/{KEY_ID}")
    assert "DisabledException" in host.attempt(f"{aws} s3 cp s3://orders/1 -").stderr


def test_an_entrypoint_installs_offline_what_the_image_has(host, shared):
    entrypoint = ["sh", "-ec", "apt-get install -y jq zip unzip; pip3 install awscli-local; exec docker-entrypoint.sh"]
    compose = project(shared / "entrypoint", "keys.sh", HOOK, 4566, entrypoint=entrypoint, environment=["SERVICES=kms"])
    assert host.run(f"{compose} run --rm app") == f"kept arn:aws:kms:us-east-1:000000000000:key/{KEY_ID}"


def run_in_image(host, script):
    return host.run(f"docker run --rm --network none --entrypoint sh {IMAGE} -ec {shlex.quote(script)}")


def test_apt_updates_without_a_network(host):
    assert "jq is already the newest version" in run_in_image(host, "apt-get update; apt-get install -y jq")


@pytest.mark.parametrize("script", [APT_INSTALL, PIP_INSTALL], ids=["apt", "pip"])
def test_a_new_package_can_be_installed(host, script):
    assert run_in_image(host, script).splitlines()[-1] == "installed"


def test_pip_can_remove_itself_as_an_upgrade_does(host):
    assert "Successfully uninstalled pip" in run_in_image(host, "pip uninstall --yes pip")


def test_the_image_has_no_package_settings_of_the_build_machine(host):
    assert run_in_image(host, "pip config list; ls -A /usr/local/share/ca-certificates") == ""
    assert "proxy" not in run_in_image(host, "apt-config dump").lower()
    sources = run_in_image(host, "apt-get update --print-uris").splitlines()
    assert sources and all(re.match(r"'http://\w+\.debian\.org/", source) for source in sources), sources


def test_testcontainers_for_python(host, shared):
    emulator.install("testcontainers==4.15.0 wrapt==2.5.2", shared / "python")
    (shared / "python/main.py").write_text(f"""
from testcontainers.localstack import LocalStackContainer
kms = LocalStackContainer(image="{IMAGE}").start().get_client("kms")
key = kms.create_key()["KeyMetadata"]["KeyId"] {ROUND_TRIP}""")
    # The host has no Python. This one shares its network, and is told not to look for a way out of a container.
    variables = (
        "-e TESTCONTAINERS_RYUK_DISABLED=true -e TESTCONTAINERS_CONNECTION_MODE=docker_host -e TC_HOST=localhost"
    )
    python = f"docker run --rm --network host {SOCKET} -v /shared/python:/app {variables} --entrypoint python {IMAGE}"
    assert host.run(f"{python} /app/main.py").startswith("kept arn:aws:kms:us-west-1:000000000000:")


def test_testcontainers_for_node(host, shared):
    if why := javascript.missing():
        pytest.skip(why)
    root = javascript.install(shared / "node", javascript.SOURCES / "testcontainers")
    shutil.copy(subprocess.check_output(["node", "-p", "process.execPath"], text=True).strip(), root / "node")
    assert host.run("cd /shared/node; TESTCONTAINERS_RYUK_DISABLED=true ./node round-trip.mjs") == "kept"


def test_the_docker_calls_of_java_go_and_github_actions(host):
    wait = "while [ ! -f /start.sh ]; do sleep 0.1; done; /start.sh"
    host.run(f"docker run -d --name java {SOCKET} -e SERVICES=kms --entrypoint sh {IMAGE} -c '{wait}'")
    host.run(r"printf '#!/bin/bash\n/usr/local/bin/docker-entrypoint.sh\n' >start.sh; chmod +x start.sh")
    host.run("docker cp start.sh java:/copied; docker exec java mv /copied /start.sh")
    host.wait_for("docker logs java | grep -x Ready.")
    assert "KeyMetadata" in host.run("docker exec java awslocal kms create-key")

    host.run(f"docker run -d --name go {SOCKET} -e LOCALSTACK_HOST=localhost -p 127.0.0.1::4566 {IMAGE}")
    host.wait_for("curl -f $(docker port go 4566)/_localstack/health")
    host.wait_for("docker inspect -f '{{.State.Health.Status}}' go | grep -x healthy")
    assert host.run("docker stop go >&2; docker inspect -f '{{.State.ExitCode}}' go") == "0"
