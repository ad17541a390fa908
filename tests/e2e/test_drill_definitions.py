"""Users' own drills: probes, targets, stop conditions, signals, series, and the view in a terminal."""

import json
import signal

import pytest

from harness import settings
from harness.cluster import Cluster, meridian, wait_until
from harness.drills import ESCAPE, Running, check_junit, drill, held, measure, on_terminal, processes_under
from harness.fixtures import serve


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """These drills break single nodes only in the first Region."""
    yield from serve(Cluster(tmp_path_factory.mktemp("definitions") / "data", settings.REGIONS, nodes="3,1,1"))


def definition(path, steps, rest=""):
    path.write_text(f'version = 1\nname = "ours"\ndescription = "A team\'s own."\nsteps = [{steps}]\n{rest}')
    return path


def test_a_probe_of_a_node_that_is_cut_off(cluster, tmp_path):
    steps = """
      { hold = "1s" },
      { partition = { between = ["us-east-1/2", "us-east-1"] } },
      { probe = { at = "us-east-1/2", call = "create-key", expect = "not-served", within = "20s" } },
      { probe = { at = "us-east-1", call = "decrypt", within = "30s" } },
      { heal = ["us-east-1"] },
      { probe = { at = "us-east-1/2", call = "describe-key", within = "30s" } },
      { probe = { at = "us-east-1/2", call = "create-key", expect = "not-served", within = "1s" } },
    """
    flags = ["--use-running", "--data-dir", cluster.data_dir]
    report = drill(tmp_path / "store", definition(tmp_path / "ours.toml", steps), *flags, expect=1)
    assert held(report, "probe: us-east-1/2 does not serve CreateKey")
    assert held(report, "probe: us-east-1/2 serves DescribeKey")
    assert [step["outcome"] for step in report["steps"]] == ["done"] * 6 + ["failed"]
    assert "us-east-1/2 still serves CreateKey after 1 s" in report["stopped"]


def test_own_definition_with_a_missed_target(cluster, tmp_path):
    file = definition(tmp_path / "ours.toml", '{ hold = "1s" }', "[targets]\nrpo = 0\n")
    flags = ["--use-running", "--data-dir", cluster.data_dir]
    report = drill(tmp_path / "store", file, "--p99", "0ms", "--seed", 7, *flags, expect=1)
    assert not held(report, "target: p99") and held(report, "target: RPO")
    assert report["seed"] == 7 and report["command"].endswith("--seed 7") and str(file) in report["command"]


def test_stop_condition_ends_the_story_and_mends(cluster, tmp_path):
    steps = '\n  { pause = "us-east-1/3" },\n  { hold = "10m" },\n'
    file = definition(tmp_path / "ours.toml", steps, '[stop]\ntime-limit = "2s"\n')
    report = drill(tmp_path / "store", file, "--use-running", "--data-dir", cluster.data_dir, expect=1)
    assert "time limit of 2 s" in report["stopped"] and "line 6" in report["stopped"]
    assert [step["outcome"] for step in report["steps"]] == ["done", "stopped"]
    assert held(report, "every Region serves and agrees in the end") and held(report, "every ciphertext opens")
    assert report["faults"][0]["to_ms"] is not None


def interrupted(latest):
    """The report of a drill that a signal ended: complete, and with that verdict."""
    report = json.loads((latest / "report.json").read_text())
    assert report["verdict"] == "interrupted" and report["passed"] is False
    assert "interrupted" in report["stopped"] and not held(report, "is carried out")
    check_junit(latest / "junit.xml", report)
    assert "INTERRUPTED" in (latest / "report.html").read_text()
    assert "INTERRUPTED" in (latest / "timeline.txt").read_text()
    return report


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_drill_mends_a_running_cluster(cluster, tmp_path, sent):
    # An RTO needs a recovery before the signal. CreateKey waits for a leader, which the killed node may have been.
    steps = """
      { kill = "us-east-1/3" },
      { probe = { at = "us-east-1", call = "create-key", within = "60s" } },
      { isolate = "eu-west-1" },
      { hold = "2s" },
      { hold = "10m" },
    """
    file = definition(tmp_path / "ours.toml", steps)
    with Running(tmp_path / "store", file, "--use-running", "--data-dir", cluster.data_dir) as running:
        running.until("step 5 of 5")
        code, printed = running.interrupt(sent)
    assert code == 3 and "INTERRUPTED" in printed
    report = interrupted(tmp_path / "store" / "ours" / "latest")
    assert held(report, "what the drill broke is mended")
    assert [step["outcome"] for step in report["steps"]] == ["done"] * 4 + ["interrupted"]
    assert report["counts"]["encrypts"] > 0 and measure(report, "crypto RTO", "fault")["value"] is not None

    def whole():
        regions = cluster.status()["regions"]
        return all(node["ready"] for region in regions for node in region["nodes"])

    wait_until(whole, "every node serves again", 90)
    assert cluster.status()["links"] == []


def test_interrupted_drill_leaves_no_process(binary, tmp_path):
    with Running(tmp_path / "store", definition(tmp_path / "ours.toml", '{ hold = "10m" }'), "--nodes", 1) as running:
        running.until("step 1 of 1")
        assert len(processes_under(tmp_path)) >= 4
        assert running.interrupt(signal.SIGTERM)[0] == 3
    assert processes_under(tmp_path) == []
    interrupted(tmp_path / "store" / "ours" / "latest")


def test_drill_that_is_interrupted_before_its_first_step_leaves_a_report(binary, tmp_path):
    with Running(tmp_path / "store", definition(tmp_path / "ours.toml", '{ hold = "10m" }')) as running:
        running.until("starting 3 Regions")
        assert running.interrupt(signal.SIGINT)[0] == 3
    assert processes_under(tmp_path) == []
    assert interrupted(tmp_path / "store" / "ours" / "latest")["steps"] == []


def test_a_terminal_of_80_columns_and_24_rows_shows_all_of_it(cluster, tmp_path):
    file = definition(tmp_path / "ours.toml", '{ kill = "us-east-1/2" }, { hold = "1s" }', "[targets]\nrpo = 0\n")
    run = ["drill", "run", file, "--store", tmp_path / "store", "--use-running", "--data-dir", cluster.data_dir]
    written = on_terminal(*run, env={"TERM": "xterm", "NO_COLOR": ""})
    # What lives is written anew after it was taken back.
    shown = [ESCAPE.sub("", view) for view in written.split("\x1b[J")]
    down = [view.split("\n") for view in shown if "PARTLY  us-east-1" in view]
    states = [[line.split()[0] for line in lines[1:4]] for lines in down]
    assert ["PARTLY", "serves", "serves"] in states, shown
    assert all(len(lines) < 24 and len(line) < 80 for lines in down for line in lines[:-1])
    summary = shown[-1][shown[-1].index("PASSED") :].split("\n")
    assert len(summary) < 24 and all(len(line) < 80 for line in summary if "eport:" not in line), summary
    definition(file, '{ hold = "100ms" }')
    assert "\x1b" not in on_terminal(*run, env={"TERM": "xterm", "NO_COLOR": "1"})
    runs = json.loads(meridian("drill", "trend", "ours", "--store", tmp_path / "store", "--json").stdout)["runs"]
    assert [run["verdict"] for run in runs] == ["passed", "passed"] and runs[0]["started_ms"] < runs[1]["started_ms"]


def test_a_drill_that_ends_before_its_clients_begin_waits_for_them(cluster, tmp_path):
    """With this seed no change was acknowledged before the steps had ended."""
    file = definition(tmp_path / "ours.toml", '{ hold = "1ms" }', "[load]\nrate = 1\nchanges = 1\n")
    run = ["--seed", 1928582832, "--use-running", "--data-dir", cluster.data_dir]
    report = drill(tmp_path / "store", file, *run)
    assert report["rpo"]["acknowledged"] > 0 and report["counts"]["cross_region_decrypts"] > 0


def test_a_step_finds_a_key_to_rotate_whatever_the_stream_of_changes_began_before_a_fault(cluster, tmp_path):
    """Material is slow and changes are many: the partition meets a rotation of the stream, if that may begin any."""
    steps = """
      { slow-replication = { between = ["home", "far"], by = "2s" } },
      { hold = "1s" },
      { partition = { between = ["home", "far"] } },
      { rotate = { in = "home", within = "5s" } },
      { rotate = { in = "far", within = "5s" } },
    """
    rest = "[parts]\nhome = 1\nfar = 2\n[load]\nrate = 5\nkeys = 1\nchanges = 100\n"
    file = definition(tmp_path / "ours.toml", steps, rest)
    report = drill(tmp_path / "store", file, "--seed", 4, "--use-running", "--data-dir", cluster.data_dir)
    assert held(report, "rotations are acknowledged")


def test_wrong_definition_is_refused_before_anything_starts(binary, tmp_path):
    file = definition(tmp_path / "ours.toml", '\n  { hold = "1s" },\n  { kill = "nobody" },\n')
    result = meridian("drill", "run", file, "--store", tmp_path / "store", check=False)
    assert result.returncode == 1 and "line 6" in result.stderr and "`nobody`" in result.stderr
    assert not (tmp_path / "store").exists()
    result = meridian("drill", "run", "no-such-drill", check=False)
    assert result.returncode == 1 and "region-loss" in result.stderr


def test_series_sums_up_its_runs(cluster, tmp_path):
    file = definition(tmp_path / "ours.toml", '{ hold = "500ms" }')
    flags = ["--repeat", 2, "--seed", 5, "--json", "--use-running", "--data-dir", cluster.data_dir]
    result = meridian("drill", "run", file, "--store", tmp_path / "store", *flags, timeout_s=300)
    summary = json.loads(result.stdout)
    assert (summary["runs"], summary["passed"], summary["first_seed"]) == (2, 2, 5)
    assert summary["figures"]["length of a run"]["runs"] == 2
    assert summary["undecryptable"] == summary["missing"] == 0 and summary["ciphertexts"] > 0
    latest = tmp_path / "store" / "ours" / "latest"
    assert json.loads((latest / "summary.json").read_text()) == summary
    seeds = [json.loads((latest / run / "report.json").read_text())["seed"] for run in ("001", "002")]
    assert seeds == [5, 6]
