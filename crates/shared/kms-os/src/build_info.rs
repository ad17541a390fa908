//! The commit from which the running program was built, and its profile.
//!
//! It is set at startup rather than compiled in, because every crate above this one would
//! otherwise be recompiled for each commit.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();
static PROFILE: OnceLock<&str> = OnceLock::new();

/// Records the commit, once. An empty one means that the build does not know it.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit, if the build knows it.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().filter(|commit| !commit.is_empty())
}

/// Records the profile that cargo names to build scripts, once: `debug` or `release`.
pub fn set_base_profile(profile: &'static str) {
    PROFILE.get_or_init(|| profile);
}

/// Returns `release`, or one of the much slower builds: `quick` or `debug`.
pub fn profile() -> &'static str {
    match PROFILE.get().copied() {
        _ if cfg!(debug_assertions) => "debug",
        // The quick profile inherits from the development profile.
        Some("debug") => "quick",
        _ => "release",
    }
}
