"""The server that e2e and chaos test has no feature that is for tests.

`tests/run` builds it together with everybody's dev-dependencies, whose features it therefore gets.
"""

import tomllib

from harness import settings

FOR_TESTS = {"seeded-bugs", "simulation"}
# Built apart from the server.
APART = {"kms-sim"}


def test_only_the_simulation_asks_for_test_features():
    asked = {}
    for path in (settings.ROOT / "crates").glob("*/Cargo.toml"):
        manifest = tomllib.loads(path.read_text())
        for kind in ("dependencies", "dev-dependencies", "build-dependencies"):
            for name, wanted in manifest.get(kind, {}).items():
                features = wanted.get("features", []) if isinstance(wanted, dict) else []
                if FOR_TESTS & set(features):
                    asked.setdefault(path.parent.name, []).append(name)
    assert asked, "the simulation asks for some"
    assert set(asked) <= APART, asked
