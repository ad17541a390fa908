use serde::Deserialize;
use std::{fmt, str::FromStr};

use crate::{ParseError, as_text, text_identifier};

/// A 12-digit account id, for example `000000000000`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct AccountId(u64);

text_identifier!(AccountId, |id| as_text(&id.ascii()));

impl AccountId {
    /// The deployment itself: owns the identity key, which no call reaches. No caller is of this
    /// account.
    pub const SYSTEM: Self = Self(999_999_999_999);

    /// The first account of a local cluster, as of LocalStack.
    pub const LOCAL: Self = Self(0);

    /// The ARN of the account's root, `arn:aws:iam::<id>:root`.
    pub fn root_arn(&self) -> String {
        ["arn:aws:iam::", as_text(&self.ascii()), ":root"].concat()
    }

    /// The text.
    pub(crate) fn ascii(&self) -> [u8; 12] {
        let mut digits = [b'0'; 12];
        let mut rest = self.0;
        for digit in digits.iter_mut().rev() {
            *digit += (rest % 10) as u8;
            rest /= 10;
        }
        digits
    }
}

impl FromStr for AccountId {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = || ParseError::new("account id", "12 decimal digits", text);
        if text.len() != 12 || !text.bytes().all(|b| b.is_ascii_digit()) {
            return Err(error());
        }
        text.parse().map(Self).map_err(|_| error())
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(as_text(&self.ascii()))
    }
}
