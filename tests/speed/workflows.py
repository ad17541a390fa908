"""Measures how long users wait for commands and features, one at a time and without other load."""

import contextlib
import json
import pathlib
import select
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from argparse import Namespace

from speed import etcd, jobs
from speed.local import planned, running
from speed.ratios import Cost, add, command, measure, timed

from harness import clients, key_stop, programs, settings
from harness.cluster import wait_until
from harness.services import ACCOUNT, Caller, Cloud, EmulatorProcess, sse
from harness.watch import Watcher

HOME = settings.REGIONS[0]


def start(options: Namespace) -> None:
    """Start of three one-node Regions."""

    def up() -> Cost:
        with planned(settings.REGIONS, nodes=1) as cluster:
            return timed(lambda: cluster.local("up", "--nodes", 1, "--detach"))()

    measure(options.turns, "`local up --nodes 1`", up, "etcd's start", etcd.start)


def reset(options: Namespace) -> None:
    """Reset of three one-node Regions through the control API, against a copy of their snapshot."""
    with running(settings.REGIONS, flags=(), nodes=1) as cluster:
        env, kms = cluster.env(), clients.gateway(cluster, HOME)
        headers = {"Authorization": f"Bearer {env['MERIDIAN_CONTROL_TOKEN']}"}

        def post(path: str) -> None:
            request = urllib.request.Request(env["MERIDIAN_CONTROL_URL"] + path, headers=headers, method="POST")
            urllib.request.urlopen(request, timeout=120).close()

        reset_cost = timed(lambda: post("/v1/reset"))

        def after_new_key() -> Cost:
            kms.create_key()
            cost = reset_cost()
            assert not kms.list_keys()["Keys"], "a key survived the reset"
            return cost

        post("/v1/snapshot")
        copy = "cp -a", command("cp", "-a", cluster.data_dir / "snapshot", cluster.data_dir.parent)
        measure(options.turns, "A reset after CreateKey", after_new_key, *copy)
        reset_cost()
        measure(options.turns, "A reset with nothing to undo", reset_cost, *copy)


def apptest(_: Namespace) -> None:
    """`meridian test` on a correct boto3 program that runs for two seconds, against the same runs without faults."""
    # The runs report to a socket, because the test undoes what they write to files.
    with tempfile.TemporaryDirectory() as folder, socket.socket(type=socket.SOCK_DGRAM) as log:
        env = programs.environment(pathlib.Path(folder))
        log.bind(("127.0.0.1", 0))

        def script(action: str, pause_s: int = 0) -> list[str]:
            noted = f"echo {action} > /dev/udp/127.0.0.1/{log.getsockname()[1]}"
            return ["bash", "-c", f"{noted}; sleep {pause_s} & {programs.notes(action)} && wait"]

        def new_runs() -> list[str]:
            runs = []
            while select.select([log], [], [], 0)[0]:
                runs.append(log.recv(100).decode().strip())
            return runs

        def run(words: list[str], **variables: str) -> Cost:
            return command("env", f"--chdir={folder}", *words, env=env | variables)()

        scripts = {"setup": script("setup"), "run": script("run", 2), "check": script("check")}
        with running(settings.REGIONS, flags=(), nodes=1) as cluster:
            alone_s = {action: run(words, **cluster.env()).seconds for action, words in scripts.items()}
        assert new_runs() == list(scripts)
        shutil.rmtree(pathlib.Path(folder, "state"))
        flags = ["--state", "state", "--must-survive", "region-loss"]
        flags += ["--setup", shlex.join(scripts["setup"]), "--check", shlex.join(scripts["check"])]
        for count in (1, 4):
            ours = run([str(settings.BINARY), "test", f"--jobs={count}", *flags, "--", *scripts["run"]])
            floor = Cost(sum(alone_s[action] for action in new_runs()) / count)
            add(f"`meridian test --jobs {count}`", f"the program's runs, {count} at a time", [(floor, ours)])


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
        key_id = {"KeyId": key}

        def in_each_region(operation: str) -> Cost:
            return jobs.curl(cluster, [(region, operation, key_id) for region in settings.REGIONS])()

        def disable() -> Cost:
            cost = in_each_region("DisableKey")
            in_each_region("EnableKey")
            return cost

        def stop_and_resume() -> Cost:
            cost = timed(lambda: key_stop.confirmed(cluster, "stop", key))()
            for region in settings.REGIONS:
                assert key_stop.try_key(clients.gateway(cluster, region), key) == "DisabledException"
            key_stop.confirmed(cluster, "resume", key)
            return cost

        measure(options.turns, "`key stop`", stop_and_resume, "curl's DisableKey in each Region", disable)


def alert(options: Namespace) -> None:
    """Time from a request to its alert from `audit watch`, in one Region of three nodes."""
    with running() as cluster:
        folder, kms = cluster.data_dir.parent, clients.gateway(cluster, HOME)
        key = kms.create_key()["KeyMetadata"]["KeyId"]
        rules = folder / "rules.json"
        rules.write_text(json.dumps([{"Name": "used", "EventPattern": {"detail": {"eventName": ["Encrypt"]}}}]))
        with Watcher(cluster, folder, "--rules", rules) as watcher:

            def request() -> str:
                return str(kms.encrypt(KeyId=key, Plaintext=b"x")["ResponseMetadata"]["RequestId"])

            def until_alert() -> None:
                sent = request()
                wait_until(lambda: sent in str(watcher.alerts()), "the alert arrives", every_s=0.005)

            def until_found() -> None:
                logs = cluster.data_dir.glob(f"{HOME}/*/data/audit/*.jsonl")
                subprocess.run(["grep", "-qF", request(), *logs], check=True)

            turns, count = [], 3 * options.turns
            for number in range(count):
                floor = timed(until_found)()
                # Different pauses spread the requests over the watcher's polling interval.
                time.sleep(number / count)
                turns.append((floor, timed(until_alert)()))
            add("Encrypt to its alert from `audit watch`", "Encrypt and grep", turns)


PARTS = (start, reset, apptest, services, stop, alert)
