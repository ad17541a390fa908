use serde::Deserialize;
use std::{fmt, str::FromStr};

use crate::{AccountId, AliasName, KeyId, ParseError, Region, as_text, text_identifier};

/// `arn:aws:kms:<region>:<account>:key/<id>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct KeyArn {
    /// The Region of this member of the key.
    pub region: Region,
    /// The key's owner.
    pub account: AccountId,
    /// The key.
    pub key: KeyId,
}

/// `arn:aws:kms:<region>:<account>:alias/<name>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct AliasArn {
    /// The Region in which the alias resolves.
    pub region: Region,
    /// The alias's owner.
    pub account: AccountId,
    /// The alias.
    pub alias: AliasName,
}

text_identifier!(KeyArn, |arn| arn.text(&mut [0; MOST_KEY_ARN_BYTES]));
text_identifier!(AliasArn);

/// The six fields of a KMS ARN, split but not yet parsed: region, account, resource.
pub(crate) fn split_kms_arn(text: &str) -> Option<(&str, &str, &str)> {
    // Six fields and no more: the names of aliases may have colons.
    let mut fields = text.splitn(6, ':');
    let head = (fields.next()?, fields.next()?, fields.next()?);
    let region = fields.next()?;
    let account = fields.next()?;
    let resource = fields.next()?;
    (head.0 == "arn" && head.1.starts_with("aws") && head.2 == "kms")
        .then_some((region, account, resource))
}

impl FromStr for KeyArn {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error =
            || ParseError::new("key ARN", "`arn:aws:kms:<region>:<account>:key/<id>`", text);
        let (region, account, resource) = split_kms_arn(text).ok_or_else(error)?;
        let key = resource.strip_prefix("key/").ok_or_else(error)?.parse()?;
        Ok(Self {
            region: region.parse()?,
            account: account.parse()?,
            key,
        })
    }
}

impl FromStr for AliasArn {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let error = || {
            ParseError::new(
                "alias ARN",
                "`arn:aws:kms:<region>:<account>:alias/<name>`",
                text,
            )
        };
        let (region, account, resource) = split_kms_arn(text).ok_or_else(error)?;
        Ok(Self {
            region: region.parse()?,
            account: account.parse()?,
            alias: resource.parse()?,
        })
    }
}

/// With the longest name of a Region.
const MOST_KEY_ARN_BYTES: usize = "arn:aws:kms:::key/".len() + Region::MOST_BYTES + 12 + 36;

impl KeyArn {
    /// In one piece: each call writes several ARNs, and a string would grow four times for each.
    fn text<'a>(&self, room: &'a mut [u8; MOST_KEY_ARN_BYTES]) -> &'a str {
        let parts: [&[u8]; 6] = [
            b"arn:aws:kms:",
            self.region.as_str().as_bytes(),
            b":",
            &self.account.ascii(),
            b":key/",
            &self.key.ascii(),
        ];
        let mut used = 0;
        for part in parts {
            if let Some(place) = room.get_mut(used..used + part.len()) {
                place.copy_from_slice(part);
                used += part.len();
            }
        }
        as_text(room.split_at(used).0)
    }
}

impl fmt::Display for KeyArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text(&mut [0; MOST_KEY_ARN_BYTES]))
    }
}

impl fmt::Display for AliasArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            region,
            account,
            alias,
        } = self;
        write!(f, "arn:aws:kms:{region}:{account}:{alias}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_key_arn_is_written_whole() {
        let region = format!("a-{}-1", "b".repeat(28));
        assert!(format!("{region}1").parse::<Region>().is_err());
        let text = format!(
            "arn:aws:kms:{region}:111122223333:key/mrk-{}",
            "0f".repeat(16)
        );
        assert_eq!(text.parse::<KeyArn>().unwrap().to_string(), text);
    }
}
