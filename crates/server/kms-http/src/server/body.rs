//! Request bodies: how long one may be, and where it is kept while its request is under way.

use bytes::Bytes;
use http::request::Parts;
use http_body_util::BodyExt;
use hyper::body::Body;
use kms_os::slots::{OWN_BYTES, Slot};
use kms_types::{Operation, limits::MAX_REQUEST_BYTES};
use memmap2::MmapMut;
use std::{ops::Deref, time::Duration};

use super::budget::{Budget, Reserved};
use crate::{TransportError, sigv4::Api, target};

/// Longest body of a request that holds neither a policy nor an attestation document.
pub(super) const MAX_SHORT_BYTES: usize = 256 * 1024;

/// The client went away in the middle of its request: nobody is left to answer.
#[derive(Debug, thiserror::Error)]
#[error("the client disconnected before completing its request")]
pub(super) struct Disconnected;

/// A whole body, with its place in the budget.
pub(super) struct Held {
    buffer: Buffer,
    filled: usize,
    _reserved: Reserved,
}

impl Deref for Held {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.buffer.bytes().get(..self.filled).unwrap_or_default()
    }
}

/// Longer bodies have pages of their own, which go back to the system with the request. An
/// allocator would keep them: after a flood of large bodies a node stayed as large as in it.
enum Buffer {
    Heap(Vec<u8>),
    Pages(MmapMut),
}

impl Buffer {
    fn new(bytes: usize) -> std::io::Result<Self> {
        Ok(if bytes <= OWN_BYTES {
            Self::Heap(vec![0; bytes])
        } else {
            Self::Pages(MmapMut::map_anon(bytes)?)
        })
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(pages) => pages,
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(pages) => pages,
        }
    }
}

/// The longest body that the call may have which the head names. Only policies and attestation
/// documents are long.
pub(super) fn most_bytes(head: &Parts, body: &impl Body, api: fn(&Parts) -> Api) -> usize {
    // Nearly every body is within the lowest bound, and its head is not read for it.
    let stated = body.size_hint().upper();
    if stated.is_some_and(|bytes| bytes <= MAX_SHORT_BYTES as u64) {
        return MAX_SHORT_BYTES;
    }
    let operation = match api(head) {
        Api::Kms => target::operation(&head.headers).ok(),
        Api::Iam => return MAX_REQUEST_BYTES,
        Api::Sts | Api::CloudTrail => None,
    };
    let is_long = matches!(
        operation,
        Some(
            Operation::CreateKey
                | Operation::PutKeyPolicy
                | Operation::ReplicateKey
                | Operation::Decrypt
                | Operation::DeriveSharedSecret
                | Operation::GenerateDataKey
                | Operation::GenerateDataKeyPair
                | Operation::GenerateRandom
        )
    );
    if is_long {
        MAX_REQUEST_BYTES
    } else {
        MAX_SHORT_BYTES
    }
}

/// The whole body, or why it is not taken: too long (then not read at all), no room for it, too
/// slow.
pub(super) async fn read<B: Body<Data = Bytes> + Unpin>(
    budget: &Budget,
    slot: &Slot,
    most: usize,
    body: B,
    limit: Duration,
) -> Result<Result<Held, TransportError>, Disconnected> {
    // HTTP/2 need not state a length. Such a body may become as long as any (H1).
    let stated = body.size_hint().upper();
    let room = stated.map_or(most, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    if room > most {
        return Ok(Err(TransportError::TooLarge { most_bytes: most }));
    }
    let Ok(reserved) = tokio::time::timeout(limit, budget.reserve(slot, room)).await else {
        return Ok(Err(TransportError::Busy));
    };
    let Ok(buffer) = Buffer::new(room) else {
        return Ok(Err(TransportError::Busy));
    };
    let held = Held {
        buffer,
        filled: 0,
        _reserved: reserved,
    };
    match tokio::time::timeout(limit, fill(held, body)).await {
        Ok(outcome) => outcome,
        Err(_) => Ok(Err(TransportError::TooSlow)),
    }
}

async fn fill<B: Body<Data = Bytes> + Unpin>(
    mut held: Held,
    mut body: B,
) -> Result<Result<Held, TransportError>, Disconnected> {
    while let Some(frame) = body.frame().await {
        // Trailers are left out: no signature covers them.
        let Ok(data) = frame.map_err(|_| Disconnected)?.into_data() else {
            continue;
        };
        let end = held.filled + data.len();
        let most_bytes = held.buffer.bytes().len();
        let Some(room) = held.buffer.bytes_mut().get_mut(held.filled..end) else {
            return Ok(Err(TransportError::TooLarge { most_bytes }));
        };
        room.copy_from_slice(&data);
        held.filled = end;
    }
    Ok(Ok(held))
}
