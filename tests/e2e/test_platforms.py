"""What can be checked of macOS and Arm Linux on x86-64 Linux. Zig compiles the C libraries for both."""

import os
import pathlib
import shlex
import subprocess
import sys

import pytest

from harness import conda, debian, settings
from harness.machines import Machines

pytestmark = pytest.mark.full

APPLE, ARM = "aarch64-apple-darwin", "aarch64-unknown-linux-gnu"
# The newest version for which conda-forge has both standard libraries.
RUST = "1.94.0"
# Enables what is stable in the pinned version, but not yet in that one.
WRAPPER = r"""#!/bin/bash
if [[ $* == */smallvec-2* ]]; then
  # That compiler refuses the crate's impls for a Box with an allocator, which we do not use.
  copy=$(mktemp -d "$CARGO_TARGET_DIR/smallvec-2.XXXX")
  cp -rT "$CARGO_MANIFEST_DIR" "$copy"
  sed -i '/^implementation.*for Box<.Item., BoxHeap>/s/^/#[cfg(false)] /' "$copy/src/comparisons.rs"
  sed -i '/^impl.*INLINE, Heap>>$/{N;/for Box/s/^/#[cfg(false)] /}' "$copy/src/conversions.rs"
  sed -i '/fn into_boxed_slice/s/^/#[cfg(false)] /' "$copy/src/lib.rs"
  set -- "${@/#"$CARGO_MANIFEST_DIR"/$copy}"
fi
case "$*" in *" crates/"* | */smallvec-2* | */parking_lot* | */lock_api-* | */sysinfo-*)
  features='if_let_guard,allocator_api,cfg_select,cold_path,never_type,assert_matches,atomic_try_update,ptr_as_ref_unchecked'
  RUSTC_BOOTSTRAP=1 exec "$@" "-Zcrate-attr=feature($features)" ;;
esac
exec "$@"
"""
BUILDS = settings.ROOT / "target" / "cross"
ARM_LIBRARIES = pathlib.Path("/usr/aarch64-linux-gnu")


@pytest.fixture(scope="module")
def cargo():
    rustc = conda.program("rustc", f"rust={RUST}", *(f"rust-std-{target}={RUST}" for target in (APPLE, ARM)))
    tools = BUILDS / "tools" / "bin"
    if not (tools / "cargo-zigbuild").exists():
        subprocess.run([sys.executable, "-m", "venv", tools.parent], check=True)
        subprocess.run([tools / "pip", "install", "-q", "cargo-zigbuild==0.24.1", "ziglang==0.15.2"], check=True)
    wrapper = BUILDS / "rustc"
    wrapper.write_text(WRAPPER)
    wrapper.chmod(0o755)
    environment = os.environ | {
        "PATH": f"{tools}:{rustc.parent}:{os.environ['PATH']}",
        "CARGO_TARGET_DIR": str(BUILDS),
        "CARGO_PROFILE_RELEASE_OPT_LEVEL": "0",
        "RUSTC_WRAPPER": str(wrapper),
    }

    def run(verb, target, *packages):
        command = [tools / "cargo-zigbuild", verb, "--locked", "--release", "--ignore-rust-version", "--target", target]
        command += [f"--package={package}" for package in packages]
        # mimalloc's C code needs a header that only Apple's SDK has, so its build script is left out there.
        command += ["--config", f'target.{APPLE}.mimalloc.rustc-link-lib=["mimalloc"]']
        return subprocess.run(command, cwd=settings.ROOT, env=environment, check=False).returncode

    return run


def test_the_program_and_the_rust_harness_type_check_for_macos(cargo):
    assert cargo("check", APPLE, "meridian", "meridian-testkit") == 0


def test_an_arm_node_and_a_native_one_read_each_others_data(cargo, binary, tmp_path):
    qemu = debian.program("qemu-aarch64", "qemu-user")
    debian.program(f"{ARM_LIBRARIES}/lib/ld-linux-aarch64.so.1", "libc6-arm64-cross")
    assert cargo("zigbuild", ARM, "meridian") == 0
    emulated = tmp_path / "meridian"
    words = [qemu, "-L", str(ARM_LIBRARIES), str(BUILDS / ARM / "release" / "meridian")]
    emulated.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    emulated.chmod(0o755)
    machines = Machines(tmp_path / "deployment", "--region", "us-east-1=127.0.202.1")
    (node,) = machines.hosts
    ciphertexts = []
    try:
        for program in (settings.BINARY, emulated, settings.BINARY):
            machines.start(node, program)
            machines.wait_ready(timeout_s=300)
            kms = machines.kms(node)
            key = kms.create_key()["KeyMetadata"]["KeyId"]
            ciphertexts.append(kms.encrypt(KeyId=key, Plaintext=b"portable")["CiphertextBlob"])
            for ciphertext in ciphertexts:
                assert kms.decrypt(CiphertextBlob=ciphertext)["Plaintext"] == b"portable"
            assert machines.stop(node) == 0
    finally:
        machines.end()
