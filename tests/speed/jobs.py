"""Times commands and services against outside programs, at a usual size and at ten times that."""

import contextlib
import functools
import gzip
import itertools
import json
import pathlib
import random
import shlex
import subprocess
import tempfile
import urllib.parse
from argparse import Namespace
from collections.abc import Iterator
from typing import Any

from botocore.exceptions import ClientError
from speed import etcd, wrk
from speed.local import planned, running
from speed.ratios import Cost, Job, command, measure, timed

from harness import clients, settings
from harness.cluster import Cluster, wait_until
from harness.production import Production
from harness.services import allow, free_port, policy

HOME, SECOND = settings.REGIONS[:2]
TRAIL_RECORDS = 100
# More than a node remembers when it groups equal records.
TENANTS = 5_000
DENY_ENCRYPT = {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*"}
# A policy that tests the context makes the forecast look at each record's value.
DENY_TENANTS = DENY_ENCRYPT | {"Condition": {"StringLike": {"kms:EncryptionContext:tenant": "t1*"}}}
Request = tuple[str, str, dict[str, Any]]


def sizes(options: Namespace, usual: int) -> list[int]:
    """The seed varies them, so that no code can be tuned to one."""
    drawn = round(usual * random.Random(options.seed).uniform(0.8, 1.25))
    return [drawn // 10 + 1] if options.short else [drawn, 10 * drawn]


def meridian(cluster: Cluster, *words: object, exits: tuple[int, ...] = (0,), says: str = "") -> Job:
    env = cluster.env() | {"MERIDIAN_DATA_DIR": str(cluster.data_dir)}
    return command(settings.BINARY, *words, env=env, exits=exits, says=says)


def curl(cluster: Cluster, requests: list[Request], url: str = "", callers: int = 16) -> Job:
    """Each request has a Region, an operation and its members."""
    with tempfile.NamedTemporaryFile("w", dir=cluster.data_dir.parent, delete=False) as config:
        sections = [
            f"url = {url or cluster.gateway()}\nfail\nuser = {':'.join(clients.CREDENTIALS.values())}\n"
            f"aws-sigv4 = aws:amz:{region}:kms\nheader = X-Amz-Target:TrentService.{operation}\n"
            f"header = Content-Type:application/x-amz-json-1.1\ndata = {json.dumps(json.dumps(members))}\n"
            for region, operation, members in requests
        ]
        config.write("next\n".join(sections))
    return command("curl", "-sS", "--fail-early", "--parallel", "--parallel-max", callers, "--config", config.name)


def files(options: Namespace) -> None:
    """`encrypt` and `decrypt` on tmpfs, against the hash that the signature needs."""
    with running(nodes=1) as cluster, tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        key = clients.gateway(cluster, HOME).create_key()["KeyMetadata"]["Arn"]
        plain, sealed, opened = (pathlib.Path(folder, name) for name in ("plain", "sealed", "opened"))
        block = random.Random(options.seed).randbytes(1 << 20)
        for mib in [0, *sizes(options, 100)]:
            with plain.open("wb") as file:
                file.writelines([block] * mib or [block[:1024]])
            floor = "openssl dgst -sha384", command("openssl", "dgst", "-sha384", plain)
            if not mib:
                request = HOME, "GenerateDataKey", {"KeyId": key, "KeySpec": "AES_256"}
                floor = "curl's GenerateDataKey", curl(cluster, [request])
            for verb, source, target in (("encrypt", plain, sealed), ("decrypt", sealed, opened)):
                ours = meridian(cluster, verb, source, "--key", key, "--force", "--output", target)
                measure(options.turns, f"`{verb}` of {plain.stat().st_size:,} bytes", ours, *floor)
            subprocess.run(["cmp", plain, opened], check=True)


def history(options: Namespace) -> None:
    """The commands that read the audit log, against one pass over its files."""
    with running(settings.REGIONS, nodes=1) as cluster:
        kms, dice = clients.gateway(cluster, HOME), random.Random(options.seed)
        keys = [clients.multi_region_key(cluster, HOME, SECOND) for _ in range(10)]
        contexts = [{"tenant": f"t{dice.randrange(10**6)}"} for _ in range(TENANTS)]
        members = {"Plaintext": wrk.PLAINTEXT}
        load = [("Encrypt", members | {"KeyId": dice.choice(keys), "EncryptionContext": it}) for it in contexts]
        api = cluster.nodes(HOME)[0]["api"]
        script = wrk.ROUND_ROBIN % ",".join(json.dumps(wrk.signed(api, *call)) for call in load)
        statements = DENY_ENCRYPT, DENY_TENANTS, allow(settings.ACCOUNT, "*")
        created = kms.create_key(MultiRegion=True, Policy=policy(*statements))
        denied = created["KeyMetadata"]["KeyId"]
        kms.replicate_key(KeyId=denied, ReplicaRegion=SECOND, Policy=kms.get_key_policy(KeyId=denied)["Policy"])
        with contextlib.suppress(ClientError):
            kms.encrypt(KeyId=denied, Plaintext=b"x")
        log, records = shlex.quote(str(cluster.data_dir / HOME / "node-1/data/audit")), 0
        for wanted in sizes(options, 100_000):
            while records < wanted:
                records += wrk.run_script(api, script, 64, 1).served
            cluster.settle()
            read = f"zstdcat --force --quiet {log}/*.jsonl*"
            hashing = "zstdcat and openssl dgst", command("sh", "-c", f"{read} | openssl dgst -sha256")
            search = "zstdcat and grep", command("sh", "-c", f"{read} | grep -c {keys[0]}")
            # Each of the records is a use of a replicated key.
            many = rf"[1-9][\d,]{{{len(str(records)) - 2},}}"
            for name, words, floor, says in [
                ("audit verify", [], hashing, rf"{HOME}-1: ({many}) of \1 records match"),
                ("audit who", [keys[0]], search, r"Encrypt [1-9]"),
                ("audit denied", [], search, denied),
                ("audit tail", ["--context", f"tenant={contexts[0]['tenant']}"], search, str(load[0][1]["KeyId"])),
                ("key safe-to-delete", [keys[0]], search, "the key is in use"),
                ("status --if-lost", [HOME], search, f"{many} would succeed"),
            ]:
                exits = (1,) if name == "key safe-to-delete" else (0,)
                ours = meridian(cluster, *name.split(), *words, exits=exits, says=says)
                measure(options.turns, f"`{name}` with {records:,} records", ours, *floor)


def twin(options: Namespace) -> None:
    """`twin calls` and `twin lose` on many CloudTrail files, against parsing their JSON with jq."""
    with running(settings.REGIONS[:2], flags=(), nodes=1) as cluster:
        dice, folder = random.Random(options.seed), cluster.data_dir.parent
        keys = [clients.multi_region_key(cluster, HOME, SECOND) for _ in range(20)]
        clients.gateway(cluster, HOME).encrypt(KeyId=keys[0], Plaintext=b"x", EncryptionContext={"tenant": "TENANT"})
        log = (cluster.data_dir / HOME / "node-1/data/audit/audit-1.jsonl").read_text()
        template = next(line for line in log.splitlines() if '"TENANT"' in line)
        event_id = json.loads(template)["eventID"]
        meridian(cluster, "twin", "read", "--regions", f"{HOME},{SECOND}", "--output", file := folder / "a.twin")()
        (trail := folder / "trail").mkdir()

        def record() -> str:
            text = template.replace(keys[0], dice.choice(keys)).replace("TENANT", f"t{dice.randrange(1000)}")
            return text.replace(event_id, f"{dice.getrandbits(128):032x}")

        for count in sizes(options, 300):
            for number in range(count):
                records = ",".join(record() for _ in range(TRAIL_RECORDS))
                (trail / f"{number}.json.gz").write_bytes(gzip.compress(f'{{"Records":[{records}]}}'.encode(), 1))
            parse = command("sh", "-c", f"zcat {shlex.quote(str(trail))}/* | jq '.Records | length'")
            calls = meridian(cluster, "twin", "calls", file, trail)
            measure(options.turns, f"`twin calls` with {count:,} files", calls, "zcat and jq", parse)
            words = ["twin", "lose", HOME, file, "--allow-unchecked", "organization,quotas"]
            lose = meridian(cluster, *words, exits=(0, 1), says=f"{count * TRAIL_RECORDS:,}")
            measure(options.turns, f"`twin lose` with {count:,} files", lose, "jq", command("jq", "length", file))


def seed_requests(dice: random.Random, count: int) -> tuple[str, list[list[Request]]]:
    """Returns a seed file, and the requests that do the same, in the order of their phases."""
    ids = [f"mrk-{dice.getrandbits(128):032x}" for _ in range(count)]
    entries = [f'[[key]]\nid = "{it}"\naliases = ["alias/{it}"]\nreplicas = ["{SECOND}"]\n' for it in ids]
    tags = {it: [{"TagKey": "_custom_id_", "TagValue": it}] for it in ids}
    return "".join(entries), [
        [(HOME, "CreateKey", {"MultiRegion": True, "Tags": tags[it]}) for it in ids],
        [(HOME, "ReplicateKey", {"KeyId": it, "ReplicaRegion": SECOND, "Tags": tags[it]}) for it in ids],
        [(at, "CreateAlias", {"AliasName": f"alias/{it}", "TargetKeyId": it}) for at in (HOME, SECOND) for it in ids],
    ]


def inventory(options: Namespace) -> None:
    """A seed of replicated keys, and the commands that read them all, against curl with 16 callers."""
    for count in sizes(options, 48):
        seed, phases = seed_requests(random.Random(options.seed), count)
        ids = [members["KeyId"] for _, _, members in phases[1]]

        def by_script(phases: list[list[Request]] = phases) -> Cost:
            with planned(settings.REGIONS, nodes=1) as cluster:
                return Cost(timed(cluster.up)().seconds + sum(curl(cluster, it)().seconds for it in phases))

        def by_seed(seed: str = seed, last: str = ids[-1]) -> Cost:
            with planned(settings.REGIONS, nodes=1) as cluster:
                (path := cluster.data_dir.with_name("seed.toml")).write_text(seed)
                cost = timed(lambda: cluster.up("--seed", path))()
                assert clients.key_state(clients.gateway(cluster, SECOND), f"alias/{last}") == "Enabled"
                return cost

        measure(options.turns, f"`local up` with a seed of {count} keys", by_seed, "`local up` and curl", by_script)
        with running(settings.REGIONS, flags=(), nodes=1) as cluster:
            for phase in phases:
                curl(cluster, phase)()
            cluster.settle()
            compared = ["GetKeyPolicy", "ListResourceTags", "ListGrants"]
            for name, operations, says in [
                ("key list", [], rf"{max(ids)} +Enabled"),
                ("key diff --all", compared, rf"keys compared: {count}\."),
            ]:
                each = itertools.product((HOME, SECOND), ["DescribeKey", *operations], ids)
                reads = [(region, operation, {"KeyId": key}) for region, operation, key in each]
                ours_job = meridian(cluster, *name.split(), says=says)
                measure(options.turns, f"`{name}` with {count} keys", ours_job, "curl", curl(cluster, reads))


def recovery(options: Namespace) -> None:
    """Backups and `recover --rehearse` of two one-node Regions."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Production(pathlib.Path(folder), {HOME: 1, SECOND: 1}, binary=settings.BINARY, scheduled_backups=False) as site,
    ):

        def job(*arguments: object) -> Job:
            words, env = site.command(*arguments)
            return command(*words, env=env)

        made = 0
        for count in sizes(options, 200):
            for _ in range(count - made):
                site.kms(HOME).create_key()
            made = count
            pack = "tar and zstd", command("tar", "--zstd", "-cf", "-", site.of(HOME)[0].directory, exits=(0, 1))
            create = job("backup", "create", "--in", HOME, "--output", site.backups)
            measure(options.turns, f"`backup create` with {count} keys", create, *pack)
            site.back_up(SECOND)
            rehearse = job(*site.recover_command(), "--rehearse")
            measure(options.turns, f"`recover --rehearse` with {count} keys", rehearse, "etcd's start", etcd.start)


@contextlib.contextmanager
def serving(cluster: Cluster, *words: object) -> Iterator[None]:
    with subprocess.Popen([settings.BINARY, *map(str, words)], env=cluster.env(), stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.terminate()


def fetch(*arguments: object) -> bytes:
    return subprocess.run(["curl", "-s", *map(str, arguments)], capture_output=True).stdout


def fronts(options: Namespace) -> None:
    """The agent, the Kubernetes plugin, the control API and the console, against the requests that they make."""
    with running(settings.REGIONS, flags=(), nodes=1) as cluster, contextlib.ExitStack() as servers:
        key = clients.gateway(cluster, HOME).create_key()["KeyMetadata"]["Arn"]
        folder, agent, env = cluster.data_dir.parent, f"127.0.0.1:{free_port()}", cluster.env()
        servers.enter_context(serving(cluster, "agent", "--region", f"{HOME}={cluster.gateway()}", "--listen", agent))
        places = ["--socket", socket := folder / "kms.sock", "--state", folder / "ids.json"]
        servers.enter_context(serving(cluster, "kubernetes-plugin", "--key", key, *places))
        # An EncryptRequest with 32 bytes, in gRPC's framing.
        (message := folder / "request").write_bytes((34).to_bytes(5) + b"\x0a\x20" + bytes(32))
        service = "http://localhost/v2.KeyManagementService"
        grpc = ["-H", "content-type: application/grpc", "-d", message]
        once = ["--http2-prior-knowledge", "--unix-socket", socket, *grpc[:2], "--data-binary", f"@{message}"]
        # The plugin learns its key from Status. gRPC fails with status 200, so only a body shows a success.
        ask = functools.partial(fetch, *once)
        wait_until(lambda: ask(f"{service}/Status") and ask(f"{service}/Encrypt") and fetch(agent), "both serve")
        console = urllib.parse.urlsplit(cluster.status()["console"])
        command("curl", "-sS", "--cookie-jar", cookies := folder / "cookies", console.geturl())()
        assert HOME.encode() in fetch("--cookie", cookies, f"http://{console.netloc}/"), "the console refuses"
        health = [f"{cluster.api(region, 1)}/health" for region in settings.REGIONS]
        for count in sizes(options, 100):
            requests: list[Request] = [(HOME, "Encrypt", {"KeyId": key, "Plaintext": wrk.PLAINTEXT})] * count
            direct = "curl at the endpoint", curl(cluster, requests, callers=1)
            through_agent = curl(cluster, requests, f"http://{agent}", callers=1)
            measure(options.turns, f"{count} Encrypt requests through the agent", through_agent, *direct)
            response = ask(f"{service}/Encrypt")
            assert response, "the plugin refuses"
            bodies = rf"\({count * len(response)}\) data"
            load = ["h2load", f"-n{count}", f"--base-uri=unix:{socket}", *grpc, f"{service}/Encrypt"]
            plugin = command(*load, says=bodies)
            measure(options.turns, f"{count} Encrypt requests through the Kubernetes plugin", plugin, *direct)
            floor = "each node's GET /health", command("curl", "-fsS", *health * count)
            token = ["--header", f"Authorization: Bearer {env['MERIDIAN_CONTROL_TOKEN']}"]
            status = command("curl", "-fsS", *token, *[f"{env['MERIDIAN_CONTROL_URL']}/v1/status"] * count)
            measure(options.turns, f"{count} requests for the control API's status", status, *floor)
            page = command("curl", "-fsS", "--cookie", cookies, *[f"http://{console.netloc}/"] * count)
            measure(options.turns, f"{count} requests for the console's first page", page, *floor)


PARTS = (files, history, twin, inventory, recovery, fronts)
