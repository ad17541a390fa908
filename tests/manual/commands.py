"""Prepares the text of a shell block for execution on a test machine."""

import pathlib
import re
import subprocess

EXAMPLE_HOSTS = {
    r"\b10(\.\d+\.\d+\.\d+)": r"127\1",
    r"kms\.us\.internal": "127.1.0.11",
    r"kms\.eu\.internal": "127.2.0.11",
    r"\.(example\.com|docker\.internal|actions\.githubusercontent\.com)\b": ".localhost",
}
HOST = re.compile(r"https?://([^\s/:'\"]+)|\b(\d+\.\d+\.\d+\.\d+|[\w.-]+\.(?:internal|example))\b")
LOCAL_HOST = re.compile(r"127(\.\d+){3}|0\.0\.0\.0|([\w.-]+\.)?localhost")
SYSTEM_PATH = re.compile(r"(?<![^\s=\"'>])/(?=(etc|var|run|srv|opt|usr/local|usr/bin|backups)\b)")


def localize(text: str, root: pathlib.Path) -> str:
    """Moves example hosts to loopback and system paths below `root`. Rejects any other host."""
    for pattern, replacement in EXAMPLE_HOSTS.items():
        text = re.sub(pattern, replacement, text)
    for in_url, bare in HOST.findall(text):
        if not LOCAL_HOST.fullmatch(in_url or bare):
            raise ValueError(f"{in_url or bare} is not a loopback host; add it to EXAMPLE_HOSTS")
    return SYSTEM_PATH.sub(f"{root}/", text).replace("sudo ", "")


def split(block: str) -> list[str]:
    """Returns the complete commands of a block, without their comments."""
    commands, lines = [], ""
    for line in block.splitlines(keepends=True):
        if not lines and line.startswith(("#", "\n")):
            continue
        lines += line
        if _is_complete(lines):
            commands.append(re.sub(r"  +# .*$", "", lines.strip()))
            lines = ""
    assert not lines, f"bash cannot parse: {lines}"
    return commands


def _is_complete(lines: str) -> bool:
    # An unfinished here-document is only a warning, so the exit code is not enough.
    checked = subprocess.run(["bash", "-n"], input=lines, capture_output=True, text=True, env={})
    return not checked.stderr and not lines.endswith("\\\n")
