"""What `deploy/package` makes is installed and used, without a compiler and without a container engine."""

import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time
import zipfile

import pytest
from harness import debian, settings
from harness.sandbox import Service

PACKAGE = settings.ROOT / "deploy" / "package"
EXAMPLE = """
def test_a_ciphertext_outlives_its_region(kms_cluster, kms_client, kms_chaos):
    key = kms_cluster.multi_region_key("us-east-1", "eu-west-1")
    sealed = kms_client("us-east-1").encrypt(KeyId=key, Plaintext=b"hello")["CiphertextBlob"]
    kms_chaos.kill("us-east-1")
    assert kms_client("eu-west-1").decrypt(CiphertextBlob=sealed)["Plaintext"] == b"hello"
"""


def run(*command, **options) -> str:
    result = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, **options)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def made(binary, tmp_path_factory) -> pathlib.Path:
    folder = tmp_path_factory.mktemp("dist")
    run(PACKAGE, "--binary", settings.BINARY, "--level", 1, "--output", folder)
    return folder


def one(folder: pathlib.Path, pattern: str) -> pathlib.Path:
    (found,) = folder.glob(pattern)
    return found


@pytest.mark.slow
def test_the_wheel_brings_the_program_and_a_green_test(made, tmp_path):
    python = tmp_path / "venv" / "bin" / "python"
    run(sys.executable, "-m", "venv", tmp_path / "venv")
    started = time.monotonic()
    run(python, "-m", "pip", "install", "--no-deps", "--no-index", one(made, "*.whl"))
    # boto3 and pytest themselves, as they are installed here.
    site = next(path for path in sys.path if path.endswith("site-packages"))
    (tmp_path / "test_region_loss.py").write_text(EXAMPLE)
    environment = {"PATH": os.defpath, "HOME": str(tmp_path), "PYTHONPATH": site}
    printed = run(python, "-m", "pytest", "-p", "no:cacheprovider", "-q", tmp_path, cwd=tmp_path, env=environment)
    assert "1 passed" in printed
    assert (tmp_path / "venv/share/man/man1/meridian.1").is_file()
    print(f"green after {time.monotonic() - started:.1f} s")
    assert run(tmp_path / "venv" / "bin" / "meridian", "version").startswith("meridian ")


@pytest.mark.full
def test_the_wheel_runs_the_readmes_drill_outside_the_checkout(made, tmp_path):
    run(sys.executable, "-m", "venv", tmp_path / "venv")
    run(tmp_path / "venv/bin/pip", "install", one(made, "*.whl"))
    shutil.copytree(settings.ROOT / "examples/failover", tmp_path / "examples/failover")
    [block] = re.findall(r"```sh\n(cd examples/failover.*?)```", (settings.ROOT / "README.md").read_text(), re.DOTALL)
    environment = {"PATH": f"{tmp_path}/venv/bin:/usr/bin:/bin:/sbin", "HOME": str(tmp_path)}
    for service, verdict in (("weak", "FAILED"), ("corrected", "PASSED")):
        script = "ip link set lo up\n" + block.replace("weak.py", f"{service}.py")
        isolated = ["unshare", "--net", "sh", "-ec", script]
        done = subprocess.run(isolated, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=600)
        assert f"{verdict}  aws-outage" in done.stdout, done.stdout + done.stderr[-3000:]
        assert done.returncode == int(service == "weak")
        assert ("refuted: earlier-data" in done.stdout) == (service == "weak")


def test_the_debian_package_is_one(made, tmp_path):
    debian.program("dpkg-deb", "dpkg")
    package = one(made, "*.deb")
    assert run("dpkg-deb", "--field", package, "Package").strip() == "meridian"
    run("dpkg-deb", "--extract", package, tmp_path)
    assert run(tmp_path / "usr/bin/meridian", "version").startswith("meridian ")
    assert ".TH " in run("zcat", tmp_path / "usr/share/man/man1/meridian-local-up.1.gz")
    assert (tmp_path / "usr/share/doc/meridian/THIRD-PARTY-LICENSES").is_file()
    assert (tmp_path / "usr/share/doc/meridian/docs/operate/recovery.md").is_file()
    unit = (tmp_path / "usr/lib/systemd/system/meridian.service").read_text()
    assert "ExecStart=/usr/bin/meridian server" in unit
    service = Service(tmp_path, "127.0.144.1")
    service.use_unit(tmp_path / "usr/lib/systemd/system/meridian.service", tmp_path / "usr/bin/meridian")
    service.assert_keeps_keys_across_a_restart()


def test_the_tarball_has_man_pages_and_the_manual(made):
    listed = run("tar", "tf", one(made, "*-linux.tar.gz"))
    assert "/man/man1/meridian.1\n" in listed and "/docs/operate/recovery.md\n" in listed
    assert all(f"/examples/weaknesses/{name}\n" in listed for name in ("app.py", "keys.toml", "notes.txt"))


def test_the_licenses_of_all_dependencies_are_shipped(made):
    text = run("tar", "xOf", one(made, "*-linux.tar.gz"), "--wildcards", "*/THIRD-PARTY-LICENSES")
    own = {path.parent.name for path in settings.ROOT.glob("crates/**/Cargo.toml")}
    for crate in json.loads(one(made, "*.cdx.json").read_text())["components"]:
        assert crate["name"] in own or f"\n{crate['name']} {crate['version']}: " in text
    assert ": aws-lc/LICENSE" in text and "Permission is hereby granted" in text
    with zipfile.ZipFile(one(made, "*.whl")) as wheel:
        assert [wheel.read(name).decode() for name in wheel.namelist() if "THIRD-PARTY" in name] == [text]


def test_the_image_has_all_that_the_program_needs(made, tmp_path):
    image, root = tmp_path / "image", tmp_path / "root"
    image.mkdir()
    root.mkdir()
    run("tar", "xf", one(made, "*-image.tar"), "-C", image)
    for blob in (image / "blobs" / "sha256").iterdir():
        assert hashlib.sha256(blob.read_bytes()).hexdigest() == blob.name
    index = json.loads((image / "index.json").read_text())
    load = lambda entry: image / "blobs" / entry["digest"].replace(":", "/")  # noqa: E731
    manifest = json.loads(load(index["manifests"][0]).read_text())
    run("tar", "xf", load(manifest["layers"][0]), "--no-same-owner", "-C", root)
    assert (root / "usr/share/doc/meridian/THIRD-PARTY-LICENSES").is_file()
    notice = "usr/share/doc/libc6/copyright"
    assert (root / notice).exists() == os.path.exists(f"/{notice}")
    # With its own loader and libraries, as in a container.
    loader = next(path for path in root.rglob("ld-linux*") if path.is_file())
    libraries = os.pathsep.join({str(path.parent) for path in root.rglob("lib*.so*")})
    printed = run(loader, "--library-path", libraries, root / "usr/bin/meridian", "version", env={})
    assert printed.startswith("meridian ")

    config = json.loads(load(manifest["config"]).read_text())["config"]
    (volume,) = config["Volumes"]
    dockerfile = (settings.ROOT / "deploy/container/Dockerfile").read_text().splitlines()
    assert {f"CMD {json.dumps(config['Cmd'])}", f"USER {config['User']}", f"VOLUME {volume}"} <= set(dockerfile)
    service = Service(tmp_path, "127.0.144.2")
    service.sandbox.user, service.command = config["User"], config["Entrypoint"] + config["Cmd"]
    service.volume(volume)
    service.assert_keeps_keys_across_a_restart()


def test_the_sums_are_right_and_the_bill_names_what_is_in_it(made):
    run("sha256sum", "--check", "SHA256SUMS", cwd=made)
    bill = json.loads(one(made, "*.cdx.json").read_text())
    names = {component["name"] for component in bill["components"]}
    assert {"openraft", "sled", "aes-gcm", "kms-node"} <= names and "proptest" not in names


@pytest.mark.slow
def test_the_same_bytes_twice(made, tmp_path):
    run(PACKAGE, "--binary", settings.BINARY, "--level", 1, "--output", tmp_path)
    assert (tmp_path / "SHA256SUMS").read_text() == (made / "SHA256SUMS").read_text()


@pytest.mark.parametrize(
    "words, advice",
    [(["--optimize", "--llvm-profdata", "true"], "add llvm-tools"), (["--profile", "absent"], "--optimize writes one")],
)
def test_what_an_optimized_build_lacks_is_said_before_anything_is_built(words, advice, tmp_path):
    result = subprocess.run([PACKAGE, *words, "--output", tmp_path], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 2 and advice in result.stderr and "building" not in result.stderr
