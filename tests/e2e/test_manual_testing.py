"""Runs the commands of docs/test, and those that start Meridian in the README."""

import json
import shlex

import pytest

from harness import debian, emulator, programs, services, settings
from manual import pages
from manual.clusters import AP, EU, US, Deployment, Kms, host, local_cluster
from manual.shell import runs

DRILLS = "docs/test/drills.md"
SERVICES = "docs/test/services.md"


def report(shell, drill="region-loss"):
    return shell.json(f"cat store/{drill}/latest/report.json")


def region_names(shell):
    return {region["name"] for region in shell.json("meridian local status --json")["regions"]}


@runs("README.md#:meridian local up", blocks=1)
def test_the_readme_starts_a_cluster(shell):
    assert json.loads(shell.paste_through("create-key"))["KeyMetadata"]["MultiRegion"]
    shell.run("meridian status")
    assert region_names(shell) == {US, EU, AP}
    shell.paste_rest()


@runs("docs/test/applications.md#Python", blocks=1)
def test_the_cross_region_test_of_the_readme_passes(shell):
    shell.write("test_region_loss.py", pages.example("README.md", "python"))
    assert "1 passed" in shell.paste_rest()


@runs("docs/test/local-cluster.md", blocks=7)
def test_a_local_cluster_is_exposed_resized_reset_and_limited(shell):
    kms = Kms(shell)
    shell.paste_through("local status")
    ciphertext = kms.encrypt(kms.create_key())
    assert "host.localhost" in json.loads(shell.paste_through("--host"))["AWS_ENDPOINT_URL_KMS"]
    shell.run("meridian local down")
    (shell.root / "etc").mkdir()
    shell.paste_through("add-region eu-central-1")
    assert f"kms.{US}.amazonaws.com" in (shell.root / "etc" / "hosts").read_text()
    assert "sa-east-1" in region_names(shell)
    shell.paste_through("local snapshot")
    assert region_names(shell) == {US, EU, AP, "eu-central-1"}
    later = kms.create_key()
    shell.paste_through("local reset")
    assert kms.decrypts(ciphertext) and kms.attempt("DescribeKey", KeyId=later)["__type"] == "NotFoundException"
    key = kms.create_key()
    kms.call("EnableKeyRotation", KeyId=key)
    shell.paste_through("--step")
    assert len(kms.call("ListKeyRotations", KeyId=key)["Rotations"]) == 2
    shell.run("meridian local down")
    shell.paste_rest()
    errors = [kms.attempt("CreateAlias", AliasName=f"alias/{name}", TargetKeyId=key).get("__type") for name in "abc"]
    assert errors == [None, None, "LimitExceededException"]
    assert any(kms.attempt("GenerateRandom", NumberOfBytes=1).get("__type") == "ThrottlingException" for _ in range(50))


@runs("docs/test/emulators.md", blocks=2)
def test_the_replacement_of_an_emulator_loses_a_region(shell):
    emulation = shell.paste_in_background("local emulate")
    shell.wait_for("meridian local emulate --check")
    assert shell.paste_rest().endswith("hello\n")
    shell.stop(emulation)


@runs("docs/test/control-api.md", "docs/test/faults.md", blocks=4)
def test_faults_are_injected_and_healed(shell):
    kms = Kms(shell)
    shell.paste_through("curl")
    assert "__type" in kms.attempt("ListKeys")
    shell.run("meridian local heal --all")
    faults = shell.paste_through("local faults")
    assert all(region in faults for region in (US, EU, AP))
    shell.paste_through("--disconnect")
    shell.run("aws kms create-key")
    assert len(kms.call("ListKeys")["Keys"]) == 2
    assert shell.paste_rest().count("eventual consistency") == 3


@runs("docs/test/applications.md#Other languages", blocks=1)
def test_npm_runs_in_the_environment_of_a_cluster(shell):
    debian.program("npm", "npm")
    shell.export(npm_config_update_notifier="false")
    shell.write("package.json", json.dumps({"scripts": {"test": "aws kms create-key"}}))
    assert "KeyMetadata" in shell.paste_rest()
    assert not (shell.cwd / ".meridian" / "local").exists()


@runs("docs/test/weaknesses.md#:meridian test", blocks=2)
def test_a_program_without_failover_passes_unless_it_must_survive(shell):
    kms = "import boto3, botocore.config\n"
    kms += "kms = boto3.client('kms', config=botocore.config.Config(read_timeout=2, retries={'max_attempts': 1}))\n"
    shell.write("app.py", kms + "open('data/out', 'wb').write(kms.generate_random(NumberOfBytes=8)['Plaintext'])")
    shell.write("make_keys.py", kms + "kms.create_key()")
    shell.write("verify.py", "assert len(open('data/out', 'rb').read()) == 8")
    (shell.cwd / "data").mkdir()
    # test_apptest_samples.py makes all runs.
    shell.replace(" -- python", " --only region-down -- python")
    shell.paste_through("meridian test")
    assert "no-failover" in shell.paste_through("--must-survive", code=1)


@pytest.mark.full
@runs(f"{DRILLS}#Drills", blocks=1)
def test_drills_run_and_are_compared(shell):
    shell.replace("--rto 5s", "--rto 5m")  # Tests do not assert on speed.
    shell.paste_through("leader-loss")
    shell.run("meridian local up --detach --nodes 3,1,1")
    shell.paste_through("--use-running")
    shell.run("meridian local down")
    shell.paste_rest()
    assert all(report(shell, drill)["passed"] for drill in ("region-loss", "leader-loss", "rolling-restart"))


@runs(f"{DRILLS}#Run a drill on a deployment", f"{DRILLS}#Interrupt a drill", blocks=2)
def test_a_drill_stops_and_starts_a_deployments_nodes(shell):
    site = Deployment.generate(shell, {US: 1, EU: 1, AP: 1}).found()
    description = """name = "production"
        operator = {ca = "operator/ca.pem", cert = "operator/operator.pem", key = "operator/operator.key"}
        commands = {stop = ["./stop", "{region}"], start = ["./start", "{region}"]}
    """
    for (region, node), job in site.jobs.items():
        shell.write(f"{region}.pid", str(job.pid))
        description += f'[[region]]\nname = "{region}"\nendpoint = "{site.endpoint(region)}"\n'
        description += f'node = [{{id = 1, address = "{host(region, node)}", cluster = 9101, health = 8102}}]\n'
    shell.write("production.toml", description)
    shell.write_script("stop", "kill $(cat $1.pid)")
    shell.write_script("start", "setsid meridian server --config $1-node-1/meridian.toml >$1.log 2>&1 &")
    assert "No drill has left faults on `production`" in shell.paste_rest()
    assert report(shell)["passed"] and (shell.cwd / f"{US}.log").exists()


@pytest.mark.full
@runs("docs/test/drill-probes.md", blocks=2)
def test_drills_probe_a_started_and_a_running_service(shell):
    shell.write_script("make-keys", programs.notes("setup"))
    shell.write_script("service", f"exec {shlex.join(programs.python('service.py', 8080, US, EU))}")
    shell.write_script("read-an-old-order", "curl -fsS http://127.0.0.1:8080/orders")
    # This service is root, and has no old data to read.
    shell.paste_through("--setup", code=3)
    claims = report(shell, "aws-outage")["application"]["claims"]
    assert [it["claim"] for it in claims if it["state"] != "shown"] == ["earlier-data", "permissions"]
    local_cluster(shell, US, EU, AP)
    shell.run("rm -r store && ./make-keys")
    shell.start("./service")
    shell.paste_rest()
    assert report(shell)["application"]["probes"] > 0


@pytest.mark.full
@runs("docs/test/twin.md", blocks=3)
def test_a_twin_is_read_judged_and_started(shell):
    shell.paste_through("twin lose", code=1)
    assert shell.json("cat report/report.json")["verdict"] == "fails"

    # A local cluster stands in for the AWS account.
    kms = local_cluster(shell, US, EU)
    key = kms.create_key()
    kms.encrypt(key)
    trust = {"Statement": [{"Effect": "Allow", "Principal": {"AWS": settings.ACCOUNT}, "Action": "sts:AssumeRole"}]}
    role = shell.json(f"aws iam create-role --role-name app --assume-role-policy-document '{json.dumps(trust)}'")
    shell.write("credentials", "[prod]\naws_access_key_id = test\naws_secret_access_key = test\n")
    shell.export(AWS_SHARED_CREDENTIALS_FILE="credentials", ROLE_ID=role["Role"]["RoleId"])
    shell.run('export AWS_ENDPOINT_URL="$AWS_ENDPOINT_URL_KMS"')
    shell.paste_through("twin lose", code=1)
    assert key in shell.run("cat report/report.json")
    shell.run("meridian local down --wipe --confirm local")

    shell.write_script("application", "aws sts get-caller-identity")
    assert "assumed-role/app" in shell.paste_rest()


@runs(f"{SERVICES}#AWS services", f"{SERVICES}#Faults and time", blocks=2)
def test_faults_apply_to_an_emulated_service(shell):
    moto = settings.ROOT / "target" / "moto"
    emulator.install(services.MOTO, moto)
    shell.write_script(shell.home / "bin" / "moto_server", f'PYTHONPATH={moto} exec python -m moto.server "$@"')
    shell.paste_through("--error SlowDown")
    shell.run("aws s3 mb s3://reports")
    upload = "AWS_MAX_ATTEMPTS=1 aws s3api put-object --bucket reports --key empty"
    assert "SlowDown" in shell.attempt(upload).stderr
    shell.paste_rest()
    shell.run(upload)
