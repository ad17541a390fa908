"""`meridian test`: verdicts, reports, and what it does to the user's files, processes and credentials."""

import json
import os
import shlex
import signal
import subprocess
import xml.etree.ElementTree

import pytest

from harness import programs, settings
from harness.cluster import wait_until
from harness.drills import Page

# Meridian's own client starts much faster than an SDK. It cannot create keys, so the AWS CLI does.
SETUP = """sh -c 'aws kms create-alias --alias-name alias/a --target-key-id \
$(aws kms create-key --query KeyMetadata.KeyId --output text)'"""
ENCRYPT = f"echo text | {settings.BINARY} encrypt --key alias/a -o - >/dev/null"


def start(directory, *words, env=None):
    pipe = subprocess.PIPE
    environment = programs.environment(directory) | (env or {})
    command = [settings.BINARY, "test", *words]
    return subprocess.Popen(command, cwd=directory, env=environment, stdout=pipe, stderr=pipe, text=True)


def run(directory, *words, expect, env=None):
    process = start(directory, *words, env=env)
    output, errors = process.communicate(timeout=600)
    assert process.returncode == expect, output + errors
    assert programs.left_behind(directory) == []
    return output + errors if "--json" not in words else json.loads(output)


def tree(root):
    return {path: (path.lstat().st_mode, path.is_file() and path.read_bytes()) for path in root.rglob("*")}


def test_a_program_without_kms_requests_is_inconclusive(binary, tmp_path):
    assert "made no KMS request" in run(tmp_path, "--", "true", expect=3)


def test_a_program_that_fails_without_a_fault_is_inconclusive(binary, tmp_path):
    output = run(tmp_path, "--", "sh", "-c", r"printf '\033[2Jbroken'; exit 7", expect=3)
    assert "exited with 7" in output and "broken" in output and "\x1b" not in output


@pytest.mark.parametrize(
    "words, says",
    [
        (["--setup", "a && b"], "needs a shell"),
        (["--state", "/"], "name a smaller one"),
        (["--waive", "nothing"], "possible values"),
        (["--config", "absent.toml"], "absent.toml"),
    ],
)
def test_invalid_options_are_refused_before_anything_runs(binary, tmp_path, words, says):
    assert says in run(tmp_path, *words, "--", "touch", "ran", expect=2)
    assert not (tmp_path / "ran").exists()


def test_the_users_credentials_are_replaced(binary, tmp_path):
    real = {
        name: "real-credential"
        for name in (
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
            "AWS_PROFILE",
            "AWS_SHARED_CREDENTIALS_FILE",
            "AWS_CONFIG_FILE",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN",
        )
    }
    run(tmp_path, "--", "sh", "-c", "env >seen", env=real | {"OURS": "kept"}, expect=3)
    seen = (tmp_path / "seen").read_text()
    assert "real-credential" not in seen
    assert "OURS=kept" in seen and "AWS_ENDPOINT_URL_KMS=http://127.0.0.1:" in seen


def test_reports_show_a_finding_as_text_and_its_command_repeats_it(binary, tmp_path):
    script = f"printf '<script>\\033[2J'; {ENCRYPT}"
    flags = ["--setup", SETUP, "--must-survive", "region-loss", "--only", "replicas", "--only", "region-down"]
    report = run(tmp_path, *flags, "--json", "--report-dir", "out", "--", "sh", "-c", script, expect=1)
    assert {finding["name"] for finding in report["findings"]} == {"single-region-key", "no-failover"}
    assert report["cost"]["calls"] == {"GenerateDataKey": 1}
    assert (report["cost"]["usd_per_million_runs"], report["cost"]["keys_usd_per_month"]) == (3, 1)
    assert json.loads((tmp_path / "out" / "report.json").read_text()) == report
    page = Page((tmp_path / "out" / "report.html").read_text())
    assert page.count("script") == 0 and any("<script>" in text for text in page.text)
    suite = xml.etree.ElementTree.parse(tmp_path / "out" / "junit.xml").find("testsuite")
    assert [case.get("name") for case in suite.findall("testcase[failure]")] == ["replicas", "region-down"]

    [finding] = [finding for finding in report["findings"] if finding["name"] == "single-region-key"]
    again = run(tmp_path, *shlex.split(finding["reproduce"])[2:], expect=1)
    assert "FAILURE single-region-key" in again and "\x1b" not in again


def test_a_file_sets_the_options_and_a_finding_can_be_waived(binary, tmp_path):
    lines = [f"setup = {json.dumps(SETUP)}", 'must_survive = "Region-Loss"', 'waive = ["single-region-key"]']
    (tmp_path / "test.toml").write_bytes("\ufeff".encode() + "\r\n".join(lines).encode())
    words = ["--config", "test.toml", "--only", "replicas", "--json", "--", "sh", "-c", ENCRYPT]
    # The cluster gets the Region of the user's environment too.
    [finding] = run(tmp_path, *words, env={"AWS_REGION": "us-west-2"}, expect=0)["findings"]
    assert (finding["name"], finding["severity"]) == ("single-region-key", "waived")
    assert "us-west-2" in finding["call"]


def test_ignored_errors_are_not_judged_without_a_check(binary, tmp_path):
    words = ["--setup", SETUP, "--only", "throttle:GenerateDataKey", "--", "sh", "-c", f"{ENCRYPT}; true"]
    assert "only --check can tell" in run(tmp_path, *words, expect=3)


@pytest.mark.parametrize("ending", [None, signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_the_state_is_put_back_and_no_process_is_left(binary, tmp_path, ending):
    state = tmp_path / "state"
    (state / "inner").mkdir(parents=True)
    (state / "inner" / "kept").write_text("mine")
    (state / "changed").write_text("mine")
    before = tree(state)
    script = "rm -r state/inner; echo x >state/changed; mkdir new; chmod 700 state/changed; "
    script += "setsid sleep 600 & sleep 600 & touch started" + ("; wait" if ending else "")
    process = start(tmp_path, "--state", "state", "--state", "new", "--", "sh", "-c", script)
    if ending:
        wait_until((tmp_path / "started").exists, "the program has started", 120)
        os.kill(process.pid, ending)
    process.communicate(timeout=120)
    assert process.returncode == (-signal.SIGKILL if ending == signal.SIGKILL else 3)
    wait_until(lambda: not programs.left_behind(tmp_path), "nothing is left", 30)
    assert tree(state) == before and not (tmp_path / "new").exists()
    assert (tmp_path / "started").exists()
