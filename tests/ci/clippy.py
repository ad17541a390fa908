"""Fails if Clippy finds anything in any target of the workspace.

`tests/rustc` compiles our crates with Clippy, and cargo replays the findings. If plain cargo has compiled one of them,
there are no findings to replay, so `cargo clippy` runs.
"""

import json
import pathlib
import subprocess
import sys
from typing import Any

TARGETS = ["--locked", "--workspace", "--all-targets"]


def was_linted(artifact: dict[str, Any]) -> bool:
    """Clippy names its variable in the dependency file of each unit that it compiles."""
    output = pathlib.Path(artifact["filenames"][0])
    name = artifact["target"]["name"].replace("-", "_")
    # Cargo may report a hard link to the output, outside the unit's own directory.
    profile = next(folder for folder in output.parents if folder.name == "debug")
    for info in profile.glob(f"build/*/*/out/{name}*.d"):
        if any(path.samefile(output) for path in info.parent.iterdir()):
            return "env-dep:CLIPPY_ARGS" in info.read_text()
    return False


def main() -> int:
    build = subprocess.run(["cargo", "build", *TARGETS, "--message-format=json"], stdout=subprocess.PIPE, text=True)
    messages = [json.loads(line) for line in build.stdout.splitlines()]
    ours = [message for message in messages if message.get("package_id", "").startswith("path+")]
    findings = [message["message"]["rendered"] for message in ours if message["reason"] == "compiler-message"]
    if findings or build.returncode != 0:
        print(*dict.fromkeys(findings), sep="\n")
        return 1
    artifacts = [message for message in ours if message["reason"] == "compiler-artifact"]
    if artifacts and all(map(was_linted, artifacts)):
        print(f"Clippy found nothing in {len(artifacts)} targets")
        return 0
    return subprocess.run(["cargo", "clippy", *TARGETS, "--", "-D", "warnings"]).returncode


if __name__ == "__main__":
    sys.exit(main())
