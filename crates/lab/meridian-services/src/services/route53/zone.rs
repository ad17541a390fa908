//! The key-signing keys of a hosted zone, their rules, and their DNS records. Pure.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, Result},
    xml::Element,
};

const MAX_KEYS: usize = 2;
/// A zone key and a secure entry point [RFC4034 §2.1.1].
const FLAGS: u16 = 257;
const PROTOCOL: u8 = 3;
/// ECDSAP256SHA256 [RFC6605 §7].
const ALGORITHM: u8 = 13;
/// SHA-256 [RFC4509 §5].
const DIGEST_TYPE: u8 = 2;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Zone {
    pub(super) is_signing: bool,
    pub(super) keys: Vec<SigningKey>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SigningKey {
    pub(super) name: String,
    pub(super) caller_reference: String,
    pub(super) key_arn: String,
    /// The coordinates of the point [RFC6605 §4].
    pub(super) public_key: Vec<u8>,
    pub(super) status: KeyStatus,
    pub(super) created: String,
    pub(super) modified: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum KeyStatus {
    Active,
    Inactive,
    /// With the reason. It stays until the key is activated again.
    ActionNeeded(String),
}

impl Zone {
    pub(super) fn check_addition(&self, name: &str, key_arn: &str) -> Result<()> {
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
        if !(3..=128).contains(&name.len()) || !name.chars().all(is_valid) {
            Err(Error::client(
                "InvalidKeySigningKeyName",
                "A name has 3 to 128 letters, digits, or any of `_.-`.",
            ))
        } else if self
            .keys
            .iter()
            .any(|it| it.name == name || it.key_arn == key_arn)
        {
            Err(Error::api(
                409,
                "KeySigningKeyAlreadyExists",
                "The zone has a key-signing key with this name or KMS key.",
            ))
        } else if self.keys.len() >= MAX_KEYS {
            Err(Error::client(
                "TooManyKeySigningKeys",
                "A zone can have two key-signing keys.",
            ))
        } else {
            Ok(())
        }
    }

    pub(super) fn key(&mut self, name: &str) -> Result<&mut SigningKey> {
        let found = self.keys.iter_mut().find(|it| it.name == name);
        found.ok_or_else(|| {
            Error::api(
                404,
                "NoSuchKeySigningKey",
                "The zone has no key-signing key with this name.",
            )
        })
    }

    pub(super) fn deactivate(&mut self, name: &str) -> Result<()> {
        let has_other = self
            .keys
            .iter()
            .any(|it| it.name != name && it.status == KeyStatus::Active);
        let is_needed = self.is_signing && !has_other;
        let key = self.key(name)?;
        if is_needed && key.status != KeyStatus::Inactive {
            return Err(Error::client(
                "KeySigningKeyInUse",
                "Activate another key-signing key, or disable DNSSEC first.",
            ));
        }
        key.status = KeyStatus::Inactive;
        Ok(())
    }

    pub(super) fn delete(&mut self, name: &str) -> Result<()> {
        if self.key(name)?.status != KeyStatus::Inactive {
            return Err(Error::client(
                "InvalidKeySigningKeyStatus",
                "Deactivate the key-signing key first.",
            ));
        }
        self.keys.retain(|it| it.name != name);
        Ok(())
    }

    pub(super) fn has_active_key(&self) -> bool {
        self.keys.iter().any(|it| it.status == KeyStatus::Active)
    }

    pub(super) fn set_signing(&mut self, is_signing: bool) -> Result<()> {
        if is_signing && !self.has_active_key() {
            return Err(Error::client(
                "KeySigningKeyWithActiveStatusNotFound",
                "The zone has no active key-signing key.",
            ));
        } else if !is_signing && self.keys.is_empty() {
            return Err(Error::client(
                "DNSSECNotFound",
                "The hosted zone does not have any DNSSEC resources.",
            ));
        }
        self.is_signing = is_signing;
        Ok(())
    }

    pub(super) fn status(&self) -> Element {
        let mut problems = self.keys.iter().filter_map(|it| it.status.problem());
        match (self.is_signing, problems.next()) {
            (false, _) => Element::new("Status", &[("ServeSignature", "NOT_SIGNING")]),
            (true, None) => Element::new("Status", &[("ServeSignature", "SIGNING")]),
            (true, Some(why)) => Element::new(
                "Status",
                &[("ServeSignature", "ACTION_NEEDED"), ("StatusMessage", why)],
            ),
        }
    }
}

impl KeyStatus {
    pub(super) fn problem(&self) -> Option<&str> {
        match self {
            Self::ActionNeeded(why) => Some(why),
            Self::Active | Self::Inactive => None,
        }
    }
}

impl SigningKey {
    /// Returns the data of its DNSKEY record [RFC4034 §2.1].
    pub(super) fn record_data(&self) -> Vec<u8> {
        [
            &FLAGS.to_be_bytes()[..],
            &[PROTOCOL, ALGORITHM],
            &self.public_key,
        ]
        .concat()
    }

    /// [RFC4034 Appendix B]
    fn tag(&self) -> u32 {
        let bytes = self
            .record_data()
            .into_iter()
            .zip([8, 0].into_iter().cycle());
        let sum: u32 = bytes.map(|(byte, shift)| u32::from(byte) << shift).sum();
        (sum + (sum >> 16)) & 0xffff
    }

    pub(super) fn describe(&self, element: &str, zone_name: &str) -> Element {
        let digest = hex::encode_upper(kms_crypto::sha256(&[
            &wire_name(zone_name),
            &self.record_data(),
        ]));
        let tag = self.tag();
        let public_key = STANDARD.encode(&self.public_key);
        let status = match self.status {
            KeyStatus::Active => "ACTIVE",
            KeyStatus::Inactive => "INACTIVE",
            KeyStatus::ActionNeeded(_) => "ACTION_NEEDED",
        };
        let mut described = Element::new(
            element,
            &[
                ("Name", &self.name),
                ("KmsArn", &self.key_arn),
                ("Flag", &FLAGS.to_string()),
                ("SigningAlgorithmMnemonic", "ECDSAP256SHA256"),
                ("SigningAlgorithmType", &ALGORITHM.to_string()),
                ("DigestAlgorithmMnemonic", "SHA-256"),
                ("DigestAlgorithmType", &DIGEST_TYPE.to_string()),
                ("KeyTag", &tag.to_string()),
                ("DigestValue", &digest),
                ("PublicKey", &public_key),
                (
                    "DSRecord",
                    &format!("{tag} {ALGORITHM} {DIGEST_TYPE} {digest}"),
                ),
                (
                    "DNSKEYRecord",
                    &format!("{FLAGS} {PROTOCOL} {ALGORITHM} {public_key}"),
                ),
                ("Status", status),
                ("CreatedDate", &self.created),
                ("LastModifiedDate", &self.modified),
            ],
        );
        self.status
            .problem()
            .inspect(|why| described.set("StatusMessage", why));
        described
    }
}

/// Returns a name's canonical form [RFC4034 §6.2]. Route 53 writes other characters as `\ooo`.
fn wire_name(name: &str) -> Vec<u8> {
    let mut wire = Vec::new();
    for label in name.split('.').filter(|it| !it.is_empty()) {
        let mut parts = label.split('\\');
        let mut bytes = Vec::from(parts.next().unwrap_or_default());
        for part in parts {
            let escaped = part
                .split_at_checked(3)
                .and_then(|(code, rest)| Some((u8::from_str_radix(code, 8).ok()?, rest)));
            let (byte, rest) = escaped.unwrap_or((b'\\', part));
            bytes.push(byte);
            bytes.extend(rest.bytes());
        }
        wire.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
        wire.extend(bytes.to_ascii_lowercase());
    }
    wire.push(0);
    wire
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> SigningKey {
        // The example of RFC 6605, section 6.1.
        let point = "GojIhhXUN/u4v54ZQqGSnyhWJwaubCvTmeexv7bR6edbkrSqQpF64cYbcB7wNcP+e+MAnLr+Wi9xMWyQLc8NAA==";
        SigningKey {
            name: name.into(),
            caller_reference: String::new(),
            key_arn: name.into(),
            public_key: STANDARD.decode(point).unwrap(),
            status: KeyStatus::Active,
            created: String::new(),
            modified: String::new(),
        }
    }

    #[test]
    fn the_ds_record_is_that_of_the_rfc_in_any_spelling_of_the_zone() {
        for name in ["example.net.", "Example.NET", "\\145xample.net."] {
            assert_eq!(
                key("a").describe("", name).text("DSRecord"),
                "55648 13 2 B4C8C1FE2E7477127B27115656AD6256F424625BF5C1E2770CE6D6E37DF61D17"
            );
        }
    }

    #[test]
    fn no_sequence_of_changes_leaves_a_signing_zone_without_an_active_key() {
        let mut signing = 0;
        for sequence in 0..11_u32.pow(5) {
            let mut zone = Zone::default();
            for step in (0..5).map(|it| sequence / 11_u32.pow(it) % 11) {
                let name = ["one", "two", "three"][step as usize % 3];
                let _ = match step / 3 {
                    0 => zone
                        .check_addition(name, name)
                        .map(|()| zone.keys.push(key(name))),
                    1 => zone.deactivate(name),
                    2 => zone.delete(name),
                    _ => zone.set_signing(step == 9),
                };
                assert!(
                    zone.keys.len() <= 2 && (!zone.is_signing || zone.has_active_key()),
                    "{sequence}"
                );
            }
            signing += usize::from(zone.is_signing);
        }
        assert!(signing > 1_000);
    }
}
