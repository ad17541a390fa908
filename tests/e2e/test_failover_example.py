"""The commands in the README of examples/failover give the results that it describes."""

import json
import re
import shlex
import shutil
import subprocess

import pytest

from harness import drills, programs, settings
from harness.daemons import free_ports
from harness.judging import until_judged

EXAMPLE = settings.ROOT / "examples" / "failover"


def readme_arguments(service):
    """Returns the arguments of `meridian` for this service, with a free port."""
    blocks = re.findall(r"```sh\nmeridian (.*?)```", (EXAMPLE / "README.md").read_text(), re.DOTALL)
    [command] = [block for block in blocks if f"{service}.py" in block]
    assert service != "weak" or command in (settings.ROOT / "README.md").read_text()
    command = command.replace("8080", str(free_ports(1)[0]))
    if not settings.FULL:
        command = command.replace(" -- ", " --quick -- ")
    return shlex.split(command.replace("\\\n", ""))


@pytest.mark.slow
@pytest.mark.parametrize("service", ["weak", "corrected"])
def test_both_services_fail_over_but_only_the_corrected_one_can_read_its_data(binary, tmp_path_factory, service):
    is_weak = service == "weak"

    def case():
        directory = tmp_path_factory.mktemp(service)
        for source in EXAMPLE.glob("*.py"):
            shutil.copy(source, directory)
        done = subprocess.run(
            [settings.BINARY, *readme_arguments(service)],
            cwd=directory,
            env=programs.environment(directory),
            capture_output=True,
            text=True,
            timeout=600,
        )
        print(done.stderr[-3000:], done.stdout)
        report = json.loads((directory / "store" / "aws-outage" / "latest" / "report.json").read_text())
        assert programs.left_behind(directory) == []
        drills.require_outcome(report, "failed" if is_weak else "passed")
        application = report["application"]
        assert done.returncode == int(is_weak)
        assert {it["cause"] for it in application["findings"]} == ({"single-region-key"} if is_weak else set())
        assert any(check["ciphertexts"] for check in application["data"])
        assert any(check["unreadable"] for check in application["data"]) == is_weak

    until_judged(case)
