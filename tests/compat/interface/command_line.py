"""Observes commands, flags and environment variables.

The zsh completion script lists every command and flag, hidden ones included. `--help` adds required flags,
defaults and environment variables.
"""

import re

from compat.interface import snapshot
from compat.interface.program import Program
from harness import settings

FLAG = re.compile(r"'(?:\([^)]*\))?(\*?)(--?[\w-]+)[=+]?\[((?:\\.|[^\]\\])*)\](:{0,2})(.*)", re.DOTALL)
POSITIONAL = re.compile(r"'(\*?)(::?)\w+(.*)", re.DOTALL)
# Read by the binary, but named by no `--help`. Their tests are elsewhere; here the binary must contain the name.
UNLISTED_VARIABLES = """
    AWS_ACCESS_KEY_ID AWS_CA_BUNDLE AWS_CONTAINER_AUTHORIZATION_TOKEN AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE
    AWS_CONTAINER_CREDENTIALS_FULL_URI AWS_CONTAINER_CREDENTIALS_RELATIVE_URI AWS_DEFAULT_REGION
    AWS_EC2_METADATA_DISABLED AWS_EC2_METADATA_SERVICE_ENDPOINT AWS_ENDPOINT_URL AWS_ENDPOINT_URL_CLOUDTRAIL
    AWS_ENDPOINT_URL_EC2 AWS_ENDPOINT_URL_IAM AWS_ENDPOINT_URL_KMS AWS_ENDPOINT_URL_ORGANIZATIONS AWS_ENDPOINT_URL_S3
    AWS_ENDPOINT_URL_SERVICE_QUOTAS AWS_ENDPOINT_URL_STS AWS_KMS_ENDPOINT AWS_PROFILE AWS_REGION AWS_SECRET_ACCESS_KEY
    AWS_SESSION_TOKEN AWS_SHARED_CREDENTIALS_FILE MERIDIAN_LOCAL_ASSUME_YES MERIDIAN_ROOT_KEY_PASSPHRASE NO_COLOR
    AWS_CONFIG_FILE AWS_DEFAULT_PROFILE AWS_ROLE_ARN AWS_WEB_IDENTITY_TOKEN_FILE HTTPS_PROXY HTTP_PROXY NO_PROXY
    MERIDIAN_CONTROL_TOKEN OTEL_EXPORTER_OTLP_HEADERS
""".split()


def observe(program: Program) -> snapshot.Surface:
    commands: set[str] = set()
    environment: set[str] = set()
    for command, specs in completions(program.run("completions", "zsh").stdout).items():
        commands |= {command} | arguments(command, specs)
        text = program.run(*command.split()[1:], "--help").stdout
        commands |= {f"{command}{snapshot.REQUIRES}{name}" for name in required(text)}
        descriptions = {found[2]: found[3] for spec in specs if (found := FLAG.match(spec))}
        for flag, description in options(text).items():
            environment |= {f"{name} sets {command} {flag}" for name in re.findall(r"\[env: (\w+)", description)}
            # A default that the description itself mentions is prose.
            if "[default" not in descriptions.get(flag, ""):
                defaults = re.findall(r"\[default: ([^\]]+)\]", description)
                commands |= {f"{command} {flag} defaults to {value}" for value in defaults}
    binary = settings.BINARY.read_bytes()
    environment |= {f"{name} is read" for name in UNLISTED_VARIABLES if name.encode() in binary}
    return {"commands": commands, "environment": environment}


def completions(script: str) -> dict[str, list[str]]:
    """The argument specifications of each command in a zsh completion script."""
    specs: dict[str, list[str]] = {"meridian": []}
    parents: list[str] = []
    command = "meridian"
    for line in re.findall(r"(?ms)^'.*?' \\$|^[^\n]*", script):
        if line.strip() == "case $line[1] in":
            parents.append(command)
        elif line == "        esac":
            parents.pop()
        elif name := re.fullmatch(r"(?: {12})?\(([\w-]+)\)", line):
            command = f"{parents[-1]} {name[1]}"
            specs[command] = []
        elif line.startswith("'") and parents:
            specs[command].append(line)
    return {command: found for command, found in specs.items() if "help" not in command.split()}


def arguments(command: str, specs: list[str]) -> set[str]:
    facts = set()
    position = 0
    for spec in specs:
        if flag := FLAG.match(spec):
            repeats, name, _, colons, rest = flag.groups()
            if name in ("-h", "--help", "-V", "--version"):
                continue
            subject = f"{command} {name}"
            facts |= {f"{subject} takes no value"} if colons != ":" else set()
            facts |= {f"{subject} takes a value"} if colons else set()
        elif positional := POSITIONAL.match(spec):
            repeats, _, rest = positional.groups()
            position += 1
            subject = f"{command} <{position}>"
            facts.add(f"{subject} is an argument")
        else:
            continue
        facts |= {f"{subject} repeats"} if repeats else set()
        facts |= {f"{subject} accepts {value}" for value in choices(rest)}
    return facts


def choices(spec: str) -> list[str]:
    if described := re.search(r":\(\((.*)\)\)' \\$", spec, re.DOTALL):
        return re.findall(r'(?m)^([\w-]+)\\:"', described[1])
    plain = re.search(r":\(([\w -]+)\)' \\$", spec)
    return plain[1].split() if plain else []


def required(text: str) -> list[str]:
    """The flags and positional arguments that the usage line of a help text demands."""
    usage = re.search(r"Usage: (.*)", text)
    line = re.sub(r"<--.*>|<COMMAND>", "", usage[1]) if usage else ""
    positionals = re.findall(r"<[^>]*>", re.sub(r"--[\w-]+ <\S*>", "", line))
    return re.findall(r"--[\w-]+", line) + [f"<{number}>" for number in range(1, len(positionals) + 1)]


def options(text: str) -> dict[str, str]:
    """The description of each flag in a help text, on one line."""
    section = text.partition("\nOptions:\n")[2].partition("\nExample")[0]
    parts = re.split(r"(?m)^ {2}(?:-\w, | {4})(--[\w-]+)", section)[1:]
    return {flag: " ".join(description.split()) for flag, description in zip(parts[::2], parts[1::2], strict=True)}
