//! Reports the tests of AWS's published SigV4 suite as ignored, unless `MERIDIAN_SIGV4_SUITE` has
//! the suite's absolute path. Only tests read the result.

use std::env;

const VARIABLE: &str = "MERIDIAN_SIGV4_SUITE";

fn main() {
    let suite = env::var_os(VARIABLE).unwrap_or_default();
    println!("cargo::rustc-check-cfg=cfg(sigv4_suite)");
    println!("cargo::rustc-env=SIGV4_SUITE={}", suite.display());
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    // The path is not checked here, so that a wrong one fails the tests instead of skipping them.
    if !suite.is_empty() {
        println!("cargo::rustc-cfg=sigv4_suite");
    }
}
