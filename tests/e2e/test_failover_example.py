"""The commands in the README of examples/failover give the results that it describes."""

import json
import re
import shlex
import shutil
import subprocess

import pytest
import yaml

from harness import conda, drills, programs, services, settings
from harness.daemons import free_ports
from harness.judging import until_judged

EXAMPLE = settings.ROOT / "examples" / "failover"
# It runs the service of compose.yaml as a process, with only the variables that the file gives it.
DOCKER = """#!/bin/sh
[ -f pid ] && kill "$(cat pid)" && while grep -qs 'State:.[^Z]' "/proc/$(cat pid)/status"; do sleep 0.05; done
[ "$2" = down ] || { setsid env -i PATH="$PATH" %s >service.log 2>&1 & echo $! >pid; }
"""


def readme_block(words):
    blocks = re.findall(r"```sh\n(.*?)```", (EXAMPLE / "README.md").read_text(), re.DOTALL)
    [block] = [it for it in blocks if words in it]
    return block


def copy_of_example(directory):
    for source in EXAMPLE.glob("*.py"):
        shutil.copy(source, directory)
    return directory


def environment(directory):
    """Has `moto_server` on its PATH."""
    env = programs.environment(directory)
    script = directory / "tmp" / "moto_server"
    script.write_text(f'#!/bin/sh\nexec {services.emulator_command("moto", directory / "tmp")} "$@"\n')
    script.chmod(0o755)
    return env | {"PATH": f"{script.parent}:{env['PATH']}"}


def drill(directory, command, outcome):
    arguments = shlex.split(command.replace("\\\n", "").replace("8080", str(free_ports(1)[0])))
    done = subprocess.run(
        [settings.BINARY, *arguments],
        cwd=copy_of_example(directory),
        env=environment(directory),
        capture_output=True,
        text=True,
        timeout=600,
    )
    print(done.stderr[-3000:], done.stdout)
    report = json.loads((directory / "store" / "aws-outage" / "latest" / "report.json").read_text())
    assert programs.left_behind(directory) == []
    drills.require_outcome(report, outcome)
    assert done.returncode == int(outcome != "passed")
    return report["application"]


@pytest.mark.slow
@pytest.mark.parametrize("service", ["weak", "corrected"])
def test_both_services_fail_over_but_only_the_corrected_one_can_read_its_data(binary, tmp_path_factory, service):
    is_weak = service == "weak"
    command = readme_block(f"-- python {service}.py").removeprefix("meridian ")
    assert not is_weak or command in (settings.ROOT / "README.md").read_text()
    if is_weak and not settings.FULL:
        command = command.replace(" -- ", " --quick -- ")

    def case():
        application = drill(tmp_path_factory.mktemp(service), command, "failed" if is_weak else "passed")
        claims = {it["claim"]: it["state"] for it in application["claims"]}
        assert claims["earlier-data"] == "refuted" if is_weak else set(claims.values()) == {"shown"}
        assert {it["cause"] for it in application["findings"]} == ({"single-region-key"} if is_weak else set())
        assert application["services"] == ["kms", "ssm", "sts"]
        assert any(check["ciphertexts"] for check in application["data"])
        assert any(check["unreadable"] for check in application["data"]) == is_weak

    until_judged(case)


@pytest.mark.full
def test_the_compose_commands_prove_a_service_that_the_drill_did_not_start(binary, tmp_path):
    """Compose itself resolves the file. A script stands in for the container engine, which CI lacks."""
    variables = {"AWS_ENDPOINT_URL_KMS": "ENDPOINT"}
    compose = [conda.program("docker-compose", "docker-compose"), "-f", EXAMPLE / "compose.yaml", "config"]
    resolved = subprocess.run(compose, env=variables, capture_output=True, check=True).stdout
    app = yaml.safe_load(resolved)["services"]["app"]
    assert app["network_mode"] == "host"
    words = [f"{name}={value}" for name, value in app["environment"].items()] + app["command"]
    (tmp_path / "docker").write_text(DOCKER % shlex.join(words).replace("=ENDPOINT", '="$AWS_ENDPOINT_URL_KMS"'))
    (tmp_path / "docker").chmod(0o755)
    env = environment(copy_of_example(tmp_path))
    env["PATH"] = f"{tmp_path}:{settings.BINARY.parent}:{env['PATH']}"
    isolated = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec"]
    script = f"ip link set lo up\n{readme_block('docker compose')}"
    done = subprocess.run([*isolated, script], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0 and "every claim is shown" in done.stdout, done.stdout + done.stderr[-3000:]
