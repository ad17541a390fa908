"""The deployment walkthroughs of each release's own manual work unchanged with the current binary."""

import contextlib
import shutil

import pytest

from compat.walkthroughs import by_hand, copies
from compat.walkthroughs.deployment import ONE_REGION, THREE_REGIONS, WalkthroughDeployment
from harness import releases
from manual import commands
from manual.shell import Shell


@pytest.fixture
def shell(binary, tmp_path):
    with contextlib.closing(Shell(tmp_path, [], private_network=True)) as shell:
        shell.timeout_s = 240
        yield shell


# The walkthrough of bde43bdd is the same as that of 35d5bb8f. The next test runs it.
@pytest.mark.parametrize("release", [name for name in copies.releases_with("one-region") if name != "bde43bdd"])
def test_one_region_is_deployed(shell, release):
    deployment = WalkthroughDeployment(shell, ONE_REGION)
    deployment.paste(release, "one-region")
    deployment.use_operator_credentials()
    deployment.assert_works()


@pytest.mark.slow
@pytest.mark.parametrize("release", copies.releases_with("all-disks-lost"))
def test_one_region_recovers_from_losing_one_disk_and_then_all(shell, release):
    deployment = WalkthroughDeployment(shell, ONE_REGION)
    deployment.paste(release, "one-region")
    deployment.use_operator_credentials()
    deployment.assert_works()

    deployment.lose_disks(ONE_REGION[1])
    deployment.paste(release, "lost-disk")
    deployment.assert_works()

    deployment.lose_disks(*ONE_REGION)
    assert deployment.paste(release, "all-disks-lost").endswith("hello\n")
    deployment.assert_works()


@pytest.mark.slow
@pytest.mark.parametrize("release", copies.releases_with("three-regions"))
def test_two_regions_and_a_witness_are_deployed_on_seven_machines(shell, release):
    deployment = WalkthroughDeployment(shell, THREE_REGIONS)
    deployment.load(release, "three-regions")
    shell.paste_through("meridian init")
    for node in THREE_REGIONS:
        shutil.copytree(deployment.output / node.name, deployment.etc_meridian(node), copy_function=shutil.copy)
    deployment.paste_on_each_machine()
    shell.run("export MERIDIAN_OPERATOR=$PWD/deployment/operator")
    if any("region found" in command for command in shell.pending):
        # The block founds one Region. The manual's prose gives this command for all three.
        shell.pending.append("meridian region found")
    shell.paste_rest()
    deployment.use_operator_credentials()
    deployment.assert_works()


@pytest.mark.slow
@pytest.mark.parametrize("release", copies.releases_with("by-hand"))
def test_the_files_of_a_local_cluster_are_deployed_on_seven_machines(shell, release):
    deployment = WalkthroughDeployment(shell, THREE_REGIONS, scheme="http", health_port=8101)
    deployment.load(release, "by-hand")
    shell.paste_through("meridian local down")
    by_hand.move_to_machines(deployment)
    # The confirmation is a correction that tests/compat/interface/corrections.toml records.
    shell.run("MERIDIAN_LOCAL_ASSUME_YES=1 meridian local down --wipe --data-dir ./deployment")
    deployment.paste_on_each_machine()
    assert not shell.pending
    shell.export(AWS_ACCESS_KEY_ID=by_hand.ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY=by_hand.SECRET_ACCESS_KEY)
    deployment.assert_works()


@pytest.mark.parametrize("count", [1, 3])
def test_a_script_that_only_runs_init_and_starts_the_nodes_sees_them_become_ready(shell, count):
    deployment = WalkthroughDeployment(shell, ONE_REGION[:count])
    hosts = ",".join(node.host for node in deployment.nodes)
    shell.run(f"meridian init --output ./deployment --region us-east-1={hosts}")
    for node in deployment.nodes:
        deployment.jobs[node] = shell.start(f"meridian server --config deployment/{node.name}/meridian.toml")
    deployment.use_operator_credentials()
    deployment.assert_works()


def test_every_release_has_walkthroughs_that_these_tests_run():
    for release in releases.COMMITS:
        assert copies.WALKTHROUGHS.get(release), f"add {release} to tests/compat/walkthroughs/copies.py"
    names = {name for walkthroughs in copies.WALKTHROUGHS.values() for name in walkthroughs}
    assert names == {"one-region", "lost-disk", "all-disks-lost", "three-regions", "by-hand"}, "add a test here"


@pytest.mark.parametrize(("release", "earlier"), copies.SAME_COMMANDS_AS.items())
def test_a_release_that_does_not_run_has_the_commands_of_one_that_does(release, earlier):
    for walkthrough in copies.WALKTHROUGHS[release]:
        assert earlier in copies.releases_with(walkthrough)
        own, other = (commands.split(copies.path(it, walkthrough).read_text()) for it in (release, earlier))
        assert own == other != []


@pytest.mark.parametrize("release", copies.WALKTHROUGHS)
def test_the_copies_are_verbatim_and_complete(release):
    if not copies.is_in_history(release):
        pytest.skip(f"git history lacks release {release}; run `git fetch --unshallow`")
    listed = set(copies.NOT_RUN.get(release, ()))
    for walkthrough, sections in copies.WALKTHROUGHS[release].items():
        assert copies.path(release, walkthrough).read_text() == copies.original(release, walkthrough)
        listed.update(sections)
    found = copies.deployment_sections(release)
    assert found and found <= listed, f"add {found - listed} to tests/compat/walkthroughs/copies.py"
