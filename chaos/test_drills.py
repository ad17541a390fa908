"""Drills again and again: no run loses anything, and what recovery takes is known as a distribution."""

import json

import pytest
from harness import drills, settings
from harness.cluster import meridian

RUNS = settings.rounds("drills", 1, 100)
ROTATIONS = settings.rounds("rotations", 1, 1000)


@pytest.mark.full
def test_region_loss_in_a_row(binary, tmp_path):
    flags = ["--quick", "--repeat", RUNS, "--seed", settings.SEED, "--json", "--store", tmp_path / "store"]
    result = meridian("drill", "region-loss", *flags, timeout_s=120 + 60 * RUNS, check=False)
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr[-4000:]
    summary = json.loads(result.stdout)
    assert summary["runs"] == summary["passed"] == RUNS and summary["failed_seeds"] == []
    assert summary["undecryptable"] == summary["missing"] == 0
    assert summary["ciphertexts"] > 0 and summary["acknowledged"] > 0
    for name in ("crypto RTO", "control RTO"):
        spread = summary["figures"][name]
        assert spread["runs"] == RUNS
        print(f"{name}: p50 {spread['p50_ms']} ms, p99 {spread['p99_ms']} ms, most {spread['max_ms']} ms")


@pytest.mark.full
def test_rotations_under_random_partitions(binary, tmp_path):
    flags = ["--rotations", ROTATIONS, "--seed", settings.SEED, "--json", "--store", tmp_path / "store"]
    result = meridian("drill", "run", "rotation-under-fault", *flags, timeout_s=300 + 10 * ROTATIONS, check=False)
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr[-4000:]
    report = json.loads(result.stdout)
    assert report["figures"]["rotations"] >= ROTATIONS and len(report["faults"]) > 0
    assert report["checkpoints"][-1]["sweep"]["failed"] == 0
    counts = report["counts"]
    print(f"{len(report['faults'])} cuts, {counts['encrypts']} ciphertexts, {counts['cross_region_decrypts']} decrypts")


@pytest.mark.parametrize("name", [pytest.param("backup-restore", marks=pytest.mark.full), "majority-lost"])
def test_the_recovery_drills_decrypt_everything(binary, tmp_path, name):
    flags = ["--quick", "--json", "--store", tmp_path / "store"]
    result = meridian("drill", "run", name, *flags, timeout_s=900, check=False)
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr[-4000:]
    sweep = json.loads(result.stdout)["checkpoints"][-1]["sweep"]
    assert sweep["ciphertexts"] > 0 and sweep["failed"] == 0


@pytest.mark.full
@pytest.mark.parametrize("source", ["backup", "one-disk"])
def test_a_drill_restores_the_same_region_twice(binary, tmp_path, source):
    restore = {"lose-and-restore": {"region": "lost", "from": source, "within": "120s"}}
    steps = [{"hold": "1s"}, restore, {"wait-until": {"condition": "agreement", "within": "60s"}}] * 2
    file = drills.write_drill(tmp_path, *steps, parts={"home": 1, "lost": 3}, load={"led-by": "home", "rate": 10})
    sweep = drills.drill(tmp_path / "store", file)["checkpoints"][-1]["sweep"]
    assert sweep["ciphertexts"] > 0 and sweep["failed"] == 0
