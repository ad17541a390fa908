"""`meridian test`: verdicts, reports, and what it does to the user's files, processes and credentials."""

import json
import os
import pathlib
import shlex
import signal
import socket
import subprocess
import sys
import xml.etree.ElementTree

import pytest

from harness import emulator_projects, programs, settings
from harness.cluster import meridian, wait_until
from harness.daemons import free_port
from harness.drills import Page

# Meridian's own client starts much faster than an SDK. It cannot create keys, so botocore does.
CREATE_KEY = """import botocore.session; kms = botocore.session.Session().create_client("kms"); \
kms.create_alias(AliasName="alias/a", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])"""
SETUP = shlex.join([sys.executable, "-c", CREATE_KEY])
ENCRYPT = f"echo text | {settings.BINARY} encrypt --key alias/a -o - >/dev/null"
SEED = ["--seed", str(programs.SAMPLES / "chores.toml")]
SEAL = f"{settings.BINARY} encrypt --key alias/data"
DENIED = ["--only", "access-denied:GenerateDataKey"]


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
        (["--seed", "absent.toml"], "absent.toml"),
        (["--accepted", "absent.toml"], "absent.toml"),
        (["--update-accepted"], "needs --accepted"),
        (["--jobs", "2", "--reset", "true"], "cannot overlap"),
    ],
)
def test_invalid_options_are_refused_before_anything_runs(binary, tmp_path, words, says):
    assert says in run(tmp_path, *words, "--", "touch", "ran", expect=2)
    assert not (tmp_path / "ran").exists()


def test_a_key_of_another_account_gets_advice(binary, tmp_path):
    program = ENCRYPT.replace("alias/a", "arn:aws:kms:us-east-1:111122223333:alias/a")
    assert "pass --account 111122223333" in run(tmp_path, "--", "sh", "-c", program, expect=3)


@pytest.mark.slow
@pytest.mark.parametrize("is_careful", [False, True])
def test_a_pass_warns_of_an_emptied_backup_and_of_an_untested_alias_move(binary, tmp_path, is_careful):
    write = f"echo text | {SEAL} -o - >"
    careful = f"{settings.BINARY} decrypt --any-key -o - <backup >/dev/null && {write}new && mv new backup"
    flags = [*SEED, *DENIED, "--only", "alias-moved", "--setup", f"sh -c '{write}backup'"]
    output = run(tmp_path, *flags, "--", "sh", "-c", careful if is_careful else f"{write}backup", expect=0)
    assert [text in output for text in ("none during an outage", "from before the move")] == [not is_careful] * 2


def test_an_alias_moves_away_from_a_key_with_a_fixed_id(binary, tmp_path):
    (tmp_path / "seed.yaml").write_text(emulator_projects.SEED.replace("alias/orders", "alias/a"))
    flags = ["--seed", "seed.yaml", "--only", "alias-moved"]
    run(tmp_path, *flags, "--", "sh", "-c", ENCRYPT, expect=0, env={"AWS_REGION": "eu-west-1"})


def test_the_report_names_its_notes_and_puts_files_before_defaults(binary, tmp_path):
    (tmp_path / "<b>").write_text("the previous output")
    flags = [*SEED, *DENIED, "--only", "replicas", "--report-dir", "out"]
    output = run(tmp_path, *flags, "--", "sh", "-c", f"echo text | {SEAL} -o - >'<b>'", expect=0)
    verdict, warning, defaults, *_ = output.split("\n\n")
    assert verdict.startswith("PASSED") and verdict.endswith("(notes: single-region-key; 1 warning)")
    assert "deleted or emptied `<b>`" in warning
    [line] = defaults.splitlines()[1:]
    assert line.startswith("note single-region-key") and "MultiRegion=true" in line
    page = "".join(Page((tmp_path / "out" / "report.html").read_text()).text)
    assert page.index("notes: single-region-key") < page.index("emptied `<b>`") < page.index(line)


@pytest.fixture
def secret(tmp_path):
    """A file of a checkout, which only a script in the sibling directory `api` names."""
    for name in (".git", "api", "secrets"):
        (tmp_path / name).mkdir()
    (tmp_path / "api" / "seal").write_text(f"cd ../secrets && {SEAL} s.yaml && mv s.yaml.encrypted s.yaml")
    (tmp_path / "secrets" / "s.yaml").write_text("mine")
    return tmp_path / "secrets" / "s.yaml"


@pytest.mark.parametrize("flags", [[], ["--copy"], ["--in-place"]])
def test_the_whole_repository_is_protected(binary, tmp_path, secret, flags):
    named = tmp_path / "node_modules" / "package" / "named"
    named.parent.mkdir(parents=True)
    named.write_text("mine")
    with (tmp_path / "node_modules" / "large").open("w") as large:
        large.truncate(1 << 27)
    program = ["sh", "-ec", 'echo lost >"$0"; sh seal; test -s "${0%package/named}large"', named]
    report = run(tmp_path / "api", *SEED, *flags, "--only", "baseline", "--json", "--", *program, expect=0)
    kept = {it["path"]: pathlib.Path(it["copy"]) for it in report["kept_files"]}
    assert [kept.get(str(path), path).read_bytes() for path in (secret, named)] == [b"mine"] * 2
    assert bool(kept) == ("--in-place" in flags) and report["changed_files"] == []


def test_a_change_in_a_repository_that_is_too_large_is_named_with_its_keys(binary, tmp_path, secret):
    with (tmp_path / "large").open("w") as large:
        large.truncate(2 << 30)
    report = run(tmp_path / "api", *SEED, "--copy", "--only", "baseline", "--json", "--", "sh", "seal", expect=0)
    keys = pathlib.Path(report["keys"]).parent
    assert report["changed_files"] == [{"path": str(secret), "keys": str(keys)}]
    assert "is not protected" in report["warnings"][0] and str(secret) in report["warnings"][1]
    assert (keys.parent / "changed.txt").read_text() == f"{secret}\n"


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
            "MERIDIAN_OPERATOR",
        )
    }
    run(tmp_path, "--in-place", "--", "sh", "-c", "env >seen", env=real | {"OURS": "kept"}, expect=3)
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
    words = [*SEED, "--only", "throttle:GenerateDataKey", "--", "sh", "-c", f"echo text | {SEAL} -o - >/dev/null; true"]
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
    process = start(tmp_path, "--in-place", "--state", "state", "--state", "new", "--", "sh", "-c", script)
    if ending:
        wait_until((tmp_path / "started").exists, "the program has started", 120)
        os.kill(process.pid, ending)
    process.communicate(timeout=120)
    assert process.returncode == (-signal.SIGKILL if ending == signal.SIGKILL else 3)
    wait_until(lambda: not programs.left_behind(tmp_path), "nothing is left", 30)
    assert tree(state) == before and not (tmp_path / "new").exists()
    assert (tmp_path / "started").exists()


def test_a_program_that_clears_its_environment_does_not_outlive_a_killed_test(binary, tmp_path):
    # The variable only lets `left_behind` find the process.
    clear = ["env", "-i", f"MERIDIAN_TEST_OWNER={tmp_path}"]
    process = start(tmp_path, "--in-place", "--", *clear, "/bin/sh", "-c", ": >started; exec /bin/sleep 60")
    wait_until((tmp_path / "started").exists, "the program has started", 120)
    process.kill()
    process.communicate(timeout=120)
    wait_until(lambda: not programs.left_behind(tmp_path), "nothing is left", 30)


def test_the_cleanup_ends_the_groups_that_it_can_read_and_names_the_other(binary, tmp_path):
    workspace = tmp_path / "meridian-run-1"
    (workspace / "0.process-group").mkdir(parents=True)
    with subprocess.Popen(["sleep", "60"], process_group=0) as program:
        (workspace / "1.process-group").write_text(f"{program.pid}\n")
        cleaned = meridian("local", "clean-up", workspace, check=False)
        assert program.wait() == -signal.SIGKILL
    assert cleaned.returncode != 0 and "0.process-group" in cleaned.stderr and not workspace.exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to start a process of another user")
@pytest.mark.parametrize(
    "script",
    [
        "setpriv --reuid=65534 sleep 100 & echo $! >pid; until [ $(stat -c %u /proc/$!) != 0 ]; do sleep 0.1; done",
        "echo $$ >pid; exec setpriv --reuid=65534 sleep 100",
    ],
    ids=["child", "command"],
)
def test_a_process_that_cannot_be_killed_is_reported(binary, tmp_path, script):
    test = [binary, "test", "--in-place", "--time-limit", "5s", "--", "sh", "-c", script]
    command = ["setpriv", "--bounding-set=-kill", *test]
    done = subprocess.run(command, cwd=tmp_path, env=programs.environment(tmp_path), capture_output=True, timeout=120)
    survivor = int((tmp_path / "pid").read_text())
    group = os.getpgid(survivor)
    os.kill(survivor, signal.SIGKILL)
    assert done.returncode != 0 and f"cannot kill process group {group}," in done.stderr.decode()


@pytest.mark.parametrize("flags", [[], ["--copy"]])
def test_a_file_that_is_encrypted_in_place_stays_and_the_output_can_be_decrypted(binary, tmp_path, flags):
    notes = tmp_path / "notes"
    notes.write_text("mine")
    script = f'{SEAL} "$0" && mv notes.encrypted "$0"'
    report = run(tmp_path, *SEED, *flags, *DENIED, "--json", "--", "sh", "-c", script, notes, expect=0)
    assert notes.read_text() == "mine" and report["kept_files"] == []
    cluster = ["--data-dir", report["keys"]]
    meridian("local", "up", "--detach", *cluster)
    try:
        env = json.loads(meridian("local", "env", "--json", *cluster).stdout)
        assert meridian("decrypt", "--any-key", "-o", "-", f"{report['outputs']}/notes", env=env).stdout == "mine"
    finally:
        meridian("local", "down", *cluster)


def test_a_program_that_an_overlay_would_break_runs_in_a_copy(binary, tmp_path):
    (tmp_path / "data").mkdir()
    program = [sys.executable, "-c", "import os; os.rename('data', 'old')"]
    assert run(tmp_path, "--only", "baseline", "--json", "--", *program, expect=0)["isolation"] == "copy"
    assert (tmp_path / "data").exists()


@pytest.mark.parametrize("flags", [[], ["--copy"]])
def test_each_run_starts_from_the_setups_files_with_warm_caches_and_live_sockets(binary, tmp_path, flags):
    for name in ("gone", "renewed/old", "input"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("mine")
    setup = "sh -c 'rm -r gone renewed; mkdir renewed'"
    script = f"""set -e; test ! -e gone; test ! -e renewed/old; touch gone; rmdir renewed
        mkdir node_modules && {sys.executable} -c 'import socket; socket.socket(1).connect("socket")'
        mv input moved; {SEAL} moved"""
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "socket"))
        server.listen()
        server.setblocking(False)
        run(tmp_path, *SEED, *flags, "--setup", setup, "--only", "throttle-once", "--", "sh", "-c", script, expect=0)
        server.accept()[0].close()
        with pytest.raises(BlockingIOError):
            server.accept()


def can_mount_an_overlay(directory):
    for name in ("lower", "upper", "work"):
        (directory / name).mkdir()
    mount = ["mount", "-t", "overlay", "-o", "userxattr,lowerdir=lower,upperdir=upper,workdir=work", "none", "lower"]
    return subprocess.run(["unshare", "--map-root-user", "--mount", *mount], cwd=directory).returncode == 0


@pytest.mark.parametrize("flags", [[], ["--in-place"]])
def test_every_profile_leads_to_the_cluster_when_only_home_is_passed_on(binary, tmp_path, tmp_path_factory, flags):
    home = tmp_path_factory.mktemp("home")
    (home / ".aws").mkdir()
    (home / ".aws" / "config").write_text("[profile prod]\nregion = eu-west-1\nendpoint_url = http://127.0.0.1:1")
    (home / ".aws" / "credentials").write_text("[default]\naws_access_key_id = real\naws_secret_access_key = real")
    (home / "toolchain").write_text("works")
    (tmp_path / "app.py").write_text("""
import boto3, pathlib
assert (pathlib.Path.home() / "toolchain").read_text() == "works"
(pathlib.Path.home() / "new").touch()
(pathlib.Path.home() / "toolchain").write_text("changed")
for profile, region in [(None, "us-east-1"), ("prod", "eu-west-1"), ("ci", "us-east-1")]:
    session = boto3.Session(profile_name=profile)
    kms = session.client("kms")
    assert session.get_credentials().secret_key != "real" and "//127.0.0.1:" in kms.meta.endpoint_url
    assert region in kms.create_key()["KeyMetadata"]["Arn"]
""")
    program = ["sh", "-c", f'env -i HOME="$HOME" AWS_EC2_METADATA_DISABLED=true {sys.executable} app.py']
    words = [*flags, "--json", "--profile", "ci", "--only", "baseline", "--", *program]
    if run(tmp_path, *words, env={"HOME": str(home)}, expect=0)["isolation"] == "copy":
        assert not can_mount_an_overlay(tmp_path_factory.mktemp("overlay")), "the test fell back to a copy"
        pytest.skip("this machine allows no overlay in the temporary directory")
    assert (home / "new").exists() == ((home / "toolchain").read_text() == "changed") == bool(flags)


def test_data_outside_the_files_is_reset_and_checked_after_a_failure(binary, tmp_path, tmp_path_factory):
    # Only a variable names it, so it is as much out of reach as a database server.
    env = {"DB": str(tmp_path_factory.mktemp("database"))}
    check = ["--check", """sh -c 'cd $(printenv DB); test -s done || { echo a row is missing; exit 1; }'"""]
    program = ["--", "sh", "-c", f"cd $(printenv DB); rm row || exit 0; echo row | {SEAL} -f -o done"]
    reset = ["--reset", "sh -c 'cd $(printenv DB); rm -f done; touch row'"]
    output = run(tmp_path, *SEED, *DENIED, *check, *reset, "--report-dir", "out", *program, env=env, expect=1)
    assert "FAILURE data-loss" in output and "| a row is missing" in output and "Warning" not in output
    failure = xml.etree.ElementTree.parse(tmp_path / "out" / "junit.xml").findtext(".//failure")
    assert all(part in failure for part in ("use a transaction", "meridian test --check", "a row is missing"))
    program[-1] = f"cd $(printenv DB); echo row | {SEAL} -f -o done; true"
    assert "the check passes before" in run(tmp_path, *SEED, *DENIED, *check, *program, env=env, expect=0)


def test_findings_are_ordered_by_impact_and_accepted_by_call(binary, tmp_path):
    (tmp_path / "input").write_text("the only copy")
    flags = [*SEED, *DENIED, "--only", "replicas", "--fail-on", "note", "--accepted", "known.toml", "--json"]
    script = f"text=$(cat input) && rm input && echo $text | {SEAL} -o output"
    report = run(tmp_path, *flags, "--update-accepted", "--", "sh", "-c", script, expect=1)
    assert [(it["impact"], it["severity"]) for it in report["findings"]] == [
        ("data-loss", "failure"),
        ("note", "failure"),
    ]
    known = tmp_path / "known.toml"
    known.write_text("\ufeff" + known.read_text().replace("data-loss", "Data-Loss"), newline="\r\n")
    run(tmp_path, *flags, "--", "sh", "-c", script, expect=0)
    printed = '[[finding]]\nname = "{name}"\ncall = "{call}"\n'
    known.write_text("".join(printed.format(**it) for it in report["findings"]))
    assert "not found" not in str(run(tmp_path, *flags, "--", "sh", "-c", script, expect=0)["warnings"])
    other = run(tmp_path, *flags, "--", "sh", "-c", script.replace("alias/data", "alias/audit"), expect=1)
    assert any("with alias/data` is accepted, but was not found" in it for it in other["warnings"])


@pytest.mark.parametrize("drop_in", [[], ["--drop-in"]])
def test_placeholder_credentials_work_on_a_fixed_port_in_the_chosen_account(binary, tmp_path, drop_in):
    port = free_port()
    script = f"""
import boto3
for key in [("testing",) * 3, ("FOOBARKEY", "FOOBARSECRET"), ("123456789012", "test", "testing")]:
    kms = boto3.Session(*key).client("kms", {"'local'" if drop_in else None}, endpoint_url="http://127.0.0.1:{port}")
    assert kms.describe_key(KeyId="alias/data")["KeyMetadata"]["AWSAccountId"] == "123456789012"
"""
    flags = ["--port", str(port), "--account", "123456789012", "--only", "baseline", *drop_in]
    run(tmp_path, *SEED, *flags, "--", sys.executable, "-c", script, expect=0)


@pytest.mark.slow
def test_meridian_encrypt_passes_all_runs_in_parallel_jobs(binary, tmp_path):
    (tmp_path / "input").write_text("the only copy")
    check = f"{binary} decrypt --any-key -o - input.encrypted"
    report = run(tmp_path, *SEED, "--jobs", "3", "--check", check, "--json", "--", *SEAL.split(), "input", expect=0)
    details = {run["name"]: run["detail"] for run in report["runs"]}
    assert "no-failover" in details["region-silent"] and details["alias-moved"] == "exited with 0"
    assert {"name": "empty-page", "reason": "it reads no list"} in report["skipped"]
    assert os.listdir(pathlib.Path(report["outputs"])) == ["input.encrypted"]


@pytest.mark.slow
def test_pytest_gives_a_verdict_for_each_test_that_calls_kms(binary, tmp_path):
    (tmp_path / "test_suite.py").write_text("""
import boto3, botocore.config, pytest

@pytest.mark.parametrize("attempts", [1, 2])
def test_random(kms_fresh, attempts):
    config = botocore.config.Config(retries={"total_max_attempts": attempts})
    boto3.client("kms", config=config).generate_random(NumberOfBytes=8)

def test_plain():
    open("written", "w").close()

def test_broken():
    assert 1 + 1 == 3

def test_own_faults(kms_chaos):
    pass
""")
    words = [sys.executable, "-m", "pytest", f"--meridian-binary={binary}", "--junitxml=junit.xml"]
    words += ["--meridian-faults", "--meridian-faults-args=--only throttle-once"]
    done = subprocess.run(
        words, cwd=tmp_path, env=programs.environment(tmp_path), capture_output=True, text=True, timeout=280
    )
    assert "2 failed, 2 passed, 1 skipped" in done.stdout, done.stdout + done.stderr
    verdicts = done.stdout.partition("verdicts under KMS faults")[2].partition("short test summary")[0]
    assert "FAILED test_suite.py::test_random[1]: no-retry" in verdicts
    assert "PASSED test_suite.py::test_random[2]" in verdicts and "test_plain" not in verdicts
    assert "no-retry" in (tmp_path / "junit.xml").read_text() and not (tmp_path / "written").exists()


@pytest.mark.parametrize("flags", [[], ["--copy"]])
def test_paths_behind_patterns_and_variables_and_in_large_caches_are_covered(binary, tmp_path, flags):
    names = ["a/some.txt", "b/named", "c/bin/app", "work/node_modules/named"]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("\x7fELF mine")
    with (tmp_path / "work/node_modules/large").open("w") as large:
        large.truncate(1 << 27)
    script = 'for f in ../a/s*.txt "${B}/named" $PWD/../c/bin/app node_modules/named; do echo lost >$f; done'
    words = [*flags, "--only", "baseline", "--json", "--", "sh", "-ec", script]
    report = run(tmp_path / "work", *words, env={"B": str(tmp_path / "b")}, expect=0)
    kept = {it["path"]: it["copy"] for it in report["kept_files"]}
    for path in (str(tmp_path / name) for name in names):
        assert pathlib.Path(kept.get(path, path)).read_text() == "\x7fELF mine", path


def test_a_file_in_the_home_directory_survives_being_moved_aside_in_place(binary, tmp_path, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    (home / "notes").write_text("mine")
    script = "cd; mv notes backup; printf new >notes"
    output = run(tmp_path, "--in-place", "--", "sh", "-c", script, env={"HOME": str(home)}, expect=3)
    assert [(home / name).read_text() for name in ("notes", "notes.~1~")] == ["new", "mine"] and "notes.~1~" in output
