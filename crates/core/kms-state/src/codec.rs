//! The one place where state becomes bytes: bincode inside a versioned frame.
//!
//! bincode is positional, so a changed struct is always a new variant of [`Frame`]; old variants
//! decode for ever.

use bincode::{
    Decode,
    config::{Configuration, Fixint, Limit, LittleEndian},
    de::{Decoder, DecoderImpl, read::Reader},
    enc::write::Writer,
    serde::Compat,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// One changed record of the applied state, ready for the store: `None` deletes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The record's key; ordered bytes, first byte is the table.
    pub key: Vec<u8>,
    /// The record's value, a versioned frame.
    pub value: Option<Vec<u8>>,
}

/// Bytes that are not a record of any known version.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The frame does not decode.
    #[error("cannot decode a record: {0}")]
    Malformed(String),
    /// The frame decodes and bytes are left over.
    #[error("record has {0} trailing bytes")]
    TrailingBytes(usize),
    /// No such table.
    #[error("record key begins with unknown table byte {0}")]
    UnknownTable(u8),
    /// The key of a record does not match its value.
    #[error("record key and value disagree")]
    KeyMismatch,
}

/// Largest encoded record or entry: a batch of control records with 32 KiB policies fits, hostile
/// lengths do not.
const LIMIT_BYTES: usize = 16 << 20;

fn config() -> Configuration<LittleEndian, Fixint, Limit<LIMIT_BYTES>> {
    bincode::config::standard()
        .with_fixed_int_encoding()
        .with_limit::<LIMIT_BYTES>()
}

/// The version of a stored value. One variant per format version, never reordered.
#[derive(Serialize, Deserialize)]
enum Frame<T> {
    V1(T),
}

/// Encodes a value in the newest frame version. Total for the types of this workspace.
#[expect(
    clippy::expect_used,
    reason = "only unbounded sequences and foreign serializers can fail, and there are none"
)]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Most records fit. Growing to that from nothing would copy them seven times.
    let mut written = Written(Vec::with_capacity(1024));
    // Without the limit, which would let encoding fail.
    let config = config().with_no_limit();
    bincode::serde::encode_into_writer(Frame::V1(value), &mut written, config)
        .expect("state types encode without error");
    // Caches and queues that keep it go by its length.
    written.0.shrink_to_fit();
    written.0
}

/// Decodes a value of any known frame version; refuses trailing bytes and lengths past the limit.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut unread = Unread(bytes);
    let mut decoder = DecoderImpl::new(&mut unread, config(), ());
    // bincode makes room for a text before it reads it. So a value may take no more than what is
    // there: a length that lies reserves nothing (H1).
    let decoded = decoder
        .claim_bytes_read(LIMIT_BYTES.saturating_sub(bytes.len()))
        .and_then(|()| Compat::<Frame<T>>::decode(&mut decoder));
    let Compat(Frame::V1(value)) = decoded.map_err(|e| DecodeError::Malformed(e.to_string()))?;
    match unread.0.len() {
        0 => Ok(value),
        rest => Err(DecodeError::TrailingBytes(rest)),
    }
}

/// The bytes that are encoded so far.
struct Written(Vec<u8>);

impl Writer for Written {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// The bytes that are not decoded yet.
struct Unread<'a>(&'a [u8]);

impl Reader for Unread<'_> {
    #[inline]
    fn read(&mut self, to: &mut [u8]) -> Result<(), bincode::error::DecodeError> {
        let missing = bincode::error::DecodeError::UnexpectedEnd {
            additional: to.len().saturating_sub(self.0.len()),
        };
        let (read, rest) = self.0.split_at_checked(to.len()).ok_or(missing)?;
        to.copy_from_slice(read);
        self.0 = rest;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_counts() {
        let value = (7_u64, "text".to_owned(), vec![1_u8, 2], Some(true));
        let bytes = encode(&value);
        assert_eq!(
            decode::<(u64, String, Vec<u8>, Option<bool>)>(&bytes).unwrap(),
            value
        );
        for cut in 0..bytes.len() {
            let cut = decode::<(u64, String, Vec<u8>, Option<bool>)>(&bytes[..cut]);
            assert!(matches!(cut, Err(DecodeError::Malformed(_))));
        }
        let longer = [&bytes[..], &[0, 0]].concat();
        let longer = decode::<(u64, String, Vec<u8>, Option<bool>)>(&longer);
        assert!(matches!(longer, Err(DecodeError::TrailingBytes(2))));
    }

    #[test]
    fn a_length_that_lies_reserves_nothing() {
        let mut bytes = encode(&"text".to_owned());
        // The frame's version, then the length.
        bytes[4..12].copy_from_slice(&(LIMIT_BYTES as u64 - 64).to_le_bytes());
        let Err(DecodeError::Malformed(reason)) = decode::<String>(&bytes) else {
            panic!("a text of sixteen megabytes in sixteen bytes");
        };
        // Refused for what it claims, before room is made for it.
        assert_eq!(reason, "LimitExceeded");
    }
}
