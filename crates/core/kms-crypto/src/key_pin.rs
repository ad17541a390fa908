//! The pin of a public key: how a members' list knows a node's certificate, whoever issued it and
//! however often it was renewed.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};

/// SHA-256 of a certificate's SubjectPublicKeyInfo in DER [RFC7469 §2.4]. A certificate that is
/// renewed for the same key keeps it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyPin([u8; 32]);

/// A text that is no pin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not the SHA-256 of a public key: expected 64 hex digits")]
pub struct NotAPin(String);

impl KeyPin {
    /// The pin of the key in this SubjectPublicKeyInfo.
    pub fn of(public_key_info: &[u8]) -> Self {
        Self(Sha256::digest(public_key_info).into())
    }

    /// The hash.
    pub const fn bytes(self) -> [u8; 32] {
        self.0
    }
}

impl FromStr for KeyPin {
    type Err = NotAPin;

    fn from_str(text: &str) -> Result<Self, NotAPin> {
        let mut pin = [0; 32];
        hex::decode_to_slice(text, &mut pin).map_err(|_| NotAPin(text.to_owned()))?;
        Ok(Self(pin))
    }
}

impl fmt::Display for KeyPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for KeyPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyPin({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_pin_is_read_back() {
        let pin = KeyPin::of(b"");
        let text = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(pin.to_string(), text);
        assert_eq!(text.parse(), Ok(pin));
        for wrong in ["", "e3b0", &text[..63], &text.replace('e', "x")] {
            assert_eq!(wrong.parse::<KeyPin>(), Err(NotAPin(wrong.to_owned())));
        }
    }
}
