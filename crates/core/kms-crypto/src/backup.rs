//! The key of one backup, drawn for it. It lies beside the backup, sealed to recipients whose
//! private halves lie on no node; under it lie the domain keys, and the content in chunks.
//!
//! ```text
//! RecoveryKey ──opens──► BackupKey ──wraps──► DomainKey
//!   (on no node)              └──derives──► ContentKey ──seals──► chunk 0, 1, .. last
//! ```
//!
//! Chunks are those of STREAM [HRRV]: the nonce is the chunk's number and whether it is the last,
//! so that one that is dropped, repeated, swapped or cut off with all that follow it does not open.
//! What a backup says of itself goes into the derivation of its content key.

use kms_types::Entropy;
use std::fmt;
use zeroize::Zeroizing;

use crate::{
    CryptoError, DomainKey, Envelope, RecoveryKey, RecoveryPublic, RootKey, WrappedDomainKey,
    aead::{self, NONCE_BYTES, TAG_BYTES},
    sha256,
    transcript::Transcript,
};

const SEAL_LABEL: &str = "meridian/v1/backup-key";
const CONTENT_LABEL: &str = "meridian/v1/backup-content";

/// What a chunk is longer when it is sealed.
pub const CHUNK_OVERHEAD_BYTES: usize = TAG_BYTES;

/// The key of one backup; wiped on drop.
///
/// ```compile_fail
/// fn copy(k: &kms_crypto::backup::BackupKey) -> kms_crypto::backup::BackupKey { k.clone() }
/// ```
/// ```compile_fail
/// fn write(k: &kms_crypto::backup::BackupKey) -> String { serde_json::to_string(k).unwrap() }
/// ```
#[derive(Debug)]
pub struct BackupKey(RootKey);

impl BackupKey {
    /// A fresh random key. One backup, one key: chunk numbers are nonces.
    pub fn generate(entropy: &mut dyn Entropy) -> Self {
        Self(RootKey::generate(entropy))
    }

    /// Seals this key for one recipient.
    pub fn seal_for(
        &self,
        recipient: &RecoveryPublic,
        entropy: &mut dyn Entropy,
    ) -> Result<Envelope, CryptoError> {
        recipient.seal_backup_key(&info(), self.0.expose_for_provider(), entropy)
    }

    /// Opens what [`Self::seal_for`] made for this recipient.
    pub fn open(with: &RecoveryKey, sealed: &Envelope) -> Result<Self, CryptoError> {
        let opened = with.open_backup_key(&info(), sealed);
        let key = opened.ok_or(CryptoError::InvalidEnvelope)?;
        Ok(Self(RootKey::from_bytes(key)))
    }

    /// Wraps a domain key for whoever opens the backup.
    pub fn wrap_domain_key(
        &self,
        domain: &DomainKey,
        entropy: &mut dyn Entropy,
    ) -> WrappedDomainKey {
        self.0.wrap_domain_key(domain, entropy)
    }

    /// Unwraps what [`Self::wrap_domain_key`] made.
    pub fn unwrap_domain_key(&self, wrapped: &WrappedDomainKey) -> Result<DomainKey, CryptoError> {
        self.0.unwrap_domain_key(wrapped)
    }

    /// What seals the content of a backup that says this of itself. Any other text gives another
    /// key, so that nothing opens behind a header that was changed.
    pub fn content_key(&self, header: &[u8]) -> ContentKey {
        let label = Transcript::new(CONTENT_LABEL)
            .field(&sha256(&[header]))
            .into_bytes();
        ContentKey(Box::new(self.0.derive(&label)))
    }
}

fn info() -> Vec<u8> {
    Transcript::new(SEAL_LABEL).into_bytes()
}

/// Seals and opens the chunks of one backup; wiped on drop.
pub struct ContentKey(Box<Zeroizing<[u8; 32]>>);

/// Where a chunk stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkPlace {
    /// Others follow.
    Inner,
    /// The content ends with it.
    Last,
}

impl ContentKey {
    /// Seals a chunk in place; it grows by [`CHUNK_OVERHEAD_BYTES`]. Each number once.
    pub fn seal(
        &self,
        number: u64,
        place: ChunkPlace,
        chunk: &mut Vec<u8>,
    ) -> Result<(), CryptoError> {
        let tag = aead::seal_in_place(&self.0, &nonce(number, place), b"", chunk)?;
        chunk.extend_from_slice(&tag);
        Ok(())
    }

    /// Opens a chunk in place, if it is the one of this number and place.
    pub fn open(
        &self,
        number: u64,
        place: ChunkPlace,
        chunk: &mut Vec<u8>,
    ) -> Result<(), CryptoError> {
        let tag = chunk.last_chunk::<TAG_BYTES>().copied();
        let tag = tag.ok_or(CryptoError::InvalidCiphertext)?;
        chunk.truncate(chunk.len() - TAG_BYTES);
        aead::open_in_place(&self.0, &nonce(number, place), b"", chunk, &tag)
            .map_err(|_| CryptoError::InvalidCiphertext)
    }
}

/// ```text
/// 0 0 0 ‖ number (64 bits, big-endian) ‖ 1 for the last chunk
/// ```
fn nonce(number: u64, place: ChunkPlace) -> [u8; NONCE_BYTES] {
    let [a, b, c, d, e, f, g, h] = number.to_be_bytes();
    [
        0,
        0,
        0,
        a,
        b,
        c,
        d,
        e,
        f,
        g,
        h,
        u8::from(place == ChunkPlace::Last),
    ]
}

impl fmt::Debug for ContentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContentKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;

    fn recipient(seed: u8) -> RecoveryKey {
        RecoveryKey::from_seed(&Zeroizing::new([seed; 32])).unwrap()
    }

    #[test]
    fn a_backup_key_opens_for_each_of_its_recipients_and_nobody_else() {
        let entropy = &mut Seeded::new(1);
        let key = BackupKey::generate(entropy);
        let domain = DomainKey::generate(4, entropy);
        let wrapped = key.wrap_domain_key(&domain, entropy);
        for seed in [1, 2] {
            let sealed = key.seal_for(recipient(seed).public(), entropy).unwrap();
            let opened = BackupKey::open(&recipient(seed), &sealed).unwrap();
            let unwrapped = opened.unwrap_domain_key(&wrapped).unwrap();
            assert_eq!(unwrapped.expose(), domain.expose());
            let stranger = BackupKey::open(&recipient(3), &sealed);
            assert_eq!(stranger.unwrap_err(), CryptoError::InvalidEnvelope);
        }
    }

    #[test]
    fn a_chunk_opens_at_its_place_and_behind_its_header_only() {
        let key = BackupKey::generate(&mut Seeded::new(2));
        let content = key.content_key(b"header");
        let mut sealed = b"content".to_vec();
        content.seal(7, ChunkPlace::Inner, &mut sealed).unwrap();
        assert_eq!(sealed.len(), b"content".len() + CHUNK_OVERHEAD_BYTES);
        let open = |content: &ContentKey, number, place, chunk: &[u8]| {
            let mut chunk = chunk.to_vec();
            content.open(number, place, &mut chunk).map(|()| chunk)
        };
        let opened = open(&content, 7, ChunkPlace::Inner, &sealed);
        assert_eq!(opened.as_deref(), Ok(&b"content"[..]));
        let other = key.content_key(b"header of another");
        for (content, number, place) in [
            (&content, 8, ChunkPlace::Inner),
            (&content, 7, ChunkPlace::Last),
            (&other, 7, ChunkPlace::Inner),
        ] {
            let refused = open(content, number, place, &sealed);
            assert_eq!(refused, Err(CryptoError::InvalidCiphertext));
        }
        let cut = open(&content, 7, ChunkPlace::Inner, &sealed[..10]);
        assert_eq!(cut, Err(CryptoError::InvalidCiphertext));
    }
}
