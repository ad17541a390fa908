"""The state directory of `meridian agent`, which remembers the keys of aliases and the keys that were refused."""

import contextlib
import subprocess
from collections.abc import Iterator
from typing import Any

from compat.stored.content import MESSAGE, Content
from compat.stored.deployment import HOME, REPLICA, Deployment
from compat.stored.fixture import Fixture
from harness.clients import refused
from harness.cluster import wait_until

STATE = "agent"
# Without its memory, an agent that fails over would not find this alias, and would use this key's enabled replica.
ALIAS, DISABLED = "alias/only-at-home", "disabled only at home"


def add(content: Content) -> None:
    deployment = content.deployment
    content.kms.create_alias(AliasName=ALIAS, TargetKeyId=content.keys["multi-Region"])
    content.replicate(content.create_key(DISABLED, MultiRegion=True))
    key = content.keys[DISABLED]
    content.kms.disable_key(KeyId=key)
    with _running(deployment, deployment.endpoint()) as kms:
        content.details["agent_alias_target"] = kms.encrypt(KeyId=ALIAS, Plaintext=MESSAGE)["KeyId"]
        refused(lambda: kms.encrypt(KeyId=key, Plaintext=MESSAGE), "DisabledException")
        file = deployment.directory.parent / STATE / f"agent-{HOME}.json"
        wait_until(lambda: file.exists() and all(it in file.read_text() for it in (ALIAS, key)), "the agent saves both")


def compare(stored: Fixture, deployment: Deployment) -> None:
    """Fails unless an agent that cannot reach the home Region acts on what the release remembered."""
    with _running(deployment, "http://127.0.0.1:1") as kms:
        assert kms.encrypt(KeyId=ALIAS, Plaintext=MESSAGE)["KeyId"] == stored.details["agent_alias_target"]
        refused(lambda: kms.encrypt(KeyId=stored.keys[DISABLED], Plaintext=MESSAGE), "ServiceUnavailableException")


@contextlib.contextmanager
def _running(deployment: Deployment, home_url: str) -> Iterator[Any]:
    """Yields a client of the agent."""
    state = deployment.directory.parent / STATE
    command = [str(deployment.binary), "agent", "--listen=127.0.0.1:0", f"--state-dir={state}"]
    command += [f"--region={HOME}={home_url}", f"--region={REPLICA}={deployment.endpoint(REPLICA)}"]
    environment = deployment.environment | {name.upper(): value for name, value in deployment.root().items()}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            url = process.stdout.readline().split("AWS_ENDPOINT_URL_KMS=")[1].strip()
            yield deployment.clock.client("kms", url, HOME, deployment.root())
        finally:
            process.terminate()
