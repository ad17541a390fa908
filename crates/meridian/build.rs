//! Finds the commit that is being built. Only this crate reads it, so that a new commit recompiles
//! no other.

use std::{env, path::Path, process::Command};

/// Names the commit of a source tree without git history. Empty means unknown.
const VARIABLE: &str = "MERIDIAN_COMMIT";
const SHOWN_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let profile = env::var_os("PROFILE").unwrap_or_default();
    println!("cargo::rustc-env=BUILD_PROFILE={}", profile.display());
    let commit = env::var_os(VARIABLE).map(|value| value.to_string_lossy().into_owned());
    let commit = commit
        .or_else(checked_out_commit)
        .unwrap_or_default()
        .to_ascii_lowercase();
    // Other characters could break the pairs of a backup's version string.
    if !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return println!("cargo::error={VARIABLE} must be a commit's hex digits, or empty");
    }
    let shown = commit.get(..SHOWN_DIGITS).unwrap_or(&commit);
    println!("cargo::rustc-env=BUILD_COMMIT={shown}");
}

fn checked_out_commit() -> Option<String> {
    // Sources that were unpacked inside another repository must not take its commit.
    if git(&["--show-prefix"])? != "crates/meridian/" {
        return None;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["--git-path", name])?;
        // Watching a missing path would make cargo compile this crate on every run.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["--verify", "HEAD"])
}

fn git(query: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(query).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
