"""SeaweedFS on loopback: a real S3 server, from conda-forge."""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from harness import settings
from harness.cluster import wait_until
from harness.daemons import free_port

KEY, SECRET = "AKIAWEED", "secret-of-weed"


def find() -> pathlib.Path:
    if "MERIDIAN_SEAWEEDFS" in os.environ:
        return pathlib.Path(os.environ["MERIDIAN_SEAWEEDFS"])
    home = settings.ROOT / "target" / "seaweedfs"
    if not (home / "bin" / "weed").exists():
        if not (settings.FULL and shutil.which("micromamba")):
            pytest.skip("no SeaweedFS: set MERIDIAN_SEAWEEDFS, or run --full with micromamba")
        subprocess.run(["micromamba", "create", "-y", "-q", "-p", home, "-c", "conda-forge", "seaweedfs"], check=True)
    return home / "bin" / "weed"


@contextlib.contextmanager
def serve(folder: pathlib.Path, configuration: dict | None = None) -> Iterator[tuple[Any, dict[str, str]]]:
    """Yields a boto3 client, and the variables that point other clients to the server."""
    program = find()
    folder.mkdir()
    identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity], **(configuration or {})}))
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = {name: free_port() for name in names}
    flags = [f"-{name}={port}" for name, port in ports.items()]
    flags += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-dir=."]
    flags += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100"]
    url = f"http://127.0.0.1:{ports['s3.port']}"
    keys = {"aws_access_key_id": KEY, "aws_secret_access_key": SECRET}
    s3 = boto3.client("s3", "us-east-1", endpoint_url=url, config=Config(retries={"total_max_attempts": 1}), **keys)

    def accepts_objects() -> dict | None:
        try:
            with contextlib.suppress(s3.exceptions.BucketAlreadyOwnedByYou, s3.exceptions.BucketAlreadyExists):
                s3.create_bucket(Bucket="probe")
            return s3.put_object(Bucket="probe", Key="probe", Body=b"probe")
        except (BotoCoreError, ClientError):
            return None

    with (folder / "log").open("w") as log:
        process = subprocess.Popen([program, "server", *flags], cwd=folder, stdout=log, stderr=log)
    try:
        wait_until(accepts_objects, f"SeaweedFS starts; see {folder / 'log'}", timeout_s=120, every_s=0.5)
        variables = {name.upper(): value for name, value in keys.items()}
        yield s3, variables | {"AWS_ENDPOINT_URL_S3": url, "AWS_EC2_METADATA_DISABLED": "true"}
    finally:
        process.kill()
        process.wait()
