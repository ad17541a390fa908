use serde::Deserialize;
use std::{fmt, str::FromStr, sync::Arc};

use crate::{ParseError, text_identifier};

/// A Region name, for example `eu-west-1`: `^([a-z]+-){2,3}\d+$`, 1 to 32 characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Region(Arc<str>);

text_identifier!(Region, |region| region.as_str());

impl Region {
    /// The length of the longest name.
    pub(crate) const MOST_BYTES: usize = 32;

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Region {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = || {
            ParseError::new(
                "region name",
                "words of a-z joined by `-`, then a number",
                text,
            )
        };
        let mut words = text.as_bytes().split(|byte| *byte == b'-');
        let number = words.next_back().ok_or_else(error)?;
        let number_ok = !number.is_empty() && number.iter().all(u8::is_ascii_digit);
        let words_ok = (2..=3).contains(&words.clone().count())
            && words.all(|word| !word.is_empty() && word.iter().all(u8::is_ascii_lowercase));
        if number_ok && words_ok && text.len() <= Self::MOST_BYTES {
            Ok(Self(text.into()))
        } else {
            Err(error())
        }
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
