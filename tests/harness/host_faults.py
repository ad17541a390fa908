"""Draws the faults of hosts. Each function begins one, and `Site.heal` ends it."""

import dataclasses
import random
import signal
import time
from collections.abc import Callable

from harness import network
from harness.hosts import CLUSTER_PORT, HUNG_MS, Node, Site

TCP = "meta l4proto tcp"


@dataclasses.dataclass
class Fault:
    description: str
    # The nodes that must serve in spite of it.
    survivors: list[Node]
    is_steady: bool = True
    # No node is better than another, so leadership has no reason to move.
    is_symmetric: bool = False
    # Called repeatedly while the fault lasts.
    step: Callable[[], None] = lambda: time.sleep(0.5)


def cut(site: Site, node: Node, peers: list[Node], match: str = TCP) -> None:
    for peer in peers:
        site.network.drop(node.host.address, peer.host.address, match)
        site.network.drop(peer.host.address, node.host.address, match)


def filter_packets(site: Site, victim: Node, dice: random.Random, match: str, verdict: str = "drop") -> Fault:
    members = [node.host for node in site.others(victim)]
    remote = [site.remote.host, site.witness.host]
    scopes = {
        "its Region": members,
        "one member": [dice.choice(members)],
        "the other Regions": remote,
        "one other Region": [dice.choice(remote)],
        "all nodes": members + remote,
        "all nodes and the operator": [*members, *remote, site.workstation],
    }
    scope = dice.choice(list(scopes))
    directions = dice.choice([["to"], ["from"], ["to", "from"]])
    match = dice.choice([TCP, f"tcp dport {CLUSTER_PORT}", f"tcp sport {CLUSTER_PORT}"]) + f" {match}"
    for peer in scopes[scope]:
        if "to" in directions:
            site.network.drop(victim.host.address, peer.address, match, verdict)
        if "from" in directions:
            site.network.drop(peer.address, victim.host.address, match, verdict)
    return Fault(f"{verdict} `{match}` {' and '.join(directions)} {scope}", site.others(victim))


def drops(site: Site, victim: Node, dice: random.Random) -> Fault:
    return filter_packets(site, victim, dice, "", dice.choice(["drop", "drop", "reject with tcp reset"]))


def packet_size(site: Site, victim: Node, dice: random.Random) -> Fault:
    return filter_packets(site, victim, dice, f"meta length > {dice.choice([600, 1200, 1400])}")


def loss(site: Site, victim: Node, dice: random.Random) -> Fault:
    fault = filter_packets(site, victim, dice, f"numgen random mod 100 < {dice.choice([5, 20, 50])}")
    return dataclasses.replace(fault, is_steady=False)


def break_dns(site: Site, hosts: list[network.Host], how: str) -> None:
    for host in hosts:
        host.dns_error = {"SERVFAIL": network.SERVFAIL, "NXDOMAIN": network.NXDOMAIN}.get(how, 0)
        for resolver in site.network.resolvers[: {"one dead": 1, "both dead": 2}.get(how, 0)]:
            site.network.drop(host.address, resolver, "udp dport 53")


def dns(site: Site, victim: Node, dice: random.Random) -> Fault:
    how = dice.choice(["one dead", "both dead", "SERVFAIL", "NXDOMAIN"])
    break_dns(site, [node.host for node in site.all_nodes], how)
    # Open connections need no names, so something has to make the nodes open new ones.
    victim.kill()
    if dice.random() < 0.5:
        return Fault(f"is killed, with the resolvers {how}", site.others(victim))
    victim.start()
    return Fault(f"restarts, with the resolvers {how}", site.nodes if how == "one dead" else site.others(victim))


def slow_disk(site: Site, victim: Node, dice: random.Random) -> Fault:
    delay_ms = dice.choice([150, 400, 900, 1500, 4000])
    victim.delay_fsync(delay_ms)
    return Fault(f"takes {delay_ms} ms for an fsync", site.others(victim))


def hung_disk(site: Site, victim: Node, dice: random.Random) -> Fault:
    files = dice.choice(["/", "/audit/", ".seg"])
    victim.delay_fsync(HUNG_MS, files)
    return Fault(f"hangs in the fsync of `{files}`", site.others(victim))


def all_disks_slow(site: Site, victim: Node, dice: random.Random) -> Fault:
    delay_ms = dice.choice([150, 400])
    for node in site.nodes:
        node.delay_fsync(delay_ms)
    victim.kill()
    return Fault(f"is killed, and every fsync takes {delay_ms} ms", site.others(victim), is_symmetric=True)


def frozen(site: Site, victim: Node, _: random.Random) -> Fault:
    victim.process.send_signal(signal.SIGSTOP)
    return Fault("is frozen", site.others(victim))


def pauses(site: Site, victim: Node, dice: random.Random) -> Fault:
    nodes = dice.choice([[victim], site.nodes])

    def step() -> None:
        node = dice.choice(nodes)
        for order in (signal.SIGSTOP, signal.SIGCONT):
            node.process.send_signal(order)
            time.sleep(dice.uniform(0.05, 2))

    return Fault(f"pauses of {nodes}", [], is_steady=False, step=step)


def all_links(site: Site, _: Node, dice: random.Random) -> Fault:
    match = dice.choice([TCP, f"{TCP} meta length > 1400"])
    for node in site.nodes:
        cut(site, node, site.others(node), match)
    return Fault(f"all members lose `{match}` between them", [], is_symmetric=True)


KINDS = [*[drops, packet_size] * 4, *[dns, slow_disk, hung_disk, loss] * 2, all_disks_slow, frozen, pauses, all_links]
