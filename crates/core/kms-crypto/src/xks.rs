//! What Meridian seals as the external key store of another KMS [XKS] (ADR 0052).
//!
//! ```text
//!  ciphertextMetadata = version (1) ‖ start of the material id (4) ‖ salt (15)
//!  key = HKDF-SHA-512(ciphertextMetadata ‖ IV, material, label ‖ key id ‖ material id)
//!  AAD = length (2) ‖ the caller's AAD ‖ length (1) ‖ ciphertextMetadata
//! ```
//!
//! The protocol leaves 20 bytes to a proxy. Salt and IV together are 216 random bits, so that each
//! message has a key of its own (E1). The label is another than that of Encrypt: neither opens what
//! the other has sealed.

use kms_types::{Entropy, KeyId, MaterialId};
use zeroize::Zeroizing;

use crate::{
    CryptoError, KeyMaterial,
    aead::{self, NONCE_BYTES, TAG_BYTES},
    ciphertext::check_spec,
    primitives::hkdf_sha512,
    sha256,
    transcript::key_id_bytes,
};

const LABEL: &[u8] = b"meridian/v1/xks-message";
const VERSION: u8 = 1;

/// What a proxy answers to Encrypt, and is given again for Decrypt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct XksCiphertext {
    /// `ciphertextMetadata`: up to 20 bytes.
    pub metadata: Vec<u8>,
    /// `initializationVector`: 12 or 16 bytes.
    pub iv: Vec<u8>,
    /// As long as the plaintext.
    pub ciphertext: Vec<u8>,
    /// `authenticationTag`: 16 bytes.
    pub tag: Vec<u8>,
}

impl XksCiphertext {
    /// `ciphertextDataIntegrityValue`, by which a client sees that nothing was damaged on its way.
    pub fn integrity_value(&self, aad: &[u8]) -> [u8; 32] {
        sha256(&[aad, &self.metadata, &self.iv, &self.ciphertext, &self.tag])
    }

    /// True for a material that may have sealed it. Ids of several may begin alike.
    pub fn may_be_of(&self, material: &MaterialId) -> bool {
        self.metadata.starts_with(&metadata_prefix(material))
    }
}

/// One material of one key.
#[derive(Debug)]
pub struct XksKey {
    /// The key.
    pub key_id: KeyId,
    /// The material's id.
    pub material_id: MaterialId,
    /// Of a SYMMETRIC_DEFAULT key.
    pub material: KeyMaterial,
}

impl XksKey {
    /// Seals `plaintext`; `aad` has less than 64 KiB.
    pub fn seal(
        &self,
        aad: &[u8],
        plaintext: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Result<XksCiphertext, CryptoError> {
        check_spec(&self.material)?;
        let metadata = [
            &metadata_prefix(&self.material_id)[..],
            &entropy.array::<15>(),
        ]
        .concat();
        let iv = entropy.array();
        self.message_key(&metadata, &iv)
            .and_then(|key| seal_with(&key, &iv, metadata, aad, plaintext))
            .ok_or(CryptoError::Primitive {
                primitive: "AES-256-GCM seal",
            })
    }

    /// Opens what [`Self::seal`] made with the same `aad`; none whatever is wrong (E3).
    pub fn open(&self, aad: &[u8], sealed: &XksCiphertext) -> Option<Zeroizing<Vec<u8>>> {
        let iv = sealed.iv.as_slice().try_into().ok()?;
        let tag: &[u8; TAG_BYTES] = sealed.tag.as_slice().try_into().ok()?;
        let key = self.message_key(&sealed.metadata, iv)?;
        let aad = gcm_aad(aad, &sealed.metadata)?;
        let mut plaintext = Zeroizing::new(sealed.ciphertext.clone());
        aead::open_in_place(&key, iv, &aad, &mut plaintext, tag).ok()?;
        Some(plaintext)
    }

    fn message_key(&self, metadata: &[u8], iv: &[u8; NONCE_BYTES]) -> Option<Zeroizing<[u8; 32]>> {
        let info = [LABEL, &key_id_bytes(&self.key_id), self.material_id.bytes()];
        let salt = [metadata, iv].concat();
        let mut key = Zeroizing::new([0; 32]);
        hkdf_sha512(&salt, self.material.expose(), &info, key.as_mut_slice())?;
        Some(key)
    }
}

fn metadata_prefix(material: &MaterialId) -> [u8; 5] {
    let [a, b, c, d, ..] = *material.bytes();
    [VERSION, a, b, c, d]
}

fn seal_with(
    key: &[u8; 32],
    iv: &[u8; NONCE_BYTES],
    metadata: Vec<u8>,
    aad: &[u8],
    plaintext: &[u8],
) -> Option<XksCiphertext> {
    let mut body = Zeroizing::new(plaintext.to_vec());
    let tag = aead::seal_in_place(key, iv, &gcm_aad(aad, &metadata)?, &mut body).ok()?;
    Some(XksCiphertext {
        metadata,
        iv: iv.to_vec(),
        ciphertext: body.to_vec(),
        tag: tag.to_vec(),
    })
}

fn gcm_aad(aad: &[u8], metadata: &[u8]) -> Option<Vec<u8>> {
    let aad_length = u16::try_from(aad.len()).ok()?.to_be_bytes();
    let metadata_length = [u8::try_from(metadata.len()).ok()?];
    Some([&aad_length, aad, &metadata_length, metadata].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed with another implementation. The derivation is in tests/e2e/test_xks_proxy.py.
    #[test]
    fn the_layouts_are_those_of_the_specification() {
        let key = std::array::from_fn(|n| n as u8);
        let iv = std::array::from_fn(|n| 0x40 + n as u8);
        let sealed = seal_with(&key, &iv, vec![1], b"ctx=1", b"meridian").unwrap();
        assert_eq!(hex::encode(&sealed.ciphertext), "8fdcdc4a4255e66d");
        assert_eq!(hex::encode(&sealed.tag), "8c2cf4bb11b94d3b8ec59435071d7761");
        assert_eq!(
            hex::encode(sealed.integrity_value(b"ctx=1")),
            "7c9661df0a9c1a8393151f75ce86a2a2f16cd6705f5f540421a08e7be95c5ee7"
        );
    }
}
