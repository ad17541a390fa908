"""Drills that probe the user's own application."""

import json
import shlex
import subprocess
import sys

import pytest

from harness import drills, programs, settings
from harness.cluster import Cluster, meridian, wait_until
from harness.daemons import free_port
from harness.fixtures import serve

HOME, OTHER, THIRD = settings.REGIONS
LOSS = f"""version = 1
name = "loss"
description = "The first Region is away for three seconds."
steps = [{{ hold = "500ms" }}, {{ kill = "{HOME}" }}, {{ hold = "3s" }}, {{ start = "{HOME}" }}]
[load]
keys = 1
rate = 10
"""


@pytest.fixture(scope="module")
def cluster(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("application")
    for cluster in serve(Cluster(directory / "data", settings.REGIONS, nodes=1)):
        subprocess.run(programs.python("notes.py", "setup"), env=cluster.env(), cwd=directory, check=True)
        yield cluster


def drill(directory, name, *flags, expect):
    done = subprocess.run(
        [settings.BINARY, "drill", "run", name, "--json", *map(str, flags)],
        cwd=directory,
        env=programs.environment(directory),
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == drills.exit_code(done, expect), done.stderr[-3000:] + drills.why(done)
    assert programs.left_behind(directory) == []
    return json.loads(done.stdout)


def loss(cluster, directory, *flags, expect, more=""):
    (directory / "loss.toml").write_text(LOSS + more)
    return drill(directory, "loss.toml", "--use-running", "--data-dir", cluster.data_dir, *flags, expect=expect)


def failed(report):
    return [check["name"] for check in report["checks"] if check["outcome"] == "failed"]


@pytest.mark.parametrize("regions", [[HOME], [HOME, OTHER]], ids=["without-failover", "with-failover"])
def test_only_a_service_with_failover_passes_the_loss_of_a_region(binary, tmp_path, regions):
    port = free_port()
    flags = ["--quick", "--nodes", 1, "--setup", programs.notes("setup"), "--probe", f"http://127.0.0.1:{port}/"]
    flags += ["--start-within", "20s"]
    service = programs.python("service.py", port, *regions)
    report = drill(tmp_path, "region-loss", *flags, "--", *service, expect=1 if len(regions) == 1 else 3)
    application = report["application"]
    page = drills.Page((tmp_path / "store" / "region-loss" / "latest" / "report.html").read_text())
    assert "application" in page.text and application["probes"] > application["errors"]
    assert report["command"].endswith(f"--seed {report['seed']} -- {shlex.join(service)}")
    if len(regions) == 1:
        assert {"target: app errors", "claim: starts"} <= set(failed(report)) and application["reasons"]["HTTP 500"]
        assert application["rto_ms"] >= max(outage["to_ms"] - outage["from_ms"] for outage in application["outages"])
        assert any("<b>" in text for text in page.text)
    else:
        assert (application["errors"], application["outages"]) == (0, [])
        assert "omit --quick" in application["claims"][0]["evidence"]


ENCRYPTS_ITS_FILE = """
import boto3, pathlib
kms, plain, sealed = boto3.client("kms"), pathlib.Path("plain.txt"), pathlib.Path("sealed.bin")
if plain.exists():
    sealed.write_bytes(kms.encrypt(KeyId="alias/notes", Plaintext=plain.read_bytes())["CiphertextBlob"])
    plain.unlink()
assert kms.decrypt(CiphertextBlob=sealed.read_bytes())["Plaintext"] == b"mine"
"""


@pytest.mark.parametrize("place", ["overlay", "copy", "in place"])
def test_a_drill_harms_no_file_or_else_keeps_the_keys(binary, tmp_path, place):
    (tmp_path / "plain.txt").write_text("mine")
    (tmp_path / "app.py").write_text(ENCRYPTS_ITS_FILE)
    # The service sees what the probe writes while it runs, or the probe fails.
    service = "while :; do [ -e sealed.bin ] && touch seen; sleep 0.05; done"
    probe = shlex.join(["sh", "-c", f"{shlex.quote(sys.executable)} app.py && test -e seen"])
    file = drills.write_drill(tmp_path, {"hold": "1s"}, topology={"regions": [HOME, OTHER, THIRD], "nodes": 1})
    command = [settings.BINARY, "drill", "run", file, "--setup", programs.notes("setup"), "--probe-command", probe]
    command += ["--in-place"] * (place == "in place") + ["--", "sh", "-c", service]
    if place == "copy":
        # An overlay would hide this mount point.
        (tmp_path / "mounted").mkdir()
        script = 'mount -t tmpfs x mounted && exec "$@"'
        command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh", *command]
    env = programs.environment(tmp_path)
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0 and place in done.stderr, done.stdout + done.stderr
    is_real = place == "in place"
    assert (tmp_path / "plain.txt").exists() != is_real and (tmp_path / "sealed.bin").exists() == is_real
    assert programs.left_behind(tmp_path) == [] and ("so the keys are kept" in done.stderr) == is_real
    kept = tmp_path / "store" / "ours" / "latest" / "cluster"
    assert (kept / "cluster.json").exists() == is_real


def test_a_file_names_a_probe_command_and_its_targets(cluster, tmp_path):
    command = f"sh -c 'echo text | {settings.BINARY} encrypt --key alias/notes -o - >/dev/null'"
    more = f'[application]\nprobe-command = {json.dumps(command)}\n[targets]\napp-rto = "1s"\n'
    report = loss(cluster, tmp_path, more=more, expect=1)
    assert failed(report) == ["claim: serving", "claim: writes", "target: app RTO"]
    assert drills.measure(report, "app RTO", "throughout")["value"] >= 2_500


def test_without_a_probe_a_command_is_judged_by_its_kms_requests(cluster, tmp_path):
    report = loss(cluster, tmp_path, "--waive=starts", "--", *programs.python("service.py", 0, HOME), expect=1)
    assert {"target: app errors", "claim: serving"} <= set(failed(report))


def test_an_application_that_never_calls_the_cluster_does_not_pass(cluster, tmp_path):
    port = free_port()
    service = programs.python("service.py", port, HOME)
    flags = ["--hold=1s", "--probe", f"http://127.0.0.1:{port}/static"]
    report = loss(cluster, tmp_path, *flags, "--", *service, expect=1)
    assert failed(report) == ["the application uses this cluster"]


def test_a_drill_without_a_probe_says_so_and_names_the_clients_that_failed(cluster, tmp_path):
    cluster.local("calls", "--clear")
    with subprocess.Popen(programs.python("service.py", 0, HOME), env=cluster.env(), stdout=subprocess.DEVNULL) as app:
        try:
            wait_until(lambda: "Encrypt" in cluster.local("calls").stdout, "the application calls")
            report = loss(cluster, tmp_path, expect=0)
        finally:
            app.kill()
    [client] = report["failing_clients"]
    assert report["application"] is None and client["client"].startswith("Boto3/") and client["failed"] > 0
    text = " ".join((tmp_path / "store" / "loss" / "latest" / "timeline.txt").read_text().split())
    assert "Only Meridian's own clients were tested" in text and f"requests of {client['client']} failed" in text


@pytest.mark.parametrize(
    "flags, says",
    [
        (["--", "sh", "-c", "echo no configuration; exit 4"], "no configuration"),
        (["--probe-command", "false", "--start-within", "1s"], "no probe succeeded within 1 s"),
        (["--probe-command", "true", "--setup", "false"], "the setup ended with exit status: 1"),
    ],
)
def test_no_fault_is_injected_if_the_application_does_not_work(cluster, tmp_path, flags, says):
    report = loss(cluster, tmp_path, *flags, expect=1)
    assert says in report["stopped"] and report["faults"] == []


@pytest.mark.parametrize("flags", [["--app-rto", "1s"], ["--setup", "true"], ["--probe", "localhost"]])
def test_options_that_would_have_no_effect_are_refused(binary, tmp_path, flags):
    done = meridian("drill", "region-loss", "--store", tmp_path / "store", *flags, check=False)
    assert done.returncode == 1 and "cannot test the application" in done.stderr
    assert not (tmp_path / "store").exists()
