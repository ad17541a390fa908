use kms_os::table::escape_text;
use std::{io, path::PathBuf};

const MAX_SETTING_CHARS: usize = 200;
/// Enough for the list of every setting that a table allows.
const MAX_REASON_CHARS: usize = 2_000;

/// A file that cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// It is missing, too large or not text.
    #[error("cannot read `{path}`: {1}", path = .0.display())]
    Read(PathBuf, io::Error),
    /// Its text is invalid.
    #[error("`{path}`: {1}", path = .0.display())]
    Content(PathBuf, ContentError),
}

/// A mistake in the text of a file.
#[derive(Debug, thiserror::Error)]
#[error(
    "line {line}, column {column}{}: {reason}",
    setting.as_ref().map(|name| format!(", in `{name}`")).unwrap_or_default()
)]
pub struct ContentError {
    /// Counted from 1.
    pub line: usize,
    /// In characters, counted from 1.
    pub column: usize,
    /// The path of the setting or table, unless the text could not be parsed that far.
    pub setting: Option<String>,
    /// The mistake, safe to print.
    pub reason: String,
}

impl ContentError {
    /// Describes a mistake at a byte offset in `text`.
    pub fn new(text: &str, offset: usize, setting: Option<&str>, reason: &str) -> Self {
        let before = text
            .get(..text.floor_char_boundary(offset))
            .unwrap_or_default();
        let reason = without_value(reason).unwrap_or_else(|| reason.to_owned());
        Self {
            line: before.matches('\n').count() + 1,
            column: before.chars().rev().take_while(|c| *c != '\n').count() + 1,
            setting: setting.map(|name| escape_text(&format!("{name:.MAX_SETTING_CHARS$}"))),
            reason: escape_text(&format!("{:.MAX_REASON_CHARS$}", reason.trim_end())),
        }
    }
}

/// serde quotes a value of the wrong type, such as a secret of digits that lacks its quotes.
fn without_value(reason: &str) -> Option<String> {
    let (found, expected) = reason.rsplit_once(", expected ")?;
    let kind = found.split(['`', '"']).next()?.trim_end();
    kind.contains("invalid type: ")
        .then(|| format!("{kind}, expected {expected}"))
}
