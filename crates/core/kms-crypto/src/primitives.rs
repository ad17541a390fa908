//! AES-256-GCM, HMAC and HKDF for our own formats, from RustCrypto. With the feature
//! `fips` `primitives_fips.rs` takes the place of this file; the bytes are the same.

use aes_gcm::{Aes256Gcm, Key, Nonce, aead::AeadInOut};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Sha256, Sha512};
use zeroize::Zeroizing;

/// Encrypts `buffer` in place and returns the tag [SP800-38D §7.1].
pub(crate) fn gcm_seal(
    key: &[u8; 32],
    nonce: &[u8; 12],
    aad: &[u8],
    buffer: &mut [u8],
) -> Option<[u8; 16]> {
    let tag = cipher(key).encrypt_inout_detached(&Nonce::from(*nonce), aad, buffer.into());
    tag.ok().map(Into::into)
}

/// Decrypts `buffer` in place; none when the tag does not match [SP800-38D §7.2].
pub(crate) fn gcm_open(
    key: &[u8; 32],
    nonce: &[u8; 12],
    aad: &[u8],
    buffer: &mut [u8],
    tag: &[u8; 16],
) -> Option<()> {
    cipher(key)
        .decrypt_inout_detached(&Nonce::from(*nonce), aad, buffer.into(), &(*tag).into())
        .ok()
}

fn cipher(key: &[u8; 32]) -> Aes256Gcm {
    Aes256Gcm::new(<&Key<Aes256Gcm>>::from(key))
}

/// HMAC-SHA-256 of the parts, one after the other [RFC2104].
#[expect(clippy::expect_used, reason = "HMAC takes keys of every length")]
pub(crate) fn hmac_sha256(key: &[u8], parts: &[&[u8]]) -> Zeroizing<[u8; 32]> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of every length");
    parts.iter().for_each(|part| mac.update(part));
    Zeroizing::new(mac.finalize().into_bytes().into())
}

/// Fills `okm` by HKDF-SHA-256; none for more than 8,160 bytes [RFC5869 §2].
pub(crate) fn hkdf_sha256(salt: &[u8], ikm: &[u8], info: &[&[u8]], okm: &mut [u8]) -> Option<()> {
    let key = Hkdf::<Sha256>::new(Some(salt), ikm);
    key.expand_multi_info(info, okm).ok()
}

/// Fills `okm` by HKDF-SHA-512; none for more than 16,320 bytes [RFC5869 §2].
pub(crate) fn hkdf_sha512(salt: &[u8], ikm: &[u8], info: &[&[u8]], okm: &mut [u8]) -> Option<()> {
    let key = Hkdf::<Sha512>::new(Some(salt), ikm);
    key.expand_multi_info(info, okm).ok()
}
