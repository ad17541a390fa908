//! The blob of a key in a custom key store (ADR 0051): a header of ours in front of what the store
//! has sealed.
//!
//! ```text
//!  0      1       2           19
//!  ├ ver ─┼ suite ┼ key id ───┼ what the store has sealed
//!
//!  AAD = SHA-256(label, header, binding, canonical encryption context), each behind its length
//!
//!  suite 2, a token:  seals the plaintext                 (`kms-pkcs11/src/module/keys.rs`)
//!  suite 3, a proxy:  seals a whole blob of suite 1       (`kms-xks/src/client.rs`)
//! ```
//!
//! The store gets a hash, because it need not know the context, and many take little AAD.

use kms_types::{CustomKeyStoreType, EncryptionContext, KeyId};

use super::header::VERSION;
use crate::{
    sha256,
    transcript::{Transcript, key_id_bytes, parse_key_id},
};

const LABEL: &str = "meridian/v1/custom-key-store";
const TOKEN_SUITE: u8 = 2;
const PROXY_SUITE: u8 = 3;

/// What a blob is bound to; to open it, the same must be given as to seal it (E2).
#[derive(Debug, Clone, Copy)]
pub struct StoreBinding<'a> {
    /// What kind of store has the key.
    pub kind: CustomKeyStoreType,
    /// The key.
    pub key_id: KeyId,
    /// Its ARN.
    pub binding: &'a str,
    /// The caller's encryption context.
    pub context: &'a EncryptionContext,
}

impl StoreBinding<'_> {
    /// What the store authenticates beside the plaintext.
    pub fn aad(&self) -> [u8; 32] {
        let transcript = Transcript::new(LABEL)
            .field(&self.header())
            .field(self.binding.as_bytes())
            .field(&self.context.canonical_bytes());
        sha256(&[&transcript.into_bytes()])
    }

    /// The blob around what the store has sealed.
    pub fn blob(&self, sealed: &[u8]) -> Vec<u8> {
        [&self.header(), sealed].concat()
    }

    /// What the store has sealed; none for a blob of another key or suite.
    pub fn sealed<'b>(&self, blob: &'b [u8]) -> Option<&'b [u8]> {
        blob.strip_prefix(self.header().as_slice())
    }

    fn header(&self) -> Vec<u8> {
        let suite = match self.kind {
            CustomKeyStoreType::AwsCloudHsm => TOKEN_SUITE,
            CustomKeyStoreType::ExternalKeyStore => PROXY_SUITE,
        };
        [&[VERSION, suite][..], &key_id_bytes(&self.key_id)].concat()
    }
}

pub(super) fn key_id(blob: &[u8]) -> Option<KeyId> {
    let [VERSION, TOKEN_SUITE | PROXY_SUITE, kind, rest @ ..] = blob else {
        return None;
    };
    parse_key_id(*kind, *rest.first_chunk()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::KeyIdKind;

    #[test]
    fn header_and_aad_stay_as_they_are() {
        let bound = StoreBinding {
            kind: CustomKeyStoreType::AwsCloudHsm,
            key_id: KeyId::from_parts(KeyIdKind::SingleRegion, [7; 16]),
            binding: "arn",
            context: &EncryptionContext::new([("a".into(), "b".into())].into()),
        };
        let blob = bound.blob(b"sealed");
        assert_eq!(key_id(&blob), Some(bound.key_id));
        assert_eq!(bound.sealed(&blob), Some(&b"sealed"[..]));
        let kind = CustomKeyStoreType::ExternalKeyStore;
        assert_eq!(StoreBinding { kind, ..bound }.sealed(&blob), None);
        assert_eq!(blob, [&[1, 2, 1][..], &[7; 16], b"sealed"].concat());
        // Computed with another implementation.
        assert_eq!(
            hex::encode(bound.aad()),
            "6a4e53614572ac0b3da81714812db677438d1ca0833a0e71d4b5137ff081266d"
        );
    }
}
