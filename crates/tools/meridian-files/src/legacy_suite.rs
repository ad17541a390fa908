//! The algorithm suites of format version 1, which have no key commitment [ESDK:message-format].

use hkdf::Hkdf;
use sha2::{Sha256, Sha384};
use zeroize::Zeroizing;

use crate::{MessageError, suite::Curve};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LegacySuite {
    pub(crate) id: [u8; 2],
    pub(crate) key_bytes: usize,
    pub(crate) curve: Option<Curve>,
    derivation: Derivation,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Derivation {
    Identity,
    HkdfSha256,
    HkdfSha384,
}

impl LegacySuite {
    pub(crate) fn of(id: [u8; 2]) -> Result<Self, MessageError> {
        let (key_bytes, derivation, curve) = match u16::from_be_bytes(id) {
            0x0014 => (16, Derivation::Identity, None),
            0x0046 => (24, Derivation::Identity, None),
            0x0078 => (32, Derivation::Identity, None),
            0x0114 => (16, Derivation::HkdfSha256, None),
            0x0146 => (24, Derivation::HkdfSha256, None),
            0x0178 => (32, Derivation::HkdfSha256, None),
            0x0214 => (16, Derivation::HkdfSha256, Some(Curve::P256)),
            0x0346 => (24, Derivation::HkdfSha384, Some(Curve::P384)),
            0x0378 => (32, Derivation::HkdfSha384, Some(Curve::P384)),
            _ => return Err(MessageError::Unknown("an unknown algorithm suite")),
        };
        Ok(Self {
            id,
            key_bytes,
            curve,
            derivation,
        })
    }

    /// Derives the AES key of one message.
    pub(crate) fn derive(
        self,
        data_key: &[u8],
        message_id: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, MessageError> {
        let mut key = Zeroizing::new(data_key.to_vec());
        let info = [self.id.as_slice(), message_id];
        let derived = match self.derivation {
            Derivation::Identity => Ok(()),
            Derivation::HkdfSha256 => {
                Hkdf::<Sha256>::new(None, data_key).expand_multi_info(&info, &mut key)
            }
            Derivation::HkdfSha384 => {
                Hkdf::<Sha384>::new(None, data_key).expand_multi_info(&info, &mut key)
            }
        };
        derived.map(|()| key).map_err(|_| MessageError::OtherKey)
    }
}
