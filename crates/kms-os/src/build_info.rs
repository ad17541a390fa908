//! The commit from which the running program was built.
//!
//! It is set at startup rather than compiled in, because every crate above this one would
//! otherwise be recompiled for each commit.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit, once. An empty one means that the build does not know it.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit, if the build knows it.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().filter(|commit| !commit.is_empty())
}
