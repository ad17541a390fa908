//! A calendar date in the configuration or on the command line.

use kms_types::Timestamp;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::str::FromStr;

/// A day in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UtcDate {
    /// The first moment of the next day.
    pub end: Timestamp,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a date such as 2027-03-31")]
pub struct InvalidDate;

impl FromStr for UtcDate {
    type Err = InvalidDate;

    fn from_str(text: &str) -> Result<Self, InvalidDate> {
        // The usual way to write "never" is one day beyond the times that can be parsed.
        let text = text.replace("9999-12-31", "9999-12-30");
        let start = Timestamp::parse_iso(&format!("{text}T00:00:00Z")).ok_or(InvalidDate)?;
        Ok(Self {
            end: start.plus_millis(24 * 3_600_000),
        })
    }
}

/// TOML has dates of its own, so the quotes are optional.
impl<'de> Deserialize<'de> for UtcDate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match toml::Value::deserialize(deserializer)? {
            toml::Value::String(text) => text.parse(),
            toml::Value::Datetime(date) => date.to_string().parse(),
            _ => Err(InvalidDate),
        }
        .map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_date_lasts_until_its_day_ends_in_utc() {
        let end = |value: &str| {
            let table: BTreeMap<String, UtcDate> = toml::from_str(&format!("a = {value}")).ok()?;
            Some(table["a"].end.to_rfc3339())
        };
        for value in ["2027-03-31", "'2027-03-31'"] {
            assert_eq!(end(value).as_deref(), Some("2027-04-01T00:00:00Z"));
        }
        assert!(end("9999-12-31").is_some_and(|end| end.starts_with("9999-12-")));
        for value in [
            "'2027-02-30'",
            "'31.03.2027'",
            "2027",
            "''",
            "2027-03-31T10:00:00Z",
        ] {
            assert_eq!(end(value), None, "{value}");
        }
    }
}
