"""Commands, flags and environments in combination, judged by which of two clusters responded or changed."""

import contextlib
import dataclasses
import itertools
import json
import os
import pathlib
import random
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from harness import audit, clients, settings
from harness.cluster import Cluster
from harness.fixtures import serve
from harness.guest import views

REGION = settings.REGIONS[0]
# A way to name a cluster, and the cluster. `a` is in the default directory.
Choice = tuple[str, str]
FLAGS = list(itertools.product(("--data-dir", "--operator", "--admin"), "ab"))
SETTINGS = list(itertools.product(("MERIDIAN_DATA_DIR", "MERIDIAN_OPERATOR", "env"), "ab"))
ENVIRONMENTS = [steps for length in range(3) for steps in itertools.permutations(SETTINGS, length)]


@dataclasses.dataclass
class Site:
    cluster: Cluster
    operator: pathlib.Path
    address: str
    key: str

    def name(self, way: str) -> str:
        if way == "--admin":
            return self.address
        return str(self.operator if "operator" in way.lower() else self.cluster.data_dir)

    def flags(self, way: str) -> str:
        words = self.cluster.operator_access(self.address) if way == "--admin" else [way, self.name(way)]
        return shlex.join(map(str, words))

    def setting(self, way: str) -> str:
        if way == "env":
            return f'eval "$(meridian local env {self.flags("--data-dir")})"'
        return f"export {way}={shlex.quote(self.name(way))}"

    def transfers(self) -> int:
        return sum(record["eventName"] == "TransferLeader" for record in audit.records(self.cluster))

    def is_failing(self) -> bool:
        kms: Any = clients.gateway(self.cluster, REGION)
        try:
            kms.generate_random(NumberOfBytes=1)
        except kms.exceptions.ClientError:
            return True
        return False


def site_of(cluster: Cluster, operator: pathlib.Path) -> Site:
    shutil.copytree(cluster.data_dir / "pki", operator)
    address = views(cluster)[REGION]["members"][0]["cluster"]
    (operator / "nodes.json").write_text(json.dumps([{"region": REGION, "role": "data", "nodes": [address]}]))
    return Site(cluster, operator, address, clients.gateway(cluster, REGION).create_key()["KeyMetadata"]["KeyId"])


@pytest.fixture(scope="module")
def home(binary: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return tmp_path_factory.mktemp("targets")


@pytest.fixture(scope="module")
def sites(home: pathlib.Path) -> Iterator[dict[str, Site]]:
    running = contextlib.contextmanager(serve)
    with (
        running(Cluster(home / ".meridian/local", (REGION,), nodes=1)) as a,
        running(Cluster(home / "second", (REGION,), nodes=1)) as b,
    ):
        yield {"a": site_of(a, home / "operator-a"), "b": site_of(b, home / "operator-b")}


def shell(cwd: pathlib.Path, *lines: str) -> subprocess.CompletedProcess[str]:
    env = {"PATH": os.environ["PATH"], "HOME": str(cwd), "AWS_EC2_METADATA_DISABLED": "true"}
    script = "\n".join([f'meridian() {{ {shlex.quote(str(settings.BINARY))} "$@"; }}', *lines])
    words = ["bash", "-ec", script]
    return subprocess.run(words, cwd=cwd, env=env, input="", capture_output=True, text=True, timeout=120, check=False)


def expected_target(command: str, flag: Choice | None, steps: tuple[Choice, ...]) -> Choice:
    """The rule of the manual."""
    local, operator = ("--data-dir", "a"), None
    for way, name in steps:
        if way == "MERIDIAN_OPERATOR":
            operator = ("--operator", name)
        else:
            local = ("--data-dir", name)
            operator = None if way == "env" else operator
    return flag or (None if command.startswith("local") else operator) or local


@pytest.mark.parametrize(
    "command",
    [
        "local status --json",
        "local fail-calls --error AccessDeniedException --operation GenerateRandom --times 1",
        "region status --json",
        "audit tail --event CreateKey --json",
        "key list",
        "node transfer-leader 1",
    ],
)
def test_a_command_reaches_only_its_target(home: pathlib.Path, sites: dict[str, Site], command: str) -> None:
    flags = FLAGS[:2] if command.startswith("local") else FLAGS
    cases = list(itertools.product([None, *flags], ENVIRONMENTS))
    if not settings.FULL:
        cases = random.Random(f"{settings.SEED} {command}").sample(cases, 10)
        cases += [(flag, (("MERIDIAN_OPERATOR", "a"), ("env", "b"))) for flag in [None, *flags]]
    for flag, steps in cases:
        lines = [sites[name].setting(way) for way, name in steps]
        lines.append(f"meridian {command} {sites[flag[1]].flags(flag[0]) if flag else ''}")
        way, target = expected_target(command, flag, steps)
        before = {name: site.transfers() for name, site in sites.items()}
        result = shell(home, *lines)
        changed = {name for name, site in sites.items() if site.is_failing() or site.transfers() > before[name]}
        shown = {name for name, site in sites.items() if site.key in result.stdout or site.address in result.stdout}
        if command == "key list" and way != "--data-dir" and dict(steps).get("env") != target:
            assert (result.returncode, shown) == (3, set()) and "--endpoint-url" in result.stderr, result
            continue
        assert (result.returncode, changed | shown) == (0, {target}), result
        assert (sites[target].name(way) in result.stderr) == bool(changed), result


def test_audit_files_are_those_of_the_target(home: pathlib.Path, sites: dict[str, Site]) -> None:
    b = sites["b"]
    for command in ("verify", "prove 4c1b9d5e-1f0a-4f0e-9c4e-0b9f3a2d7c11"):
        result = shell(home, b.setting("MERIDIAN_OPERATOR"), f"meridian audit {command}")
        assert (result.returncode, result.stdout) == (2, "") and str(b.operator) in result.stderr
    assert str(b.cluster.data_dir) in shell(home, b.setting("env"), "meridian audit verify --json").stdout


def test_the_variables_in_json_select_the_cluster_too(home: pathlib.Path, sites: dict[str, Site]) -> None:
    variables = json.loads(sites["b"].cluster.local("env", "--json").stdout)
    exports = [f"export {name}={shlex.quote(value)}" for name, value in variables.items()]
    result = shell(home, sites["a"].setting("MERIDIAN_OPERATOR"), *exports, "meridian region status --json")
    assert sites["b"].address in result.stdout


def test_a_failed_command_prints_only_its_reason(home: pathlib.Path, sites: dict[str, Site]) -> None:
    assert shell(home, "meridian local kill eu-west-9").stderr.count("meridian: ") == 1
    for flags in ("--operator x --data-dir y", "--operator ''", f"--operator x {sites['a'].flags('--admin')}"):
        assert shell(home, f"meridian node transfer-leader 1 {flags}").returncode == 2


def test_another_cluster_can_be_started_after_a_selection(sites: dict[str, Site], tmp_path: pathlib.Path) -> None:
    b, third = sites["b"], Cluster(tmp_path / ".meridian/local")
    up, select = f"meridian local up --detach --regions {REGION} --nodes 1", 'eval "$(meridian local env)"'
    try:
        assert "already running" in shell(tmp_path, b.setting("MERIDIAN_DATA_DIR"), select, up).stderr
        assert "already running" in shell(tmp_path, b.setting("env"), f'{up} --data-dir "$MERIDIAN_DATA_DIR"').stderr
        result = shell(tmp_path, b.setting("env"), f"{up} >&2", select, "cd /", "meridian local status --json")
        assert json.loads(result.stdout)["endpoint"] == third.gateway()
    finally:
        third.end()


def test_up_says_that_it_restarts_another_directorys_cluster(binary: pathlib.Path, tmp_path: pathlib.Path) -> None:
    first = Cluster(tmp_path / ".meridian/local", (REGION,), nodes=1)
    (tmp_path / "other").mkdir()
    stop, up = 'eval "$(meridian local env)"; meridian local down &>/dev/null', "meridian local up --detach --json"
    try:
        first.up()
        result = shell(tmp_path, stop, "cd other", up)
        assert json.loads(result.stdout)["data_dir"] == str(first.data_dir)
        assert f"restarting the cluster in `{first.data_dir}`" in result.stderr
        assert "--data-dir .meridian/local" in result.stderr
        at_home = shell(tmp_path, stop, up)
        assert at_home.returncode == 0 and "restarting" not in at_home.stderr
    finally:
        first.end()


def test_a_selection_alone_destroys_no_keys(sites: dict[str, Site], tmp_path: pathlib.Path) -> None:
    b = sites["b"]
    for command in ("down --wipe", "reset"):
        result = shell(tmp_path, b.setting("env"), f"meridian local {command} --confirm {b.cluster.data_dir.name}")
        assert result.returncode == 1 and "destroyed with --data-dir" in result.stderr
    b.cluster.wait_ready()
