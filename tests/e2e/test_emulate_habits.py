"""`meridian local emulate` serves what projects expect of LocalStack and local-kms, or says that it does not."""

import json
import subprocess

import pytest
import urllib3
from botocore.exceptions import ClientError

from harness import network, programs, services
from harness.cluster import wait_until
from harness.emulation import TOKEN, Emulation, caller, key_ids, round_trip, session
from harness.emulator_projects import HOOK, KEY_ID, SEED
from harness.services import FAR, HOME, fails, policy

pytestmark = pytest.mark.slow

WORDS = SEED.replace(KEY_ID, "ledger-key")
TRUST = policy({"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"})


@pytest.fixture
def moto(tmp_path):
    """Comes before `emulation`, whose network does not reach a package index."""
    return services.emulator_command("moto", tmp_path)


@pytest.fixture
def emulation(binary, tmp_path):
    with network.isolated(tmp_path):
        yield Emulation(tmp_path)


def replicated_ciphertext(client):
    key = client("kms").create_key(MultiRegion=True)["KeyMetadata"]["KeyId"]
    client("kms").replicate_key(KeyId=key, ReplicaRegion=FAR)

    def is_enabled():
        return (
            key in key_ids(client("kms", FAR)) and client("kms", FAR).describe_key(KeyId=key)["KeyMetadata"]["Enabled"]
        )

    wait_until(is_enabled, "the replica is enabled")
    return client("kms").encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]


def role(client, *statements):
    arn = client("iam").create_role(RoleName="app", AssumeRolePolicyDocument=TRUST)["Role"]["Arn"]
    if statements:
        client("iam").put_role_policy(RoleName="app", PolicyName="keys", PolicyDocument=policy(*statements))
    return arn


def assume(client, arn, region=HOME):
    return client("sts", region).assume_role(RoleArn=arn, RoleSessionName="test")["Credentials"]


def test_only_a_client_with_failover_survives_its_region_on_either_port(emulation):
    with emulation.ready(MERIDIAN_CONTROL_TOKEN=TOKEN, MERIDIAN_SIGNED_REGIONS=1):
        clients = [caller(4566), caller(8080)]
        ciphertexts = [replicated_ciphertext(it) for it in clients]
        emulation.kill(HOME)
        for client, ciphertext, account in zip(clients, ciphertexts, ("0" * 12, "111122223333"), strict=True):
            with fails("ServiceUnavailableException", status=503):
                client("kms").decrypt(CiphertextBlob=ciphertext)
            assert f":{FAR}:{account}:" in client("kms", FAR).decrypt(CiphertextBlob=ciphertext)["KeyId"]


def test_the_port_of_local_kms_does_not_seem_to_fail_over(emulation):
    seed = emulation.write("seed.yaml", SEED)
    with emulation.ready(MERIDIAN_CONTROL_TOKEN=TOKEN, MERIDIAN_REGIONS=f"{HOME},{FAR}", KMS_SEED_PATH=seed):
        client = caller(8080)
        emulation.kill(FAR)
        assert ":eu-west-2:" in round_trip(client("kms"), "alias/orders")
        faults = [{"fault": it, "target": HOME} for it in ("kill", "pause")]
        for fault in [*faults, {"fault": "fail-calls", "region": HOME, "silence": True}]:
            emulation.control("POST", "faults", **fault)
            for region in (HOME, "eu-west-2"):
                with fails("ServiceUnavailableException", "MERIDIAN_SIGNED_REGIONS", 503):
                    client("kms", region).list_keys()
            emulation.control("DELETE", "faults")
            round_trip(client("kms"), "alias/orders")
        emulation.control("POST", "faults", fault="fail-calls", region=HOME, error="ThrottlingException", times=1)
        with fails("ThrottlingException"):
            client("kms").list_keys()
        round_trip(client("kms"), "alias/orders")


def test_old_hooks_run_and_what_is_ignored_is_named_without_its_value(emulation):
    emulation.write("old/1.sh", 'aws() { command aws --region "$DEFAULT_REGION" "$@"; }')
    emulation.write("old/2.sh", HOOK.replace("awslocal", "aws"))
    variables = {"LOCALSTACK_SERVICES": "kms", "LOCALSTACK_DEFAULT_REGION": FAR, "LOCALSTACK_AUTO_LOAD_POD": "a-secret"}
    with emulation.ready(INIT_SCRIPTS_PATH=emulation.home / "old", **variables):
        assert round_trip(caller()("kms", FAR), "alias/orders").endswith(KEY_ID)
        assert b'"initScripts": "initialized"' in urllib3.request("GET", "http://127.0.0.1:4566/health").data
    [warning] = [line for line in emulation.log().splitlines() if "warning" in line]
    assert "AUTO_LOAD_POD is ignored" in warning and "MERIDIAN_PERSIST" in warning and "a-secret" not in warning
    assert f"port 4566: account {'0' * 12}, 1 key in {FAR}\n" in emulation.log()
    assert "port 8080: account 111122223333, 0 keys in eu-west-2\n" in emulation.log()


def test_a_seed_can_disable_a_key_and_motos_reset_works_without_moto(emulation):
    seed = emulation.write(
        "seed.yaml", SEED.replace("KeyId: " + KEY_ID, f"KeyId: {KEY_ID}\n          Enabled: false", 1)
    )
    url = "http://127.0.0.1:4566/moto-api/reset"
    with emulation.ready(KMS_SEED_PATH=seed):
        kms = caller(8080)("kms")
        kms.create_key()
        assert urllib3.request("POST", url, headers={"Origin": "http://example.test"}).status == 403
        assert len(key_ids(kms)) == 2
        assert urllib3.request("POST", url).status == 200
        assert key_ids(kms) == [KEY_ID]
        with fails("DisabledException"):
            round_trip(kms, "alias/orders")


def test_a_role_gets_an_instance_profile_as_ansible_makes_it(emulation):
    role, profile = {"RoleName": "web"}, {"InstanceProfileName": "web"}
    with emulation.ready():
        iam = caller()("iam")
        iam.create_role(**role, AssumeRolePolicyDocument=TRUST)
        with fails("NoSuchEntity", status=404):
            iam.get_instance_profile(**profile)
        iam.create_instance_profile(**profile, Path="/", Tags=[])
        iam.add_role_to_instance_profile(**profile, **role)
        found = iam.get_instance_profile(**profile)["InstanceProfile"]
        assert [it["RoleName"] for it in found["Roles"]] == ["web"]
        for listed in (iam.list_instance_profiles(), iam.list_instance_profiles_for_role(**role)):
            assert listed["InstanceProfiles"] == [found]
        for code, call, parameters in [
            ("EntityAlreadyExists", iam.create_instance_profile, profile),
            ("LimitExceeded", iam.add_role_to_instance_profile, profile | role),
            ("DeleteConflict", iam.delete_instance_profile, profile),
            ("DeleteConflict", iam.delete_role, role),
        ]:
            with fails(code, status=409):
                call(**parameters)
        iam.remove_role_from_instance_profile(**profile, **role)
        iam.delete_role(**role)
        iam.delete_instance_profile(**profile)
        assert iam.list_instance_profiles()["InstanceProfiles"] == []


def test_as_localstacks_provider_local_kms_serves_a_seed_below_the_root(emulation):
    seed = emulation.write("mounted/seed.yaml", SEED).relative_to("/")
    with emulation.ready(KMS_PROVIDER="local-kms", KMS_SEED_PATH=seed):
        for port, region in [(4566, HOME), (4566, "sa-east-1"), (8080, HOME)]:
            arn = round_trip(caller(port)("kms", region), "alias/orders")
            assert arn == f"arn:aws:kms:{HOME}:{'0' * 12}:key/{KEY_ID}"


@pytest.mark.parametrize("has_moto", [False, pytest.param(True, marks=pytest.mark.full)])
def test_words_paths_and_roles_work_for_placeholders_and_sessions(request, has_moto):
    variables = {"MERIDIAN_EMULATOR": request.getfixturevalue("moto")} if has_moto else {}
    emulation = request.getfixturevalue("emulation")
    seed = emulation.write("seed.yaml", WORDS + "  - {AliasName: alias/aws/ssm, TargetKeyId: ledger-key}\n")
    with emulation.ready(KMS_SEED_PATH=seed, MERIDIAN_CONTROL_TOKEN=TOKEN, **variables):
        seeded = caller("8080/kms")("kms")
        arn = round_trip(seeded, "alias/orders")
        by_word = arn.rpartition("/")[0] + "/ledger-key"
        assert {round_trip(seeded, it) for it in ("ledger-key", by_word, "alias/aws/ssm")} == {arn}
        assert "ledger-key" not in arn

        client = caller("4566/kms")
        key = client("kms").create_key(Tags=[{"TagKey": "_custom_id_", "TagValue": "Orders"}])["KeyMetadata"]["Arn"]
        client("kms").create_alias(AliasName="alias/a", TargetKeyId="Orders")
        credentials = assume(client, role(client, {"Effect": "Allow", "Action": "kms:*crypt", "Resource": key}))
        app = session(credentials, "4566/kms")("kms")
        assert round_trip(app, "Orders") == round_trip(client("kms"), "alias/a") == key
        with fails("AccessDeniedException", "assumed-role/app"):
            app.disable_key(KeyId="Orders")
        for port in (4566, "4566/kms"):
            with pytest.raises(ClientError) as refusal:
                session(credentials | {"SecretAccessKey": "wrong"}, port)("kms").encrypt(KeyId="Orders", Plaintext=b"a")
            assert refusal.value.response["ResponseMetadata"]["HTTPStatusCode"] in (400, 404)
        assert client("sts").get_caller_identity()["Arn"].endswith("user/meridian" if has_moto else ":root")
        assume(caller(8080), role(caller(8080)))

        emulation.control("POST", "faults", fault="fail-calls", key="Orders", error="KMSInternalException")
        for name in ("Orders", key):
            with fails("KMSInternalException", status=500):
                app.encrypt(KeyId=name, Plaintext=b"a")


def test_keys_are_listed_in_the_order_of_creation_and_managed_ones_appear_on_their_first_use(emulation):
    with emulation.ready():
        kms = caller()("kms")
        assert kms.list_aliases()["Aliases"] == []
        created = [kms.create_key()["KeyMetadata"]["KeyId"] for _ in range(105)]
        created.append(round_trip(kms, "alias/aws/s3").rpartition("/")[2])
        lister = session(assume(caller(), role(caller(), {"Effect": "Allow", "Action": "kms:List*", "Resource": "*"})))
        assert key_ids(kms) == key_ids(lister("kms"), PageSize=40) == created
        with fails("NotFoundException"):
            kms.describe_key(KeyId="alias/aws/nothing")
        with fails("NotAuthorizedException"):
            kms.create_alias(AliasName="alias/aws/ssm", TargetKeyId=created[0])
        with fails("InvalidMarkerException"):
            kms.list_keys(Marker="other")


def test_a_fault_adds_its_region_or_the_error_names_the_variable(emulation):
    with emulation.ready(MERIDIAN_CONTROL_TOKEN=TOKEN):
        arn = role(caller(), {"Effect": "Allow", "Action": "kms:*", "Resource": "*"})
        older = session(assume(caller(), arn))
        assert older("kms", "ap-southeast-2").list_keys()["Keys"] == []
        with fails("UnrecognizedClientException", "MERIDIAN_REGIONS"):
            older("kms", "us-west-2").list_keys()
        with fails("InvalidClientTokenId", "MERIDIAN_REGIONS", 403):
            older("sts", "us-west-2").get_caller_identity()

        emulation.kill("sa-east-1")
        with fails("ServiceUnavailableException", status=503):
            caller()("kms", "sa-east-1").list_keys()
        emulation.kill(HOME)
        assert session(assume(caller(), arn, FAR))("kms", FAR).list_keys()["Keys"] == []
        assert "MERIDIAN_REGIONS" in json.dumps(emulation.kill("ca-central-1", 409))
        with fails("ServiceUnavailableException", "MERIDIAN_REGIONS", 503):
            caller()("kms", "ca-central-1").list_keys()


def test_a_seed_of_local_up_names_what_it_ignores(binary, tmp_path):
    def start(text):
        (tmp_path / "seed.yaml").write_text(text)
        words = [
            "local",
            "up",
            "--regions",
            HOME,
            "--nodes",
            "1",
            "--wipe",
            "--stop-on-stdin-eof",
            "--seed",
            "seed.yaml",
        ]
        env = programs.environment(tmp_path)
        return subprocess.run([binary, *words], cwd=tmp_path, env=env, input="", capture_output=True, text=True).stderr

    assert "has no keys" in start("")
    assert "`Alias` would have no effect" in start(SEED.replace("Aliases", "Alias"))
    assert "no-break space" in start(SEED.replace("    Aes", "\u00a0   Aes"))
    assert "UUID" in start(WORDS)
