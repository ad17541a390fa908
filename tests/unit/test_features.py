"""The program that ships has no feature for tests, and an edit of its API server recompiles few crates."""

import subprocess
import tomllib

from harness import settings

FOR_TESTS = {"seeded-bugs", "simulation"}
# Not shipped.
APART = {"kms-sim"}


def test_only_the_simulation_asks_for_test_features():
    asked = {}
    for path in settings.ROOT.glob("crates/**/Cargo.toml"):
        manifest = tomllib.loads(path.read_text())
        for kind in ("dependencies", "dev-dependencies", "build-dependencies"):
            for name, wanted in manifest.get(kind, {}).items():
                features = wanted.get("features", []) if isinstance(wanted, dict) else []
                if FOR_TESTS & set(features):
                    asked.setdefault(path.parent.name, []).append(name)
    assert asked, "the simulation asks for some"
    assert set(asked) <= APART, asked


def tree(*words):
    command = ["cargo", "tree", "--locked", "--package=meridian", "--edges=normal", "--prefix=none", *words]
    return subprocess.run(command, cwd=settings.ROOT, capture_output=True, text=True, check=True).stdout


def test_a_build_of_the_program_gets_no_test_features():
    features = set(tree("--format={f}").replace(",", " ").split())
    assert "default" in features and not features & FOR_TESTS


def test_only_servers_depend_on_the_api_server():
    dependents = {line.split()[0] for line in tree("--invert=kms-http").splitlines()}
    # kms-recovery writes the data directories of nodes, with the code of kms-node.
    assert dependents == {"kms-http", "kms-node", "kms-recovery", "meridian-agent", "meridian"}
