"""Runs the recipes in docs/integrate/storage.md."""

import json
import pathlib
import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import BotoCoreError

from harness import clients, debian, programs, seaweedfs, settings
from harness.cluster import Cluster
from harness.fixtures import serve
from harness.services import FAR, HOME

pytestmark = pytest.mark.full
PAGE = settings.ROOT / "docs" / "integrate" / "storage.md"
BASH = ["bash", "-euo", "pipefail", "-c"]
CANARY = b"plaintext canary"


@pytest.fixture
def regions(binary: Any, tmp_path: pathlib.Path) -> Iterator[Cluster]:
    yield from serve(Cluster(tmp_path / "data", regions=(HOME, FAR), nodes=1))


@pytest.fixture
def env(regions: Cluster, tmp_path: pathlib.Path) -> dict[str, str]:
    return programs.environment(tmp_path) | json.loads(regions.local("env", "--json").stdout)


@pytest.fixture
def agent(regions: Cluster, env: dict[str, str]) -> Iterator[str]:
    script = blocks("SeaweedFS", "sh")[0].replace("meridian agent", "exec meridian agent --listen 127.0.0.1:0")
    env = env | {"PATH": f"{settings.BINARY.parent}:{env['PATH']}", "MERIDIAN_DATA_DIR": str(regions.data_dir)}
    with subprocess.Popen([*BASH, script], stdout=subprocess.PIPE, text=True, env=env) as process:
        try:
            assert process.stdout
            yield process.stdout.readline().split("AWS_ENDPOINT_URL_KMS=")[1].strip()
        finally:
            process.terminate()


def blocks(section: str, language: str) -> list[str]:
    text = PAGE.read_text().split(f"\n## {section}")[1].split("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def test_seaweedfs_stores_ciphertext_and_survives_a_region(
    regions: Cluster, agent: str, tmp_path: pathlib.Path
) -> None:
    key = clients.multi_region_key(regions, HOME, FAR)
    configuration = json.loads(blocks("SeaweedFS", "json")[0].replace("http://127.0.0.1:8110", agent))
    where = {"Bucket": "reports", "Key": "report.csv"}
    with seaweedfs.serve(tmp_path / "weed", configuration) as (s3, variables):
        s3.create_bucket(Bucket="reports")
        (tmp_path / "report.csv").write_bytes(CANARY)
        script = blocks("SeaweedFS", "sh")[1].replace("http://127.0.0.1:8333", s3.meta.endpoint_url)
        env = programs.environment(tmp_path) | variables | {"KEY": key}
        subprocess.run([*BASH, script], env=env, cwd=tmp_path, check=True, timeout=120)
        s3.put_object(Bucket="probe", Key="control", Body=b"unencrypted control")
        stored = b"".join(path.read_bytes() for path in (tmp_path / "weed").rglob("*") if path.is_file())
        assert b"unencrypted control" in stored and CANARY not in stored
        regions.kill(HOME)
        assert s3.get_object(**where)["Body"].read() == CANARY
        clients.gateway(regions, FAR).disable_key(KeyId=key)
        # SeaweedFS sends the response's headers before it calls KMS.
        with pytest.raises(BotoCoreError):
            s3.get_object(**where)["Body"].read()


def test_a_luks_volume_is_copied_under_another_accounts_key(
    regions: Cluster, env: dict[str, str], tmp_path: pathlib.Path
) -> None:
    debian.program("qemu-img", "qemu-utils")
    data = CANARY * 65536
    (tmp_path / "disk.raw").write_bytes(data)
    subprocess.run([*BASH, "".join(blocks("LUKS", "sh"))], env=env, cwd=tmp_path, check=True, timeout=280)
    assert (tmp_path / "restored.raw").read_bytes() == data
    assert all(CANARY not in (tmp_path / f"{name}.luks").read_bytes() for name in ("vol-1", "vol-2"))
    original = {"CiphertextBlob": (tmp_path / "vol-1.key").read_bytes(), "EncryptionContext": {"volume": "vol-1"}}
    clients.refused(lambda: clients.gateway(regions, HOME).decrypt(**original), "DisabledException")
