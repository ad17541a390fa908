//! Phrases that events and reports share.

use std::fmt::Display;

/// Returns a count with its noun, such as `1 key` or `2 keys`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Milliseconds as a person reads them.
pub(crate) fn time(ms: u64) -> String {
    if ms < 1_000 {
        format!("{ms} ms")
    } else {
        format!("{:.1} s", ms as f64 / 1_000.0)
    }
}
