//! What a [`Token`](crate::Token) and its process say to each other: a length in four bytes, then
//! the number of a request and the request or its reply. Both are one program, so there is no
//! version.

use bincode::config::standard;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{io, path::PathBuf};
use zeroize::Zeroizing;

use crate::{TokenError, Wrapping};

/// Twice the longest ciphertext of the API, and more.
const MOST_BYTES: usize = 16 << 10;

/// Where a token is found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenAddress {
    /// The vendor's library.
    pub module: PathBuf,
    /// The token's label.
    pub label: String,
    /// Its slot, where several tokens have that label.
    pub slot: Option<u64>,
}

/// What a token does for its user. Keys are named by their label. Each but `Wrap` may be
/// repeated. Nodes send these to each other, so new variants go last.
#[derive(Clone, Serialize, Deserialize)]
pub enum Operation {
    /// Makes an AES-256 key that never leaves, unless it is there.
    CreateKey(String),
    /// Destroys the key, if it is there.
    DestroyKey(String),
    /// Seals under a key of this message alone; the reply is 92 bytes longer than the plaintext.
    Seal {
        /// The key.
        key: String,
        /// What is authenticated beside the plaintext.
        aad: Vec<u8>,
        /// Up to 8 KiB.
        plaintext: Zeroizing<Vec<u8>>,
    },
    /// Opens what was sealed.
    Open {
        /// The key.
        key: String,
        /// As it was given then.
        aad: Vec<u8>,
        /// The reply of then.
        sealed: Vec<u8>,
    },
    /// So many random bytes.
    Random(u16),
    /// Creates a key, and wraps a secret under it.
    Wrap {
        /// The new key's label.
        key: String,
        /// The mechanism.
        wrapping: Wrapping,
        /// 32 bytes.
        secret: Zeroizing<Vec<u8>>,
    },
    /// Returns a wrapped secret.
    Unwrap {
        /// The key's label.
        key: String,
        /// The mechanism.
        wrapping: Wrapping,
        /// The reply to `Wrap`.
        wrapped: Vec<u8>,
    },
}

/// The bytes that an operation gives; none where it gives nothing.
pub type Reply = Result<Zeroizing<Vec<u8>>, TokenError>;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Attach(TokenAddress),
    Login(Zeroizing<String>),
    Run(Operation),
    Logout,
}

pub(crate) type Frame = Zeroizing<Vec<u8>>;

pub(crate) fn frame(number: u64, message: &impl Serialize) -> io::Result<Frame> {
    // Room for all of it from the start: a vector that grows leaves copies that nobody wipes.
    let mut body = Zeroizing::new(vec![0; MOST_BYTES]);
    let length = bincode::serde::encode_into_slice((number, message), &mut body, standard());
    body.truncate(length.map_err(io::Error::other)?);
    Ok([&(body.len() as u32).to_be_bytes()[..], &body]
        .concat()
        .into())
}

/// Room for what follows a length.
pub(crate) fn room(length: [u8; 4]) -> io::Result<Frame> {
    match u32::from_be_bytes(length) as usize {
        length @ ..=MOST_BYTES => Ok(vec![0; length].into()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> io::Result<(u64, T)> {
    let parsed = bincode::serde::decode_from_slice(body, standard().with_limit::<MOST_BYTES>());
    Ok(parsed.map_err(io::Error::other)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_and_reader_have_the_same_limit() {
        let reply = |bytes| Reply::Ok(vec![7; bytes].into());
        let sent = frame(9, &reply(16_000)).unwrap();
        let (length, body) = sent.split_first_chunk().unwrap();
        assert_eq!(room(*length).unwrap().len(), body.len());
        assert_eq!(parse(body).unwrap(), (9, reply(16_000)));

        assert!(frame(9, &reply(MOST_BYTES)).is_err());
        assert!(room((MOST_BYTES as u32).to_be_bytes()).is_ok());
        assert!(room((MOST_BYTES as u32 + 1).to_be_bytes()).is_err());
    }
}
