//! Loads the TOML, JSON and YAML files that users write.
//!
//! An error has a position and names the setting. It never quotes the line, which may hold a
//! secret (F1).

mod error;
mod limits;
mod policy;
pub mod yaml;

use kms_os::file::read_text_file;
use serde::de::DeserializeOwned;
use std::path::Path;

pub use error::{ContentError, LoadError};
pub use policy::policy_document;

/// Reads and parses a TOML file.
pub fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T, LoadError> {
    let text = read_text_file(path).map_err(|error| LoadError::Read(path.to_owned(), error))?;
    parse_toml(&text).map_err(|error| LoadError::Content(path.to_owned(), error))
}

/// Parses the text of a TOML file.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, ContentError> {
    limits::check_toml(text)?;
    toml::from_str(text).map_err(|mut error| {
        // Only the text of an error without its input has the path of keys.
        error.set_input(None);
        let shown = error.to_string();
        let path = shown
            .strip_prefix(error.message())
            .and_then(|it| it.strip_prefix("\nin `")?.strip_suffix("`\n"));
        let offset = error.span().map_or(0, |span| span.start);
        let reason = error.message();
        let advice = if reason.starts_with("string values must be quoted") {
            "; a switch is true or false, without quotes"
        } else if path.is_some() && unknown_field(reason).is_some_and(is_top_level::<T>) {
            "; if you mean the top-level setting, put it above the first [table]"
        } else {
            ""
        };
        ContentError::new(text, offset, path, &format!("{reason}{advice}"))
    })
}

fn unknown_field(reason: &str) -> Option<&str> {
    reason.strip_prefix("unknown field `")?.split('`').next()
}

/// serde lists a type's fields only in the error for an unknown one.
fn is_top_level<T: DeserializeOwned>(name: &str) -> bool {
    toml::from_str::<T>("'' = 0").is_err_and(|error| error.message().contains(&format!("`{name}`")))
}

/// Parses the text of a JSON file.
pub fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, ContentError> {
    limits::check_json(text)?;
    serde_json::from_str(text).map_err(|error| {
        let lines = text
            .split_inclusive('\n')
            .take(error.line().saturating_sub(1));
        let offset = lines.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
        let shown = error.to_string();
        let reason = shown
            .rsplit_once(" at line ")
            .map_or(shown.as_str(), |(reason, _)| reason);
        ContentError::new(text, offset, None, &format!("invalid JSON: {reason}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn an_error_names_the_position_and_the_setting_but_not_the_value() {
        for (text, start) in [
            (
                "[a]\n'ä' = 'hunter2, expected'",
                "line 2, column 7, in `a.ä`: invalid type: string, expected u8",
            ),
            (
                "[a]\n\nb = 300",
                "line 3, column 5, in `a.b`: invalid value",
            ),
            ("[a]\nb = hunter2", "line 2, column 5: "),
            ("[a]\nb = 1\nb = 'hunter2'", "line 3, column 1: duplicate"),
        ] {
            let error = parse_toml::<BTreeMap<String, BTreeMap<String, u8>>>(text)
                .unwrap_err()
                .to_string();
            assert!(
                error.starts_with(start) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn common_mistakes_get_advice() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            rotate: bool,
            table: Table,
        }
        #[derive(Debug, PartialEq, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Table {}

        let reason = |text| parse_toml::<File>(text).unwrap_err().reason;
        assert!(reason("rotate = off").contains("true or false"));
        assert!(reason("[table]\nrotate = true").contains("above the first [table]"));
        assert!(!reason("[table]\nother = true").contains("top-level"));
    }

    #[test]
    fn only_the_structure_counts_against_the_limits() {
        let braces = "{".repeat(100_001);
        parse_toml::<toml::Table>(&format!("a = '{braces}' # {braces}")).unwrap();
        parse_json::<String>(&format!("\"\\\"{braces}\"")).unwrap();
        for error in [parse_toml::<()>(&braces), parse_json(&braces)] {
            assert!(
                error
                    .unwrap_err()
                    .reason
                    .contains("more than 100000 tables")
            );
        }
    }
}
