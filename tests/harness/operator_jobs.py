"""Generated sequences of operators' jobs, and a judge that uses only the API and the commands."""

import collections
import pathlib
import random
import shutil
import time
from typing import Any

from harness.cluster import wait_until
from harness.production import EAST, SOUTH, WEST, WITNESS, AccessKey, Node, Production, install, outcome, until

JOBS = (
    "grow",
    "shrink",
    "replace",
    "add_region",
    "seal",
    "rotate",
    "retire_root_key",
    "revoke",
    "stop",
    "replace_authority",
    "promote",
    "back_up",
    "lose_majority",
    "lose_regions",
    "roll_back",
)
# The manual promises that peers notice the rollback of a change that is this old.
POSITION_BOUND_S = 10
UNKNOWN_CLIENT = "UnrecognizedClientException"


def every_pair(draw: random.Random) -> list[str]:
    """Returns a sequence in which each job directly follows each job once: an Eulerian circuit."""
    successors = {job: draw.sample(JOBS, len(JOBS)) for job in JOBS}
    path, circuit = [draw.choice(JOBS)], []
    while path:
        if successors[path[-1]]:
            path.append(successors[path[-1]].pop())
        else:
            circuit.append(path.pop())
    return circuit


class Judge:
    """Remembers what has worked and what was denied. Only a confirmed plan excuses a change."""

    def __init__(self, site: Production) -> None:
        self.site = site
        self.members: dict[str, set[str]] = {}
        self.ciphertexts: dict[str, list[bytes]] = collections.defaultdict(list)
        self.stopped: set[str] = set()
        self.disabled: set[tuple[str, str]] = set()
        self.denied: set[tuple[str, str]] = set()
        self.access_keys: list[AccessKey] = []
        self.deleted_access_keys: list[AccessKey] = []
        self.former_operators: list[pathlib.Path] = []
        self.retired_root_keys: set[str] = set()
        self.checked: collections.Counter[str] = collections.Counter()

    def add_key(self, *regions: str) -> str:
        key = self.site.create_key(*regions)
        self.members[key] = set(regions)
        self.ciphertexts[key].append(self.site.encrypt(regions[0], key))
        return key

    def check(self) -> None:
        site = self.site
        site.wait_ready(*site.nodes)
        for node in site.of(*site.data_regions()):
            self.check_api(node)
        for region, view in site.views().items():
            assert not self.retired_root_keys & set(view["root_keys"]), f"a retired root key opens {region}"
            for operator in self.former_operators[:1] + self.former_operators[1:][-2:]:
                done = site.run("region", "registers", *site.at(site.of(region)[-1], operator), check=False)
                assert done.returncode == 3, f"{region} obeys {operator}"
                self.checked["operator"] += 1
        site.run("region", "registers", *site.at(site.nodes[-1]))
        wait_until(lambda: "have different" not in site.alarms(), "the Regions agree")
        assert "two copies" not in site.alarms()

    def check_api(self, node: Node) -> None:
        decrypt = self.site.kms(node).decrypt
        for key, regions in self.members.items():
            for blob in self.ciphertexts[key] if node.region in regions else []:
                is_denied = (node.region, key) in self.denied
                if is_denied or key in self.stopped or (node.region, key) in self.disabled:
                    # A denial holds at once. Service may take a moment to return.
                    assert outcome(decrypt, CiphertextBlob=blob) != "ok", f"{key} works again in {node.region}"
                    until("AccessDeniedException" if is_denied else "DisabledException", decrypt, CiphertextBlob=blob)
                    self.checked["denied"] += 1
                else:
                    until("ok", decrypt, CiphertextBlob=blob)
                    self.checked["decrypts"] += 1
        for access_key in self.deleted_access_keys:
            assert outcome(self.site.kms(node, access_key).list_keys) != "ok", f"{access_key[0]} works again"
            self.checked["deleted access key"] += 1
        for access_key in self.access_keys:
            until("ok", self.site.kms(node, access_key).list_keys)
            self.checked["access key"] += 1


class Operator:
    """Each job establishes its own precondition, so that any job can follow any other."""

    is_fallible = False

    def __init__(self, site: Production, draw: random.Random) -> None:
        self.site, self.draw, self.judge = site, draw, Judge(site)
        self.shared = [self.judge.add_key(EAST, WEST), self.judge.add_key(WEST, EAST)]
        for region in (EAST, WEST):
            self.judge.add_key(region)
        self.judge.access_keys.append(site.create_user(EAST)[1])
        self.unseal = ["--passphrase-file", site.passphrase]
        # An earlier job may have sealed the root key of a Region that is recovered.
        self.seal_choice = ["--unsealed"]
        self.stop()
        self.revoke()

    def do(self, jobs: list[str]) -> None:
        for job in jobs:
            print(time.strftime("%T"), job, [f"{node.region}/{node.number}" for node in self.site.nodes], flush=True)
            getattr(self, job)()
            self.check()

    def check(self) -> None:
        self.judge.check()

    def region(self) -> str:
        return self.draw.choice(self.site.data_regions())

    def region_of_three(self) -> str:
        region = max(self.draw.sample([EAST, WEST], 2), key=lambda it: len(self.site.of(it)))
        while len(self.site.of(region)) < 3:
            self.site.grow(region)
        return region

    def primary(self, key: str) -> str:
        described = self.site.kms(EAST).describe_key(KeyId=key)["KeyMetadata"]
        return described["MultiRegionConfiguration"]["PrimaryKey"]["Region"]

    def home(self) -> str:
        wait_until(lambda: self.site.view(EAST)["identity"]["home"], "an identity home")
        return self.site.view(EAST)["identity"]["home"]

    def grow(self) -> None:
        self.site.grow(self.draw.choice(self.site.regions()))

    def shrink(self) -> None:
        region = max(self.site.regions(), key=lambda it: len(self.site.of(it)))
        if len(self.site.of(region)) == 1:
            self.site.grow(region)
        # The oldest, whose address the others were configured with.
        node = self.site.of(region)[0]
        self.site.run("node", "remove", node.number, "--in", region)
        self.site.nodes.remove(node)
        node.kill()

    def replace(self) -> None:
        node = self.draw.choice(self.site.of(self.region_of_three()))
        node.kill()
        shutil.rmtree(node.directory / "data")
        self.site.start(node, wait=False)
        self.site.run("node", "replace", node.number, "--in", node.region)

    def add_region(self) -> None:
        site = self.site
        if site.of(SOUTH):
            site.run("region", "remove", SOUTH, "--in", EAST, "--confirm", SOUTH)
            site.kill(SOUTH)
            site.nodes = site.of(EAST, WEST, WITNESS)
            self.judge.disabled = {it for it in self.judge.disabled if it[0] != SOUTH}
            for regions in self.judge.members.values():
                regions.discard(SOUTH)
        site.add_region(SOUTH)
        for key in (self.draw.choice(self.shared), self.draw.choice(sorted(self.judge.stopped))):
            site.replicate(key, self.primary(key), SOUTH)
            self.judge.members[key].add(SOUTH)

    def change_root_key(self, region: str, *command: object) -> None:
        first, *others = self.site.of(region)
        done = self.site.run("root-key", *command, "--file", first.directory / "root.key", *self.unseal, check=False)
        # A fallible operator's earlier attempt may have finished. The judge checks that the old key is retired.
        assert done.returncode == 0 or (self.is_fallible and "already uses only" in done.stderr), done.stderr
        for node in others:
            install(first.directory / "root.key", node.directory)

    def seal(self) -> None:
        region = self.region()
        self.change_root_key(region, "seal", "--new-passphrase-file", self.site.passphrase)
        self.site.kill(region)
        self.site.start(*self.site.of(region))

    def retire_root_key(self) -> None:
        region = self.region()
        old = self.site.view(region)["root_keys"]
        self.change_root_key(region, "rotate")
        self.change_root_key(region, "retire", "--in", region)
        self.site.run("domain-key", "rotate", "--in", region)
        self.judge.retired_root_keys.update(old)

    def rotate(self) -> None:
        key = min(self.shared, key=lambda it: len(self.judge.ciphertexts[it]))
        self.site.rotate(key, self.primary(key))
        self.judge.ciphertexts[key].append(self.site.encrypt(self.primary(key), key))

    def revoke(self) -> None:
        site, operator = self.site, self.site.new_operator()
        # An order from before the revocation must stay in force.
        self.stop(operator)
        site.run("cert", "revoke", operator / "operator.pem")
        self.judge.former_operators.append(operator)
        name, access_key = site.create_user(home := self.home())
        site.client("iam", home).delete_access_key(UserName=name, AccessKeyId=access_key[0])
        for region in site.data_regions():
            until(UNKNOWN_CLIENT, site.kms(region, access_key).list_keys)
        self.judge.deleted_access_keys.append(access_key)
        self.disable(region := self.region(), self.judge.add_key(region))

    def disable(self, region: str, key: str) -> None:
        self.site.kms(region).disable_key(KeyId=key)
        self.judge.disabled.add((region, key))

    def stop(self, operator: pathlib.Path | None = None) -> None:
        key = self.judge.add_key(*self.draw.sample([EAST, WEST], 2))
        self.site.run("key", "stop", key, "--timeout", "60s", operator=operator)
        self.judge.stopped.add(key)

    def replace_authority(self) -> None:
        self.judge.former_operators.append(self.site.operator)
        self.site.replace_authority()

    def promote(self) -> None:
        lost, other = self.draw.sample([EAST, WEST], 2)
        kit = self.draw.choice([[], ["--kit", self.site.kit]])
        self.site.kill(lost)
        done = self.site.run("region", "promote", "--lost", lost, "--to", other, *kit, check=bool(kit))
        assert done.returncode == 0 or "lacks the secrets" in done.stderr, done.stderr
        self.site.start(*self.site.of(lost))
        self.site.run("region", "promote", "--lost", lost, "--to", other, "--kit", self.site.kit)
        wait_until(lambda: all(self.primary(key) == other for key in self.shared), f"{lost} steps down")

    def back_up(self) -> None:
        self.site.run("backup", "create", "--in", self.region(), "--output", self.site.backups)
        self.site.wait_for_backups()
        self.site.run("kit", "check")

    def lose_majority(self) -> None:
        region = self.region_of_three()
        survivor = self.draw.choice(self.site.of(region))
        self.lose([region], "--disk", survivor.directory, *self.unseal)

    def lose_regions(self) -> None:
        regions = self.site.regions()
        lost = self.draw.choice([regions, [self.draw.choice(regions)], [self.region(), WITNESS]])
        alive = [region for region in self.site.data_regions() if region not in lost]
        self.lose(lost, *(["--unsafe", alive[0]] if alive and len(lost) > 1 else []))

    def lose(self, regions: list[str], *flags: Any) -> None:
        site = self.site
        last = {region: self.judge.add_key(region) for region in regions if region != WITNESS}
        site.wait_for_backups()
        # These may reach no backup.
        for region, key in last.items():
            self.disable(region, key)
        disabled_by_ms = time.time() * 1000
        site.kill(*regions)
        placed = [self.draw.choice([region, site.placed(region), site.placed(region)]) for region in regions]
        print("  recovers", *placed, *flags)
        for lost in site.recover(*placed, flags=[*flags, *self.seal_choice])["lost"]:
            # A plan also names what an earlier job has left behind, and the replicas' policies.
            own = [it for it in lost["findings"] if "history" not in it and "stricter policy" not in it["detail"]]
            assert all(it["kind"] == "changed" for it in (own if self.is_fallible else lost["findings"])), lost
            assert lost["is_witness"] or lost["authenticity"] in ("signed", "direct"), lost
            key = last.get(region := lost["region"], "")
            if key and site.kms(region).describe_key(KeyId=key)["KeyMetadata"]["Enabled"]:
                assert lost["state_at_ms"] <= disabled_by_ms, "the loss is outside the plan's window"
                self.judge.checked["excused"] += 1
                self.disable(region, key)

    def roll_back(self) -> None:
        site, region, snapshots = self.site, self.region(), self.site.path("snapshots")
        key, nodes = self.judge.add_key(region), site.of(region)
        site.kill(region)
        for node in nodes:
            shutil.copytree(node.directory / "data", snapshots / node.host)
        site.start(*nodes)
        self.disable(region, key)
        time.sleep(POSITION_BOUND_S)
        site.wait_for_backups()
        site.kill(region)
        for node in nodes:
            shutil.rmtree(node.directory / "data")
            (snapshots / node.host).rename(node.directory / "data")
        site.start(*nodes, wait=False)

        def is_excluded() -> bool:
            for node in nodes * 20:
                result = outcome(site.kms(node).decrypt, CiphertextBlob=self.judge.ciphertexts[key][0])
                assert result != "ok", f"{region} was rolled back, and decrypts with a disabled key"
            return "rolled back" in site.alarms()

        wait_until(is_excluded, f"{region} reports its rollback", every_s=0)
        site.kill(region)
        site.recover(region, flags=self.seal_choice)
