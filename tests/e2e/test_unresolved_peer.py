"""A node that starts without DNS names that cause."""

import pytest

from harness.cluster import wait_until
from harness.production import EAST, Production

# The label is too long for DNS, so the lookup fails without sending a query.
NAME = "n" * 64 + ".invalid"


@pytest.mark.slow
def test_a_peer_that_has_never_resolved_is_in_the_log_and_in_the_status(tmp_path):
    site = Production(tmp_path, {EAST: 3})
    node, *peers = site.nodes
    for peer in peers:
        node.config.write_text(node.config.read_text().replace(peer.host, f"{peer.number}.{NAME}"))
    site.start(node, wait=False)
    try:
        alarm = f"cannot resolve 2.{NAME}:9101"
        wait_until(lambda: alarm in site.run("status", check=False).stdout, "the alarm", every_s=1)
        assert "check DNS" in (tmp_path / f"{EAST}-{node.host}.log").read_text()
    finally:
        node.kill()
