"""`meridian test` names the weakness of each sample program, and reports its corrected twin clean."""

import json
import shutil
import subprocess

import pytest

from harness import javascript, programs, settings
from harness.sampling import marked, some_now

# The run that shows each weakness. Without --full, only that run is made.
RUNS = {
    "no-failover": "region-down",
    "single-region-key": "replicas",
    "no-replica": "replicas",
    "alias-missing": "replicas",
    "grant-missing": "replicas",
    "policy-missing": "replicas",
    "pinned-arn": "region-down",
    "hang": "region-silent",
    "fails-when-slow": "region-slow",
    "no-retry": "throttle-once",
    "retry-storm": "throttle:Decrypt",
    "false-success": "throttle-last:GenerateDataKey",
    "duplicate-write": "lost-response:CreateGrant",
    "uses-refused-key": "key-disabled",
    "breaks-on-rotation": "key-rotated",
    "breaks-on-alias-move": "alias-moved",
}
OTHER_LANGUAGES = [
    *(("node", weakness) for weakness in ("no-failover", "hang", "no-retry", "false-success")),
    *(("shell", weakness) for weakness in ("no-failover", "uses-refused-key", "false-success")),
]
# Its timeout is too short beside a compiler.
SHORT_TIMEOUT = ("python", "fails-when-slow")
WEAK = [("python", weakness) for weakness in RUNS if weakness not in SHORT_TIMEOUT] + OTHER_LANGUAGES
CORRECT = [
    ("python", "by-policy shares"),
    *(marked(case, pytest.mark.full) for case in (("python", "by-grant"), ("node", "correct"), ("shell", "correct"))),
]
ROUNDS = range(settings.rounds("samples", 1, 5))


@pytest.fixture(scope="module")
def node_sample(tmp_path_factory):
    if reason := javascript.missing():
        pytest.skip(reason)
    return shutil.copy(programs.SAMPLES / "tokens.mjs", javascript.install(tmp_path_factory.mktemp("node")))


def examine(request, directory, language, traits, *flags):
    traits = traits.split()
    script = str(programs.SAMPLES / "tokens.sh")
    if language == "python":
        command = programs.python("notes.py", "run", *traits)
        flags += ("--setup", programs.notes("setup", *traits), "--check", programs.notes("check"))
    else:
        command = ["sh", script] if language == "shell" else ["node", request.getfixturevalue("node_sample")]
        command += traits
        flags += ("--setup", programs.notes("setup"), "--check", f"sh '{script}' check")
    words = [settings.BINARY, "test", "--json", "--state", "state", "--must-survive", "region-loss", *flags]
    environment = programs.environment(directory)
    done = subprocess.run(
        [*words, "--", *command], cwd=directory, env=environment, capture_output=True, text=True, timeout=900
    )
    assert programs.left_behind(directory) == []
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


@pytest.mark.parametrize("language, weakness", [*some_now(WEAK, 8), marked(SHORT_TIMEOUT, pytest.mark.full)])
def test_a_weak_program_is_reported_with_its_cause(binary, request, tmp_path, language, weakness):
    run = RUNS[weakness] if language == "python" else RUNS[weakness].replace("GenerateDataKey", "Encrypt")
    for _ in ROUNDS:
        code, report = examine(request, tmp_path, language, weakness, *([] if settings.FULL else ["--only", run]))
        assert {finding["name"] for finding in report["findings"]} == {weakness}, json.dumps(report, indent=1)
        assert (code, report["verdict"]) == (1, "failed")
        assert all(report["findings"][0][field] for field in ("call", "fault", "happened", "fix", "reproduce"))


@pytest.mark.parametrize("language, variant", CORRECT)
def test_a_correct_program_is_reported_clean(binary, request, tmp_path, language, variant):
    for _ in ROUNDS:
        code, report = examine(request, tmp_path, language, variant)
        assert (code, report["findings"]) == (0, []), json.dumps(report, indent=1)
        names = {run["name"] for run in report["runs"]}
        assert {"replicas", "region-down", "region-silent", "key-disabled", "key-rotated", "alias-moved"} <= names


def test_every_weakness_has_a_sample_and_is_documented(binary):
    refusal = subprocess.run([binary, "test", "--waive", "?", "--", "true"], capture_output=True, text=True).stderr
    names = refusal.partition("possible values: ")[2].partition("]")[0].replace(",", " ").split()
    assert names == list(RUNS)
    page = (settings.ROOT / "docs" / "test" / "weaknesses.md").read_text()
    assert [name for name in names if f"| `{name}` |" not in page] == []
