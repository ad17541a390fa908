"""The steps that the manual of 843016f gives in prose: it has no `init`, and moves a local cluster's files."""

import pathlib
import re
import shutil
import tomllib

from compat.walkthroughs.deployment import Node, WalkthroughDeployment

ACCESS_KEY_ID = "AKIAWALKTHROUGH00001"
SECRET_ACCESS_KEY = "a-secret-that-only-this-walkthrough-uses"


def move_to_machines(deployment: WalkthroughDeployment) -> None:
    """Copies each node's files, sets paths, addresses and credentials, and removes `[local]`."""
    configurations = {
        node: (deployment.output / node.region / f"node-{node.number}" / "meridian.toml").read_text()
        for node in deployment.nodes
    }
    addresses = {
        tomllib.loads(text)["listen"][name]: f"{node.host}:{port}"
        for node, text in configurations.items()
        for name, port in (("api", 8101), ("cluster", 9101))
    }
    for node, text in configurations.items():
        for old, new in addresses.items():
            text = text.replace(f'"{old}"', f'"{new}"')
        has_credentials = "[[credential]]" in text
        text = re.sub(r"(?m)^\[+(local|credential)\]+\n(\w.*\n)*", "", text)
        if has_credentials:
            text += f'\n[[credential]]\naccess_key_id = "{ACCESS_KEY_ID}"\n'
            text += f'secret_access_key = "{SECRET_ACCESS_KEY}"\naccount = "111122223333"\n'
        _install(deployment, node, text)


def _install(deployment: WalkthroughDeployment, node: Node, configuration: str) -> None:
    directory = deployment.etc_meridian(node)
    directory.mkdir(parents=True)
    # This takes the files that the configuration names, which differ from the manual's list: `cert.pem` and
    # `key.pem` are `node.pem` and `node.key`, and `[api_tls]` needs two more.
    for source in map(pathlib.Path, re.findall(r'"(/[^"]+)"', configuration)):
        if source.name != "data":
            shutil.copy(source, directory)
        configuration = configuration.replace(f'"{source}"', f'"/etc/meridian/{source.name}"')
    deployment.shell.write(directory / "meridian.toml", configuration)
