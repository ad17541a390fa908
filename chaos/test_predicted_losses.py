"""`status --if-lost` and the twin predict the loss of a Region for drawn accounts. The Region is then killed."""

import collections
import concurrent.futures
import itertools
import json
import os
import pathlib
import re
import tempfile

import pytest

from harness import aws_cli, drawn_accounts, settings
from harness.cluster import Cluster, meridian
from harness.drawn_accounts import DEFECTS, HOME, OTHER, THIRD
from harness.fixtures import serve

ACCOUNTS = settings.rounds("predicted_accounts", 10, 200)


@pytest.fixture
def cluster(binary, tmp_path):
    yield from serve(Cluster(tmp_path / "data", settings.REGIONS))


def each(work, accounts, threads=4):
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, accounts))


def environment(cluster, account_id):
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(cluster.data_dir.parent),
        "AWS_ENDPOINT_URL": cluster.gateway(),
        "AWS_ACCESS_KEY_ID": account_id,
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": HOME,
        "AWS_EC2_METADATA_DISABLED": "true",
    }


def ask_if_lost(cluster):
    """Returns the findings about callers. It has no API credentials."""
    words = ["status", "--if-lost", HOME, "--data-dir", cluster.data_dir, "--json"]
    answer = json.loads(meridian(*words, check=False, env={"HOME": str(cluster.data_dir.parent)}).stdout)
    forecast = answer["if_lost"][HOME]
    assert answer["callers_checked"], forecast["callers"]
    return [finding for finding in forecast["findings"] if finding["kind"] == "callers_fail"]


def ask_twin(account):
    """Returns its judgements by caller, operation, key and its name, and writes its fixes."""
    folder = account.cluster.data_dir.parent / account.id
    folder.mkdir()
    env, file = environment(account.cluster, account.id), folder / "account.twin"
    meridian("twin", "read", "--regions", f"{HOME},{OTHER}", "-o", file, env=env)
    meridian("twin", "calls", file, "--lookup", "1h", env=env)
    words = ["twin", "lose", HOME, file, "--region-aware", "*", "--json", "--report", folder / "report"]
    report = json.loads(meridian(*words, check=False, env=env).stdout)
    return {(call["principal"], call["operation"], call["key"], call["key_id"]): call for call in report["calls"]}


def lose_home(cluster, accounts):
    """Returns the survivors that serve each use while the home Region is dead."""

    def survivors(account):
        return {use: {at for at in (OTHER, THIRD) if use[0].works(use[1], at)} for use in account.uses()}

    cluster.settle()
    cluster.kill(HOME)
    found = {use: regions for uses in each(survivors, accounts) for use, regions in uses.items()}
    cluster.start(HOME)
    cluster.wait_ready()
    cluster.settle()
    return found


def described(caller, operation):
    return f"{operation} by {caller.arn}: {caller.key.defects} {caller.key.traits} {caller.traits}"


def run_commands(cluster, account_id, commands):
    folder = pathlib.Path(tempfile.mkdtemp(dir=cluster.data_dir.parent))
    (folder / "fix.sh").write_text(commands)
    aws_cli.run_script(folder / "fix.sh", environment(cluster, account_id), folder)


def follow_advice(account, advice):
    """Does the only fix that needs a person: nobody else has the imported material."""
    if found := re.search(r"Make (\S+) usable in (\S+)\..*Import the same material", advice):
        account.import_again(*found.groups())


def apply_forecast(account, findings):
    for finding in findings:
        if {key.id for key in account.keys} & set(finding["keys"]):
            run_commands(account.cluster, finding["fix_account"], finding["fix"])
            follow_advice(account, finding["fix"])


def apply_twin(account):
    report = account.cluster.data_dir.parent / account.id / "report"
    for step in json.loads((report / "report.json").read_text())["mends"]:
        run_commands(account.cluster, account.id, " && ".join(step["commands"]))
        follow_advice(account, f"{step['summary']} {step['by_hand']}")


def test_every_caller_is_predicted_and_every_fix_works(cluster):
    drawn = enumerate(drawn_accounts.draw_defects(ACCOUNTS))
    accounts = each(lambda numbered: drawn_accounts.Account(cluster, *numbered), drawn)
    uses = [use for account in accounts for use in account.uses()]
    cluster.settle()
    assert [described(*use) for use in uses if not use[0].works(use[1], HOME)] == []

    findings = ask_if_lost(cluster)
    predicted = collections.defaultdict(set)
    for failure in itertools.chain.from_iterable(finding["callers"] for finding in findings):
        predicted[failure["caller"], failure["operation"]].add(failure["cause"])
    # The twin mostly waits, to keep within AWS's quotas.
    judged = dict(zip(accounts, each(ask_twin, accounts, threads=10), strict=True))
    before = lose_home(cluster, accounts)

    wrong, unjudged = [], set()
    for (caller, operation), survivors in before.items():
        planted = {DEFECTS[defect].cause for defect in caller.key.defects}
        causes = predicted[caller.arn, operation]
        if bool(causes) == bool(survivors) or causes - planted:
            wrong.append(f"--if-lost names {causes}, and {survivors} serve {described(caller, operation)}")
        # CloudTrail shows a key's owner only the account of a foreign caller.
        principal = f"arn:aws:iam::{caller.owner}:root" if caller.is_foreign else caller.arn
        call = judged[caller.key.account][principal, operation, caller.key.arn(HOME), caller.key_name(operation, HOME)]
        if caller.is_foreign and call["outcome"] == "not-judged" and call["reason"]:
            unjudged.add((caller, operation))
        elif call["outcome"] != ("survives" if OTHER in survivors else "stops") or set(call["causes"]) - planted:
            wrong.append(f"the twin says {call}, and {survivors} serve {described(caller, operation)}")
    sound = {key.id for account in accounts for key in account.keys if not key.defects}
    wrong += [finding["problem"] for finding in findings if sound & set(finding["keys"])]
    assert not wrong, "\n".join(wrong)
    harmless = [key.defects for account in accounts for key in account.keys if is_harmless(key, before)]
    assert [defects for defects in harmless if defects and "alias-elsewhere" not in defects] == []

    # The twin cannot read the policies of another account, so it cannot fix them.
    by_twin = [account for account in accounts[::2] if not any(caller.is_foreign for caller, _ in account.uses())]
    for account in accounts:
        apply_twin(account) if account in by_twin else apply_forecast(account, findings)
    remaining = {(it["caller"], it["operation"]) for finding in ask_if_lost(cluster) for it in finding["callers"]}
    for (caller, operation), survivors in lose_home(cluster, accounts).items():
        is_denied = operation == caller.operations[0] and {"iam-denies", "policy-denies"} & set(caller.defects)
        if is_denied and OTHER in caller.key.regions and OTHER in survivors:
            wrong.append(f"a fix has removed the Deny of {described(caller, operation)}")
        if not (survivors or is_denied or {"single-region", "alias-elsewhere"} & set(caller.key.defects)):
            wrong.append(f"no fix works for {described(caller, operation)}")
        if ((caller.arn, operation) in remaining) == bool(survivors):
            wrong.append(f"after the fixes, --if-lost is wrong about {described(caller, operation)}")
    assert not wrong, "\n".join(wrong)
    failed = sum(not survivors for survivors in before.values())
    print(f"{len(accounts)} accounts, {len(uses)} uses, {failed} failed; the twin did not judge {len(unjudged)}")


def is_harmless(key, survivors):
    return all(OTHER in survivors[caller, operation] for caller in key.callers for operation in caller.operations)
