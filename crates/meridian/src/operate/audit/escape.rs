//! Makes text from audit records safe to print. Callers choose much of it, such as encryption
//! contexts and key ids, and must not be able to move the cursor or to forge a line.

use kms_os::table::is_unsafe;
use serde::Serialize;
use std::fmt::Write;

/// Returns the same JSON value, with escapes for the control characters that JSON allows as they
/// are.
pub(super) fn escape_json(json: &str) -> String {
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

/// Prints `value` with `--json`, and calls `in_words` otherwise.
pub(in crate::operate) fn answer(as_json: bool, value: &impl Serialize, in_words: impl FnOnce()) {
    match as_json {
        true => {
            // Answers hold only texts, numbers, lists, and maps with text keys.
            let json = serde_json::to_string_pretty(value).unwrap_or_default();
            kms_os::say!("{}", escape_json(&json));
        }
        false => in_words(),
    }
}
