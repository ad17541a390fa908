"""A drill on a deployment that others use: its operator's commands stop and start the machines."""

import contextlib
import json
import os
import pty
import select
import shlex
import signal
import subprocess
import time

import pytest
from harness import drills, identities, settings
from harness.clients import gateway, multi_region_key
from harness.cluster import Cluster, meridian, wait_until
from harness.drills import Running, held, write_drill
from harness.fixtures import serve
from harness.guest import views

HOME, OTHER, THIRD = settings.REGIONS


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("site") / "data", settings.REGIONS, nodes=1, witness=True))


@pytest.fixture(autouse=True)
def undo_files(tmp_path, monkeypatch):
    """Keeps the undo files out of the user's home, and returns a function that lists them."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return lambda: list(tmp_path.glob("state/meridian/drills/*/undo.json"))


def site(cluster: Cluster, *allowed: str) -> dict:
    port = lambda address: int(address.rpartition(":")[2])  # noqa: E731
    seen = views(cluster)

    def node(found: dict, region: str) -> dict:
        [member] = [member for member in seen[region]["members"] if member["node"] == found["id"]]
        ports = {"cluster": port(member["cluster"]), "health": port(found["api"])}
        return {"id": found["id"], "address": "127.0.0.1", **ports}

    regions = []
    for found in cluster.status()["regions"]:
        region = {"name": found["name"], "node": [node(each, found["name"]) for each in found["nodes"]]}
        if found["role"] == "data":
            region["endpoint"] = found["endpoint"]
        regions.append(region)
    pki = cluster.data_dir / "pki"
    command = lambda verb: [  # noqa: E731
        str(settings.BINARY), "local", verb, "{region}/{node}", "--data-dir", str(cluster.data_dir)
    ]  # fmt: skip
    return {
        "name": "ours",
        "operator": {"ca": f"{pki}/ca.pem", "cert": f"{pki}/operator.pem", "key": f"{pki}/operator.key"},
        "region": regions,
        "commands": {verb: command(verb) for verb in allowed},
    }


def as_toml(site: dict) -> str:
    """JSON's texts, numbers and lists are TOML's."""
    lines = [f"name = {json.dumps(site['name'])}"]
    for table in ("operator", "commands"):
        lines += [f"[{table}]", *(f"{name} = {json.dumps(value)}" for name, value in site[table].items())]
    for region in site["region"]:
        lines += ["[[region]]", *(f"{name} = {json.dumps(region[name])}" for name in region if name != "node")]
        for node in region["node"]:
            lines += ["[[region.node]]", *(f"{name} = {json.dumps(value)}" for name, value in node.items())]
    return "\n".join(lines)


def drill(path, *flags, check=True):
    env = {**os.environ, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    words = ("drill", "region-loss", "--quick", "--lost", HOME, "--on", path, "--store", path.parent / "store")
    return meridian(*words, *flags, env=env, check=check, timeout_s=300)


def test_a_region_of_a_deployment_is_lost_and_comes_back(cluster, tmp_path):
    path = tmp_path / "ours.toml"
    path.write_text(as_toml(site(cluster, "kill")))
    refused = drill(path, "--dry-run", check=False)
    assert refused.returncode != 0 and "no command to start a machine" in refused.stderr
    path.write_text(as_toml(site(cluster, "kill", "start")))
    plan = drill(path, "--dry-run").stdout
    assert f"local kill {HOME}/1" in plan
    asked = drill(path, check=False)
    assert asked.returncode != 0 and f"local kill {HOME}/1" in asked.stderr and "ours" in asked.stderr
    somebody_elses = multi_region_key(cluster, HOME, OTHER)
    before = {key["KeyId"] for key in gateway(cluster, HOME).list_keys()["Keys"]}
    assert "needs --probe" in drill(path, "--dry-run", "--", "sleep", "9", check=False).stderr
    encrypt = f"echo text | {settings.BINARY} encrypt --key {somebody_elses} -o - >/dev/null"
    probe = ["--probe-command", f"sh -c 'AWS_REGION={OTHER} AWS_ENDPOINT_URL_KMS=$MERIDIAN_ENDPOINT_EU_WEST_1; {encrypt}'"]
    assert "The probe command is: sh -c" in drill(path, "--dry-run", *probe).stdout
    report = json.loads(drill(path, "--confirm", "ours", "--json", *probe).stdout)
    assert report["application"]["probes"] > 0 == report["application"]["errors"]
    assert report["verdict"] == "passed"
    assert report["figures"]["crypto_rto_ms"] >= 0
    assert 'revoke-access = { within = "60s" }, skipped' in plan
    assert not [it for it in identities.iam(cluster).list_users()["Users"] if "drill" in it["UserName"]]
    kms = gateway(cluster, HOME)
    described = kms.describe_key(KeyId=somebody_elses)["KeyMetadata"]
    assert described["MultiRegionConfiguration"]["PrimaryKey"]["Region"] == HOME and described["Enabled"]
    left = {key["KeyId"] for key in kms.list_keys()["Keys"]} - before
    states = {kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] for key in left}
    assert states <= {"PendingDeletion", "PendingReplicaDeletion"}, states
    assert left


def test_the_confirmed_commands_run_although_the_file_is_unsorted_and_then_edited(cluster, tmp_path):
    path, log = tmp_path / "site.toml", tmp_path / "commands"
    described = site(cluster, "kill", "start")
    # A later test promotes every key of HOME, which must not lead one that is pending deletion.
    described["region"].sort(key=lambda region: region["name"] == HOME)
    for words in described["commands"].values():
        words[:0] = ["sh", "-c", f'echo "$3 $4" >> {log} && exec "$@"', "sh"]
    path.write_text(as_toml(described))
    file = write_drill(tmp_path, {"kill": "lost"}, parts={"lost": 1}, load={"rate": 5, "keys": 1})
    env = {**os.environ, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    command = [settings.BINARY, "drill", "run", file, "--on", path, "--store", tmp_path / "store"]
    cluster.wait_ready()
    keyboard, terminal = pty.openpty()
    printed = []
    with subprocess.Popen(command, env=env, stdin=terminal, stderr=subprocess.PIPE, text=True) as process:
        os.close(terminal)
        with os.fdopen(keyboard, "w") as typing:
            for line in process.stderr:
                if line.lstrip().startswith("$ "):
                    printed.append(line.split(" local ")[1].split(" --data-dir")[0])
                if "No other key is changed" in line:
                    break
            described["region"].sort(key=lambda region: region["name"] != HOME)
            path.write_text(as_toml(described))
            print("ours", file=typing, flush=True)
            progress = process.communicate(timeout=300)[1]
    assert process.returncode == 0, progress
    assert printed == log.read_text().splitlines() == [f"kill {OTHER}/1", f"start {OTHER}/1"]


@pytest.mark.slow
def test_what_an_interrupted_drill_cannot_undo_is_reported(cluster, tmp_path, monkeypatch):
    described = site(cluster, "kill")
    described["commands"]["start"] = ["false"]
    (tmp_path / "site.toml").write_text(as_toml(described))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    cluster.local("fail-calls", "--error", "AccessDeniedException", "--operation", "ScheduleKeyDeletion")
    file = write_drill(tmp_path, {"kill": THIRD}, {"hold": "10m"})
    try:
        with Running(tmp_path / "store", file, "--on", tmp_path / "site.toml", "--confirm", "ours") as running:
            running.until("step 2 of 2")
            assert running.interrupt(signal.SIGINT)[0] == 1
    finally:
        cluster.local("heal", "--all")
    report = json.loads((tmp_path / "store/ours/latest/report.json").read_text())
    assert not held(report, "what the drill broke") and not held(report, "scheduled for deletion")
    assert "meridian drill heal" in running.log.read_text()
    cluster.kill(THIRD)
    failed = meridian("drill", "heal", "--confirm", "ours", check=False)
    cluster.start(THIRD)
    assert failed.returncode == 1 and f"{THIRD}/1 does not serve" in failed.stderr
    cluster.wait_ready()
    assert "Healed" in meridian("drill", "heal", "--confirm", "ours").stdout


@pytest.mark.slow
def test_the_undo_outlives_a_start_command_that_succeeds_without_starting_the_node(cluster, tmp_path, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    described = site(cluster, "kill", "start")
    described["commands"]["start"][:0] = ["sh", "-c", f'test ! -e {tmp_path}/works || "$@"', "sh"]
    (tmp_path / "site.toml").write_text(as_toml(described))
    file = write_drill(tmp_path, {"kill": THIRD}, {"start": THIRD}, {"hold": "10m"}, load={"rate": 2, "keys": 1})
    with Running(tmp_path / "store", file, "--on", tmp_path / "site.toml", "--confirm", "ours") as running:
        running.until("step 3 of 3")
    (tmp_path / "works").touch()
    [healed] = json.loads(meridian("drill", "heal", "--confirm", "ours", "--json").stdout)["drills"]
    assert (healed["name"], healed["state"], len(healed["repairs"])) == ("ours", "healed", 1)
    cluster.wait_ready()


class GameDay:
    """A drill that leads a session, and writes to its controlling terminal or to a pipe."""

    def __init__(self, command: list, folder, has_terminal: bool):
        ours, theirs = pty.openpty() if has_terminal else os.pipe()
        if has_terminal:
            # The first terminal that a session leader opens becomes its controlling terminal.
            command = ["sh", "-c", 'exec "$@" <>"$0"', os.ttyname(theirs), *command]
        env = os.environ | {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "NO_COLOR": "1"}
        streams = {"stdin": subprocess.DEVNULL, "stdout": theirs, "stderr": theirs}
        self.process = subprocess.Popen(command, cwd=folder, env=env, start_new_session=True, **streams)
        os.close(theirs)
        self.output = os.fdopen(ours, "rb", buffering=0)
        self.printed = b""

    def until(self, words: str):
        while words.encode() not in self.printed:
            part = None
            with contextlib.suppress(OSError):
                part = select.select([self.output], [], [], 120)[0] and self.output.read(65536)
            assert part, f"no `{words}` in {self.printed.decode()}"
            self.printed += part

    def interrupt(self, sent: signal.Signals) -> int:
        if sent == signal.SIGKILL:
            self.process.kill()
        elif sent == signal.SIGHUP:
            self.output.close()
            wait_until(lambda: os.killpg(self.process.pid, sent) or self.process.poll() is not None, "the end", 120)
        else:
            os.killpg(self.process.pid, sent)
            self.until("meridian: interrupted")
        return self.process.wait(120)


@pytest.fixture
def game_day(cluster, tmp_path):
    """Starts a drill. `before_fault` is shell code that precedes each kill, stop and pause."""
    started = []

    def start(*steps, has_terminal=True, before_fault="sleep 0.5", wrapper=()):
        cluster.wait_ready()
        described = site(cluster, "kill", "stop", "start", "pause", "resume")
        # A later test promotes every key of HOME, which must not lead one that is pending deletion.
        described["region"].sort(key=lambda region: region["name"] == HOME)
        for verb, words in described["commands"].items():
            before = "sleep 0.2" if verb in ("start", "resume") else before_fault
            # Like the far end of ssh, the subshell continues if the command is killed.
            words[:0] = ["sh", "-c", f'echo >> begun; ({before}; "$@" && echo >> ended); exit $?', "sh"]
        (tmp_path / "site.toml").write_text(as_toml(described))
        file = write_drill(tmp_path, *steps, load={"rate": 2, "keys": 1, "led-by": OTHER})
        command = [*wrapper, settings.BINARY, "drill", "run", file, "--on", "site.toml", "--confirm", "ours"]
        started.append(GameDay([*command, "--allow-commands"], tmp_path, has_terminal))
        return started[-1]

    for name in ("begun", "ended"):
        (tmp_path / name).touch()
    yield start
    for each in started:
        if each.process.poll() is None:
            os.killpg(each.process.pid, signal.SIGKILL)
        each.process.wait()
        each.output.close()
    cluster.local("heal", "--all")


def assert_healed(cluster, folder):
    cluster.wait_ready(timeout_s=30)
    assert (folder / "begun").read_text() == (folder / "ended").read_text(), "a command was killed, or still runs"


STEPS = [
    {"hold": "200ms"},
    {"pause": THIRD},
    {"resume": THIRD},
    {"restart": THIRD},
    {"stop": OTHER},
    {"wait-until": {"condition": "noticed", "in": OTHER, "within": "60s"}},
    {"promote": {"from": OTHER, "to": THIRD, "within": "60s"}},
    {"run": "sleep 0.3"},
    {"check": "during the loss"},
    {"start": OTHER},
    {"kill": THIRD},
]
MOMENTS = [*(f"step {number + 1} of" for number in range(len(STEPS))), "healing the remaining faults"]


@pytest.mark.slow
@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL], ids=lambda it: it.name)
@pytest.mark.parametrize("moment", settings.some(MOMENTS, len(MOMENTS)))
def test_every_node_runs_after_a_signal_at_any_step(cluster, game_day, undo_files, tmp_path, moment, sent):
    has_terminal = (settings.SEED // len(MOMENTS) + MOMENTS.index(moment)) % 2 == 0
    running = game_day(*STEPS, has_terminal=has_terminal)
    running.until(moment)
    code = running.interrupt(sent)
    if sent == signal.SIGKILL:
        meridian("drill", "heal", "--confirm", "ours")
    assert_healed(cluster, tmp_path)
    assert undo_files() == []
    if sent != signal.SIGKILL:
        report = json.loads((tmp_path / "store/ours/latest/report.json").read_text())
        assert code == 3 and report["verdict"] == "interrupted" and held(report, "what the drill broke")


@pytest.mark.slow
@pytest.mark.parametrize("has_terminal", [True, False])
def test_a_hangup_does_not_end_a_repair_that_is_just_starting(cluster, game_day, undo_files, tmp_path, has_terminal):
    running = game_day({"pause": THIRD}, {"hold": "10m"}, has_terminal=has_terminal)
    running.until("step 2 of")
    deadline = time.monotonic() + 30
    while (tmp_path / "begun").read_text().count("\n") < 2:
        assert time.monotonic() < deadline, "the resume command never began"
        os.killpg(running.process.pid, signal.SIGHUP)
        time.sleep(0.0002)
    running.until("meridian: interrupted")
    assert running.process.wait(120) == 3
    assert_healed(cluster, tmp_path)
    assert undo_files() == []


@pytest.mark.slow
def test_a_command_can_prompt_and_sigquit_waits_for_it_but_nohup_is_respected(cluster, game_day, tmp_path):
    prompt = "echo Password: >/dev/tty; read answer </dev/tty"
    nohup = ("sh", "-c", 'trap "" HUP; exec "$@"', "sh")
    running = game_day({"pause": THIRD}, {"kill": THIRD}, before_fault=f"echo doing $3 >/dev/tty; {prompt}", wrapper=nohup)
    running.until("Password:")
    os.killpg(running.process.pid, signal.SIGHUP)
    os.write(running.output.fileno(), b"secret\n")
    running.until("doing kill")
    os.killpg(running.process.pid, signal.SIGQUIT)
    running.until(f"starting {THIRD}")
    # Long enough for a start command that wrongly overtakes the kill.
    time.sleep(1)
    os.write(running.output.fileno(), b"secret\n")
    running.until("meridian: interrupted")
    assert_healed(cluster, tmp_path)


@pytest.mark.slow
def test_heal_spares_a_live_drill_and_waits_for_the_command_of_a_killed_one(cluster, game_day, undo_files, tmp_path):
    gate = "for _ in $(seq 900); do test -e proceed || sleep 0.1; done"
    running = game_day({"kill": THIRD}, has_terminal=False, before_fault=gate)
    wait_until((tmp_path / "begun").read_text, "the kill command")
    [undo] = undo_files()
    assert (undo.stat().st_mode | undo.parent.stat().st_mode) & 0o077 == 0
    assert "still running" in meridian("drill", "heal", "--confirm", "ours").stdout
    running.until("still running: ")
    running.interrupt(signal.SIGKILL)
    assert "meridian drill heal" in drill(tmp_path / "site.toml", "--dry-run").stderr
    (tmp_path / "site.toml").unlink()
    assert f"local start {THIRD}/1" in meridian("drill", "heal", "--dry-run").stdout
    assert "No drill" in meridian("drill", "heal", "theirs").stdout
    for flags in ((), ("--confirm", "theirs")):
        assert meridian("drill", "heal", *flags, check=False).returncode == 1
    assert (tmp_path / "begun").read_text() == "\n"
    command = [settings.BINARY, "drill", "heal", "ours", "--confirm", "ours"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as healing:
        first = healing.stderr.readline()
        (tmp_path / "proceed").touch()
        assert healing.wait(120) == 0 and "still running" in first
    assert_healed(cluster, tmp_path)
    assert undo_files() == []


@pytest.mark.slow
def test_heal_returns_a_running_cluster_to_its_earlier_faults(cluster, undo_files, tmp_path):
    cluster.wait_ready()
    cluster.local("fail-calls", "--error", "ThrottlingException", "--operation", "Sign")
    steps = [{"isolate": THIRD}, {"pause": THIRD}, {"run": f"meridian local kill {OTHER}"}, {"hold": "10m"}]
    file = write_drill(tmp_path, *steps, load={"rate": 2, "keys": 1})
    try:
        with Running(tmp_path / "store", file, *drills.on(cluster), "--allow-commands") as running:
            running.until("step 4 of 4")
        refused = meridian("drill", "region-loss", *drills.on(cluster), "--store", tmp_path / "store", check=False)
        assert refused.returncode == 1 and "meridian drill heal" in refused.stderr
        meridian("drill", "heal", "--confirm", cluster.data_dir.name)
        cluster.wait_ready(timeout_s=30)
        faults = cluster.local("faults").stdout
        assert "ThrottlingException" in faults and THIRD not in faults and undo_files() == []
    finally:
        cluster.local("heal", "--all")


# This moves the identity home of the shared cluster, so it comes last.
@pytest.mark.slow
def test_a_failover_counts_while_the_lost_region_is_being_started(cluster, tmp_path, monkeypatch):
    described = site(cluster, "kill", "start")
    promote = f"{settings.BINARY} region promote --lost {HOME} --to {OTHER} --data-dir {cluster.data_dir}"
    described["commands"]["start"] = ["sh", "-c", f'{promote} && exec "$@"', "sh", *described["commands"]["start"]]
    (tmp_path / "site.toml").write_text(as_toml(described))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    cluster.wait_ready()
    file = write_drill(tmp_path, {"kill": HOME}, {"run": "true"}, {"start": HOME}, load={"rate": 5, "keys": 2})
    flags = ("--on", tmp_path / "site.toml", "--confirm", "ours", "--allow-commands")
    report = drills.drill(tmp_path / "store", file, *flags)
    assert held(report, f"promotes every drill key of {HOME}") and "warnings" not in report
