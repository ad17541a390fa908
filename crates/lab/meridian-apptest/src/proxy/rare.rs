//! Chooses among the valid responses of randomized operations, by repeating the request.
//!
//! All other runs get ordinary responses. Otherwise a program that mishandles a rare one would
//! fail at random, and another fault would be blamed.

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::Response;
use serde_json::Value;
use std::io;

use crate::trace::{Call, blob};

/// The rarest kind is one response in 512.
const MAX_DRAWS: usize = 10_000;
const MAX_ORDINARY_DRAWS: usize = 100;
const PARALLEL_DRAWS: usize = 16;
const DATA_KEY_BYTES: std::ops::RangeInclusive<usize> = 16..=64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RareResponse {
    HighS,
    ShortR,
    ShortS,
    /// Does not survive being trimmed, or being used as a C string.
    BinaryDataKey,
}

impl RareResponse {
    pub(crate) fn applies_to(self, call: &Call) -> bool {
        match self {
            Self::HighS | Self::ShortR | Self::ShortS => integer_bytes(call).is_some(),
            Self::BinaryDataKey => call.operation == "GenerateDataKey" && !call.is_by_service(),
        }
    }

    /// Returns the calls to which it applies, except those whose data key cannot be of this kind.
    pub(crate) fn candidates(self, calls: &[Call]) -> impl Iterator<Item = &Call> + Clone {
        calls.iter().filter(move |call| {
            let length = call.plaintext.as_ref().map_or(0, Vec::len);
            self.applies_to(call)
                && (self != Self::BinaryDataKey
                    || !call.took_effect
                    || DATA_KEY_BYTES.contains(&length))
        })
    }

    /// Most kinds take hundreds of requests to find, so only the first response is one. A retry
    /// continues the search.
    pub(crate) fn is_wanted(self, call: &Call, earlier: &[Call]) -> bool {
        let mut served = self
            .candidates(earlier)
            .filter(|it| it.has_succeeded() || it.ended.is_none());
        let first = self.candidates(earlier).next();
        self.applies_to(call)
            && (self == Self::HighS
                || first.is_some_and(|it| it.is_same_invocation(call))
                || served.all(|it| it.is_same_invocation(call)))
    }
}

/// A rare response that was found before the run, so that the program need not wait for it.
pub(super) struct PreparedResponse {
    pub(super) fingerprint: u64,
    pub(super) response: Response<Bytes>,
}

/// Returns a response of the wanted kind, or else an ordinary one, and whether it is the former.
pub(super) async fn draw<F: Future<Output = io::Result<Response<Bytes>>>>(
    wanted: Option<RareResponse>,
    call: &Call,
    send: impl Fn() -> F,
) -> io::Result<(Response<Bytes>, bool)> {
    let (limit, parallel) = match wanted {
        None | Some(RareResponse::HighS) => (MAX_ORDINARY_DRAWS, 1),
        Some(_) => (MAX_DRAWS, PARALLEL_DRAWS),
    };
    let mut draws = stream::repeat_with(&send)
        .take(limit)
        .buffer_unordered(parallel);
    while let Some(response) = draws.next().await.transpose()? {
        match is_of_kind(wanted, call, &super::parse(response.body())) {
            Some(true) => return Ok((response, wanted.is_some())),
            Some(false) => {}
            None => return Ok((response, false)),
        }
    }
    Ok((send().await?, false))
}

/// Returns `None` for errors, and for operations that must not be repeated.
fn is_of_kind(wanted: Option<RareResponse>, call: &Call, output: &Value) -> Option<bool> {
    if RareResponse::BinaryDataKey.applies_to(call) {
        let key = blob(output, "/Plaintext").filter(|key| DATA_KEY_BYTES.contains(&key.len()))?;
        let is_space = |byte: Option<&u8>| matches!(byte, Some(9..=13 | b' '));
        let marks = [
            key.contains(&0),
            is_space(key.first()) || is_space(key.last()),
        ];
        return Some(marks == [wanted.is_some(); 2]);
    }
    let size = integer_bytes(call)?;
    let signature = blob(output, "/Signature")?;
    // A DER sequence of two integers, of which each has a length of one byte.
    let (r, rest) = integer(signature.get(if *signature.get(1)? == 0x81 { 3 } else { 2 }..)?)?;
    let (s, _) = integer(rest)?;
    // The order of P-521 has one bit in its first byte, and the other orders have eight.
    let is_high = |it: &[u8]| it.len() > size || it.len() == 66 && it.first() == Some(&1);
    let is_ordinary = |it: &[u8]| it.len() == size && !is_high(it);
    Some(match wanted {
        None | Some(RareResponse::BinaryDataKey) => is_ordinary(r) && is_ordinary(s),
        Some(RareResponse::HighS) => is_high(r) && is_high(s),
        Some(RareResponse::ShortR) => r.len() < size,
        Some(RareResponse::ShortS) => s.len() < size,
    })
}

fn integer(der: &[u8]) -> Option<(&[u8], &[u8])> {
    der.get(2..)?.split_at_checked(usize::from(*der.get(1)?))
}

/// Returns the usual length of r and s, if the call is for an ECDSA signature.
fn integer_bytes(call: &Call) -> Option<usize> {
    match (call.operation.as_str(), call.algorithm.as_deref()?) {
        ("Sign", "ECDSA_SHA_256") => Some(32),
        ("Sign", "ECDSA_SHA_384") => Some(48),
        ("Sign", "ECDSA_SHA_512") => Some(66),
        _ => None,
    }
}
