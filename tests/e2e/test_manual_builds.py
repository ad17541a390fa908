"""Runs the manual's commands that compile Meridian, in a clone of the last commit. These tests take hours."""

import os
import pathlib
import shlex

from harness import debian, settings
from manual.shell import runs


def enter_clone(shell):
    # The user's home has the toolchain and the package managers' settings.
    prefixes = ("CARGO_HOME", "CARGO_HTTP_", "RUSTUP_HOME", "PIP_", "CONDA_", "MAMBA_", "SSL_CERT_")
    inherited = {name: value for name, value in os.environ.items() if name.startswith(prefixes)}
    shell.export(HOME=pathlib.Path.home(), **inherited)
    shell.timeout_s = 3 * 3600
    shell.run(f"git clone {shlex.quote(str(settings.ROOT))} .")


@runs("README.md#Meridian:cargo install", blocks=1, private_network=False)
def test_the_readme_installs_the_program(shell):
    enter_clone(shell)
    shell.export(CARGO_INSTALL_ROOT=shell.root)
    shell.paste_rest()
    shell.run(f"{shell.root}/bin/meridian version")


@runs(
    "docs/start/install.md#Build from source",
    "docs/test/applications.md#Test an application",
    "docs/operate/fips.md",
    blocks=3,
    private_network=False,
)
def test_the_release_and_fips_builds_use_different_libraries(shell):
    debian.program("cmake", "cmake")
    debian.program("go", "golang-go")
    enter_clone(shell)
    shell.run(f"mkdir -p {shell.root}/usr/local/bin && PATH={shell.root}/usr/local/bin:$PATH")
    assert shell.paste_through("version --crypto") != shell.run("meridian version --crypto")


@runs("docs/internals/verification.md", blocks=4, private_network=False)
def test_the_checkers_fail_only_with_a_seeded_bug(shell):
    enter_clone(shell)
    shell.export(RUSTFLAGS="--cfg tokio_unstable")
    while any("--bug " in command for command in shell.pending):
        shell.paste_through("--bug ", code=1)
    shell.paste_rest()


@runs("docs/reference/performance.md", blocks=None, private_network=False)
def test_the_measurements_can_be_repeated(shell):
    for name, package in (("wrk", "wrk"), ("h2load", "nghttp2-client"), ("etcd", "etcd-server")):
        debian.program(name, package)
    enter_clone(shell)
    shell.run("tests/environment && cargo build --release -p meridian && PATH=$PWD/target/release:$PATH")
    assert "Encrypt" in shell.paste_rest()
