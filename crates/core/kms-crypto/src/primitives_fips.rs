//! What `primitives.rs` has, from AWS-LC's FIPS module. Which uses are in its approved mode is said
//! in `modules.rs`.

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hkdf, hmac,
};
use zeroize::Zeroizing;

/// Encrypts `buffer` in place and returns the tag [SP800-38D §7.1].
pub(crate) fn gcm_seal(
    key: &[u8; 32],
    nonce: &[u8; 12],
    aad: &[u8],
    buffer: &mut [u8],
) -> Option<[u8; 16]> {
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let tag = cipher(key)?.seal_in_place_separate_tag(nonce, Aad::from(aad), buffer);
    tag.ok()?.as_ref().try_into().ok()
}

/// Decrypts `buffer` in place; none when the tag does not match [SP800-38D §7.2].
pub(crate) fn gcm_open(
    key: &[u8; 32],
    nonce: &[u8; 12],
    aad: &[u8],
    buffer: &mut [u8],
    tag: &[u8; 16],
) -> Option<()> {
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let ciphertext = buffer.to_vec();
    cipher(key)?
        .open_separate_gather(nonce, Aad::from(aad), &ciphertext, tag, buffer)
        .ok()
}

fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key)
        .ok()
        .map(LessSafeKey::new)
}

/// HMAC-SHA-256 of the parts, one after the other [RFC2104].
pub(crate) fn hmac_sha256(key: &[u8], parts: &[&[u8]]) -> Zeroizing<[u8; 32]> {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| mac.update(part));
    let mut bytes = Zeroizing::new([0; 32]);
    bytes.copy_from_slice(mac.sign().as_ref());
    bytes
}

/// Fills `okm` by HKDF-SHA-256; none for more than 8,160 bytes [RFC5869 §2].
pub(crate) fn hkdf_sha256(salt: &[u8], ikm: &[u8], info: &[&[u8]], okm: &mut [u8]) -> Option<()> {
    expand(
        &hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(ikm),
        info,
        okm,
    )
}

/// Fills `okm` by HKDF-SHA-512; none for more than 16,320 bytes [RFC5869 §2].
pub(crate) fn hkdf_sha512(salt: &[u8], ikm: &[u8], info: &[&[u8]], okm: &mut [u8]) -> Option<()> {
    expand(
        &hkdf::Salt::new(hkdf::HKDF_SHA512, salt).extract(ikm),
        info,
        okm,
    )
}

fn expand(key: &hkdf::Prk, info: &[&[u8]], okm: &mut [u8]) -> Option<()> {
    key.expand(info, Length(okm.len())).ok()?.fill(okm).ok()
}

struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}
