"""The checks of `tests/run` can fail, and its cache holds nothing of this project."""

import pathlib
import subprocess
import sys

import pytest

from ci import lint, skips
from ci.dependency_cache import COMPILER_FILES, LOCK_FILES, DependencyCache, units_in
from harness import javascript, settings

LOCK = '[[package]]\nname = "serde"\nsource = "registry"\n[[package]]\nname = "kms-state"\n'
THEIRS, OURS = "0123456789abcdef", "fedcba9876543210"


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def clone(tmp_path, name, lock=LOCK, compiler=""):
    for file in LOCK_FILES:
        write(tmp_path / name / file, lock)
    for file in COMPILER_FILES:
        write(tmp_path / name / file, compiler)
    return DependencyCache(tmp_path / name, tmp_path / "cache")


def test_a_fresh_clone_gets_only_dependencies_of_the_same_compiler(tmp_path):
    built = clone(tmp_path, "built")
    assert built.restore() is None
    for package, unit in (("serde", THEIRS), ("kms-state", OURS)):
        write(built.profile / "build" / package / unit / "fingerprint" / "lib.json")
        write(built.profile / "build" / package / unit / "out" / f"lib{package}-{unit}.rlib")
    assert built.save() and not built.save()

    for fresh in (clone(tmp_path, "same"), clone(tmp_path, "other-lock", lock=LOCK + "# changed\n")):
        assert fresh.restore() == built.entry
        [copy] = fresh.profile.glob("build/*/*/out/*")
        assert copy.name == f"libserde-{THEIRS}.rlib"
        assert copy.stat().st_mtime_ns == (built.profile / copy.relative_to(fresh.profile)).stat().st_mtime_ns
    assert clone(tmp_path, "other-compiler", compiler="-O").restore() is None


def test_the_cache_finds_the_units_that_this_cargo_has_built():
    assert "tokio" in {unit.parent.name for unit in units_in(settings.ROOT / "target" / "debug")}


def test_only_listed_skips_are_allowed(tmp_path):
    skip = "def test_{}():\n    pytest.skip({!r})\n"
    write(tmp_path / "test_a.py", "import pytest\n" + skip.format("long", "only in --full") + skip.format("x", "no x"))
    write(tmp_path / "test_b.py", "import pytest\npytest.importorskip('no_such_module')\n")
    subprocess.run([sys.executable, "-m", "pytest", "--junitxml=report.xml"], cwd=tmp_path, check=True)
    cargo = "test a ... ok\ntest b ... ignored\ntest c ... ignored, writes tests/fuzz/corpus\n"
    found = skips.of_pytest(tmp_path / "report.xml") + skips.of_cargo(cargo)
    assert len(found) == 5
    unlisted = sorted(skip.test for skip in skips.unlisted(found))
    assert unlisted == ["::test_b", "b", "test_a::test_long", "test_a::test_x"]


@pytest.mark.parametrize(
    ("name", "text", "passes"),
    [
        ("source.py", "def double(x: int) -> int:\n    return 2 * x\n", True),
        ("source.py", "def double(x):\n    return 2 * x\n", False),
        ("test_source.py", "def test_double(x):\n    assert x\n", True),
        ("test_source.py", "import os\n", False),
    ],
)
def test_python_is_linted_and_only_source_needs_types(tmp_path, name, text, passes):
    write(tmp_path / name, text)
    assert lint.check_python(tmp_path, [pathlib.Path(name)]) == passes


def test_javascript_is_linted(tmp_path):
    if why := javascript.missing():
        pytest.skip(why)
    write(tmp_path / "good.mjs", "console.log(1);\n")
    write(tmp_path / "bad.mjs", "console.log(undefinedName);\n")
    assert lint.check_javascript(tmp_path, [pathlib.Path("good.mjs")])
    assert not lint.check_javascript(tmp_path, [pathlib.Path("bad.mjs")])
