//! Doors for `tests/fuzz`: what nodes of a Region send to each other, from the bytes of a gRPC
//! message.

use prost::Message;

use crate::{
    proto::raft as pb,
    raft_codec::{pack_append, pack_transfer, unpack_append, unpack_transfer},
};

/// Reads an AppendEntries message and writes what was read.
pub fn append(message: &[u8]) -> Option<Vec<u8>> {
    let request = unpack_append(&pb::AppendEntriesRequest::decode(message).ok()?).ok()?;
    Some(pack_append(&request).message.encode_to_vec())
}

/// The same for the content of a TransferLeader message.
pub fn transfer(content: &[u8]) -> Option<Vec<u8>> {
    let request = unpack_transfer(content).ok()?;
    Some(pack_transfer(&request).to_vec())
}
