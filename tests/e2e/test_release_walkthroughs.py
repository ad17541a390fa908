"""The deployment walkthroughs of the last release's manual work with the changelog's upgrade steps."""

import contextlib
import shutil

import pytest

from compat.walkthroughs import blocks
from compat.walkthroughs.deployment import ONE_REGION, THREE_REGIONS, WalkthroughDeployment
from manual.shell import Shell


@pytest.fixture
def shell(binary, tmp_path):
    with contextlib.closing(Shell(tmp_path, [], private_network=True)) as shell:
        shell.timeout_s = 240
        yield shell


@pytest.mark.slow
def test_one_region_is_deployed_and_recovers_from_losing_one_disk_and_then_all(shell):
    deployment = WalkthroughDeployment(shell, ONE_REGION)
    deployment.paste("one-region")
    deployment.use_operator_credentials()
    deployment.assert_works()

    deployment.lose_disks(ONE_REGION[1])
    deployment.paste("lost-disk")
    deployment.assert_works()

    deployment.lose_disks(*ONE_REGION)
    assert deployment.paste("all-disks-lost").endswith("hello\n")
    deployment.assert_works()


@pytest.mark.slow
def test_two_regions_and_a_witness_are_deployed_on_seven_machines(shell):
    deployment = WalkthroughDeployment(shell, THREE_REGIONS)
    deployment.load("three-regions")
    shell.paste_through("meridian init")
    for node in THREE_REGIONS:
        shutil.copytree(deployment.output / node.name, deployment.etc_meridian(node), copy_function=shutil.copy)
    deployment.paste_on_each_machine()
    shell.run("export MERIDIAN_OPERATOR=$PWD/deployment/operator")
    # The block founds one Region. The manual's prose gives this command for all three.
    shell.pending.append("meridian region found")
    shell.paste_rest()
    deployment.use_operator_credentials()
    deployment.assert_works()


def test_every_section_that_deploys_nodes_is_run_or_cannot_be():
    listed = {section for sections in blocks.WALKTHROUGHS.values() for section in sections} | set(blocks.NOT_RUN)
    found = blocks.deployment_sections()
    assert found and found <= listed, f"add {found - listed} to tests/compat/walkthroughs/blocks.py"
