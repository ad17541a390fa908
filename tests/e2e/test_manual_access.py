"""Runs the commands of docs/access."""

import json
import re

from harness import debian, settings
from harness.cluster import wait_until
from harness.watch import Webhook
from manual import commands, pages
from manual.clusters import EU, PLAINTEXT, US, WITNESS, Deployment, local_cluster
from manual.shell import runs


def policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def create_user(shell, name):
    """Returns the user's access key id, and a command prefix that signs with it."""
    shell.run(f"aws iam create-user --user-name {name}")
    key = shell.json(f"aws iam create-access-key --user-name {name}")["AccessKey"]
    return key["AccessKeyId"], f"AWS_ACCESS_KEY_ID={key['AccessKeyId']} AWS_SECRET_ACCESS_KEY={key['SecretAccessKey']}"


def send_denied_request(shell, as_user):
    assert "AccessDenied" in shell.attempt(f"{as_user} aws kms describe-key --key-id alias/payments").stderr


def follow_requests(shell, kms):
    tail = shell.paste_in_background("audit tail --follow")
    kms.call("GenerateRandom", NumberOfBytes=1)
    shell.wait_for(f"grep GenerateRandom {tail.log}")
    shell.stop(tail)


@runs("docs/access/iam.md", blocks=4)
def test_identities_survive_the_loss_of_their_home(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, WITNESS: 1})
    for region in (US, EU):
        site.append(region, 1, commands.localize(pages.example("docs/access/iam.md", "toml"), shell.root))
    site.found()
    assert "no lost IAM change" in shell.paste_through("accept-iam-loss")
    shell.paste_through("recovery-key --output")
    shell.export(AWS_ENDPOINT_URL=site.endpoint(EU), AWS_DEFAULT_REGION=EU)
    # Identities replicate in order, so the recovery key has arrived once a later change has.
    shell.run(f"aws iam create-user --user-name later --region {US} --endpoint-url {site.endpoint(US)}")
    shell.wait_for("aws iam get-user --user-name later")
    site.lose_disk(US)
    provider = json.loads(shell.paste_through("create-open-id-connect-provider"))["OpenIDConnectProviderArn"]
    trust = {"Principal": {"Federated": provider}, "Condition": {"StringEquals": {"token.localhost:sub": "main"}}}
    shell.write("trust.json", policy(Action="sts:AssumeRoleWithWebIdentity", **trust))
    assert json.loads(shell.paste_rest())["Role"]["RoleName"] == "ci"
    assert shell.json("aws iam list-user-policies --user-name ann")["PolicyNames"] == ["use"]


@runs("docs/access/denials.md", blocks=3)
def test_a_denial_is_explained_and_a_fix_is_simulated(shell):
    debian.program("jq", "jq")
    local_cluster(shell, US).create_key(alias="payments")
    send_denied_request(shell, create_user(shell, "ann")[1])
    shell.write("use.json", policy(Action="kms:Decrypt", Resource="*"))
    denied = f"denied arn:aws:iam::{settings.ACCOUNT}:user/ann"
    assert denied in shell.paste_through("authz explain --principal")
    assert denied in shell.paste_through("authz explain")
    assert shell.paste_rest().startswith("allowed")


@runs("docs/access/audit.md", blocks=5)
def test_the_audit_log_is_queried_verified_and_proven(shell):
    kms = local_cluster(shell, US, EU)
    key = kms.create_key(alias="payments")
    unused = kms.create_key()
    shell.run("meridian local clock advance 91d")
    send_denied_request(shell, create_user(shell, "checkout")[1])
    assert "user/checkout" in shell.paste_through("audit who alias")
    assert key in shell.paste_through("audit who checkout")
    assert "DescribeKey" in shell.paste_through("audit denied")
    follow_requests(shell, kms)
    shell.export(KEY=unused)
    event = json.loads(shell.paste_through("lookup-events"))["Events"][0]
    assert event["EventName"] == "ScheduleKeyDeletion"
    shell.export(EVENT_ID=event["EventId"])
    shell.run(f"ln -s .meridian/local/{US}/node-1/data/audit .meridian/local/{EU}/node-1/data/remembered .")
    # The other Region gets the hash of a new record within seconds.
    shell.paste_until_success("audit prove")
    shell.paste_rest()
    assert shell.json('cat "$EVENT_ID.json"')["eventName"] == "ScheduleKeyDeletion"


@runs("docs/access/audit-storage.md#Audit storage and retention", blocks=1)
def test_standard_tools_read_rotated_audit_files(shell):
    debian.program("jq", "jq")
    debian.program("zstdcat", "zstd")
    site = Deployment.generate(shell, {US: 1})
    site.edit(US, 1, r"\A", "audit_file_mib = 1\n")
    key = site.found().create_key()
    audit = site.directory(US) / "data" / "audit"
    count = 0
    while not list(audit.glob("audit-1-*")):
        site.call("Encrypt", KeyId=key, Plaintext=PLAINTEXT, EncryptionContext={"padding": "x" * 6000})
        count += 1
    shell.run(f"cd {audit}")
    shell.wait_for("ls *.jsonl.zst")
    assert shell.paste_rest().count('"Encrypt"') == count


@runs("docs/access/key-stop.md", "docs/access/compromised-credential.md", blocks=7)
def test_a_key_is_stopped_and_a_credential_is_revoked(shell):
    kms = local_cluster(shell, US, EU)
    ciphertext = kms.encrypt(kms.create_key(US, EU, alias="payments"))
    shell.paste_through("key status")
    assert kms.attempt("Decrypt", EU, CiphertextBlob=ciphertext)["__type"] == "DisabledException"
    shell.paste_through("key bound")
    assert shell.json("meridian key status alias/payments --json")["regions"][0]["bound_ms"] == 30_000

    access_key, as_user = create_user(shell, "checkout")
    shell.export(STOLEN_KEY_ID=access_key)
    send_denied_request(shell, as_user)
    follow_requests(shell, kms)
    assert "checkout" in shell.paste_through("audit denied")
    assert not kms.decrypts(ciphertext)
    shell.paste_rest()
    assert kms.decrypts(ciphertext, EU)
    assert "UnrecognizedClient" in shell.attempt(f"{as_user} aws kms list-keys").stderr


@runs("docs/access/alerts.md", blocks=2, private_network=False)
def test_alerts_reach_the_terminal_and_a_webhook(shell):
    kms = local_cluster(shell, US)
    watcher = shell.paste_in_background("audit watch")
    shell.wait_for("test -e .meridian/audit-watch.json")
    kms.call("DisableKey", KeyId=kms.create_key())
    shell.wait_for(f"grep key-disabled {watcher.log}")
    shell.stop(watcher)
    with Webhook() as webhook:
        shell.replace("https://alerts.localhost/kms", webhook.url)
        watcher = shell.paste_in_background("--webhook")
        shell.wait_for(f"test -e {shell.root}/var/lib/meridian-watch/checkpoint.json")
        kms.call("DisableKey", KeyId=kms.create_key())
        wait_until(lambda: webhook.alerts, "the webhook receives an alert")
        shell.stop(watcher)
        assert webhook.alerts[0]["meridian"]["rules"] == ["key-disabled"]


@runs("docs/access/console.md", blocks=1)
def test_the_console_lists_the_keys_of_a_deployment(shell):
    key = Deployment.generate(shell, {US: 1, EU: 1}).found().create_key(EU)
    console = shell.paste_in_background("meridian console")
    address = wait_until(lambda: re.search(r"(http://[\d.:]+)\S+", console.log.read_text()), "it prints its address")
    shell.run(f"curl -fsSL -c cookies '{address[0]}'")
    shell.wait_for(f"curl -fsS -b cookies {address[1]}/keys | grep {key}")
