"""Drills end with a report, a verdict and an exit code that agree, and leave nothing broken behind."""

import itertools
import json
import re

import pytest
from harness import audit, settings
from harness.cluster import Cluster, meridian
from harness.drills import Running, check_junit, check_page, drill, held, measure, processes_under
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
    assert held(report, "stays revoked during the loss") and held(report, "stays revoked in the end")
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
def test_a_stolen_node_is_locked_out_under_load(binary, tmp_path):
    report = drill(tmp_path / "store", "stolen-node", "--quick")
    assert held(report, "no key encrypts with stolen material") and held(report, "no node accepts the old authority")
    assert held(report, "opens every ciphertext by itself") and report["counts"]["failed_operations"] == 0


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


def documented(path, name):
    """A definition of the manual."""
    text = "".join((settings.ROOT / "docs" / page).read_text() for page in ("test/drills.md", "reference/drill-steps.md"))
    blocks = re.findall(r"```toml\n(.*?)```", text, re.DOTALL)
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
