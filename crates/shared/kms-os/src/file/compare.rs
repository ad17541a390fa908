//! Compares files without reading them into memory.

use std::io::{self, BufRead, BufReader, Read};

/// Whether two files, or whatever else is read, have the same bytes up to their ends.
pub fn has_same_bytes(one: impl Read, other: impl Read) -> io::Result<bool> {
    let mut one = BufReader::with_capacity(1 << 16, one);
    let mut other = BufReader::with_capacity(1 << 16, other);
    loop {
        let ahead = (one.fill_buf()?, other.fill_buf()?);
        let length = ahead.0.len().min(ahead.1.len());
        if length == 0 || ahead.0.get(..length) != ahead.1.get(..length) {
            return Ok(ahead.0.is_empty() && ahead.1.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}
