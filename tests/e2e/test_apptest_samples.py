"""`meridian test` names the weakness of each sample program, and reports its corrected twin clean."""

import json
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import conda, javascript, network, programs, settings, terraform
from harness.judging import require, until_judged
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
ALSO = {
    # It stores what it cannot encrypt.
    ("node", "false-success"): ["plaintext-leak"],
    # It stays in its Region after a timeout, and so also in a silent one.
    SHORT_TIMEOUT: ["no-failover"],
}
WEAK = [("python", weakness) for weakness in RUNS if weakness not in SHORT_TIMEOUT] + OTHER_LANGUAGES
CORRECT = [
    marked(("python", "by-policy shares"), pytest.mark.slow),
    *(marked(case, pytest.mark.full) for case in (("python", "by-grant"), ("node", "correct"), ("shell", "correct"))),
]
# The programs of chores.py, each with its weakness and the runs that show it.
CHORES = {
    "removes_input": ("data-loss", "access-denied:Encrypt"),
    "logs_data_key": ("plaintext-leak", "access-denied:Encrypt"),
    "stores_plaintext": ("plaintext-leak", "access-denied:GenerateDataKey"),
    "stages_plaintext": ("plaintext-left", "access-denied:Encrypt"),
    "finds_alias": ("first-page-only", "short-pages"),
    "prints_keys": ("first-page-only", "empty-page"),
    "uses_new_alias": ("assumes-consistency", "stale-read"),
    "uses_new_role": ("assumes-consistency", "stale-read"),
    "borrows_grant": ("left-behind", "access-denied:Encrypt"),
    "creates_alias": ("fails-on-lost-response", "lost-response:CreateAlias"),
    "retries_itself": ("fails-on-server-error", "server-error"),
    "ensures_key": ("creates-key-on-error", "access-denied:DescribeKey"),
    "enables_rotation": ("ignores-error", "access-denied:EnableKeyRotation"),
    "serves_queue": ("no-recovery", "outage-ends", "outage-ends-later"),
    "takes_lock": ("cannot-resume", "access-denied:Encrypt"),
    "signs": ("fails-on-rare-response", "signature-high-s", "signature-short-r", "signature-short-s"),
    "trims_data_key": ("fails-on-rare-response", "binary-data-key"),
}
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
    return report_on(directory, command, "--state", "state", "--must-survive", "region-loss", *flags)


def examine_chore(directory, chore, variant, *flags):
    (directory / "input").write_text("the only copy of a text")
    command = programs.python("chores.py", chore, variant)
    return report_on(directory, command, "--seed", programs.SAMPLES / "chores.toml", *flags)


def report_on(directory, command, *flags):
    words = [settings.BINARY, "test", "--json", *flags]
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
        failures = {finding["name"] for finding in report["findings"] if finding["severity"] == "failure"}
        assert failures == {weakness, *ALSO.get((language, weakness), [])}, json.dumps(report, indent=1)
        assert weakness != "hang" or ("AbortSignal" if language == "node" else "read_timeout") in str(report)
        assert (code, report["verdict"]) == (1, "failed")
        assert all(report["findings"][0][field] for field in ("call", "fault", "happened", "fix", "reproduce"))


@pytest.mark.parametrize("language, variant", CORRECT)
def test_a_correct_program_is_reported_clean(binary, request, tmp_path, language, variant):
    for _ in ROUNDS:
        code, report = examine(request, tmp_path, language, variant)
        assert (code, report["findings"]) == (0, []), json.dumps(report, indent=1)
        names = {run["name"] for run in report["runs"]}
        assert {"replicas", "region-down", "region-silent", "key-disabled", "key-rotated", "alias-moved"} <= names


@pytest.mark.parametrize("chore", some_now(list(CHORES), 4))
def test_a_reported_bug_is_found_without_a_check_and_its_fix_passes(binary, tmp_path, chore):
    weakness, *runs = CHORES[chore]
    only = [f"--only={run}" for run in runs]
    code, report = examine_chore(tmp_path, chore, "weak", *only)
    assert {finding["name"] for finding in report["findings"]} == {weakness}, json.dumps(report, indent=1)
    assert code == (weakness in ("data-loss", "plaintext-leak"))
    assert all(weakness in run["detail"] for run in report["runs"])
    assert report["skipped"] == []
    code, report = examine_chore(tmp_path, chore, "fixed", *only)
    assert (code, report["findings"]) == (0, []), json.dumps(report, indent=1)


def examine_signer(directory, variant, messages, run="signature-short-r"):
    # The baseline passes, so the whole test would if the other run were skipped.
    flags = ["--seed", programs.SAMPLES / "chores.toml", "--only=baseline", f"--only={run}"]
    flags += ["--check", shlex.join(programs.python("signer.py", "check"))]
    code, report = report_on(directory, programs.python("signer.py", variant, messages), *flags)
    assert (report["skipped"], report["stopped"]) == ([], None), report
    print(variant, messages, report["runs"][-1])
    return code, report


@pytest.mark.parametrize("messages", ["constant", pytest.param("unique", marks=pytest.mark.full)])
@pytest.mark.parametrize("variant, expected", [("weak", 1), ("fixed", 0)])
def test_a_signer_that_does_not_pad_fails_and_its_twin_passes(binary, tmp_path, variant, expected, messages):
    def case():
        code, report = examine_signer(tmp_path, variant, messages)
        # Only for a new message does the search run while the program waits.
        missed = [run for run in report["runs"] if run["verdict"] == "inconclusive" and messages == "unique"]
        require(code == expected, f"it exits with {expected}: {report}", excuse=missed)

    until_judged(case)


@pytest.fixture
def busy_machine():
    processes = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(4)]
    yield
    for process in processes:
        process.kill()
        process.wait()


@pytest.mark.full
def test_a_signer_that_does_not_pad_never_passes_on_a_busy_machine(binary, tmp_path_factory, busy_machine):
    cases = [(messages, f"signature-short-{part}") for messages in ("constant", "unique") for part in "rs"] * 5
    with ThreadPoolExecutor(4) as pool:
        tests = [pool.submit(examine_signer, tmp_path_factory.mktemp("signer"), "weak", *case) for case in cases]
    assert {test.result()[0] for test in tests} in ({1}, {1, 3})


@pytest.mark.full
def test_correct_programs_pass_ten_times_on_a_busy_machine(binary, request, tmp_path_factory, busy_machine):
    tests = []
    with ThreadPoolExecutor(7) as pool:
        for _ in range(10):
            tests.append(pool.submit(examine, request, tmp_path_factory.mktemp("notes"), "python", "by-grant"))
            tests.append(pool.submit(examine_chore, tmp_path_factory.mktemp("chore"), "works_in_parallel", "fixed"))
    for code, report in (test.result() for test in tests):
        assert code == 0, json.dumps(report, indent=1)


@pytest.mark.full
def test_cosign_assumes_consistency_and_terraform_does_not(binary, tmp_path):
    cosign, tofu = conda.program("cosign", "cosign=3.0.4"), terraform.find()
    shutil.copy(programs.SAMPLES / "consistency.tf", tmp_path)
    with network.isolated(tmp_path):
        for _ in range(10):
            command = [cosign, "generate-key-pair", "--kms", "awskms:///alias/new"]
            _, report = report_on(tmp_path, command, "--only", "stale-read")
            assert "assumes-consistency" in [finding["name"] for finding in report["findings"]], report
        terraform.in_folder(tmp_path, programs.environment(tmp_path))
        command = ["env", "TF_CLI_CONFIG_FILE=terraform.rc", "CHECKPOINT_DISABLE=1", tofu[0], "apply", "-auto-approve"]
        code, report = report_on(tmp_path, command, "--only", "stale-read")
        assert (code, report["findings"], report["skipped"]) == (0, [], []), report


def test_every_weakness_has_a_sample_and_is_documented(binary):
    refusal = subprocess.run([binary, "test", "--waive", "?", "--", "true"], capture_output=True, text=True).stderr
    names = refusal.partition("possible values: ")[2].partition("]")[0].replace(",", " ").split()
    assert names == list(RUNS | {weakness: runs for weakness, *runs in CHORES.values()})
    page = (settings.ROOT / "docs" / "reference" / "weaknesses.md").read_text()
    assert [name for name in names if f"| `{name}` |" not in page] == []
