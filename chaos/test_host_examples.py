"""Particular faults of hosts, checked more closely than test_hosts.py does. They share one deployment."""

import json
import re
import socket

import boto3
import pytest

from harness import daemons, debian, hosts, settings
from harness.cluster import wait_until
from harness.host_faults import TCP, break_dns, cut
from harness.host_judge import Judge, eventually, three_attempts
from harness.hosts import HUNG_MS, OTHER_REGION, REGION, RequestFailed

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def judge(binary, tmp_path_factory):
    # Nothing can be installed from inside the network.
    debian.program("haproxy", "haproxy")
    with hosts.running(tmp_path_factory.mktemp("hosts")) as site:
        yield Judge(site)


@pytest.fixture
def site(judge):
    yield judge.site
    judge.site.heal()
    judge.check_recovery()


def assert_status(site, availability, alarm):
    done = site.operator("status", "--json")
    region = json.loads(done.stdout)["regions"][REGION]
    assert (done.returncode, region["health"], region["availability"]) == (1, "unhealthy", availability), region
    assert alarm in " ".join(region["alarms"]), region
    assert (region["leader"] is None) == (availability == "down"), region


@pytest.mark.parametrize("fsync_ms", [150, 400])
def test_a_leader_is_elected_on_slow_disks(site, judge, fsync_ms):
    leader = site.leader()
    for node in site.nodes:
        node.delay_fsync(fsync_ms)
    leader.kill()
    eventually(lambda: judge.check_service(site.others(leader)))


def test_a_leader_with_a_hung_disk_hands_over_and_says_so(site, judge):
    leader = site.leader()
    leader.delay_fsync(HUNG_MS)
    judge.check_reads_and_writes(site.others(leader)[0])
    assert (leader.get("/ready"), leader.get("/health")) == (503, 200)
    eventually(lambda: assert_status(site, "degraded", "is stalled"))


def test_a_region_whose_nodes_are_cut_off_from_each_other_is_down(site):
    for node in site.nodes:
        cut(site, node, site.others(node))
    eventually(lambda: assert_status(site, "down", "lost its quorum"))


def test_a_leader_that_loses_large_packets_hands_over(site, judge):
    leader = site.leader()
    cut(site, leader, site.others(leader), f"{TCP} meta length > 1400")
    eventually(lambda: judge.check_service(site.others(leader)))


@pytest.mark.full
def test_a_former_leader_is_not_ready_on_the_strength_of_its_leadership(site, judge):
    leader = site.leader()
    cut(site, leader, site.others(leader), "tcp sport 9101 meta length > 1200")
    eventually(lambda: assert_status(site, "degraded", f"a probe of node {site.nodes.index(leader) + 1} failed"))
    eventually(lambda: judge.check_service(site.others(leader)), 5)


def test_a_leader_that_cannot_reach_other_regions_hands_over_and_stays_ready(site, judge):
    leader = site.leader()
    cut(site, leader, [site.remote, site.witness])
    eventually(lambda: judge.check_service(site.nodes))


def test_an_unready_node_closes_connections_and_haproxy_moves_its_clients(site, tmp_path):
    page = (settings.ROOT / "docs" / "operate" / "host-faults.md").read_text()
    example = re.search(r"```haproxy\n(.*?)```", page, re.DOTALL)[1]
    example = example.replace("mode tcp\n", f"mode tcp\n    source {site.network.balancer}\n")
    (tmp_path / "haproxy.cfg").write_text(example.replace("/etc/haproxy", str(site.operator_folder)))

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", 443)) == 0

    with daemons.running(tmp_path / "haproxy.log", "haproxy", "-n", 100, "-f", "haproxy.cfg"):
        wait_until(listens, f"HAProxy listens; see {tmp_path}")
        session = boto3.Session(*site.root, region_name=REGION)
        ca = str(site.operator_folder / "api-ca.pem")
        # HAProxy takes the nodes in turn, so each gets one of these connections.
        clients = [session.client("kms", endpoint_url="https://127.0.0.1", verify=ca) for _ in site.nodes]
        assert all(client.list_keys()["Keys"] for client in clients)
        victim = site.nodes[0]
        direct = victim.connect()
        victim.call_on(direct, "ListKeys")
        cut(site, victim, site.others(victim))
        assert all(client.list_keys()["Keys"] for client in clients * 3)
        assert direct.sock.recv(1) == b""

    late = victim.connect()
    with pytest.raises(RequestFailed):
        victim.call_on(late, "ListKeys")
    assert late.sock is None


def test_a_running_majority_elects_a_leader_without_dns(site, judge):
    leader = site.leader()
    break_dns(site, [node.host for node in site.all_nodes], "both dead")
    leader.kill()
    eventually(lambda: judge.check_service(site.others(leader)))


def test_commands_outlast_a_dead_resolver_and_name_a_failed_lookup(site, judge):
    key = judge.create_key(site.nodes[0], MultiRegion=True)
    three_attempts(site.nodes[0], "ReplicateKey", KeyId=key, ReplicaRegion=OTHER_REGION)
    break_dns(site, [site.workstation], "one dead")
    promote = ["region", "promote", "--key", key, "--in", OTHER_REGION]
    for command in (["status"], promote, ["key", "stop", key]):
        done = site.operator(*command)
        assert done.returncode == 0, done.stdout + done.stderr
    break_dns(site, [site.workstation], "NXDOMAIN")
    assert "cannot resolve us-east-1-node-1" in site.operator("status").stderr


def test_a_leader_whose_data_directory_is_gone_acknowledges_nothing(site, judge):
    leader = site.leader()
    moved = (leader.folder / "data").rename(leader.folder / "moved")
    with pytest.raises(RequestFailed):
        leader.call("CreateKey")
    assert not leader.is_ready()
    eventually(lambda: judge.check_service(site.others(leader)))
    assert_status(site, "degraded", "deleted or moved")
    moved.rename(leader.folder / "data")


@pytest.mark.parametrize("by_name", [True, False])
def test_a_deployment_runs_on_ipv6_alone(binary, tmp_path, by_name):
    with hosts.running(tmp_path, ipv6=True, by_name=by_name) as site:
        assert Judge(site).exercised["a survivor makes a shared change"] >= len(site.nodes)
