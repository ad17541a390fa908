//! Unique ids, access key ids and secrets, from the caller's entropy [IAM:limits].

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_types::{Entropy, LOCAL_KEY_MARK};
use zeroize::Zeroizing;

use super::{IamError, call::IamContext};
use crate::Settings;

const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// The prefix of an id says what it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    User,
    Group,
    Role,
    Policy,
    InstanceProfile,
    AccessKey,
    SessionKey,
}

impl Kind {
    fn prefix_and_length(self) -> (&'static str, usize) {
        match self {
            Self::User => ("AIDA", 17),
            Self::Group => ("AGPA", 17),
            Self::Role => ("AROA", 17),
            Self::Policy => ("ANPA", 17),
            Self::InstanceProfile => ("AIPA", 17),
            Self::AccessKey => ("AKIA", 16),
            Self::SessionKey => ("ASIA", 16),
        }
    }
}

/// The id of a new user or role: in a twin the parameter `UniqueId`, if there is one.
pub(super) fn given_or_drawn(
    context: &IamContext<'_>,
    kind: Kind,
    entropy: &mut dyn Entropy,
) -> Result<String, IamError> {
    // Anywhere else this would hand what a deleted role was allowed to whoever may create one.
    let Some(id) = context.params().get("UniqueId").filter(|_| context.is_twin) else {
        return Ok(draw(kind, entropy));
    };
    let (prefix, _) = kind.prefix_and_length();
    let is_plain = id.len() <= 128 && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let known = context.view.identity();
    let is_free = known.role_by_id(id).is_none() && known.user_by_id(id).is_none();
    match id.starts_with(prefix) && is_plain && is_free {
        true => Ok(id.to_owned()),
        false => Err(IamError::InvalidInput(format!(
            "UniqueId must begin with {prefix}, contain only letters and digits, and not be in use."
        ))),
    }
}

/// A fresh id: five random bits per character.
pub(crate) fn draw(kind: Kind, entropy: &mut dyn Entropy) -> String {
    let (prefix, length) = kind.prefix_and_length();
    let bytes: [u8; 17] = entropy.array();
    let letter = |byte: &u8| {
        // 256 is a multiple of 32, so every character is equally likely.
        ALPHABET
            .get(usize::from(byte % 32))
            .map_or('A', |c| char::from(*c))
    };
    prefix
        .chars()
        .chain(bytes.iter().take(length).map(letter))
        .collect()
}

/// Draws the id of an access key, which in a local cluster has [`LOCAL_KEY_MARK`].
pub(crate) fn access_key(kind: Kind, settings: &Settings, entropy: &mut dyn Entropy) -> String {
    let mut id = draw(kind, entropy);
    if settings.is_local {
        let start = kind.prefix_and_length().0.len();
        id.replace_range(start..start + LOCAL_KEY_MARK.len(), LOCAL_KEY_MARK);
    }
    id
}

/// A fresh secret access key: 240 random bits as 40 characters.
pub(crate) fn secret(entropy: &mut dyn Entropy) -> Zeroizing<String> {
    let bytes: Zeroizing<[u8; 30]> = Zeroizing::new(entropy.array());
    Zeroizing::new(STANDARD.encode(bytes.as_slice()))
}
