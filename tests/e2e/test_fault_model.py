"""Every front end has every fault option. A fault finds its target, counts its hits, and is healed alone."""

import http.cookiejar
import itertools
import json
import random
import re
import types
import urllib.parse
import urllib.request

import pytest
from botocore.exceptions import ClientError, ReadTimeoutError
from pytest_meridian.chaos import Chaos

from harness import clients, identities, settings
from harness.cluster import Cluster, meridian, wait_until
from harness.control_api import Api
from harness.drills import drill, on, write_drill
from harness.fixtures import serve

HOME, OTHER, _ = settings.REGIONS
# The testkit's tests read the same file.
SAMPLES = json.loads((settings.ROOT / "tests" / "samples" / "faults.json").read_text())
THROTTLE = ("fail-calls", "--error", "ThrottlingException")


@pytest.fixture(scope="module")
def shared(binary, tmp_path_factory):
    yield from serve(Cluster(tmp_path_factory.mktemp("fault-model") / "data", (HOME, OTHER), nodes=1), settle=False)


@pytest.fixture
def cluster(shared):
    yield shared
    shared.local("heal", "--all")


def local(cluster, *words):
    return json.loads(cluster.local(*words, "--json").stdout)


def listed(cluster):
    return {fault["id"]: fault for fault in local(cluster, "faults", "--all")["faults"]}


def text(value):
    return ",".join(value) if isinstance(value, list) else str(value)


def is_throttled(call, **parameters):
    try:
        call(**parameters)
    except ClientError as error:
        assert clients.code(error) == "ThrottlingException"
        return True
    return False


def command_line(cluster):
    def inject(fault, arguments, options):
        flags = [f"--{name}" if value is True else f"--{name}={text(value)}" for name, value in options.items()]
        cluster.local("heal", "--id", local(cluster, fault, *arguments.values(), *flags)["id"])

    return inject


def control_api(cluster):
    api = Api(cluster)

    def inject(fault, arguments, options):
        fields = {name.replace("-", "_"): value for name, value in options.items()}
        injected = api("POST", "/v1/faults", fault=fault, **arguments, **fields)
        assert api("GET", "/v1/faults")["faults"][-1]["active"]
        api("DELETE", f"/v1/faults/{injected['id']}")

    return inject


def pytest_plugin(cluster):
    state = {"adds_regions": False, "unchecked_faults": [], "fault_periods": [], "begin_fault_period": lambda: None}
    chaos = Chaos(types.SimpleNamespace(command=lambda _, *words: local(cluster, *words), **state))

    def inject(fault, arguments, options):
        options = {name.replace("-", "_").replace("for", "for_"): value for name, value in options.items()}
        if arguments:
            chaos.heal_fault(chaos.inject(fault, *arguments.values(), **options))
        else:
            injected = getattr(chaos, fault.replace("-", "_"))(**options)
            chaos.heal_fault(injected)
            assert chaos.hits(injected) == listed(cluster)[injected]["hits"]

    return inject


def console(cluster):
    cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)
    address = cluster.status()["console"]
    origin = f"http://{urllib.parse.urlsplit(address).netloc}"
    browser.open(address).close()
    queries = ("", f"?a={OTHER}", f"?a={HOME}&b={OTHER}")
    forms = "".join(browser.open(f"{origin}/break{query}").read().decode() for query in queries).split("<form")

    def submit(fields):
        browser.open(
            urllib.request.Request(origin, urllib.parse.urlencode(fields).encode(), {"Origin": origin})
        ).close()

    def inject(fault, arguments, options):
        # A checkbox adds its flag to the page's own words.
        switches = [f"--{name}" for name, value in options.items() if value is True]
        flags = {f"--{name}": text(value) for name, value in options.items() if value is not True}
        needed = [f'value="local {fault}', *(f'{it}"' for it in switches), *(f'name="{it}"' for it in flags)]
        assert any(all(part in form for part in needed) for form in forms), needed
        submit({"order": " ".join(["local", fault, *arguments.values(), *switches]), **flags})
        submit({"order": f"local heal --id {max(listed(cluster))}"})

    return inject


def assert_samples(records):
    for sample, record in zip(SAMPLES, records, strict=True):
        assert {name: record.get(name) for name in sample["listed"]} == sample["listed"]
        assert not record["active"]


def test_the_samples_have_every_option_of_the_command_line(cluster):
    known = Api(cluster)("POST", "/v1/faults", 400, fault="none")["error"].partition(": ")[2].split(", ")
    assert set(known) - {it["fault"] for it in SAMPLES} == {*"kill stop pause resume start disk-free latency".split()}
    for fault in set(known) - {"latency"}:
        flags = set(re.findall(r"^ {2,6}--([a-z-]+)", meridian("local", fault, "--help").stdout, re.MULTILINE))
        sampled = {name for sample in SAMPLES if sample["fault"] == fault for name in sample["options"]}
        if fault == "start":
            flags.remove("wait")  # It says when the command returns, and is no part of the fault.
        assert flags - {"data-dir", "json", "log", "log-format"} == sampled, fault


@pytest.mark.parametrize(
    "front_end", [command_line, control_api, pytest_plugin, pytest.param(console, marks=pytest.mark.slow)]
)
def test_every_option_can_be_set(cluster, front_end):
    earlier = len(listed(cluster))
    inject = front_end(cluster)
    for sample in SAMPLES:
        inject(sample["fault"], dict(sample["arguments"]), sample["options"])
    assert_samples(list(listed(cluster).values())[earlier:])
    assert cluster.status()["faults"] == []


def test_a_drill_has_every_option_and_is_inconclusive_if_a_fault_hits_nothing(cluster, tmp_path):
    steps = [{"hold": "1s"}]
    for sample in SAMPLES:
        value = sample["step"] | sample["options"] if sample["options"] else sample["step"]
        steps += [{sample["fault"]: value}, {"heal-step": len(steps) + 1}]
    report = drill(tmp_path / "store", write_drill(tmp_path, *steps), *on(cluster), expect=3)
    assert_samples([window["fault"] for window in report["faults"]])
    assert report["verdict"] == "inconclusive", report["checks"]
    assert all("hit nothing" in check["detail"] for check in report["checks"] if not check["held"])


def test_a_fault_meets_its_key_however_either_names_it(cluster):
    kms = identities.kms(cluster, HOME, {"aws_access_key_id": "123456789012", "aws_secret_access_key": "test"})
    keys = [kms.create_key()["KeyMetadata"] for _ in range(2)]
    blobs = [kms.encrypt(KeyId=key["KeyId"], Plaintext=b"x")["CiphertextBlob"] for key in keys]
    aliases = {f"alias/name-{number}": number % 2 for number in range(4)}
    for alias, number in aliases.items():
        kms.create_alias(AliasName=alias, TargetKeyId=keys[number]["KeyId"])
    prefix = keys[0]["Arn"].partition("key/")[0]
    names = {key[field]: number for number, key in enumerate(keys) for field in ("KeyId", "Arn")}
    names |= {start + alias: number for start in ("", prefix) for alias, number in aliases.items()}
    for selected in ["alias/name-0", *random.Random(settings.SEED).sample(sorted(names), 4)]:
        fault = local(cluster, *THROTTLE, "--key", selected)
        met = [is_throttled(kms.encrypt, KeyId=name, Plaintext=b"x") for name in names]
        met += [is_throttled(kms.decrypt, CiphertextBlob=blob) for blob in blobs]
        assert met == [number == names[selected] for number in [*names.values(), 0, 1]], selected
        assert local(cluster, "heal", "--id", fault["id"])["fault"]["hits"] == sum(met) and not fault["warnings"]
    assert "not found" in local(cluster, *THROTTLE, "--key", "alias/later", "--operation", "De*,En*")["warnings"][0]
    for number, change in enumerate([kms.create_alias, kms.update_alias]):
        change(AliasName="alias/later", TargetKeyId=keys[number]["Arn"])
        assert [is_throttled(kms.decrypt, CiphertextBlob=blob) for blob in blobs] == [number == 0, number == 1]
        assert is_throttled(kms.encrypt, KeyId=f"alias/name-{number}", Plaintext=b"x")


def test_unknown_regions_and_ids_are_refused(cluster):
    for words in [(*THROTTLE, "--region", "sa-east-1"), ("heal", "--id", "99999")]:
        result = cluster.local(*words, check=False)
        assert result.returncode == 1 and words[-1] in result.stderr
    assert cluster.status()["faults"] == []


def test_a_seed_repeats_the_choices(cluster):
    kms = clients.gateway(cluster, HOME, retries=clients.NONE)

    def choices(*flags):
        seed = local(cluster, *THROTTLE, "--share", "50%", *flags)["seed"]
        met = [is_throttled(kms.generate_random, NumberOfBytes=1) for _ in range(30)]
        cluster.local("heal")
        return seed, met

    seed, met = choices()
    assert choices("--seed", seed)[1] == met != choices("--seed", seed + 1)[1]


def test_healing_a_fault_uncovers_the_one_below_it(cluster):
    commands = [("delay", HOME, OTHER, "5ms"), ("delay", HOME, OTHER, "9ms", "--one-way"), ("kill", OTHER)]
    states, ids = [], []
    for words in commands:
        states.append(cluster.status()["faults"])
        ids.append(local(cluster, *words)["id"])
        wait_until(lambda: listed(cluster)[ids[0]]["hits"], "the delay meets traffic")
    assert all(before != after for before, after in itertools.pairwise(states))
    while ids:
        cluster.local("heal", "--id", ids.pop())
        wait_until(lambda: cluster.status()["faults"] == states[len(ids)], "only that fault ends")


def test_a_slow_or_hung_disk_delays_responses_until_it_is_healed(cluster):
    hasty = clients.gateway(cluster, HOME, retries=clients.NONE, read_timeout_s=0.5)
    for words in [("disk-slow", HOME, "1s"), ("disk-hang", HOME)]:
        cluster.local(*words)
        with pytest.raises(ReadTimeoutError):
            wait_until(lambda: not hasty.generate_random(NumberOfBytes=1), "a request times out", 10)
    assert "heal --all" in cluster.local("snapshot", check=False).stderr
    wait_until(lambda: not cluster.nodes(HOME)[0]["ready"], "the node notices")
    cluster.local("disk-free", HOME)
    cluster.wait_ready()
    assert clients.gateway(cluster, HOME).create_key()
