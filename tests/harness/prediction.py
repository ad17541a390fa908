"""Checks `status --if-lost` by losing the Region, with a client that knows nothing of the forecast."""

import dataclasses
import json
import os
import shlex
from typing import Any

from harness import aws_cli
from harness.cluster import wait_until
from harness.production import WITNESS, Production, outcome

STOPS_DECRYPTING = ("keys_unavailable", "single_region_keys", "access_differs")


@dataclasses.dataclass
class Failures:
    decrypt: set[str]
    promote: set[str]
    iam: bool


def policy(deny_decrypt: bool) -> str:
    allow = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
    return json.dumps({"Statement": [allow, *[allow | {"Effect": "Deny", "Action": "kms:Decrypt"}][:deny_decrypt]]})


def forecast(site: Production, lost: str) -> Any:
    answer = site.json("status", "--if-lost", lost, check=False, variables=site.api_variables())
    assert answer["access_checked"], answer["unchecked"]
    return answer["if_lost"][lost]


def predicted(found: Any) -> Failures:
    def keys(*kinds: str) -> set[str]:
        return {key for it in found["findings"] if it["kind"] in kinds for key in it["keys"]}

    return Failures(keys(*STOPS_DECRYPTING), keys("keys_not_promotable"), not found["identity_homes"])


def keys_led_by(site: Production, region: str) -> set[str]:
    kms = site.kms(region)
    ids = [it["KeyId"] for it in kms.list_keys(Limit=1000)["Keys"] if it["KeyId"].startswith("mrk-")]
    shared = {key: kms.describe_key(KeyId=key)["KeyMetadata"]["MultiRegionConfiguration"] for key in ids}
    return {key for key, it in shared.items() if it["MultiRegionKeyType"] == "PRIMARY"}


def lose(site: Production, lost: str, requests: dict[str, dict[str, Any]]) -> Failures:
    """Kills a Region and follows the manual. `requests` has each key's Decrypt request."""

    def working(region: str) -> set[str]:
        return {key for key, request in requests.items() if outcome(site.kms(region).decrypt, **request) == "ok"}

    failures = (
        Failures(set(), set(), True) if lost == WITNESS else Failures(working(lost), keys_led_by(site, lost), True)
    )
    site.kill(lost)
    for region in sorted(set(site.data_regions()) - {lost}):
        site.run("region", "promote", "--lost", lost, "--to", region, "--kit", site.kit, check=False)
        failures.decrypt -= working(region)
        failures.promote -= keys_led_by(site, region)
        failures.iam &= outcome(site.client("iam", region).create_user, UserName=f"probe-{next(site.names)}") != "ok"
    return failures


def apply_fix(site: Production, fix: str, key: str = "") -> None:
    """Runs a printed fix, and sends each AWS command to the Region that it names."""
    fix = fix.replace("KEY", key)
    if fix.startswith("meridian"):
        words = shlex.split(fix)
        site.run(*words[1:], "--confirm", words[3], variables=site.api_variables())
        return

    def route(words: list[str]) -> list[str]:
        [node, *_] = site.of(words[words.index("--region") + 1])
        return [*words, "--endpoint-url", f"https://{node.host}:8101"]

    (folder := site.path("fix")).mkdir()
    (folder / "fix.sh").write_text(fix)
    env = {"PATH": os.environ["PATH"], "HOME": str(folder), "AWS_EC2_METADATA_DISABLED": "true"}
    aws_cli.run_script(folder / "fix.sh", env | site.api_variables(), folder, route=route)


def wait_for_agreement(site: Production) -> None:
    def has_agreed() -> bool:
        views = site.views().values()
        homes = {it["identity"]["home"] for it in views}
        is_current = all(it["unsettled_keys"] == 0 and all(peer["lag"] == 0 for peer in it["peers"]) for it in views)
        return is_current and len(homes) == 1 and None not in homes

    wait_until(has_agreed, "the Regions agree on every primary", every_s=0.5)
