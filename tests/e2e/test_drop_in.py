"""Who a request acts as, for every credential, caller's address and option of the gateway."""

import collections
import contextlib
import http.client
import itertools
import json
import re

import pytest
import urllib3
from botocore.auth import SigV4Auth, SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import network, services
from harness.cluster import Cluster
from harness.fixtures import serve
from harness.services import HOME, Caller, fails, policy

ACCOUNT = "444455556666"
# The source and the destination. A caller is on the cluster's machine if they are equal.
ADDRESSES = {"loopback": ("127.0.0.1",) * 2, "near": ("10.0.0.1",) * 2, "remote": ("10.0.0.2", "10.0.0.1")}
PLACEHOLDERS = ["test", "dummy", "", "a/b c", "AKIAIOSFODNN7EXAMPLE", "AKIAXXXXXXXXXXXXXXXX", ACCOUNT, "second"]
Case = collections.namedtuple("Case", "address credential form region service")


def credentials_of(cluster):
    """Issued at a node's own port, so the gateway cannot have seen them."""
    node = cluster.api(HOME, 1)
    iam = Caller(node, "test")("iam")
    iam.create_user(UserName="ann")
    statements = [{"Effect": it, "Action": "kms:*", "Resource": "*"} for it in ("Allow", "Deny")]
    iam.put_user_policy(UserName="ann", PolicyName="deny", PolicyDocument=policy(*statements))
    keys = (iam.create_access_key(UserName="ann")["AccessKey"] for _ in range(2))
    denied, deleted = ((it["AccessKeyId"], it["SecretAccessKey"]) for it in keys)
    iam.delete_access_key(UserName="ann", AccessKeyId=deleted[0])
    session = Caller(node, *denied)("sts").get_session_token()["Credentials"]
    session = session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"]
    env = json.loads(cluster.local("env", "--json").stdout)
    return {name: (name, "test") for name in PLACEHOLDERS} | {
        "token": ("test", "wrong", "testing"),
        "absent": None,
        "printed": (env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]),
        "ann": denied,
        "ann's session": session,
        "ann's session without its token": session[:2],
        "ann's wrong secret": (denied[0], "test"),
        "ann's deleted key": deleted,
    }


def send(port, case, credential):
    source, destination = ADDRESSES[case.address]
    origin = f"http://{destination}:{port}"
    if case.service == "kms":
        headers, body = {"X-Amz-Target": "TrentService.ListKeys", "Content-Type": "application/json"}, "{}"
    else:
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        body = "Action=GetCallerIdentity&Version=2011-06-15"
    request = AWSRequest("POST", f"{origin}/", headers, "" if case.form == "presigned" else body)
    if case.form == "presigned" and case.service == "sts":
        request.url += f"?{body}"
    if credential:
        signer = SigV4QueryAuth if case.form == "presigned" else SigV4Auth
        signer(Credentials(*credential), case.service, case.region).add_auth(request)
    if case.form == "web page":
        request.headers["Origin"] = "http://example.test"
    connection = http.client.HTTPConnection(destination, port, timeout=60, source_address=(source, 0))
    connection.request("POST", request.url.removeprefix(origin), request.data, dict(request.headers))
    with connection.getresponse() as response:
        result = response.status, response.read().decode()
    connection.close()
    return result


def accepted_cases(directory, flags):
    """Returns the body of each successful response."""
    directory.mkdir()
    with network.isolated(directory):
        for cluster in serve(Cluster(directory / "data"), "--listen", "0.0.0.0", *flags):
            credentials, port = credentials_of(cluster), int(cluster.gateway().rsplit(":", 1)[1])
            choices = ADDRESSES, credentials, ("header", "presigned", "web page"), (HOME, "local"), ("kms", "sts")
            cases = map(Case._make, itertools.product(*choices))
            results = {case: send(port, case, credentials[case.credential]) for case in cases}
    assert not {case for case, (status, _) in results.items() if status >= 500}
    return {case: body for case, (status, body) in results.items() if status == 200}


def remote(cases):
    return {case for case in cases if case.address == "remote"}


@pytest.mark.slow
@pytest.mark.parametrize("emulator", [None, pytest.param("ministack", marks=pytest.mark.full)])
@pytest.mark.parametrize("option", ["--add-regions", "--drop-in", "--drop-in-remote"])
def test_only_the_new_option_trusts_other_machines_and_a_deny_always_holds(
    binary, tmp_path, option, emulator
):
    front = ["--emulator", services.emulator_command(emulator, tmp_path)] if emulator else []
    accepted = accepted_cases(tmp_path / "now", [option, "--account", ACCOUNT, *front])

    for case, body in accepted.items():
        if case.credential.startswith("ann"):
            assert case.credential in ("ann", "ann's session") and ":user/ann<" in body, case
        elif case.service == "sts" and case.credential != "second":
            assert re.search(f"{ACCOUNT}:(root|user/meridian)<" if front else f"{ACCOUNT}:root<", body), case
    assert Case("remote", "ann", "header", HOME, "sts") in accepted
    assert Case("remote", "printed", "header", HOME, "kms") in accepted

    is_drop_in = bool(front) or option != "--add-regions"
    assert any(case.form == "web page" for case in accepted) != is_drop_in
    trusted = list(ADDRESSES) if option == "--drop-in-remote" else ["loopback"] if is_drop_in else []
    for address, name, region in itertools.product(
        ADDRESSES, [*PLACEHOLDERS[1:-2], "token", "absent"], (HOME, "local")
    ):
        case = Case(address, name, "header", region, "kms")
        assert (case in accepted) == (address in trusted), case

    if option != "--drop-in-remote":
        assert {case.credential for case in remote(accepted)} == {"printed", "ann", "ann's session"}


@pytest.mark.slow
def test_the_option_warns_and_is_forgotten_and_the_account_stays(binary, tmp_path):
    with network.isolated(tmp_path):
        for cluster in serve(Cluster(tmp_path / "data"), "--drop-in", "--account", ACCOUNT, settle=False):
            kms, port = Caller(cluster.gateway(), "dummy")("kms"), int(cluster.gateway().rsplit(":", 1)[1])
            key = kms.create_key()["KeyMetadata"]["Arn"]
            with fails("NotAuthorizedException"):
                kms.create_alias(AliasName="alias/aws/s3", TargetKeyId=key)
            cluster.down()
            assert "--listen" in cluster.local("up", "--detach", "--drop-in-remote", check=False).stderr
            assert f"account {ACCOUNT}" in cluster.local("up", "--detach", "--account", "1" * 12, check=False).stderr
            for flags in (["--listen", "0.0.0.0", "--drop-in-remote"], []):
                assert ("warning" in cluster.local("up", "--detach", *flags).stderr) == bool(flags)
                assert (key in send(port, Case("remote", "", "header", HOME, "kms"), None)[1]) == bool(flags)
                cluster.down()


def test_motos_reset_returns_to_the_snapshot(binary, tmp_path):
    cluster = Cluster(tmp_path / "data", regions=[HOME], nodes=1)
    with contextlib.contextmanager(serve)(cluster, "--drop-in"):
        kms, url = Caller(cluster.gateway(), "testing")("kms"), cluster.gateway() + "/moto-api/reset"
        assert b"meridian local snapshot" in urllib3.request("POST", url).data
        cluster.local("snapshot")
        kms.create_key()
        assert urllib3.request("POST", url).status == 200
        assert kms.list_keys()["Keys"] == []
