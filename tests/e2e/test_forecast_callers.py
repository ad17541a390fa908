"""What `status --if-lost` says about callers, and about those that it cannot judge."""

import json

from harness import prediction
from harness.identities import document, policy, trust
from harness.oidc import AUDIENCE, ISSUER, Provider
from harness.production import EAST, WEST, Production, outcome, until


def forecast(site, *flags, code):
    """Returns the JSON and the text."""
    words = ["status", "--if-lost", EAST, "--allow-unchecked", "access", *flags]
    done = site.run(*words, "--json", check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout), site.run(*words, check=False).stdout


def findings(answer, kind):
    return [finding for finding in answer["if_lost"][EAST]["findings"] if finding["kind"] == kind]


def session(answer):
    return tuple(answer["Credentials"][name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))


def test_what_cannot_be_judged_is_named_and_is_not_good(tmp_path):
    with Production(tmp_path, {EAST: 3, WEST: 1, "ap-southeast-2": 1}, scheduled_backups=False) as site:
        answer, text = forecast(site, code=0)
        assert answer["callers_checked"] and "NOT checked" not in text

        key, (_, user) = site.create_key(EAST, WEST), site.create_user(EAST)
        for node in site.of(EAST):
            until("ok", site.kms(node, user).encrypt, KeyId=key, Plaintext=b"order")
        answer, text = forecast(site, "--since", "2h", code=0)
        assert answer["callers_checked"] and answer["callers_period"]["seconds"] == 7200
        assert answer["if_lost"][EAST]["callers"]["requests"]["survive"] == 3 and "last 2h were checked" in text

        iam = site.client("iam", EAST)
        role = iam.create_role(RoleName="orders", AssumeRolePolicyDocument=trust({"AWS": "*"}))["Role"]["Arn"]
        iam.put_role_policy(RoleName="orders", PolicyName="kms", PolicyDocument=policy("kms:*"))
        site.settle()
        pinned = policy("kms:*", f"arn:aws:kms:{EAST}:*:key/*")
        made = site.client("sts", WEST, user).assume_role(RoleArn=role, RoleSessionName="job", Policy=pinned)
        site.kms(EAST, session(made)).encrypt(KeyId=key, Plaintext=b"order")
        assert outcome(site.kms(WEST, session(made)).encrypt, KeyId=key, Plaintext=b"a") == "AccessDeniedException"
        answer, text = forecast(site, code=3)
        assert not answer["callers_checked"] and "only PARTLY checked" in text
        assert forecast(site, "--allow-unchecked", "callers", code=0)[0]["verdict"] == "survives"
        assert f"Not judged: {role}, 1 request: some sessions of the role have a session policy" in text

        site.of(EAST)[2].kill()
        until("ok", site.kms(EAST).list_keys)
        assert "the log of node 3 of us-east-1 may be incomplete" in forecast(site, code=3)[1]


def test_an_issuer_that_only_the_lost_region_has_warns_until_it_is_used(tmp_path):
    provider = Provider()
    (tmp_path / "keys.json").write_text(provider.keys())
    entry = f'\n[[oidc_issuer]]\nissuer = "{ISSUER}"\nkeys = "{tmp_path / "keys.json"}"\n'
    site = Production(tmp_path, scheduled_backups=False)

    def add_issuer(region):
        (node,) = site.of(region)
        node.config.write_text(node.config.read_text() + entry)

    add_issuer(EAST)
    with site:
        answer, _ = forecast(site, code=0)
        assert [finding["fails"] for finding in findings(answer, "token_issuer")] == [False]

        iam = site.client("iam", EAST)
        issuer = iam.create_open_id_connect_provider(Url=ISSUER, ClientIDList=[AUDIENCE])["OpenIDConnectProviderArn"]
        trusted = {
            "Effect": "Allow",
            "Principal": {"Federated": issuer},
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Condition": {"StringEquals": {f"{ISSUER.removeprefix('https://')}:sub": "job"}},
        }
        role = iam.create_role(RoleName="ci", AssumeRolePolicyDocument=document([trusted]))["Role"]["Arn"]
        site.settle()
        request = {"RoleArn": role, "RoleSessionName": "job", "WebIdentityToken": provider.token("job")}
        site.client("sts", EAST).assume_role_with_web_identity(**request)
        assert outcome(site.client("sts", WEST).assume_role_with_web_identity, **request) != "ok"
        assert f"fails: {role}, 1 request in the last day: tokens of {ISSUER}" in forecast(site, code=1)[1]

        add_issuer(WEST)
        site.kill(WEST)
        site.start(*site.of(WEST))
        site.settle()
        site.client("sts", WEST).assume_role_with_web_identity(**request)
        assert findings(forecast(site, code=0)[0], "token_issuer") == []


def test_no_fix_removes_a_deny_that_only_the_replica_has(tmp_path):
    with Production(tmp_path, scheduled_backups=False) as site:
        key, (name, user) = site.create_key(EAST, WEST), site.create_user(EAST)
        site.kms(EAST).create_alias(AliasName="alias/orders", TargetKeyId=key)
        site.kms(EAST, user).encrypt(KeyId="alias/orders", Plaintext=b"order")
        arn = site.client("iam", EAST).get_user(UserName=name)["User"]["Arn"]
        statements = json.loads(site.kms(WEST).get_key_policy(KeyId=key)["Policy"])["Statement"]
        deny = {"Effect": "Deny", "Principal": {"AWS": arn}, "Action": "kms:*", "Resource": "*"}
        site.kms(WEST).put_key_policy(KeyId=key, Policy=document([*statements, deny]))

        found = [it for it in prediction.forecast(site, EAST)["findings"] if it["fails"]]
        assert {(it["kind"], it["precise_cause"]) for it in found} == {
            (kind, cause) for kind in ("access_differs", "callers_fail") for cause in ("alias", "key-policy")
        }
        assert all(it["may_undo_revocation"] for it in found if "create-alias" in it["fix"])
        assert not any("key sync" in it["fix"] or "put-key-policy" in it["fix"] for it in found)
