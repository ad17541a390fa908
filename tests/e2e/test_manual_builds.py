"""Runs the manual's commands that compile, verify and measure Meridian.

As written, they take hours. These tests check the commands rather than their speed, so they
shorten the long runs and turn off most optimization.
"""

import os
import pathlib
import shlex

from harness import debian, settings
from manual.shell import runs

# Kept between runs, so that cargo compiles only what has changed.
CLONE = settings.ROOT / "target" / "manual-clone"
VERIFICATION = "docs/internals/verification.md"


def use_package_managers(shell):
    # The user's home has the toolchain and the package managers' settings.
    prefixes = ("CARGO_HOME", "CARGO_HTTP_", "RUSTUP_HOME", "PIP_", "CONDA_", "MAMBA_", "SSL_CERT_")
    inherited = {name: value for name, value in os.environ.items() if name.startswith(prefixes)}
    shell.export(HOME=pathlib.Path.home(), **inherited)
    shell.timeout_s = 3600


def enter_clone(shell):
    """Changes to a checkout of the last commit."""
    use_package_managers(shell)
    clone, origin = shlex.quote(str(CLONE)), shlex.quote(str(settings.ROOT))
    shell.run(f"git init {clone} && cd {clone} && git fetch {origin} HEAD")
    shell.run("git checkout --force FETCH_HEAD && git clean --force -d")


def compile_quickly(shell, opt_level=0):
    shell.export(CARGO_INCREMENTAL=0, CARGO_PROFILE_DEV_DEBUG="false", CARGO_PROFILE_RELEASE_LTO="off")
    shell.export(CARGO_PROFILE_DEV_OPT_LEVEL=opt_level, CARGO_PROFILE_RELEASE_OPT_LEVEL=opt_level)


@runs("README.md#:cargo install", blocks=1, private_network=False)
def test_the_readme_installs_the_program(shell):
    enter_clone(shell)
    compile_quickly(shell)
    shell.export(CARGO_INSTALL_ROOT=shell.root)
    shell.paste_rest()
    assert shell.run(f"{shell.root}/bin/meridian --version") == shell.run("meridian --version")


@runs(
    "docs/start/install.md#Build from source",
    "docs/test/applications.md#:cargo build",
    "docs/operate/fips.md",
    blocks=3,
    private_network=False,
)
def test_only_the_fips_build_uses_the_fips_module(shell):
    debian.program("cmake", "cmake")
    debian.program("go", "golang-go")
    enter_clone(shell)
    compile_quickly(shell)
    shell.run(f"mkdir -p {shell.root}/usr/local/bin && PATH={shell.root}/usr/local/bin:$PATH")
    assert "AWS-LC FIPS" in shell.paste_through("version --crypto")
    assert "AWS-LC FIPS" not in shell.run("meridian version --crypto")


@runs(f"{VERIFICATION}#Model checking", blocks=1, private_network=False)
def test_the_model_fails_only_with_a_seeded_bug(shell):
    enter_clone(shell)
    compile_quickly(shell, opt_level=1)
    # With a short time limit, a busy machine would not reach every goal.
    shell.replace("--seconds 300", "--states 4000000")
    assert "BROKEN" in shell.paste_through("--bug ", code=1)


@runs(
    f"{VERIFICATION}#Deterministic simulation",
    f"{VERIFICATION}#Seeded bugs of the simulation",
    blocks=2,
    private_network=False,
)
def test_the_simulation_fails_only_with_a_seeded_bug(shell):
    enter_clone(shell)
    compile_quickly(shell)
    shell.replace("--seeds 1000", "--seeds 1")
    shell.replace("--seeds 100", "--seeds 1")
    assert "A4" in shell.paste_through("--bug ", code=1)


@runs(f"{VERIFICATION}#Fuzzing of parsers", blocks=1, private_network=False)
def test_every_fuzz_target_runs(shell):
    enter_clone(shell)
    compile_quickly(shell)
    shell.replace("tests/fuzz/run 60", "tests/fuzz/run 1")
    fuzzed = {line.split(":")[0] for line in shell.paste_through("tests/fuzz/run").splitlines()}
    assert fuzzed == {path.stem for path in (CLONE / "tests" / "fuzz" / "fuzz_targets").iterdir()}
    shell.run("git diff --exit-code tests/fuzz/Cargo.lock")
    shell.paste_rest()


@runs("docs/reference/performance.md", blocks=2, private_network=False)
def test_the_measurements_can_be_repeated(shell):
    for name, package in (("wrk", "wrk"), ("h2load", "nghttp2-client"), ("etcd", "etcd-server")):
        debian.program(name, package)
    for name in ("zstd", "time", "jq"):
        debian.program(name, name)
    use_package_managers(shell)
    for name in (".venv", "tests"):
        (shell.cwd / name).symlink_to(settings.ROOT / name)
    shell.run('mkdir -p target/release && ln -s "$(command -v meridian)" target/release/')
    shell.replace("tests/speed/run", "tests/speed/run --short")
    shell.replace("--turns 3", "--turns 1")
    shell.replace("--seconds 0.2", "--seconds 0.02")
    shell.replace("--repeat 25", "--repeat 2")
    assert "Meridian against Vault" in shell.paste_through("calls vault")
    shell.paste_rest()
