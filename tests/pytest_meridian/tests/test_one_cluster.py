"""A test has one cluster, and none of its requests goes elsewhere."""

import ast
import itertools
import os
import pathlib
import socketserver
import sys
import threading
import xml.etree.ElementTree

import pytest

from harness import emulator, settings
from harness.services import emulator_command

AMBIGUOUS = "a test has one cluster"
# In a folder of its own, because it pins another botocore than tests/requirements.txt.
AIOBOTOCORE = (
    "aiobotocore==4.0.0 botocore==1.45.11 aiohttp==3.14.5 aiohappyeyeballs==2.7.1 aioitertools==0.13.0 "
    "aiosignal==1.4.0 attrs==26.2.0 frozenlist==1.8.0 idna==3.22 multidict==7.3.0 propcache==0.5.4 "
    "typing_extensions==4.16.0 wrapt==2.5.2 yarl==1.25.1"
)
CLOCKS = "freezegun==1.5.5 time-machine==3.6.0"
POOLS = "joblib==1.6.0 loky==3.7.0 cloudpickle==3.1.3"


@pytest.fixture
def aws(monkeypatch, tmp_path):
    """A developer's shell, in which every way leads to a stand-in for AWS. Yields the requests that it has received."""
    received = []

    class StandIn(socketserver.BaseRequestHandler):
        def handle(self):
            received.append(self.request.recv(1 << 16))
            self.request.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), StandIn) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_address[1]}"
        keys = f"aws_access_key_id = AKIA{'P' * 16}\naws_secret_access_key = real"
        (tmp_path / "config").write_text(f"[profile work]\nregion = eu-west-1\nendpoint_url = {url}\n{keys}\n")
        for name in [name for name in os.environ if name.upper().startswith("AWS_") or name.upper().endswith("_PROXY")]:
            monkeypatch.delenv(name)
        variables = dict.fromkeys(["AWS_ENDPOINT_URL_KMS", "HTTP_PROXY", "HTTPS_PROXY"], url)
        # No variable of AWS has this spelling, so a client that uses it has made a choice.
        variables |= {"STAND_IN": url.replace("127.0.0.1", "localhost"), "HOME": tmp_path}
        variables |= {"AWS_CONFIG_FILE": tmp_path / "config", "AWS_SHARED_CREDENTIALS_FILE": os.devnull}
        variables |= {"AWS_PROFILE": "work", "AWS_SESSION_TOKEN": "real", "AWS_EC2_METADATA_DISABLED": "true"}
        variables |= {"AWS_CREDENTIAL_EXPIRATION": "2001-01-01T00:00:00Z"}
        for name, value in variables.items():
            monkeypatch.setenv(name, str(value))
        yield received
        server.shutdown()


def failures(pytester, *flags):
    """Returns the name of each test, with its failure or None."""
    pytester.runpytest_subprocess("--junitxml=report.xml", "--tb=short", *flags)
    cases = xml.etree.ElementTree.parse(pytester.path / "report.xml").iter("testcase")
    return {case.get("name"): "".join(problem.text for problem in case) or None for case in cases}


def test_every_pair_of_fixtures_has_one_cluster_or_is_refused(pytester, aws):
    pytester.makepyfile((pathlib.Path(__file__).parent / "inner_pairs.py").read_text())
    results = failures(pytester, "-n", "2", "--meridian-regions=us-east-1")
    assert aws == []
    assert len(results) == 36
    for name, failure in results.items():
        ways = set(name.split("__")[1:])
        is_fresh = bool(ways & {"decorator", "block", "kms_fresh"})
        # Fixtures are set up before the test's body, so they have chosen the shared cluster before the block begins.
        is_shared = "kms_cluster" in ways or ("block" in ways and bool(ways & {"kms_client", "kms_chaos", "kms_env"}))
        if is_fresh + is_shared + ("kms_new_cluster" in ways) > 1:
            assert AMBIGUOUS in (failure or ""), name
        else:
            assert failure is None, name


def test_a_request_that_has_no_cluster_fails_its_test_even_if_the_error_is_swallowed(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, contextlib, pytest
        from pytest_meridian import mock_kms

        KMS = boto3.client("kms")

        def request():
            with contextlib.suppress(BaseException):
                KMS.list_keys()

        @pytest.fixture(scope="module")
        def early():
            request()

        @mock_kms
        def test_fixture_of_a_wider_scope(early): pass

        def test_before_the_start(kms_new_cluster):
            request()

        def test_two_clusters(kms_new_cluster):
            for _ in range(2):
                kms_new_cluster(regions=["us-east-1"]).client().list_keys()
            request()
        """
    )
    results = failures(pytester)
    assert aws == [] and len(results) == 3
    assert all("kms:ListKeys was not sent" in (failure or "") for failure in results.values()), results


def test_a_projects_own_fixtures_reach_the_cluster_or_are_left_alone(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, pytest
        from pytest_meridian import mock_kms
        from pytest_meridian.scope import Scope

        KMS = boto3.client("kms", "us-east-1")

        @pytest.fixture(scope="module")
        def key(kms_cluster):
            key = KMS.create_key()["KeyMetadata"]["KeyId"]
            yield key
            KMS.schedule_key_deletion(KeyId=key)

        @pytest.fixture
        def keys():
            return KMS.list_keys()["Keys"]

        def test_a_module_fixture(key): pass

        def test_a_fixture_before_ours(keys, kms_env):
            assert len(keys) == 1

        class TestInOneBlock:
            @pytest.fixture(scope="class", autouse=True)
            def block(self):
                with mock_kms():
                    yield

            def test_with_a_fault(self, kms_fresh):
                kms_fresh.chaos.fail_calls("ListKeys", error="KMSInternalException", may_miss=True)

            def test_without_it(self, kms_fresh):
                assert kms_fresh.client().list_keys()["Keys"] == []

        class TestOwnName:
            @pytest.fixture
            def kms_client(self): pass

            def test_last_without_meridian(self, kms_client):
                assert Scope.current is None
        """
    )
    results = failures(pytester, "--meridian-regions=us-east-1")
    assert aws == [] and list(results.values()) == [None] * 5, results


def test_a_fixtures_region_is_kept_and_a_tests_snapshot_is_not(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, pytest

        @pytest.fixture(autouse=True)
        def region(monkeypatch):
            monkeypatch.setenv("AWS_DEFAULT_REGION", "us-west-2")

        @pytest.mark.parametrize("turn", range(2))
        def test_starts_empty_in_its_region(kms_fresh, turn):
            kms = boto3.client("kms")
            assert kms.list_keys()["Keys"] == []
            assert ":us-west-2:" in kms.create_key()["KeyMetadata"]["Arn"]
            kms_fresh.cluster.snapshot()
        """
    )
    results = failures(pytester)
    assert aws == [] and list(results.values()) == [None] * 2, results


def test_clients_keep_the_address_and_the_identity_that_the_test_gave_them(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, functools, os, pytest
        from pytest_meridian import mock_kms

        OTHER = boto3.client("kms", endpoint_url=os.environ["STAND_IN"])

        @functools.cache
        def cached():
            return boto3.client("sts", endpoint_url=os.environ["AWS_ENDPOINT_URL_STS"])

        def account(client):
            return client.get_caller_identity()["Account"]

        def test_shared(kms_env, kms_client):
            OTHER.list_keys()
            assert account(cached()) == "000000000000"
            second = kms_client(None, "sts", aws_access_key_id="second", aws_secret_access_key="second")
            assert account(second) == "111111111111"
            with pytest.raises(Exception, match="Signature"):
                kms_client(aws_secret_access_key="wrong").list_keys()

        @pytest.mark.parametrize("kms_account", ["222222222222", "333333333333"])
        def test_a_client_of_an_earlier_test(kms_fresh, kms_account):
            assert account(cached()) == kms_account

        class TestBlockOfAFixture:
            @pytest.fixture(scope="class")
            def key(self):
                with mock_kms():
                    yield boto3.client("kms").create_key()["KeyMetadata"]["KeyId"]

            @mock_kms()
            def test_decorated(self, key):
                boto3.client("kms").describe_key(KeyId=key)

            def test_follows(self, key, kms_client):
                kms_client().describe_key(KeyId=key)

        def test_blocks_begin_empty_and_leave_nothing():
            before = dict(os.environ)
            for _ in range(2):
                with mock_kms() as kms:
                    assert kms.client().list_keys()["Keys"] == []
                    kms.client().create_key()
            assert os.environ == before
        """
    )
    pytester.runpytest_subprocess("--meridian-regions=us-east-1").assert_outcomes(passed=6)
    assert len(aws) == 1 and b"AKIAPPPP" in aws[0]


def test_the_decorator_also_covers_what_pytest_does_not_run(pytester, aws):
    script = pytester.makepyfile(
        """
        import asyncio, boto3, unittest
        from pytest_meridian import mock_kms

        KMS = boto3.client("kms", "us-east-1")

        class Case(unittest.TestCase):
            def setUp(self):
                KMS.create_key()

            def test(self):
                assert len(KMS.list_keys()["Keys"]) == 1

        async def coroutine():
            KMS.create_key()

        Case = mock_kms(Case)
        mock_kms(lambda: KMS.create_key())()
        asyncio.run(mock_kms(coroutine)())
        unittest.main()
        """
    )
    assert pytester.runpython(script).ret == 0
    assert aws == []


def test_unittest_covers_a_class_and_fails_only_the_test_whose_fault_has_missed(pytester, aws):
    script = pytester.makepyfile(
        """
        import boto3, unittest
        from pytest_meridian import mock_kms

        KMS = boto3.client("kms", "us-east-1")

        @mock_kms
        class Faults(unittest.TestCase):
            @classmethod
            def tearDownClass(cls):
                KMS.create_key()

            def test_1_missed(self):
                with mock_kms() as kms:
                    kms.chaos.fail_calls("Decrypt", silence=True)
                KMS.create_key()

            def test_2_starts_empty(self):
                assert KMS.list_keys()["Keys"] == []

        @mock_kms
        class Shared(unittest.TestCase):
            @classmethod
            def setUpClass(cls):
                cls.addClassCleanup(KMS.list_keys)
                cls.key = KMS.create_key()["KeyMetadata"]["KeyId"]

            def test_1_with_a_fault(self):
                with mock_kms() as kms:
                    kms.chaos.fail_calls("ListKeys", error="NotFoundException", may_miss=True)

            def test_2_has_the_key_of_the_class(self):
                assert [key["KeyId"] for key in KMS.list_keys()["Keys"]] == [self.key]

        @mock_kms
        class Base(unittest.TestCase):
            pass

        class Derived(Base):
            @classmethod
            def setUpClass(cls):
                super().setUpClass()
                KMS.create_key()

            def test_has_the_key_of_the_class(self):
                assert len(KMS.list_keys()["Keys"]) == 1

        if __name__ == "__main__":
            unittest.main()
        """
    )
    lines = ["FAIL: test_1_missed*", "*no request matched*", "Ran 5 tests*", "FAILED (failures=1)"]
    pytester.runpython(script).stderr.fnmatch_lines(lines)
    pytester.runpytest_subprocess().assert_outcomes(passed=4, failed=1)
    assert aws == []


def test_children_and_faults_of_a_fixture_that_outlasts_the_test_are_covered(pytester, aws):
    pytester.makepyfile(
        """
        import os, pytest, subprocess, sys

        CHILD = "AWS_MAX_ATTEMPTS=1 " + sys.executable + " -c 'import boto3; boto3.client(\\"kms\\").list_keys()'"

        def children_fail():
            return {bool(os.system(CHILD)), bool(subprocess.call(CHILD, shell=True, env=dict(os.environ)))}

        @pytest.fixture(scope="module")
        def without_cluster():
            os.environ["AWS_ACCESS_KEY_ID"] = "test"
            assert children_fail() == {True}
            yield
            assert subprocess.call(CHILD, shell=True)

        @pytest.fixture(scope="class", params=["ListKeys", "Decrypt"])
        def fault(kms_cluster, request):
            if request.param == "ListKeys":
                assert children_fail() == {False}
            kms_cluster.chaos.fail_calls(request.param, delay_ms=1)

        def test_fresh(without_cluster, kms_fresh): pass

        class TestShared:
            def test_no_request(self, fault): pass

            def test_request(self, fault, kms_client):
                kms_client().list_keys()

            def test_last(self): pass

        def test_the_shell_is_back_with_the_changes_of_fixtures():
            assert os.environ["AWS_ACCESS_KEY_ID"] == "test"
            assert os.popen("echo $AWS_PROFILE").read() == "work\\n" and not os.system("test $AWS_PROFILE = work")
        """
    )
    result = pytester.runpytest_subprocess("--meridian-regions=us-east-1")
    result.assert_outcomes(passed=7, errors=1)
    result.stdout.fnmatch_lines(["*no request matched*Decrypt*"])
    assert aws == []


@pytest.fixture(scope="module")
def aiobotocore():
    """Of a wider scope than `aws`, whose proxy would keep pip from its index."""
    emulator.install(AIOBOTOCORE, settings.ROOT / "target" / "aiobotocore")
    return settings.ROOT / "target" / "aiobotocore"


def test_aiobotocore_is_redirected(pytester, aiobotocore, aws, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(aiobotocore), prepend=os.pathsep)
    pytester.makepyfile(
        """
        import asyncio, contextlib
        from aiobotocore.session import get_session
        from pytest_meridian import mock_kms

        def test():
            async def run():
                async with get_session().create_client("kms", "us-east-1") as early:
                    with mock_kms() as kms:
                        async with get_session().create_client("kms") as late:
                            for client in (early, late):
                                await client.create_key()
                        assert (await early.generate_presigned_url("list_keys")).startswith(kms.cluster.endpoint)
                        assert len(kms.client().list_keys()["Keys"]) == 2
            asyncio.run(run())
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
    assert aws == []


@pytest.fixture(scope="module")
def ministack(tmp_path_factory):
    return emulator_command("ministack", tmp_path_factory.mktemp("ministack"))


def test_with_an_emulator_early_clients_of_other_services_are_redirected(pytester, ministack, aws):
    pytester.makepyfile(
        """
        import boto3
        from botocore.config import Config

        S3 = boto3.client("s3", "us-east-1", config=Config(ignore_configured_endpoint_urls=True))

        def test(kms_fresh):
            S3.create_bucket(Bucket="early")
            S3.put_object(Bucket="early", Key="a/b c", Body=b"x", ServerSideEncryption="aws:kms")
            assert kms_fresh.client(None, "s3").get_object(Bucket="early", Key="a/b c")["Body"].read() == b"x"
        """
    )
    pytester.runpytest_subprocess(f"--meridian-emulator={ministack}").assert_outcomes(passed=1)
    assert aws == []


def test_a_fault_that_no_request_matches_fails_its_test(pytester, aws):
    pytester.makepyfile(
        """
        import pytest, unittest
        from pytest_meridian import Chaos, mock_kms

        def test_missed(kms_fresh):
            kms_fresh.chaos.fail_calls("Decrypt", error="KMSInternalException")
            kms_fresh.client().list_keys()
            kms_fresh.chaos.heal()

        def test_missed_in_a_block():
            with mock_kms() as kms:
                Chaos(kms.cluster).inject("fail-calls", silence=True)

        @mock_kms
        class Case(unittest.TestCase):
            def test_missed_in_a_test_case(self):
                with mock_kms() as kms:
                    kms.chaos.fail_calls(silence=True)

        def test_may_miss(kms_chaos):
            kms_chaos.fail_calls(silence=True, may_miss=True)

        def test_matched_without_a_hit(kms_chaos, kms_client, kms_cluster):
            fault = kms_chaos.fail_calls("ListKeys", silence=True, share_percent=0.0001, seed=1)
            kms_client().list_keys()
            assert kms_chaos.hits(fault) == 0
            assert [call["operation"] for call in kms_cluster.calls()] == ["ListKeys"]

        def test_calls_are_those_of_this_test(kms_cluster):
            assert kms_cluster.calls() == []
        """
    )
    result = pytester.runpytest_subprocess("--meridian-regions=us-east-1", "-rf")
    result.assert_outcomes(passed=3, failed=3)
    result.stdout.fnmatch_lines(["*no request matched*Decrypt*may_miss*", "fault 1: KMSInternal*", "*ListKeys*200*"])
    assert result.stdout.str().count("::test_missed") == 3


def run_inner(pytester, name):
    """Runs a file whose tests pass, or fail with the text of their docstring."""
    source = (pathlib.Path(__file__).parent / name).read_text()
    pytester.makepyfile(source)
    results = failures(pytester, "--meridian-regions=us-east-1,eu-west-1")
    tests = [node for node in ast.parse(source).body if getattr(node, "name", "").startswith("test_")]
    expected = {test.name: ast.get_docstring(test) for test in tests}
    assert {name.partition("[")[0] for name in results} == set(expected)
    wrong = {
        name: failure
        for name, failure in results.items()
        if ((text := expected[name.partition("[")[0]]) and text not in (failure or "")) or (failure and not text)
    }
    assert not wrong, "\n".join(f"{name}: {failure or 'passed'}" for name, failure in wrong.items())


@pytest.fixture(scope="module")
def clocks():
    emulator.install(CLOCKS, settings.ROOT / "target" / "clocks")
    return settings.ROOT / "target" / "clocks"


def test_ordinary_suites_reach_the_cluster(pytester, clocks, aws, monkeypatch, tmp_path):
    monkeypatch.setenv("PYTHONPATH", str(clocks), prepend=os.pathsep)
    monkeypatch.setenv("AWS_ENDPOINT_URL", os.environ["AWS_ENDPOINT_URL_KMS"])
    with (tmp_path / "config").open("a") as config:
        config.write(f"[profile dev]\ncredential_process = touch {tmp_path}/login\n")
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text((tmp_path / "config").read_text().replace("profile work", "default"))
    run_inner(pytester, "inner_ordinary.py")
    assert aws == [] and not (tmp_path / "login").exists()


@pytest.fixture(scope="module")
def pools():
    emulator.install(POOLS, settings.ROOT / "target" / "pools")
    return settings.ROOT / "target" / "pools"


def test_reused_workers_and_children_follow_the_running_test(pytester, pools, aws, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(pools), prepend=os.pathsep)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    run_inner(pytester, "inner_workers.py")
    assert len(aws) == 1 and b"ListAliases" in aws[0]


def test_a_fault_that_has_tested_nothing_fails_its_test(pytester, aws):
    run_inner(pytester, "inner_vacuous.py")
    assert aws == []


@pytest.mark.parametrize("variables", [[], ["AWS_REGION", "AWS_DEFAULT_REGION"]])
def test_a_failover_to_the_users_region_passes_unless_the_program_may_have_read_that(
    pytester, aws, monkeypatch, variables
):
    for name in variables:
        monkeypatch.setenv(name, "eu-west-1")
    pytester.makepyfile(app="import boto3; REGION = boto3.Session().region_name")
    pytester.makepyfile(
        """
        import boto3, pytest, subprocess, sys

        def test_failover(kms_cluster, kms_chaos):
            kms_cluster.multi_region_key("us-east-1", "eu-west-1")
            kms_chaos.fail_calls(region="us-east-1", error="NotFoundException")
            with pytest.raises(Exception, match="NotFound"):
                boto3.client("kms").list_keys()
            boto3.client("kms", "eu-west-1").list_keys()
            subprocess.check_call([sys.executable, "-c", "import boto3; boto3.client('kms', 'eu-west-1').list_keys()"])
        """
    )
    regions = "--meridian-regions=us-east-1,eu-west-1"
    assert failures(pytester, regions, "-n", "1") == failures(pytester, regions) == {"test_failover": None}
    assert pytester.run(pathlib.Path(sys.executable).with_name("pytest"), regions).ret == 0
    # Such a plugin is imported before this one.
    assert "app.py" in failures(pytester, regions, "-p", "app")["test_failover"]
    pytester.makeconftest("import app")
    assert "app.py:1" in failures(pytester, regions)["test_failover"]


def test_an_outage_that_misses_the_program_is_an_error_in_a_clean_shell(pytester, aws, monkeypatch, tmp_path):
    monkeypatch.delenv("AWS_PROFILE")
    pytester.makepyfile(
        """
        import boto3, os, subprocess, sys

        EARLY = boto3.Session(profile_name="work").client("kms")

        def test_unaffected(kms_chaos):
            kms_chaos.kill("eu-west-1")
            boto3.client("kms").list_keys()

        def test_request_on_its_way(kms_chaos, kms_client):
            kms = kms_client()
            kms.meta.events.register("before-send", lambda **_: kms_chaos.kill("eu-west-1"))
            kms.list_keys()

        def test_child(kms_chaos):
            kms_chaos.kill("eu-west-1")
            subprocess.check_call([sys.executable, "-c", "import boto3; boto3.client('kms').list_keys()"])

        def test_fallback(kms_chaos):
            kms_chaos.kill("eu-west-1")
            boto3.client("kms", os.getenv("AWS_REGION", "eu-west-1")).list_keys()

        def test_only_node(kms_chaos):
            kms_chaos.kill("eu-west-1/leader")
            subprocess.check_call([sys.executable, "-c", "import boto3; boto3.client('kms').list_keys()"])

        def test_earlier_default(kms_chaos):
            kms_chaos.kill("us-east-1")
            EARLY.list_keys()
        """
    )
    results = failures(pytester, "--meridian-regions=us-east-1,eu-west-1")
    assert [results.pop(name) for name in ("test_unaffected", "test_request_on_its_way")] == [None, None]
    assert ["allow_unused" in (failure or "") for failure in results.values()] == [True] * 4, results


def test_a_cluster_that_is_requested_by_name_gets_the_requests(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, pytest

        @pytest.mark.parametrize("turn", range(2))
        def test_by_name(request, turn):
            cluster = request.getfixturevalue("kms_cluster")
            boto3.client("kms", "us-east-1").list_keys()
            assert len(cluster.calls()) == 1

        def test_mixed(request, kms_fresh):
            request.getfixturevalue("kms_cluster")

        def test_fallback(kms_chaos):
            kms_chaos.kill("ap-southeast-2")
            boto3.client("kms", boto3.Session().region_name or "ap-southeast-2").list_keys()
        """
    )
    results = failures(pytester)
    assert "allow_unused" in results.pop("test_fallback")
    assert "a test has one cluster" in results.pop("test_mixed")
    assert list(results.values()) == [None, None] and aws == []


def test_every_chain_of_fixtures_to_the_shared_cluster_leads_its_tests(pytester, aws):
    """Each link is an argument, or a request by name. The second test of a module gets cached fixtures."""

    def link(name, needed, is_by_name, body):
        request = f'request.getfixturevalue("{needed}")' if is_by_name else "pass"
        return f"def {name}(request{'' if is_by_name else ', ' + needed}):\n    {request}\n    {body}\n"

    call = 'boto3.client("kms", "us-east-1").list_keys()'
    wide = '@pytest.fixture(scope="module")\n'
    chains = list(itertools.product([False, True], repeat=3))
    for number, (first, second, third) in enumerate(chains):
        source = "import boto3, pytest\n"
        source += wide + link("inner", "kms_cluster", first, f"{call}; yield; {call}")
        source += wide + link("outer", "inner", second, f"{call}; return lambda: request.addfinalizer(lambda: {call})")
        for turn in range(2):
            source += link(f"test_{number}_{turn}", "outer", third, f'{call}; request.getfixturevalue("outer")()')
        # The fixtures end during a test that does not use Meridian.
        source += f"def test_{number}_other(): pass\n"
        pytester.makepyfile(**{f"test_{number}": source})
    results = failures(pytester)
    assert aws == [] and list(results.values()) == [None] * 3 * len(chains), results


def test_a_fixture_leads_its_tests_only_while_it_uses_the_shared_cluster(pytester, aws):
    pytester.makeconftest("import pytest\n@pytest.fixture(scope='module')\ndef config(): pass")
    pytester.makepyfile(
        """
        import boto3, os, pytest, unittest.mock

        @pytest.fixture(scope="module", params=["kms_cluster", "tmp_path_factory"])
        def backend(request):
            request.getfixturevalue(request.param)
            return request.param

        @pytest.mark.parametrize("turn", range(2))
        def test_backend(backend, turn):
            assert ("AWS_ENDPOINT_URL_STS" in os.environ) == (backend == "kms_cluster")

        @pytest.fixture(scope="module")
        def later(request):
            yield lambda: request.getfixturevalue("kms_cluster")
            boto3.client("kms", "us-east-1").list_keys()

        def test_before(later):
            pass

        def test_later(later):
            later()
            boto3.client("kms", "us-east-1").list_keys()

        def test_fresh(later, kms_fresh):
            pass

        @pytest.fixture(scope="class")
        def copy(request):
            request.getfixturevalue("kms_cluster")
            with unittest.mock.patch.dict(os.environ):
                yield

        class TestCopy:
            def test_copy(self, copy):
                assert "AWS_ENDPOINT_URL_STS" in os.environ

        def test_other():
            assert "AWS_ENDPOINT_URL_STS" not in os.environ
        """,
        test_overrides="""
        import boto3, pytest

        @pytest.fixture(scope="module")
        def keys():
            boto3.client("kms", "us-east-1").list_keys()

        @pytest.fixture(scope="module")
        def kms_cluster(kms_cluster):
            return [kms_cluster]

        @pytest.fixture(scope="module")
        def app(config):
            return config

        @pytest.fixture(scope="module")
        def config(app):
            return app

        def test_wrapper(keys, kms_cluster):
            boto3.client("kms", "us-east-1").list_keys()

        def test_cycle(config):
            pass
        """,
    )
    results = failures(pytester)
    assert aws == [] and list(results.values()) == [None] * 11, results


def test_the_faults_of_a_wider_fixture_last_exactly_as_long_as_it_does(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, botocore.config, pytest

        def serves(region):
            config = botocore.config.Config(retries={"total_max_attempts": 1})
            try:
                return bool(boto3.client("kms", region, config=config).list_keys())
            except Exception:
                return False

        def inject(chaos, kind, region):
            chaos.allow_unused(region)
            chaos.kill(region) if kind == "kill" else chaos.fail_calls(region=region, error="NotFoundException")

        @pytest.fixture(scope="class", params=["kill", "fail"])
        def kind(request):
            return request.param

        @pytest.fixture(scope="class")
        def outage(kms_cluster, kind):
            assert serves("us-east-1")
            inject(kms_cluster.chaos, kind, "us-east-1")

        class TestOutage:
            @pytest.mark.parametrize("own", ["kill", "fail", None])
            def test_outage(self, request, kms_chaos, kind, own):
                request.getfixturevalue("outage")
                assert not serves("us-east-1") and serves("eu-west-1")
                if own:
                    inject(kms_chaos, own, "eu-west-1")
                    assert not serves("eu-west-1")

        @pytest.fixture(scope="module")
        def broken(kms_cluster):
            inject(kms_cluster.chaos, "fail", "us-east-1")
            raise RuntimeError

        def test_broken(broken):
            pass

        def test_after(kms_cluster):
            assert serves("us-east-1") and serves("eu-west-1")
        """
    )
    results = failures(pytester, "--meridian-regions=us-east-1,eu-west-1")
    assert "RuntimeError" in results.pop("test_broken")
    assert aws == [] and list(results.values()) == [None] * 7, results


def test_the_faults_of_a_wider_block_outlast_its_first_test(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, pytest, unittest
        from pytest_meridian import mock_kms

        def check(chaos):
            with pytest.raises(Exception, match="NotFound"):
                boto3.client("kms", "us-east-1").list_keys()
            boto3.client("kms", "us-east-1").list_aliases()
            chaos.fail_calls("ListAliases", error="NotFoundException", may_miss=True)

        @pytest.fixture(scope="class")
        def outage():
            with mock_kms() as kms:
                kms.chaos.fail_calls("ListKeys", error="NotFoundException")
                yield

        class TestFixture:
            @pytest.mark.parametrize("turn", range(2))
            def test_fixture(self, outage, kms_chaos, turn):
                check(kms_chaos)

        @mock_kms
        class Case(unittest.TestCase):
            @classmethod
            def setUpClass(cls):
                cls.chaos = mock_kms.start().chaos
                cls.addClassCleanup(mock_kms.stop)
                cls.chaos.fail_calls("ListKeys", error="NotFoundException")

            def test_first(self):
                check(self.chaos)

            test_second = test_first
        """
    )
    results = failures(pytester)
    assert aws == [] and list(results.values()) == [None] * 4, results


def test_a_failover_from_the_tests_own_default_passes(pytester, aws):
    pytester.makepyfile(
        """
        import boto3, pytest

        def test_failover(kms_chaos, monkeypatch):
            monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-west-1")
            kms_chaos.fail_calls(region="eu-west-1", error="NotFoundException")
            with pytest.raises(Exception, match="NotFound"):
                boto3.client("kms").list_keys()
            boto3.client("kms", "us-east-1").list_keys()
        """
    )
    assert failures(pytester, "--meridian-regions=us-east-1,eu-west-1") == {"test_failover": None}


def test_a_fault_in_the_region_of_a_variable_or_a_profile_has_tested_nothing(pytester, aws, monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_DEFAULT_REGION", "EU-WEST-1")
    with (tmp_path / "config").open("a") as config:
        config.write("[profile india]\nregion = ap-south-1\n")
    pytester.makepyfile(
        """
        import boto3, os

        def test_variable(kms_chaos):
            kms_chaos.kill("eu-west-1")
            boto3.client("kms", os.environ["AWS_DEFAULT_REGION"].lower()).list_keys()

        def test_profile(kms_chaos):
            kms_chaos.kill("ap-south-1")
            boto3.client("kms", boto3.Session(profile_name="india").region_name.lower()).list_keys()
        """
    )
    results = failures(pytester, "--meridian-regions=us-east-1,eu-west-1,ap-south-1")
    assert aws == [] and ["allow_unused" in (failure or "") for failure in results.values()] == [True] * 2, results


def test_unittest_covers_the_fixtures_of_a_decorated_method_and_a_started_mock(pytester, aws):
    script = pytester.makepyfile(
        """
        import boto3, unittest
        from pytest_meridian import mock_kms

        KMS = boto3.client("kms", "us-east-1")

        class Decorated(unittest.TestCase):
            def setUp(self):
                KMS.create_key()
                self.addCleanup(KMS.list_keys)

            def tearDown(self):
                KMS.list_keys()

            @mock_kms
            def test(self):
                assert len(KMS.list_keys()["Keys"]) == 1

        class Started(Decorated):
            def setUp(self):
                mock = mock_kms()
                self.kms = mock.start()
                self.addCleanup(mock.stop)
                super().setUp()

            def test(self):
                assert len(KMS.list_keys()["Keys"]) == 1

            def test_missed(self):
                self.kms.chaos.fail_calls("Decrypt", silence=True)

        unittest.main()
        """
    )
    lines = ["FAIL: test_missed*", "*no request matched*", "Ran 3 tests*", "FAILED (failures=1)"]
    result = pytester.runpython(script)
    assert aws == []
    result.stderr.fnmatch_lines(lines)
