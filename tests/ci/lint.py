"""Lints Python and JavaScript files, and checks the types of Python files that are not tests.

Every file that git does not ignore is checked, unless `lint-exempt.txt` lists it.
"""

import argparse
import pathlib
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
ESLINT = HERE / "eslint"


def files_to_check(root: pathlib.Path) -> list[pathlib.Path]:
    """Returns the tracked and untracked files that are not exempt, relative to `root`."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(command, cwd=root, capture_output=True, text=True, check=True).stdout.split("\0")
    exempt = set((HERE / "lint-exempt.txt").read_text().splitlines())
    return [pathlib.Path(name) for name in sorted(set(names) - exempt) if (root / name).is_file()]


def is_python(path: pathlib.Path) -> bool:
    """Recognizes modules by their suffix and scripts by their first line."""
    if path.suffix:
        return path.suffix == ".py"
    with path.open("rb") as file:
        first_line = file.readline(200)
    return first_line.startswith(b"#!") and b"python" in first_line


def is_test(path: pathlib.Path) -> bool:
    return path.name.startswith("test_") or path.name == "conftest.py"


def check_python(root: pathlib.Path, files: list[pathlib.Path]) -> bool:
    """Runs ruff on all files and mypy on those that are not tests. Returns whether both passed."""
    ruff = [sys.executable, "-m", "ruff", "check", "--no-cache", "--config", str(ROOT / "ruff.toml")]
    mypy = [sys.executable, "-m", "mypy", "--config-file", str(ROOT / "mypy.ini")]
    sources = [path for path in files if not is_test(path)]
    return all([run_on(ruff, root, files), run_on(mypy, root, sources)])


def check_javascript(root: pathlib.Path, files: list[pathlib.Path]) -> bool:
    """Installs the pinned ESLint and runs it. Returns whether it passed."""
    made_from = ESLINT / "node_modules" / ".made_from"
    wanted = (ESLINT / "package.json").read_text() + (ESLINT / "package-lock.json").read_text()
    if not made_from.exists() or made_from.read_text() != wanted:
        subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=ESLINT, check=True)
        made_from.write_text(wanted)
    eslint = ESLINT / "node_modules" / ".bin" / "eslint"
    return run_on([str(eslint), "--max-warnings=0", "--config", str(ESLINT / "eslint.config.mjs")], root, files)


def run_on(command: list[str], root: pathlib.Path, files: list[pathlib.Path]) -> bool:
    return not files or subprocess.run([*command, *map(str, files)], cwd=root, check=False).returncode == 0


def main(language: str) -> int:
    files = files_to_check(ROOT)
    if language == "python":
        chosen, check = [path for path in files if is_python(ROOT / path)], check_python
    else:
        chosen, check = [path for path in files if path.suffix in (".js", ".mjs", ".cjs")], check_javascript
    print(f"checking {len(chosen)} files", flush=True)
    return int(not check(ROOT, chosen))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("language", choices=["python", "javascript"])
    sys.exit(main(parser.parse_args().language))
