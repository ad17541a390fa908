//! Doors for `tests/fuzz`: one file of the log, written and read.

use super::{
    record,
    replay::Replayed,
    sector,
    segment::{Header, Tail},
};
use std::path::Path;

const HEADER: Header = Header {
    node: 1,
    sequence: 1,
    first_batch: 1,
};

/// The first file of a log, with a batch for each of these bodies.
pub fn log_file(bodies: &[&[u8]]) -> Vec<u8> {
    let batches = (1..).zip(bodies);
    let batches = batches.flat_map(|(number, body)| sector::encode(number, body));
    HEADER.encode().into_iter().chain(batches).collect()
}

/// The body of a batch with these records, each as the codec writes it.
pub fn batch(records: &[&[u8]]) -> Vec<u8> {
    let mut body = Vec::new();
    for encoded in records {
        record::push(&mut body, encoded);
    }
    body
}

/// Reads such a file as a start does: how long its whole batches are, and the index of the last
/// entry; none when it is refused.
pub fn read_log_file(bytes: &[u8]) -> Option<(u64, Option<u64>)> {
    let mut replayed = Replayed::of_nothing();
    let path = Path::new("log-00000001.seg");
    replayed
        .read_file(path, bytes, HEADER.sequence, HEADER.node, Tail::MayBeTorn)
        .ok()?;
    let valid_bytes = replayed.valid_bytes;
    let last = replayed.into_index().ok()?.last();
    Some((valid_bytes, last.map(|id| id.index)))
}
