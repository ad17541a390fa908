"""Measures how long users wait for commands and features, one at a time and without other load."""

import contextlib
import functools
import json
import pathlib
import statistics
import subprocess
import tempfile
import time
import urllib.request
from argparse import Namespace

from speed.local import planned, running
from speed.ratios import duration_s, measure, timed

from harness import clients, key_stop, programs, settings
from harness.cluster import wait_until
from harness.services import ACCOUNT, Caller, Cloud, EmulatorProcess, sse
from harness.watch import Watcher

HOME = settings.REGIONS[0]


def report(what: str, times_s: list[float]) -> None:
    print(f"{what}: median {statistics.median(times_s):.3f} s, worst {max(times_s):.3f} s (runs: {len(times_s)})")


def start(options: Namespace) -> None:
    """Start of three one-node Regions."""
    times = []
    for _ in range(options.turns):
        with planned(settings.REGIONS, nodes=1) as cluster:
            times.append(duration_s(functools.partial(cluster.local, "up", "--nodes", 1, "--detach")))
    report("`local up --nodes 1 --detach`", times)


def reset(options: Namespace) -> None:
    """Reset of three one-node Regions through the control API."""
    with running(settings.REGIONS, flags=(), nodes=1) as cluster:
        env, kms = cluster.env(), clients.gateway(cluster, HOME)
        headers = {"Authorization": f"Bearer {env['MERIDIAN_CONTROL_TOKEN']}"}

        def post(path: str) -> None:
            request = urllib.request.Request(env["MERIDIAN_CONTROL_URL"] + path, headers=headers, method="POST")
            urllib.request.urlopen(request, timeout=120).close()

        post("/v1/snapshot")
        times = []
        for _ in range(options.turns):
            kms.create_key()
            times.append(duration_s(lambda: post("/v1/reset")))
            assert not kms.list_keys()["Keys"], "a key survived the reset"
        report("POST /v1/reset", times)
        post("/v1/reset")
        report("The same with nothing to undo", [duration_s(lambda: post("/v1/reset")) for _ in range(options.turns)])


def apptest(_: Namespace) -> None:
    """`meridian test` on a correct boto3 program that runs for two seconds."""
    command = [str(settings.BINARY), "test", "--state", "state", "--must-survive", "region-loss"]
    command += ["--setup", programs.notes("setup"), "--check", programs.notes("check"), "--"]
    command += ["sh", "-c", f"sleep 2 & {programs.notes('run')} && wait"]
    with tempfile.TemporaryDirectory() as folder:
        env = programs.environment(pathlib.Path(folder))
        for jobs in (1, 4):
            words = [*command[:2], f"--jobs={jobs}", *command[2:]]
            began = time.monotonic()
            result = subprocess.run(words, cwd=folder, env=env, capture_output=True, text=True, check=False)
            assert result.returncode == 0, result.stdout + result.stderr
            print(f"`meridian test --jobs {jobs}` with a setup and a check: {time.monotonic() - began:.1f} s")


def services(options: Namespace) -> None:
    """Latency that `--services` adds to S3 requests that need one KMS request."""
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.closing(EmulatorProcess("ministack", pathlib.Path(folder))) as emulator,
        running(flags=("--services", emulator.url), nodes=1) as cluster,
    ):
        wait_until(emulator.is_listening, "MiniStack listens")
        cloud = Cloud(cluster, emulator)
        direct, front = Caller(emulator.url, ACCOUNT)("s3"), cloud.root("s3")
        bucket, body = cloud.bucket(), {"Body": bytes(1024)}
        encrypted = {**body, **sse(cloud.key())}
        requests = {
            "PutObject": (
                lambda: direct.put_object(Bucket=bucket, Key="direct", **body),
                lambda: front.put_object(Bucket=bucket, Key="front", **encrypted),
            ),
            "GetObject": (
                lambda: direct.get_object(Bucket=bucket, Key="direct")["Body"].read(),
                lambda: front.get_object(Bucket=bucket, Key="front")["Body"].read(),
            ),
        }
        for name, (alone, ours) in requests.items():
            measure(50 * options.turns, f"{name} of 1 KiB with SSE-KMS", timed(ours), "MiniStack alone", timed(alone))


def stop(options: Namespace) -> None:
    """`key stop` in three Regions of three nodes."""
    with running(settings.REGIONS) as cluster:
        key = clients.multi_region_key(cluster, *settings.REGIONS)
        times = []
        for _ in range(options.turns):
            times.append(duration_s(lambda: key_stop.confirmed(cluster, "stop", key)))
            for region in settings.REGIONS:
                assert key_stop.try_key(clients.gateway(cluster, region), key) == "DisabledException"
            key_stop.confirmed(cluster, "resume", key)
        report("`key stop`, until every Region has confirmed", times)


def alert(options: Namespace) -> None:
    """Time from a request to its alert from `audit watch`, in one Region of three nodes."""
    with running() as cluster:
        folder, kms = cluster.data_dir.parent, clients.gateway(cluster, HOME)
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        rules = folder / "rules.json"
        rules.write_text(json.dumps([{"Name": "used", "EventPattern": {"detail": {"eventName": ["Encrypt"]}}}]))
        with Watcher(cluster, folder, "--rules", rules) as watcher:

            def request_and_wait() -> None:
                request = kms.encrypt(KeyId=key, Plaintext=b"x")["ResponseMetadata"]["RequestId"]
                wait_until(lambda: request in str(watcher.alerts()), "the alert arrives", every_s=0.005)

            times, count = [], 3 * options.turns
            for number in range(count):
                # Different pauses spread the requests over the watcher's polling interval.
                time.sleep(number / count)
                times.append(duration_s(request_and_wait))
            report("Encrypt to its alert on standard output", times)


PARTS = (start, reset, apptest, services, stop, alert)
