"""The steps of `tests/run`, and the levels at which each one runs."""

import dataclasses
import enum
import os
import pathlib
import sys
from collections.abc import Callable

from ci import rotation
from harness import javascript

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOGS = ROOT / "target" / "test-logs"
COSTS = LOGS / "costs.jsonl"
PYTHON = ".venv/bin/python"
REAPER = "tests/ci/reaper.py"
# The tests of a file share a cluster, so a worker gets whole files. Workers wait more than half of the time. Each has
# a reaper of its own, by which `ci.costs` tells their processes apart.
WORKERS = (f"--tx=4*popen//python={PYTHON} {REAPER} {PYTHON}", "--dist=loadfile")
OUR_PYTEST = ("-c", "tests/pytest.ini", "--rootdir=.", "-p", "ci.costs")


class Level(enum.Flag):
    DEFAULT = enum.auto()
    SLOW = enum.auto()
    FULL = enum.auto()
    CI = DEFAULT | SLOW


@dataclasses.dataclass
class Step:
    """One command. `--only` selects it by its name or by its group."""

    name: str
    group: str
    command: list[str]
    needs: tuple[str, ...] = ()
    levels: Level = Level.DEFAULT | Level.FULL
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    # Returns what the machine lacks for this step, and how to get it. The step is then skipped.
    missing: Callable[[], str | None] = lambda: None
    # The directory under target/ whose dependencies are cached for it.
    profile: str = "debug"
    # Steps that must have ended first, if they are selected, whatever their result.
    waits_for: tuple[str, ...] = ()
    # Whether `--part` selects among its tests. Any other step runs whole, or not at all.
    is_divided: bool = False

    def after(self, *names: str) -> "Step":
        return dataclasses.replace(self, waits_for=names)

    def at(self, levels: Level) -> "Step":
        return dataclasses.replace(self, levels=levels)


def cargo(name: str, group: str, words: str, *needs: str) -> Step:
    return Step(name, group, ["cargo", *words.split()], needs)


def rust_tests(name: str, group: str, targets: str, need: str) -> Step:
    """Always of the whole workspace, like plain `cargo test`: other packages would get other features."""
    return cargo(name, group, f"test --locked --workspace --no-fail-fast {targets}", need)


def checker(name: str, tests: set[str], *filters: str) -> Step:
    """These tests only compute, so they get the CPU time that clusters and compilers leave."""
    step = rust_tests(name, name, test_flags(tests), "build")
    step.command += ["--config", "target.'cfg(unix)'.runner = ['tests/behind', '19']", "--", *filters]
    return step


def integration_tests(crate: str) -> set[str]:
    folders = [manifest.parent / "tests" for manifest in ROOT.glob(f"crates/**/{crate}/Cargo.toml")]
    files = {path.stem for folder in folders for path in folder.glob("*.rs")}
    return files | {path.parent.name for folder in folders for path in folder.glob("*/main.rs")}


def test_flags(tests: set[str]) -> str:
    return " ".join(f"--test {name}" for name in sorted(tests))


def pytest(name: str, group: str, *words: str) -> Step:
    return Step(name, group, [PYTHON, "-m", "pytest", f"--junitxml={LOGS / name}.xml", *words], ("build", "python"))


def suite(name: str, level: Level, *words: str) -> Step:
    """Our own Python tests of one level. The group is the first word of the name."""
    markers = {Level.DEFAULT: "basic", Level.SLOW: "not basic and not full", Level.FULL: ""}
    options = [*OUR_PYTEST, "--durations=20", "-m", markers[level]]
    if level == Level.FULL:
        # These tests may run long, and dumping the stacks of busy threads can crash Python.
        options.append("--override-ini=faulthandler_timeout=7200")
    step = pytest(name, name.split("-")[0], *options, *words).at(level)
    step.is_divided = level == Level.SLOW
    step.environment["MERIDIAN_TEST_BASIC" if level == Level.DEFAULT else f"MERIDIAN_TEST_{level.name}"] = "1"
    return step


def shipped(name: str, *files: str, level: Level = Level.SLOW) -> Step:
    """Tests the build of the README's first command, which has no features for tests."""
    markers = "" if level == Level.FULL else "not full"
    step = suite(name, level, *files, "-m", markers).at(level | Level.FULL)
    step.needs = ("build-quick", "python")
    step.is_divided = False
    step.environment["MERIDIAN_BINARY"] = str(ROOT / "target" / "quick" / "meridian")
    return step


def e2e(*names: str) -> list[str]:
    return [f"tests/e2e/test_{name}.py" for name in names]


def without(words: list[str]) -> list[str]:
    return [f"--ignore={word}" for word in dict.fromkeys(words) if word.endswith(".py")]


SLOWER = Level.SLOW | Level.FULL
# These test the checkers rather than the product.
SEEDED_BUGS = ("known_bugs::", "seeded_bugs::")
NO_SEEDED_BUGS = [f"--skip={module}" for module in SEEDED_BUGS]
SIMULATION = integration_tests("kms-sim")
MODEL = integration_tests("kms-model")
TESTKIT = integration_tests("meridian-testkit")
OTHER_TARGETS = "--lib --bins " + test_flags(integration_tests("*") - SIMULATION - MODEL - TESTKIT)
QUICK_BUILD = "cargo build --locked --profile quick -p meridian"
EXAMPLE = "--manifest-path examples/rust-envelope/Cargo.toml --target-dir target --config examples/profile.toml"

# Drills promise recovery within seconds, which they cannot keep beside other clusters.
DRILLS = e2e("drill", "drill_application", "drill_definitions", "drill_survival", "failover_example")
DRILLS += e2e("failover_causes", "drill_claims")
DRILL_STEPS = ("e2e-drill", "e2e-drills")
FIRST_COMMAND = e2e("first_command")
MANY_REGIONS = e2e("many_regions")
# It compiles what the Rust example compiles, and would wait for it.
README = e2e("readme")
# These mostly wait for a fault to settle, so they run beside other steps.
HOSTS = ["chaos/test_hosts.py", "chaos/test_host_examples.py"]

# The parts of `--full`. Each can run alone.
PARTS = {
    "e2e-drills-full": DRILLS,
    "e2e-samples-python": [*e2e("apptest_samples"), "-k", "python and weak"],
    "e2e-samples-other": [*e2e("apptest_samples"), "-k", "not (python and weak) and not busy"],
    "e2e-samples-busy": [*e2e("apptest_samples"), "-k", "busy"],
    "e2e-large": e2e("large"),
    "e2e-outside": e2e("helm", "kubernetes", "services", "services_front", "storage_recipes", "twin"),
    "e2e-drop-in": e2e("services_differential", "services_drop_in"),
    "e2e-releases": e2e("interface", "interface_clients", "migrate", "recover", "stored_data", "upgrade")
    + e2e("recover_again", "stored_recovery"),
    "e2e-install": e2e("install"),
    "e2e-installed": e2e("installed"),
    "e2e-emulator-image": e2e("emulator_image"),
    "e2e-platforms": e2e("platforms"),
    "e2e-manual": e2e("manual_access", "manual_integrate", "manual_operate", "manual_testing"),
    "e2e-builds-program": [*e2e("manual_builds"), "-k", "readme or fips"],
    "e2e-builds-checkers": [*e2e("manual_builds"), "-k", "seeded"],
    "e2e-builds-other": [*e2e("manual_builds"), "-k", "not (readme or fips or seeded)"],
    "chaos-losses": ["chaos/test_drills.py", "-k", "region_loss"],
    "chaos-rotations": ["chaos/test_drills.py", "-k", "not region_loss"],
    "chaos-drill-judges": ["chaos/test_generated_drills.py", "chaos/test_drill_checks.py"],
    "chaos-drill-services": ["chaos/test_generated_services.py", "-n2"],
    "chaos-whole-outages": ["chaos/test_whole_outages.py", "-n3"],
    "chaos-real-programs": ["chaos/test_real_programs.py", "-n3"],
    "chaos-hosts-full": [*HOSTS, "--numprocesses=4"],
    "chaos-operator-jobs": ["chaos/test_operator_jobs.py", "-n3"],
    "chaos-predictions": ["chaos/test_predicted_losses.py", "-s"],
    "chaos-joins": ["chaos/test_joins.py"],
    "chaos-fallible-operator": ["chaos/test_fallible_operator.py", "-n4"],
    "chaos-access-jobs": ["chaos/test_access_jobs.py", "-n3"],
    "chaos-deliveries": ["chaos/test_interrupted_deliveries.py", "-n3"],
    "chaos-soak": ["chaos/test_soak.py", "-s"],
}
OUTSIDE_PARTS = without([word for words in PARTS.values() for word in words] + FIRST_COMMAND + MANY_REGIONS)

# The steps of a lane run one after another, and the lanes side by side.
LANES = [
    [
        cargo("fmt", "fmt", "fmt --all --check").at(SLOWER),
        # With tests among the targets, every crate gets the features that `cargo test` gives it.
        cargo("build", "build", "build --locked --workspace --bins --examples --test *"),
        Step("tidy", "tidy", ["target/debug/xtask", "tidy"], ("build",), SLOWER),
        checker("model", MODEL, *NO_SEEDED_BUGS),
        checker("sim", SIMULATION, *NO_SEEDED_BUGS),
        checker("seeded-bugs", MODEL | SIMULATION, *SEEDED_BUGS).at(SLOWER),
        Step("fuzz", "fuzz", ["nice", "tests/fuzz/run"], (), Level.FULL),
    ],
    [
        rust_tests("sdk", "sdk", test_flags(TESTKIT), "build"),
        cargo("cargo-build", "cargo", "test --locked --workspace --no-run", "build"),
        Step("build-quick", "shipped", QUICK_BUILD.split(), (), SLOWER, profile="quick"),
        rust_tests("cargo-tests", "cargo", OTHER_TARGETS, "cargo-build").after(*DRILL_STEPS),
        rust_tests("cargo-doc", "cargo", "--doc", "build"),
        Step("clippy-tests", "clippy", [sys.executable, "tests/ci/clippy.py"], (), SLOWER),
        cargo("clippy-shipped", "clippy", "clippy --locked --package meridian -- -D warnings").at(Level.FULL),
        cargo("example-rust", "examples", f"test --locked {EXAMPLE}", "build").at(SLOWER),
    ],
    [
        Step("python", "python", ["tests/environment"]),
        suite("e2e-basic", Level.DEFAULT, "tests/e2e", *without(DRILLS), *WORKERS),
        # The steps of one process come early, while the other lanes have work for the idle core.
        suite("e2e-drill", Level.DEFAULT, *DRILLS).after("sdk"),
        suite("e2e-drills", Level.SLOW, *DRILLS).after("plugin", "example-python"),
        suite("chaos-main", Level.SLOW, "chaos", *without(HOSTS)),
        suite("e2e-main", Level.SLOW, "tests/unit", "tests/e2e", *without(DRILLS + FIRST_COMMAND + README), *WORKERS),
        suite("e2e-readme", Level.SLOW, *README),
        shipped("shipped-drill", *FIRST_COMMAND).after("cargo-tests"),
        shipped("shipped-api", *e2e("operations", "first_deployment")),
        shipped("shipped-regions", *MANY_REGIONS, "-s", level=Level.FULL),
        suite("e2e-full", Level.FULL, "tests/unit", "tests/e2e", *OUTSIDE_PARTS, *WORKERS),
        suite("chaos-full", Level.FULL, "chaos", *OUTSIDE_PARTS),
        *(suite(name, Level.FULL, *words) for name, words in PARTS.items()),
        Step("tools", "tools", [PYTHON, "tests/tools/page"], ("build", "python"), Level.FULL),
    ],
    [
        Step("lint-python", "lint", [PYTHON, "tests/ci/lint.py", "python"], ("python",), SLOWER),
        Step(
            "lint-javascript",
            "lint",
            [sys.executable, "tests/ci/lint.py", "javascript"],
            levels=SLOWER,
            missing=javascript.missing,
        ),
        pytest("plugin", "plugin", *OUR_PYTEST, "tests/pytest_meridian/tests").at(SLOWER),
        pytest("example-python", "examples", "examples/python-envelope").at(SLOWER),
        suite("chaos-hosts", Level.SLOW, *HOSTS).after(*DRILL_STEPS),
    ],
]
STEPS = {step.name: step for lane in LANES for step in lane}


def select(level: Level, only: list[str] | None) -> list[list[Step]]:
    """Returns the lanes with the chosen steps and all that they need. Raises LookupError for an unknown name."""
    of_level = {name for name, step in STEPS.items() if level & step.levels}
    names = set() if only else of_level
    for word in only or []:
        matching = {name for name, step in STEPS.items() if word in (name, step.group)}
        if not matching:
            raise LookupError(f"there is no group or step `{word}`; see --list")
        # A step of another level is taken if the level has none of that name, unless it takes very long.
        chosen = (matching & of_level) or {name for name in matching if STEPS[name].levels != Level.FULL}
        if not chosen:
            raise LookupError(f"`{word}` runs only with --full")
        names |= chosen
    while more := {need for name in names for need in STEPS[name].needs} - names:
        names |= more
    return [[step for step in lane if step.name in names] for lane in LANES]


def gate_and_part(lanes: list[list[Step]], part: str) -> list[list[Step]]:
    """Leaves out the steps and tests of the other rotating parts."""

    def narrowed(step: Step) -> Step:
        options = ["-p", "ci.rotation", f"--part={part}"] if step.is_divided else []
        return dataclasses.replace(step, command=step.command + options)

    return [[narrowed(step) for step in lane if rotation.PLACED.get(step.name, part) == part] for lane in lanes]


def listing(lanes: list[list[Step]]) -> str:
    groups: dict[str, list[str]] = {}
    for lane in lanes:
        for step in lane:
            groups.setdefault(step.group, []).append(step.name)
    return "\n".join(f"{group:<12} {' '.join(names)}" for group, names in sorted(groups.items()))


def environment(level: Level, seed: int) -> dict[str, str]:
    """Returns the variables of all steps. None of them may make cargo compile other units than `cargo test` does."""
    defaults = {
        "CARGO_TERM_COLOR": "always" if sys.stdout.isatty() else "never",
        "MERIDIAN_BINARY": str(ROOT / "target" / "debug" / "meridian"),
        "RUSTC_WRAPPER": str(ROOT / "tests" / "rustc"),
    }
    variables = defaults | dict(os.environ)
    variables |= dict.fromkeys(("MERIDIAN_TEST_SEED", "PROPTEST_RNG_SEED", "PYTHONHASHSEED"), str(seed))
    # Without bytecode, each of hundreds of processes compiles boto3 anew.
    variables |= {"PYTHONDONTWRITEBYTECODE": "", "AWS_EC2_METADATA_DISABLED": "true"}
    variables["MERIDIAN_TEST_COSTS"] = str(COSTS)
    # The tests look for the programs in target/.
    variables.pop("CARGO_TARGET_DIR", None)
    # RUSTFLAGS replaces the flags of .cargo/config.toml.
    if "tokio_unstable" not in variables.get("RUSTFLAGS", "tokio_unstable"):
        variables["RUSTFLAGS"] += " --cfg tokio_unstable"
    if level == Level.FULL:
        variables["MERIDIAN_TEST_FULL"] = "1"
    return variables
