//! Looks for AWS's published SigV4 test suite, so that its tests are reported as ignored when it is
//! absent. Only tests read the result.
//!
//! The suite is expected in `../shared/vectors/sigv4`, seen from the workspace, or in the directory
//! whose absolute path is in `MERIDIAN_SIGV4_SUITE`.

use std::{env, path::PathBuf};

const VARIABLE: &str = "MERIDIAN_SIGV4_SUITE";
/// Build scripts and tests both run in the directory of the crate.
const DEFAULT: &str = "../../../shared/vectors/sigv4";

fn main() {
    let suite = PathBuf::from(env::var_os(VARIABLE).unwrap_or_else(|| DEFAULT.into()));
    println!("cargo::rustc-check-cfg=cfg(sigv4_suite)");
    println!("cargo::rustc-env=SIGV4_SUITE={}", suite.display());
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    // Watching a missing path would make cargo compile this crate and its dependents on every run.
    if suite.is_dir() {
        println!("cargo::rustc-cfg=sigv4_suite");
        println!("cargo::rerun-if-changed={}", suite.display());
    }
}
