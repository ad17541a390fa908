"""Runs the commands of docs/integrate."""

import json

from harness import daemons, debian, seaweedfs
from manual import pages
from manual.clusters import EU, US, Deployment, Kms, local_cluster
from manual.shell import runs

SEAWEEDFS = "docs/integrate/storage.md#SeaweedFS"
XKS_PROXY = "docs/integrate/xks-proxy.md"


@runs("docs/integrate/agent.md", "docs/integrate/clients.md", blocks=3)
def test_the_agent_serves_a_lost_regions_requests(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1}).found()
    ciphertext = site.encrypt(site.create_key(US, EU))
    shell.export(US_ENDPOINT=site.endpoint(US), EU_ENDPOINT=site.endpoint(EU))
    site.lose_disk(US)
    for _page in range(2):
        agent = shell.paste_in_background("meridian agent")
        shell.paste_through("export")
        shell.wait_for("curl -fsS $AWS_ENDPOINT_URL_KMS/health")
        assert Kms(shell).decrypts(ciphertext, US)
        shell.stop(agent)


@runs("docs/integrate/files.md", blocks=1)
def test_a_file_is_encrypted_and_decrypted(shell):
    local_cluster(shell, US).create_key(alias="files")
    shell.write("ledger.db", "entry\n" * 10_000)
    shell.paste_rest()
    shell.run("cmp ledger.db ledger.copy && ! grep entry ledger.db.encrypted")


@runs("docs/integrate/key-stores.md", blocks=1)
def test_a_key_is_created_in_a_token(shell):
    debian.program("softhsm2-util", "softhsm2")
    debian.program("pkcs11-tool", "opensc")
    key = json.loads(shell.paste_through("create-key"))["KeyMetadata"]["KeyId"]
    assert key in shell.paste_rest()


@runs("docs/integrate/kubernetes.md", blocks=1)
def test_the_kubernetes_plugin_reports_a_healthy_key(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1}).found()
    key = site.create_key(US, EU)
    shell.export(KEY=key, ACCOUNT=site.settings(US)["credential"][0]["account"])
    shell.export(MERIDIAN_KUBERNETES_SOCKET="./kms.sock", MERIDIAN_KUBERNETES_STATE="./state.json")
    shell.paste_in_background("kubernetes-plugin")
    shell.wait_for("test -S kms.sock")
    # An empty gRPC message is five zero bytes.
    shell.run(
        "head -c5 /dev/zero | curl -fsS --http2-prior-knowledge --unix-socket kms.sock --data-binary @- -o status"
        " -H 'Content-Type: application/grpc' http://localhost/v2.KeyManagementService/Status"
    )
    assert b"\x12\x02ok" in (shell.cwd / "status").read_bytes()


@runs(XKS_PROXY, blocks=1)
def test_the_xks_proxy_accepts_the_generated_credential(shell):
    site = Deployment.generate(shell, {US: 1})
    account = site.settings(US)["credential"][0]["account"]
    site.append(US, 1, pages.example(XKS_PROXY, "toml").replace("111122223333", account))
    shell.run(f"cd {site.directory(US)} && cp api.pem xks.pem && cp api.key xks.key")
    shell.paste_rest()
    site.found()
    request = json.dumps({"requestMetadata": {"kmsRequestId": "1", "kmsOperation": "KmsHealthCheck"}})
    health = shell.json(
        f"curl -fsS --aws-sigv4 aws:amz:{US}:kms-xks-proxy -u $(tr ' ' : <production.xks) -d '{request}'"
        " -H 'Content-Type: application/json' https://127.1.0.11:8443/production/kms/xks/v1/health"
    )
    assert health["ekmFleetDetails"][0]["healthStatus"] == "ACTIVE"


@runs(SEAWEEDFS, blocks=2, private_network=False)
def test_an_upload_to_seaweedfs_uses_the_key(shell):
    agent = f"127.0.0.1:{daemons.free_ports(1)[0]}"
    shell.export(KEY=local_cluster(shell, US, EU).create_key(US, EU), MERIDIAN_AGENT_LISTEN=agent)
    shell.paste_in_background("meridian agent")
    configuration = json.loads(pages.example(SEAWEEDFS, "json").replace("127.0.0.1:8110", agent))
    with seaweedfs.serve(shell.home / "weed", configuration) as (s3, variables):
        s3.create_bucket(Bucket="reports")
        shell.write("report.csv", "total,42")
        shell.export(**variables)
        shell.replace("http://127.0.0.1:8333", variables["AWS_ENDPOINT_URL_S3"])
        shell.paste_rest()
        assert s3.get_object(Bucket="reports", Key="report.csv")["Body"].read() == b"total,42"
    assert "GenerateDataKey" in shell.run('meridian audit who "$KEY"')
