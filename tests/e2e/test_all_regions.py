"""`local up --all-regions`, as a terminal shows it."""

import resource

import pytest

from harness.cluster import Cluster, meridian, wait_until


@pytest.fixture
def few_open_files():
    """Fewer than the links between 17 Regions need."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (400, limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.full
def test_the_status_of_17_regions_fits_a_terminal(binary, tmp_path, few_open_files):
    cluster = Cluster(tmp_path / "data")
    try:
        assert "warning" not in cluster.local("up", "--all-regions", "--detach").stderr
        regions = cluster.data_regions()
        assert len(regions) == 17
        cluster.kill("sa-east-1")
        for command in (["local", "status"], ["status"]):
            text = meridian(*command, "--data-dir", cluster.data_dir, check=False).stdout
            lines = text.replace(str(cluster.data_dir), "").splitlines()
            assert set(regions) <= {line.partition(" ")[0] for line in lines}
            assert "\nsa-east-1\n  alarm: no node responds\n" in text
            assert len(lines) <= 40 and max(map(len, lines)) <= 100, text

        def names_only_the_lost_peer():
            text = meridian("region", "status", "--data-dir", cluster.data_dir, check=False).stdout
            return text.count("to 15 of 16 peers") == text.count("  to sa-east-1") == 16

        wait_until(names_only_the_lost_peer, "`region status` sums up the peers that are in sync", every_s=1)
        overview = cluster.local("status", check=False).stdout
        assert "15 of 16" in overview and "16 of 16" not in overview
    finally:
        cluster.end()
