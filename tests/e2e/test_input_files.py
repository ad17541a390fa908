"""A mistake in a file that a user wrote gets a message with its position, and never exhausts memory."""

import json
import resource
import subprocess

import pytest

from harness import settings
from harness.cluster import meridian

pytestmark = pytest.mark.usefixtures("binary")
SERVER, RULES = "server --config", "audit watch --check --rules"
EXPANDING = {"detail": {name: {"$or": [{"a": [n]} for n in range(10)]} for name in "xyz"}}
EXPANDING["detail"] |= {str(n): [1] for n in range(90)}
LARGE = {
    "array": (SERVER, lambda: "a = [" + "1," * 7_000_000 + "]", "more than 1000000"),
    "dotted keys": ("drill show", lambda: "".join(f"k{n}{'.a' * 60} = 1\n" for n in range(100_000)), "100000 tables"),
    "just within the limits": (
        SERVER,
        lambda: "#" * 15_000_000 + "\na = [" + "{a=1}," * 99_000 + "[[1]]," * 60_000 + "]",
        "unknown field `a`",
    ),
    "long name": (RULES, lambda: json.dumps({"detail": {"n" * 80_000: [1] * 30_000}}), "512 bytes"),
    "objects": (RULES, lambda: "[" + '{"":1},' * 2_000_000 + "1]", "100000 tables"),
    "or": (RULES, lambda: json.dumps([{"Name": str(n), "EventPattern": EXPANDING} for n in range(300)]), "fewer `$or`"),
}


@pytest.mark.parametrize("case", LARGE)
def test_a_large_file_is_explained_within_one_gibibyte(case, tmp_path):
    command, content, message = LARGE[case]
    (tmp_path / "large.toml").write_text(content())
    result = subprocess.run(
        [settings.BINARY, *command.split(), tmp_path / "large.toml"],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_AS, (1 << 30, 1 << 30)),
        # Each thread takes address space.
        env={"TOKIO_WORKER_THREADS": "2"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 1 and message in result.stderr and len(result.stderr) < 3000, result.stderr[:500]


def test_an_error_in_a_configuration_names_the_line_and_the_setting_but_no_secret(tmp_path):
    (tmp_path / "node.toml").write_text("# A node.\n[[credential]]\nsecret_access_key = 73519024\n")
    error = meridian("server", "--config", tmp_path / "node.toml", check=False).stderr
    assert "line 3, column 21, in `credential.secret_access_key`" in error and "73519024" not in error
