//! The names that CreateAlias, UpdateAlias and DeleteAlias accept (section 8.1).

use kms_types::AliasName;

use crate::{AliasRule, Error};

/// A name for a new alias. AWS's model allows colons, and AWS does not.
pub(crate) fn parse_new(text: &str) -> Result<AliasName, Error> {
    match text.contains(':') && text.starts_with("alias/") {
        true => Err(Error::InvalidAliasName {
            name: text.into(),
            rule: AliasRule::Characters,
        }),
        false => parse(text),
    }
}

pub(crate) fn parse(text: &str) -> Result<AliasName, Error> {
    let invalid = |rule| Error::InvalidAliasName {
        name: text.into(),
        rule,
    };
    // Asked first: AWS has a sentence of its own for a missing prefix (section 1.5).
    if !text.starts_with("alias/") {
        return Err(invalid(AliasRule::Prefix));
    }
    let name: AliasName = text.parse().map_err(|_| invalid(AliasRule::Characters))?;
    if name.is_reserved() {
        Err(invalid(AliasRule::Reserved))
    } else {
        Ok(name)
    }
}
