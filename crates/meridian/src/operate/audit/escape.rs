//! Makes text from audit records safe to print. Callers choose much of it, such as encryption
//! contexts and key ids, and must not be able to move the cursor or to forge a line.

use kms_audit::escape_json;
use serde::Serialize;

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
