//! Makes a record safe to print on a terminal. Callers choose much of its text.

use kms_os::table::is_unsafe;
use std::fmt::Write;

/// Returns the same JSON value, with escapes for the control characters that JSON allows as they
/// are.
pub fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        // Below DEL, valid JSON has control characters only as white space between tokens.
        match character >= '\u{7f}' && is_unsafe(character) {
            // Writing to a string does not fail.
            true => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
            false => escaped.push(character),
        }
    }
    escaped
}
