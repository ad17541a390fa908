//! SHA-256 from AWS-LC. Audit records, requests and snapshots pass through it, and on processors
//! without SHA instructions AWS-LC's vector code is faster than the portable code of `sha2`.

use aws_lc_rs::digest::{Context, SHA256};

/// An incremental SHA-256 [FIPS180-4 §6.2].
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Appends to the message.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest.
    pub fn finalize(self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

/// SHA-256 of the concatenated parts.
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::default();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize()
}
