"""An eviction is visible until it is undone, and the forecast's commands repair what it finds."""

import concurrent.futures
import time
import urllib.request

import pytest

from harness import prediction, releases, settings
from harness.cluster import wait_until
from harness.production import EAST, WEST, WITNESS, Production, outcome

READMIT = ["region", "readmit", WEST]
PROMOTE = ["region", "promote", "--lost", EAST, "--to", WEST]


def evict(site):
    site.kill(WEST)
    done = site.run("region", "evict", WEST, "--in", EAST, "--confirm", WEST)
    site.start(*site.of(WEST))
    wait_until(lambda: not site.view(WEST)["identity"]["ready"], "the Region learns of its eviction")
    return done.stdout


def audit_log(site, region):
    return "".join(it.read_text() for it in site.of(region)[0].directory.glob("data/audit/**/*.jsonl"))


def metrics(site):
    with urllib.request.urlopen(f"http://{site.of(EAST)[0].host}:8102/metrics", timeout=10) as page:
        return page.read().decode()


def test_an_evicted_region_is_an_alarm_until_it_is_readmitted(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        key, (name, leaked) = site.create_key(EAST, WEST), site.create_user(EAST)
        blob = site.encrypt(EAST, key)
        no_credentials = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SHARED_CREDENTIALS_FILE"), "")
        site.kms(WEST).create_alias(AliasName="alias/west", TargetKeyId=key)
        assert "lacks alias/west" in site.fails("status", "--if-lost", variables=no_credentials)
        site.kms(WEST).delete_alias(AliasName="alias/west")
        site.run("status", "--if-lost", variables=no_credentials)
        assert "is not evicted" in site.fails(*READMIT, "--keep-out", "--confirm", WEST)
        assert " ".join(READMIT) in evict(site)
        regions = site.json("status", check=False)["regions"]
        assert [regions[it]["health"] for it in (EAST, WEST, WITNESS)] == ["unhealthy", "unhealthy", "healthy"]
        wait_until(lambda: 'risks{kind="iam_cannot_move"} 1' in metrics(site), "the metric", every_s=0.3)
        assert f"--confirm {WEST}" in site.fails(*READMIT)
        site.run(*READMIT, "--keep-out", "--confirm", WEST)
        site.run("status")

        site.kill(EAST)
        assert "IAM cannot change" in site.fails(*PROMOTE, "--kit", site.kit)
        assert "no Region that responds has the identity key" in site.fails(*PROMOTE)
        site.start(*site.of(EAST))
        site.kms(EAST).create_alias(AliasName="alias/app", TargetKeyId=key)

        def first_finding():
            return prediction.forecast(site, EAST)["findings"][0]

        for kind in ("iam_cannot_move", "keys_unavailable", "access_differs"):
            wait_until(lambda kind=kind: first_finding()["kind"] == kind, kind)
            prediction.apply_fix(site, first_finding()["fix"], *first_finding()["keys"])
        site.run("status", "--if-lost", variables=site.api_variables())
        assert "RegionReadmit" in audit_log(site, EAST)

        site.kms(EAST).tag_resource(KeyId=key, Tags=[{"TagKey": "x", "TagValue": "y"}])
        for lost, problem, command in ((WEST, "an additional tag", "key diff"), (EAST, "lacks a tag", "tag-resource")):
            (found,) = (it for it in prediction.forecast(site, lost)["findings"] if it["kind"] == "tags_differ")
            assert problem in found["problem"] and command in found["fix"]

        for _ in range(20):
            site.create_key(EAST, WEST)
        site.kill(EAST)
        assert "has no Region `us-east-2`" in site.fails("region", "promote", "--lost", "us-east-2", "--to", WEST)
        promoted = site.run(*PROMOTE, "--kit", site.kit)
        outlook, details = promoted.stderr[promoted.stderr.index(f"While {EAST} is lost") :].splitlines()[:2]
        assert WITNESS in outlook and "status --if-lost" in details and "lost next" not in promoted.stderr
        # Of so many keys, only the one that a failback needs is named.
        assert "This is the identity key" in promoted.stdout and key not in promoted.stdout
        site.kms(WEST).decrypt(KeyId="alias/app", CiphertextBlob=blob)
        site.client("iam", WEST).delete_access_key(UserName=name, AccessKeyId=leaked[0])
        assert outcome(site.kms(WEST, leaked).list_keys) == "UnrecognizedClientException"


def test_a_repeated_promotion_waits_for_the_first(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site, concurrent.futures.ThreadPoolExecutor() as pool:
        site.kill(EAST, WITNESS)
        attempts = [pool.submit(site.run, *PROMOTE, "--kit", site.kit, check=False) for _ in range(2)]
        wait_until(lambda: audit_log(site, WEST).count("RegionPromote") >= 2, "one attempt meets the other")
        site.start(*site.of(WITNESS))
        results = [it.result() for it in attempts]
        assert all("is under way" not in it.stdout for it in results) and any(it.returncode == 0 for it in results)


@pytest.mark.full
def test_a_region_that_33660dee_evicted_is_readmitted(tmp_path):
    with Production(tmp_path, binary=releases.binary("33660dee")) as site:
        evict(site)
        site.binary = settings.BINARY
        site.kill(*site.regions())
        site.start(*site.nodes)
        assert " ".join(READMIT) in site.fails("status")
        site.run(*READMIT, "--confirm", WEST)
        site.kill(EAST)
        site.run(*PROMOTE, "--kit", site.kit)
        site.client("iam", WEST).create_user(UserName="after")


@pytest.mark.full
def test_a_forecast_covers_ten_thousand_keys(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site, concurrent.futures.ThreadPoolExecutor(8) as pool:
        create = site.kms(EAST).create_key
        keys = set(pool.map(lambda n: create(MultiRegion=n % 2 == 0)["KeyMetadata"]["KeyId"], range(10_000)))
        seconds = []
        for flags in ([], ["--if-lost"]):
            began = time.monotonic()
            answer = site.json("status", *flags, check=False)
            seconds.append(time.monotonic() - began)
        print(f"the forecast takes {seconds[1]:.2f} s, {seconds[1] / seconds[0]:.1f} times as long as `status`")
        assert prediction.predicted(answer["if_lost"][EAST]).decrypt == keys
