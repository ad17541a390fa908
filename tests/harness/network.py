"""Hosts in network namespaces, on a bridge with two name servers and no route out.

The calling thread moves into the bridge's namespace, so the threads and processes that it starts are
clients on that network. The namespaces have no names, and end with the processes that are in them.
"""

import contextlib
import ctypes
import os
import pathlib
import select
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from harness import debian

CLONE_NEWNET = 0x40000000
DOMAIN = "meridian.test"
TYPE_A, TYPE_AAAA = 1, 28
SERVFAIL, NXDOMAIN = 2, 3


def run(*words: Any, stdin: str = "") -> str:
    done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words} {stdin}: {done.stderr}"
    return done.stdout


class Host:
    def __init__(self, name: str, address: str, resolv_conf: pathlib.Path) -> None:
        self.name, self.address = f"{name}.{DOMAIN}", address
        # The response code with which the name servers fail this host's queries.
        self.dns_error = 0
        script = 'mount --bind "$0" /etc/resolv.conf; echo; exec cat'
        command = ["unshare", "--net", "--mount", "sh", "-ec", script, str(resolv_conf)]
        self.holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout and self.holder.stdout.readline(), "cannot create the namespaces of a host"

    def command(self, *words: Any) -> list[str]:
        return ["nsenter", f"--target={self.holder.pid}", "--net", "--mount", *map(str, words)]


class Network:
    def __init__(self, folder: pathlib.Path, ipv6: bool) -> None:
        self.family = socket.AF_INET6 if ipv6 else socket.AF_INET
        self.prefix, self.suffix = ("fd00::", "/64 nodad") if ipv6 else ("10.0.0.", "/24")
        self.hosts: dict[str, Host] = {}
        self.resolvers = [f"{self.prefix}1", f"{self.prefix}2"]
        self.balancer = f"{self.prefix}3"
        self.resolv_conf = folder / "resolv.conf"
        self.resolv_conf.write_text("".join(f"nameserver {address}\n" for address in self.resolvers))
        # A bridge otherwise changes its address when it gets a port.
        steps = ["link set lo up", "link add hub address 02:00:00:00:00:01 type bridge", "link set hub up"]
        # Other connections come from the first IPv4 address, or from the last IPv6 one.
        addresses = [self.resolvers[0], self.balancer, self.resolvers[1]]
        steps += [f"address add {address}{self.suffix} dev hub" for address in addresses]
        run("ip", "-batch", "-", stdin="\n".join(steps))
        self.heal()
        self.closed = threading.Event()
        self.servers = [socket.socket(self.family, socket.SOCK_DGRAM) for _ in self.resolvers]
        for server, address in zip(self.servers, self.resolvers, strict=True):
            server.bind((address, 53))
        threading.Thread(target=self._serve_dns, daemon=True).start()

    def add(self, name: str) -> Host:
        number = 11 + len(self.hosts)
        host = Host(name, f"{self.prefix}{number}", self.resolv_conf)
        self.hosts[host.name] = host
        run(*f"ip link add port{number} up master hub type veth peer name eth0 netns {host.holder.pid}".split())
        steps = ["link set lo up", "link set eth0 up", f"address add {host.address}{self.suffix} dev eth0"]
        run(*host.command("ip", "-batch", "-"), stdin="\n".join(steps))
        return host

    def drop(self, sender: str, receiver: str, match: str, verdict: str = "drop") -> None:
        """Drops packets as they arrive, because a sender would be told about its own rule."""
        protocol = "ip6" if self.family == socket.AF_INET6 else "ip"
        rule = f"{protocol} saddr {sender} {protocol} daddr {receiver} {match} {verdict}"
        table = f"table inet faults {{\nchain input {{\ntype filter hook input priority 0\n{rule}\n}}\n}}\n"
        enter = next((host.command() for host in self.hosts.values() if host.address == receiver), [])
        run(*enter, "nft", "-f", "-", stdin=table)

    def heal(self) -> None:
        script = "add table inet faults\ndelete table inet faults\n"
        run("nft", "-f", "-", stdin=script)
        for host in self.hosts.values():
            host.dns_error = 0
            run(*host.command("nft", "-f", "-"), stdin=script)

    def close(self) -> None:
        self.closed.set()
        for host in self.hosts.values():
            host.holder.communicate()

    def _serve_dns(self) -> None:
        while not self.closed.is_set():
            for server in select.select(self.servers, [], [], 0.5)[0]:
                query, sender = server.recvfrom(512)
                server.sendto(self._respond(query, sender[0]), sender)
        for server in self.servers:
            server.close()

    def _respond(self, query: bytes, sender: str) -> bytes:
        """The format is that of RFC 1035, section 4.1."""
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        (kind,) = struct.unpack_from("!H", query, at + 1)
        found = self.hosts.get(".".join(labels))
        error = next((host.dns_error for host in list(self.hosts.values()) if host.address == sender), 0)
        error = error or (0 if found else NXDOMAIN)
        record = b""
        if found and not error and kind == (TYPE_AAAA if self.family == socket.AF_INET6 else TYPE_A):
            address = socket.inet_pton(self.family, found.address)
            record = struct.pack("!HHHIH", 0xC00C, kind, 1, 0, len(address)) + address
        return query[:2] + struct.pack("!5H", 0x8180 | error, 1, bool(record), 0, 0) + query[12 : at + 5] + record


@contextlib.contextmanager
def isolated(folder: pathlib.Path, ipv6: bool = False) -> Iterator[Network]:
    debian.program("ip", "iproute2")
    debian.program("nft", "nftables")
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as original:
        if libc.unshare(CLONE_NEWNET) != 0:
            pytest.skip("creating network namespaces needs root")
        try:
            with contextlib.closing(Network(folder, ipv6)) as network:
                yield network
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
