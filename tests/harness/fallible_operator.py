"""An operator who takes old files, is interrupted, and works while a Region is down."""

import json
import pathlib
import random
import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from typing import Any

from harness import prediction
from harness.cluster import wait_until
from harness.operator_jobs import UNKNOWN_CLIENT, Operator
from harness.production import EAST, WEST, WITNESS, Production, execute, install, outcome

FALLIBLE_JOBS = ("evict", "renew", "use_any_kit", "change_policy", "work_while_down", "restore", "recover_twice")
HAZARDS = ("evicted", "evicted key", "disabled", "deleted", "denied", "alias", "no witness")
# The manual says to repeat these after an interruption.
REPEATABLE = re.compile(
    r"region (readmit|promote)|region evict (?!.*--key)|key stop|cert re|kit re|backup|root-key retire|domain-key"
)


class FallibleOperator(Operator):
    is_fallible = True

    def __init__(self, site: Production, draw: random.Random) -> None:
        super().__init__(site, draw)
        self.authorities = {site.kit: site.authority}
        self.copies: list[pathlib.Path] = []
        self.copy_backups()
        site.execute = self.execute

    def count(self, event: str) -> None:
        print(" ", event, flush=True)
        self.judge.checked[event] += 1

    def execute(self, command: list[str], environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
        if REPEATABLE.match(" ".join(command[1:])) and self.draw.random() >= 0.6:
            self.attempt(command, environment)
        return execute(command, environment)

    def attempt(self, command: list[str], environment: dict[str, str]) -> bool:
        """Makes an attempt that is killed or meets the restart of a node. Returns whether it was still running."""
        quiet: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
        with subprocess.Popen(command, env=environment, **quiet) as attempt:
            time.sleep(self.draw.uniform(0.02, 0.3))
            was_running = attempt.poll() is None
            node = self.draw.choice([it for it in self.site.nodes if it.process and it.process.poll() is None])
            if self.draw.random() < 0.4:
                self.count("restart during a job")
                node.kill()
                self.site.start(node)
            if attempt.poll() is None:
                self.count("killed command")
            attempt.kill()
        return was_running

    def copy_backups(self) -> None:
        """Makes a complete copy, such as one that is kept offsite."""
        self.copies.append(copy := self.site.path("offsite"))
        copy.mkdir()
        for region in self.site.data_regions():
            self.site.run("backup", "create", "--in", region, "--output", copy)

    def back_up(self) -> None:
        super().back_up()
        self.copy_backups()

    def replace_authority(self) -> None:
        super().replace_authority()
        self.authorities[self.site.kit] = self.site.authority

    def fingerprint(self) -> object:
        files = [it for node in self.site.nodes for it in node.directory.iterdir()] + list(self.site.operator.iterdir())
        views = {name: (it["directory"]["generation"], it["root_keys"]) for name, it in self.site.views().items()}
        return {it: it.read_bytes() for it in files if it.is_file()}, views

    def refused(self, *command: object) -> None:
        before = self.fingerprint()
        self.site.fails(*command)
        assert self.fingerprint() == before, f"the refused {command} has changed something"
        self.count("refused")

    def renew(self) -> None:
        site, authority = self.site, self.draw.choice(list(self.authorities.values()))
        node = self.draw.choice(site.nodes)
        file = self.draw.choice([node.directory / "node.pem", site.operator / "operator.pem"])
        (site.run if authority == site.authority else self.refused)("cert", "renew", file, "--ca-dir", authority)
        node.kill()
        site.start(node)

    def use_any_kit(self) -> None:
        site, kit, region = self.site, self.draw.choice(list(self.authorities)), self.region()
        key = self.judge.add_key(region)
        self.set_policy(region, key, True)
        run = site.run if kit == site.kit else self.refused
        run("kit", "register", "--kit", kit)
        run("key", "rescue", key, "--in", region, "--confirm", key, "--kit", kit)
        like = ["--like", site.of(region)[0].directory, "--host", next(site.hosts)]
        run("node", "prepare", 99, *like, "--output", site.path("unused"), "--kit", kit)
        if kit == site.kit:
            self.judge.denied.discard((region, key))
        else:
            self.refused("kit", "replace", "--kit", kit, "--output", site.path("unused"))

    def set_policy(self, region: str, key: str, denies: bool) -> None:
        self.site.kms(region).put_key_policy(KeyId=key, Policy=prediction.policy(denies))
        (self.judge.denied.add if denies else self.judge.denied.discard)((region, key))

    def change_policy(self) -> None:
        key = self.judge.add_key(*self.draw.sample([EAST, WEST], 2))
        for region in (EAST, WEST):
            self.set_policy(region, key, self.draw.random() < 0.5)

    def evict(self) -> None:
        site, home = self.site, self.home()
        region = self.draw.choice([it for it in site.data_regions() if it != home])
        site.kill(region)
        site.run("region", "evict", region, "--in", home, "--confirm", region)
        site.start(*site.of(region))
        assert f"meridian region readmit {region}" in site.fails("status")
        self.readmit(region)

    def readmit(self, region: str) -> None:
        self.site.run("region", "readmit", region, "--confirm", region)
        self.replicate_again(region)

    def replicate_again(self, region: str) -> None:
        site = self.site
        prediction.wait_for_agreement(site)
        for primary in [it for it in site.data_regions() if it != region]:
            for key in sorted(prediction.keys_led_by(site, primary)):
                shared = site.kms(primary).describe_key(KeyId=key)["KeyMetadata"]["MultiRegionConfiguration"]
                if region in self.judge.members[key] - {it["Region"] for it in shared["ReplicaKeys"]}:
                    site.replicate(key, primary, region)

    def work_while_down(self) -> None:
        site, home = self.site, self.home()
        down = self.draw.choice([it for it in site.regions() if it != home])
        key, (name, access_key) = self.judge.add_key(EAST, WEST), site.create_user(home)
        site.kill(down)
        site.run("key", "stop", key, "--timeout", "3s", check=False)
        self.judge.stopped.add(key)
        site.client("iam", home).delete_access_key(UserName=name, AccessKeyId=access_key[0])
        self.judge.deleted_access_keys.append(access_key)
        self.refused("kit", "replace", "--kit", site.kit, "--output", site.path("unused"))
        site.start(*site.of(down), wait=False)

        def is_refused() -> bool:
            result = outcome(site.kms(down, access_key).list_keys)
            assert result != "ok", f"{down} returns, and accepts a deleted access key"
            return result == UNKNOWN_CLIENT

        if down != WITNESS:
            wait_until(is_refused, f"{down} refuses the deleted access key", every_s=0.01)

    def restore(self) -> None:
        """Restores one Region among the others by hand, from an offsite copy and with later changes."""
        site, (region, other) = self.site, self.draw.sample([EAST, WEST], 2)
        disabled, denied = self.judge.add_key(region), self.judge.add_key(region)
        self.copy_backups()
        self.disable(region, disabled)
        self.set_policy(region, denied, True)
        later = self.judge.add_key(region)
        site.wait_for_backups()
        site.kill(region)
        site.run("region", "promote", "--lost", region, "--to", other, "--kit", site.kit)
        command = ["restore", self.copies[-1], "--key", site.authority / "backup.key", *self.unseal]
        command += ["--config", self.invite_again(region, other), *self.seal_choice]
        command += self.draw.sample(["--carry-keys", "--carry-denials"], self.draw.randrange(3))
        plan = site.json(*command, check=False)
        site.run(*command, "--confirm", region, "--plan", plan["plan"])
        site.start(*site.of(region))
        named = {(it["kind"], it["item"]) for it in plan["findings"]}
        if ("missing", later) in named:
            del self.judge.members[later]
        if ("carried", later) in named:
            self.judge.disabled.add((region, later))
        for key in [it for it in (disabled, denied) if ("works_again", it) in named]:
            self.judge.disabled.discard((region, key))
            self.judge.denied.discard((region, key))
            self.count("excused")
        prediction.wait_for_agreement(site)

    def invite_again(self, region: str, other: str) -> pathlib.Path:
        site, prepared = self.site, self.site.path("prepared")
        node = site.of(region)[0]
        site.nodes = [it for it in site.nodes if it.region != region or it is node]
        site.run("region", "prepare", region, "--output", prepared)
        renew = ["region", "renew", prepared, "--in", other, "--node", node.address, "--confirm", region]
        site.run(*renew, "--output", node.directory / "invitation.json")
        install(prepared / "signing.key", node.directory)
        text = re.sub(r"(?m)^\[\[voter]]\n(.+\n)*|^(incarnation|invitation) = .*\n", "", node.config.read_text())
        incarnation = json.loads((prepared / "region.json").read_text())["incarnation"]
        node.config.write_text(f'incarnation = "{incarnation}"\ninvitation = "invitation.json"\n{text}')
        shutil.rmtree(node.directory / "data")
        return node.config

    def recover_twice(self) -> None:
        """Recovers any copy with any kit, and then finds the current ones."""
        site, regions = self.site, self.site.regions()
        self.stop()
        site.wait_for_backups()
        history = site.view(EAST)["history"]
        site.kill(*regions)
        hidden = site.backups.rename(site.path("hidden"))
        output, copy = site.path("attempt"), self.draw.choice(self.copies)
        lost = [it for it in regions if it == WITNESS or any(copy.glob(f"{it}*"))]
        command = ["recover", copy, "--kit", self.draw.choice(list(self.authorities)), "--output", output]
        command += [*self.seal_choice, "--backup-to", hidden, *(f"--lost={site.placed(it)}" for it in lost)]
        if planned := site.run(*command, "--json", check=False).stdout:
            site.run(*command, "--confirm", json.loads(planned)["plan"]["id"], "--no-wait")
            site.adopt(output)
            assert site.json(*command, "--timeout", "90s")["status"] == "verified"
            site.kill(*regions)
            self.count("recovered an old copy")
        else:
            assert not output.exists()
            self.count("refused")
        hidden.rename(site.backups)
        site.recover(*regions, flags=["--history", history, *self.seal_choice])

    def predict(self, hazards: Sequence[str] | None = None, lost: str = "") -> None:
        """Makes some mistakes, compares the forecast with a real loss, and repairs them."""
        site, judge = self.site, self.judge
        prediction.wait_for_agreement(site)
        lost = lost or self.draw.choice([self.home(), self.home(), *site.regions()])
        other = WEST if lost == EAST else EAST
        if hazards is None:
            hazards = self.draw.sample(HAZARDS, self.draw.randrange(4)) if lost in (EAST, WEST) else []
        keys = {it: judge.add_key(lost, other) for it in hazards}
        requests: dict[str, Any] = {key: {"CiphertextBlob": judge.ciphertexts[key][-1]} for key in judge.members}
        for hazard in sorted(hazards, key=lambda it: (it == "no witness", it == "evicted")):
            self.make_mistake(hazard, keys[hazard], (lost, other), requests[keys[hazard]])
        found = prediction.forecast(site, lost)
        expected = prediction.predicted(found)
        # The forecast is for all callers, and this client could not use these keys anyway.
        expected.decrypt -= {key for region, key in judge.denied if region == lost}
        print("  loses", lost, hazards, flush=True)
        actual = prediction.lose(site, lost, requests)
        assert actual == expected, f"{actual} instead of {expected}: {found}"
        self.count("prediction")
        if expected.iam or any(it.startswith("mrk-") for it in expected.decrypt | expected.promote):
            self.count("predicted failure")

        site.start(*site.of(lost, WITNESS if "no witness" in hazards else ""))
        prediction.wait_for_agreement(site)
        if "deleted" in keys:
            site.kms(other).cancel_key_deletion(KeyId=keys["deleted"])
        for key in keys.values():
            site.kms(other).enable_key(KeyId=key)
        if "alias" in keys:
            site.kms(lost).delete_alias(AliasName=f"alias/{keys['alias']}")
        self.readmit(other)
        # The other jobs expect every primary in one of the first two Regions.
        for third in set(site.data_regions()) - {EAST, WEST}:
            site.run("region", "promote", "--lost", third, "--to", EAST, "--kit", site.kit)
            prediction.wait_for_agreement(site)

    def make_mistake(self, hazard: str, key: str, regions: tuple[str, str], request: dict[str, Any]) -> None:
        site, (lost, other) = self.site, regions
        match hazard:
            case "evicted" | "evicted key":
                site.run(
                    "region", "evict", other, "--in", lost, "--confirm", other, *["--key", key] * ("key" in hazard)
                )
                wait_until(lambda: outcome(site.kms(other).decrypt, **request) != "ok", "the eviction")
                prediction.wait_for_agreement(site)
            case "disabled":
                site.kms(other).disable_key(KeyId=key)
            case "deleted":
                site.kms(other).schedule_key_deletion(KeyId=key)
            case "denied":
                self.set_policy(lost, key, False)
                self.set_policy(other, key, True)
            case "alias":
                request["KeyId"] = f"alias/{key}"
                site.kms(lost).create_alias(AliasName=request["KeyId"], TargetKeyId=key)
            case "no witness":
                site.kill(WITNESS)
