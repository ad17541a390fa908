"""Changes of one key take turns, whichever nodes receive them."""

from harness.cluster import wait_until
from harness.load import Load
from harness.production import EAST, Production


def test_tagging_on_the_leader_does_not_starve_disable_key_on_a_follower(binary, tmp_path):
    with Production(tmp_path, {EAST: 3}, scheduled_backups=False) as site:
        key, leading = site.create_key(EAST), site.view(EAST)["leader"]
        leader, follower = site.kms(site.nodes[leading - 1]), site.kms(site.nodes[leading % 3])

        def tag(worker, number):
            leader.tag_resource(KeyId=key, Tags=[{"TagKey": str(worker), "TagValue": str(number)}])

        overtaken = []
        with Load(tag, workers=4, pause_s=0) as load:
            wait_until(lambda: load.calls > 20, "the tagging is under way")
            for change in [follower.disable_key, follower.enable_key] * 10:
                before = load.calls
                change(KeyId=key)
                overtaken.append(load.calls - before)
        assert not load.failures, load.failures[:3]
        # Counted in changes and not in seconds, so the machine's speed does not matter.
        assert sorted(overtaken)[-3] <= 16, overtaken
