//! Computes the SHA-256 of what passes through a reader or a writer.

use kms_crypto::Sha256;
use std::io::{self, Read, Write};

pub(super) struct Hashing<T>(T, Sha256);

impl<T> Hashing<T> {
    pub(super) fn new(inner: T) -> Self {
        Self(inner, Sha256::default())
    }

    pub(super) fn finish(self) -> [u8; 32] {
        self.1.finalize()
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes)?;
        self.1.update(bytes);
        Ok(bytes.len())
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
