"""Processes that outlast a test, or do not take its `os.environ`. test_one_cluster.py runs these tests in order."""

import importlib
import multiprocessing
import multiprocessing.forkserver
import os
import shlex
import sys
from typing import Any

import joblib
import pytest
from pytest_meridian import FreshKms

CREATE = "import boto3; boto3.client('kms', 'us-east-1').create_key()"
ACCOUNT = "import boto3; assert boto3.client('sts', 'us-east-1').get_caller_identity()['Account'] == {!r}"
SHELL = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
HAS_SHELL = f"""
import boto3, os
assert {{name: value for name, value in os.environ.items() if name.startswith("AWS_")}} == {SHELL}
assert boto3.client("kms").meta.endpoint_url == {SHELL["AWS_ENDPOINT_URL_KMS"]!r}
assert boto3.DEFAULT_SESSION.get_credentials().secret_key == "real"
"""
PRELOADED = """
import boto3, os
KMS = boto3.client("kms", "us-east-1")
REPEATS_SHELL = boto3.client("kms", "us-east-1", endpoint_url=os.environ["AWS_ENDPOINT_URL_KMS"])
OTHER = boto3.client("kms", "us-east-1", endpoint_url=os.environ["STAND_IN"])
"""


def in_process(code: str, method: str = "forkserver") -> None:
    context: Any = multiprocessing.get_context(method)
    process = context.Process(target=exec, args=(code, {}))
    process.start()
    process.join()
    assert process.exitcode == 0


def in_joblib(code: str) -> None:
    joblib.Parallel(2)([joblib.delayed(exec)(code, {})])


def in_loky(code: str) -> None:
    # It is first imported during a test.
    importlib.import_module("loky").get_reusable_executor(1, timeout=300).submit(exec, code, {}).result()


def clear_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_") and name != "AWS_EC2_METADATA_DISABLED"]:
        monkeypatch.delenv(name)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "testing")


def test_workers_start_without_meridian() -> None:
    in_process("")
    in_joblib(HAS_SHELL)


@pytest.mark.parametrize("run", [in_process, in_joblib])
def test_workers_from_before_the_test(kms_client: Any, run: Any) -> None:
    before = len(kms_client().list_keys()["Keys"])
    run(CREATE)
    assert len(kms_client().list_keys()["Keys"]) == before + 1


def test_workers_start_with_the_shared_cluster(kms_env: Any) -> None:
    server: Any = multiprocessing.forkserver._forkserver
    server._stop()
    in_process("")
    in_loky(ACCOUNT.format("000000000000"))


@pytest.mark.parametrize("run", [in_process, in_joblib, in_loky])
def test_workers_of_another_cluster(kms_fresh: FreshKms, run: Any) -> None:
    run(CREATE)
    assert len(kms_fresh.client().list_keys()["Keys"]) == 1


def test_each_task_keeps_what_the_test_chose(kms_env: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "111111111111")
    for _ in range(2):
        in_loky(ACCOUNT.format("111111111111"))


def test_a_client_that_a_worker_has_kept(kms_fresh: FreshKms) -> None:
    in_loky("import boto3; boto3.kept = boto3.client('kms')")


def test_follows_the_next_test(kms_env: Any) -> None:
    in_loky("import boto3; assert boto3.kept.create_key()['KeyMetadata']['AWSAccountId'] == '000000000000'")


@pytest.mark.parametrize("run", [in_process, in_joblib, in_loky])
def test_workers_forget_the_cluster(run: Any) -> None:
    run(HAS_SHELL)


def test_without_meridian_a_worker_keeps_its_own_variables() -> None:
    in_loky("import os; os.environ['AWS_ENDPOINT_URL_KMS'] = 'own'")
    in_loky("import os; assert os.environ['AWS_ENDPOINT_URL_KMS'] == 'own'")


def test_spawn_with_cleared_variables(kms_fresh: FreshKms, monkeypatch: pytest.MonkeyPatch) -> None:
    clear_variables(monkeypatch)
    in_process(CREATE, "spawn")
    assert len(kms_fresh.client().list_keys()["Keys"]) == 1


def test_system_with_cleared_variables(kms_fresh: FreshKms, monkeypatch: pytest.MonkeyPatch) -> None:
    clear_variables(monkeypatch)
    monkeypatch.setenv("AWS_SESSION_TOKEN", "testing")
    assert os.system(shlex.join([sys.executable, "-c", CREATE])) == 0
    assert os.waitstatus_to_exitcode(os.system(b'test -z "$AWS_SESSION_TOKEN" && exit 3')) == 3
    assert len(kms_fresh.client().list_keys()["Keys"]) == 1


def test_a_fork_server_preloads_a_client(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "preloaded.py").write_text(PRELOADED)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    server: Any = multiprocessing.forkserver._forkserver
    server._stop()
    multiprocessing.set_forkserver_preload(["preloaded"])
    in_process("import sys; sys.modules['preloaded']")


def test_a_process_inherits_that_client(kms_fresh: FreshKms) -> None:
    in_process("import preloaded; preloaded.KMS.create_key()")
    in_process("import preloaded, threading; threading.Timer(0.1, preloaded.KMS.create_key).start()")
    assert len(kms_fresh.client().list_keys()["Keys"]) == 2


def test_a_preloaded_client_keeps_its_own_endpoint(kms_fresh: FreshKms) -> None:
    in_process("import preloaded; preloaded.REPEATS_SHELL.create_key(); preloaded.OTHER.list_aliases()")
    assert [call["operation"] for call in kms_fresh.calls()] == ["CreateKey"]


def test_the_import_of_a_target(kms_fresh: FreshKms, tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    source = "import sys\nif early := sys.modules.get('preloaded'): early.KMS.create_key()\ndef run(): pass"
    (tmp_path / "target.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    process = multiprocessing.get_context("forkserver").Process(target=importlib.import_module("target").run)
    process.start()
    process.join()
    assert process.exitcode == 0 and len(kms_fresh.client().list_keys()["Keys"]) == 1
