"""Drills end with a report, a verdict and an exit code that agree, and leave nothing broken behind."""

import itertools
import json
import re
import signal

import pytest
from harness import audit, settings
from harness.cluster import Cluster, meridian, wait_until
from harness.drills import ESCAPE, Running, check_junit, check_page, drill, held, measure, on_terminal, processes_under
from harness.fixtures import serve
from harness.outsider import Outsider, standstill_ms
from harness.sampling import marked, some_now

# All on one cluster: each of these leaves it whole, which is what they promise.
SHARED = ["primary-failover", "leader-loss", "region-return", "partition", "split-promotion"]


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    """Of this file alone: drills move the primaries of every key, also of those of others."""
    yield from serve(Cluster(tmp_path_factory.mktemp("drills") / "data", settings.REGIONS, nodes=3))


def test_region_loss_loses_nothing_and_its_figures_are_those_of_a_client_outside(binary, tmp_path):
    store, data = tmp_path / "store", tmp_path / "cluster"
    with Running(store, "region-loss", "--rto", "10s", "--data-dir", data) as running:
        running.until("operations per second")
        with Outsider(Cluster(data), "us-east-1") as outsider:
            code, printed = running.end()
    assert code == 0, printed
    latest = store / "region-loss" / "latest"
    report = json.loads((latest / "report.json").read_text())

    assert report["passed"] is True and report["verdict"] == "passed" and "PASSED" in printed
    assert report["checks"] and all(check["held"] for check in report["checks"])
    assert len(report["cluster"]["regions"]) == 3 and report["cluster"]["nodes_per_region"] == 3
    assert report["lost"] != report["promoted"]
    assert report["rpo"]["acknowledged"] > 0
    assert report["rpo"]["missing_during_loss"] == [] and report["rpo"]["missing_after_return"] == []
    for figure in ("detection_ms", "crypto_rto_ms", "control_rto_ms", "restart_ms", "catch_up_ms"):
        assert report["figures"][figure] is not None, figure
    check_page(latest / "report.html", report)
    check_junit(latest / "junit.xml", report)
    assert (latest / "definition.toml").read_text() == meridian("drill", "show", "region-loss").stdout
    assert processes_under(tmp_path) == []

    loss, comes_back = report["disturbances"]
    assert (loss["kind"], comes_back["kind"]) == ("fault", "return") and loss["at_ms"] == report["faults"][0]["from_ms"]
    ends = [loss["at_ms"], comes_back["at_ms"], report["end_ms"]]
    compared = []
    for phase, (begin, end) in zip(("fault", "return"), itertools.pairwise(ends), strict=True):
        for name, served in (("crypto RTO", outsider.calls), ("control RTO", outsider.changes)):
            figure = measure(report, name, phase)
            assert figure["target"] == 10_000 and figure["reached"] is True
            soon_ms = 2_000 if phase == "fault" else 5_000
            seen = standstill_ms(served, report["started_ms"] + begin, report["started_ms"] + end, soon_ms)
            compared.append((name, phase, figure["value"], seen))
    print("\n".join(f"{name} at the {phase}: report {ours} ms, client outside {seen} ms" for name, phase, ours, seen in compared))
    # Two clients never call at the same moment, and a busy machine serves the one before the other.
    assert all(abs(ours - seen) < 500 + max(ours, seen) / 2 for _, _, ours, seen in compared), compared


@pytest.mark.parametrize("name", [*some_now(SHARED, 2), marked("clock-jump", pytest.mark.slow)])
def test_drill_on_the_running_cluster(cluster, tmp_path, name):
    report = drill(tmp_path / "store", name, "--quick", "--use-running", "--data-dir", cluster.data_dir)
    assert [checkpoint["missing"] for checkpoint in report["checkpoints"]] == [0] * len(report["checkpoints"])
    assert report["checkpoints"][-1]["name"] == "in the end"
    assert report["checkpoints"][-1]["sweep"]["ciphertexts"] == report["counts"]["encrypts"] > 0
    assert all(fault["to_ms"] is not None for fault in report["faults"])
    assert all(node["ready"] for region in cluster.status()["regions"] for node in region["nodes"])


def test_rolling_restart_hands_over(cluster, tmp_path):
    flags = ["--quick", "--use-running", "--data-dir", cluster.data_dir]
    report = drill(tmp_path / "store", "rolling-restart", *flags)
    restarted = {fault["what"].split(":")[0] for fault in report["faults"]}
    assert restarted == {f"{region}/{node}" for region in report["cluster"]["regions"] for node in (1, 2, 3)}
    assert report["counts"]["failed_operations"] == 0


def test_rotations_complete_while_regions_are_cut_off(cluster, tmp_path):
    flags = ["--rotations", 6, "--quick", "--use-running", "--data-dir", cluster.data_dir]
    report = drill(tmp_path / "store", "rotation-under-fault", *flags)
    assert report["figures"]["rotations"] >= 6 and report["faults"]
    assert report["counts"]["cross_region_decrypts"] > 0


@pytest.mark.slow
def test_node_is_replaced_and_the_new_one_is_one_of_the_cluster(binary, tmp_path):
    data = tmp_path / "cluster"
    report = drill(tmp_path / "store", "node-replace", "--quick", "--data-dir", data, "--keep")
    assert held(report, "opens every ciphertext by itself")
    # Every node of the Region was restarted afterwards, with the new one among those that carried it.
    restarted = {fault["what"] for fault in report["faults"] if fault["what"].endswith("restart")}
    assert len(restarted) == 3 and "us-east-1/4: restart" in restarted
    assert report["counts"]["failed_operations"] == 0
    nodes = {r["name"]: [n["id"] for n in r["nodes"]] for r in json.loads((data / "cluster.json").read_text())["regions"]}
    assert len(nodes["us-east-1"]) == 3 and 4 in nodes["us-east-1"] and nodes["eu-west-1"] == [1, 2, 3]
    assert processes_under(tmp_path) == []


@pytest.mark.basic
def test_unsafe_promotion_asks_and_is_audited(binary, tmp_path):
    data = tmp_path / "cluster"
    report = drill(tmp_path / "store", "unsafe-promotion", "--quick", "--nodes", 1, "--data-dir", data, "--keep")
    assert report["cluster"] == {"regions": ["us-east-1", "eu-west-1"], "witness": None, "nodes_per_region": 1}
    assert held(report, "acknowledges no shared change") and held(report, "changes nothing shared")
    records = [r for r in audit.records(Cluster(data)) if r.get("eventName") == "RegionPromote"]
    unsafe = [r for r in records if r["requestParameters"]["unsafe"] is True]
    assert unsafe and {r["awsRegion"] for r in records} == {"eu-west-1"}


def definition(path, steps, rest=""):
    path.write_text(f'version = 1\nname = "ours"\ndescription = "A team\'s own."\nsteps = [{steps}]\n{rest}')
    return path


def documented(path, name):
    """A definition of docs/test/drills.md."""
    blocks = re.findall(r"```toml\n(.*?)```", (settings.ROOT / "docs" / "test" / "drills.md").read_text(), re.DOTALL)
    path.write_text(next(block for block in blocks if f'name = "{name}"' in block))
    return path


def test_every_fault_of_local_clusters_is_a_step(cluster, tmp_path):
    """The bad day of the document: links, disks and clocks at once, and probes of a Region and of a node."""
    file = documented(tmp_path / "bad-day.toml", "bad-day")
    report = drill(tmp_path / "store", file, "--quick", "--use-running", "--data-dir", cluster.data_dir)
    what = " / ".join(fault["what"] for fault in report["faults"])
    for words in (
        "us-east-1 and eu-west-1: a round trip takes 160ms",
        "us-east-1 and eu-west-1: 2% packet loss",
        "us-east-1 and eu-west-1: 2mbit per second",
        "us-east-1 and eu-west-1: key material takes 2 s",
        "eu-west-1/2: disk full",
        ": clock +2m",
        "is isolated",
    ):
        assert words in what, what
    assert held(report, "probe: eu-west-1 serves CreateKey") and held(report, "probe: eu-west-1 serves Encrypt")
    assert all(fault["to_ms"] is not None for fault in report["faults"])
    status = cluster.status()
    assert status["faults"] == [] and all(node["ready"] for region in status["regions"] for node in region["nodes"])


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
    assert "INTERRUPTED" in (latest / "report.html").read_text() and "INTERRUPTED" in (latest / "timeline.txt").read_text()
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
    assert code == 1 and "INTERRUPTED" in printed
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
        assert running.interrupt(signal.SIGTERM)[0] == 1
    assert processes_under(tmp_path) == []
    interrupted(tmp_path / "store" / "ours" / "latest")


def test_drill_that_is_interrupted_before_its_first_step_leaves_a_report(binary, tmp_path):
    with Running(tmp_path / "store", definition(tmp_path / "ours.toml", '{ hold = "10m" }')) as running:
        running.until("starting 3 Regions")
        assert running.interrupt(signal.SIGINT)[0] == 1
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


@pytest.mark.slow
def test_region_that_went_back_is_found_out(binary, tmp_path):
    report = drill(tmp_path / "store", "restore", "--quick", "--nodes", 1)
    events = [event["event"] for event in report["timeline"]]
    assert any("running but excluded" in event for event in events)
    assert any("has joined as incarnation" in event for event in events)
    assert held(report, "every ciphertext opens") and report["rpo"]["acknowledged"] > 0
    # All three Regions count in the end: the rebuilt one opens what was sealed before it went back.
    assert any("in the end: decrypting" in event and "in 3 Regions" in event for event in events)
    assert processes_under(tmp_path) == []


def test_drills_are_listed_and_shown(binary, tmp_path):
    listed = json.loads(meridian("drill", "list", "--json").stdout)["drills"]
    for entry in listed:
        assert f'name = "{entry["name"]}"' in meridian("drill", "show", entry["name"]).stdout
    assert {"region-loss", *SHARED, "rolling-restart", "node-replace", "rotation-under-fault"} <= {e["name"] for e in listed}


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
