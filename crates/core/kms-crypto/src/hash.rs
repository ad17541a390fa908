//! SHA-256 from AWS-LC. Audit records, requests and snapshots pass through it, and on processors
//! without SHA instructions AWS-LC's vector code is faster than the portable code of `sha2`.

use aws_lc_rs::digest::{Context, SHA256};
use std::io::{self, Read, Write};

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

/// Computes the SHA-256 of what passes through a reader or a writer.
pub struct Hashing<T>(T, Sha256);

impl<T> Hashing<T> {
    /// Wraps a reader or a writer.
    pub fn new(inner: T) -> Self {
        Self(inner, Sha256::default())
    }

    /// Returns the reader or writer, and the digest.
    pub fn finish(self) -> (T, [u8; 32]) {
        (self.0, self.1.finalize())
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.update(bytes.get(..written).unwrap_or_default());
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(bytes)?;
        self.1.update(bytes.get(..read).unwrap_or_default());
        Ok(read)
    }
}

/// SHA-256 of the concatenated parts.
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::default();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize()
}
