"""An operator whose jobs could give revoked access back: missed nodes, lagging Regions, failbacks and outages."""

import random
import re
from typing import Any

from harness import prediction
from harness.cluster import wait_until
from harness.fallible_operator import FallibleOperator
from harness.production import EAST, SOUTH, WEST, AccessKey, Node, Production, outcome, until
from harness.revocations import REFUSALS, Revocations, is_safe

ACCESS_JOBS = ("miss_a_node", "promote_behind", "fail_back", "lose_revocation", "report_theft")

THEFT_ALARM = "stolen secrets still work"


class AccessOperator(FallibleOperator):
    """Needs a third data Region, SOUTH, which never becomes the home."""

    def __init__(self, site: Production, draw: random.Random) -> None:
        super().__init__(site, draw)
        self.revocations = Revocations(site)
        # The kinds of secret that an open theft has exposed, and that only an acknowledgement takes off the list.
        self.unacknowledged: set[str] = set()

    def check(self) -> None:
        self.site.wait_ready(*self.site.nodes)
        prediction.wait_for_agreement(self.site)
        self.revocations.check(self.home())
        if self.unacknowledged:
            assert self.unacknowledged <= self.exposed(), "a theft has closed by itself"
            assert THEFT_ALARM in self.site.fails("status")
            self.judge.checked["open theft"] += 1
        super().check()

    def home_and_successor(self) -> tuple[str, str]:
        home = self.home()
        return home, WEST if home == EAST else EAST

    def create_users(self, home: str) -> dict[str, tuple[str, AccessKey]]:
        """Returns a user for each way to revoke access."""
        return {how: self.site.create_user(home) for how in REFUSALS}

    def promote_to(self, lost: str, successor: str) -> None:
        self.site.run("region", "promote", "--lost", lost, "--to", successor, "--kit", self.site.kit)

    def miss_a_node(self) -> None:
        """Replaces the root secret in only some files of the home, and lets a node that was missed lead."""
        site, home = self.site, self.home()
        nodes = self.draw.sample(site.of(home), len(site.of(home)))
        edited = nodes[: self.draw.randrange(1, max(2, len(nodes)))]
        old, new = site.root_key, (site.root_key[0], self.draw.randbytes(20).hex())
        for node in edited:
            self.set_root_secret(node, new)
        self.lead(edited[0])
        for region in site.data_regions():
            until("ok", site.kms(region, new).list_keys)
        site.root_key = new
        self.revocations.note_replaced(old)
        if len(nodes) > 1:
            self.lead(nodes[-1])
            self.count("a missed node leads")

    def set_root_secret(self, node: Node, root_key: AccessKey) -> None:
        name, secret = f'access_key_id = "{root_key[0]}"\n', f'secret_access_key = "{root_key[1]}"\n'
        text = re.sub(r"(?m)^secret_access_key = .*\n", "", node.config.read_text())
        assert name in text, f"{node.config} has no root credential"
        node.config.write_text(text.replace(name, name + secret))
        node.kill()
        self.site.start(node)

    def lead(self, node: Node) -> None:
        if len(self.site.of(node.region)) > 1:
            self.site.run("node", "transfer-leader", node.number, "--in", node.region)

    def promote_behind(self) -> None:
        self.site.start(*self.site.of(self.lose_home_while_behind()))

    def lose_home_while_behind(self) -> str:
        """Promotes a Region that lacks revocations which SOUTH has. Returns the former home, which is down."""
        site, (home, successor) = self.site, self.home_and_successor()
        users = self.create_users(home)
        site.kill(successor)
        for how, user in users.items():
            self.revocations.revoke(home, user, how)
        _, newcomer = site.create_user(home, [SOUTH])
        site.kill(home)
        site.start(*site.of(successor))
        self.promote_to(home, successor)
        # A new home enforces all of it from its first request.
        self.revocations.assert_refused(site.of(successor)[0])
        until("ok", site.kms(successor, newcomer).list_keys)
        self.count("promoted a Region that was behind")
        return home

    def fail_back(self) -> None:
        """Fails back to a Region that has only just started, and is interrupted."""
        site, (home, successor) = self.site, self.home_and_successor()
        keys = prediction.keys_led_by(site, home)
        self.lose_home_while_behind()
        for how in self.draw.sample(sorted(REFUSALS), 2):
            self.revocations.revoke(successor, site.create_user(successor, [successor, SOUTH]), how)
        site.start(*site.of(home))
        command = ["region", "failback", "--to", home, "--kit", site.kit]
        if self.attempt(*site.command(*command)):
            self.count("interrupted failback")
        site.run(*command)
        self.revocations.assert_refused(site.of(home)[0])
        prediction.wait_for_agreement(site)
        assert self.home() == home
        assert keys <= prediction.keys_led_by(site, home)

    def lose_revocation(self) -> None:
        """Loses the only Region that has a revocation. The client is warned, and its return repeats it."""
        site, (home, successor) = self.site, self.home_and_successor()
        user, how = site.create_user(home), self.draw.choice(sorted(REFUSALS))
        site.kill(successor, SOUTH)
        assert not is_safe(self.revocations.revoke(home, user, how)), "only the home has this change"
        site.kill(home)
        site.start(*site.of(successor, SOUTH))
        self.promote_to(home, successor)
        iam = site.client("iam", successor)
        iam.tag_user(UserName=user[0], Tags=[{"Key": "edited", "Value": "before the return"}])
        assert outcome(site.kms(successor, user[1]).list_keys) == "ok", "the job has lost nothing"
        site.start(*site.of(home))
        until(REFUSALS[how], site.kms(successor, user[1]).list_keys)
        self.count("repeated revocation")
        site.create_user(successor, [home])
        assert "never received" not in site.alarms()

    def report_theft(self) -> None:
        """Closes the last theft, and reports another while the robbed Region or any other is down."""
        site, robbed = self.site, self.region()
        if kinds := self.exposed():
            site.run("secrets", *(f"--acknowledge={kind}" for kind in sorted(kinds)))
        wait_until(lambda: THEFT_ALARM not in site.alarms(), "no theft is open", every_s=0.5)
        down = self.draw.choice([robbed, self.draw.choice(site.regions())])
        print("  robbed", robbed, "down", down, flush=True)
        site.kill(down)
        said = site.fails("secrets", "--stolen-node", robbed)
        site.start(*site.of(down))
        self.unacknowledged = {"node-key", "thief-changes"}
        assert self.unacknowledged <= self.exposed(), f"the theft is not recorded: {said}"

    def exposed(self) -> set[str]:
        def complete_list() -> Any:
            answer = self.site.json("secrets", check=False)
            return None if answer["unchecked"] else answer

        return {it["kind"] for it in wait_until(complete_list, "every Region lists its secrets")["exposed"]}
