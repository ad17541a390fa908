//! Reads and creates log files without a running log.

use super::record::{self, Record};
use super::segment::{self, Header, Tail};
use super::{LogError, replay, sector};
use crate::Vote;
use crate::disk::{Disk, RealDisk};
use kms_types::NodeId;
use std::path::Path;

/// Returns every record in the log directory `dir`, still encoded, in the order of writing. A torn
/// tail is left out. No file is changed.
pub fn read_log_records(dir: &Path, node: NodeId) -> Result<Vec<Vec<u8>>, LogError> {
    let sequences = replay::list(&RealDisk, dir)?;
    let mut records = Vec::new();
    let mut next_batch = None;
    for sequence in &sequences {
        let path = segment::path(dir, *sequence);
        let damaged = |reason| LogError::damaged(&path, 0, reason);
        let bytes = std::fs::read(&path).map_err(LogError::io("read", &path))?;
        let header = Header::parse(&path, &bytes)?;
        if header.node != node {
            return Err(LogError::WrongNode {
                path,
                expected: node,
                found: header.node,
            });
        }
        if header.sequence != *sequence || next_batch.is_some_and(|n| n != header.first_batch) {
            return Err(damaged("the file is out of sequence"));
        }
        let tail = match Some(sequence) == sequences.last() {
            true => Tail::MayBeTorn,
            false => Tail::Whole,
        };
        let batches = segment::scan(&path, &bytes, header.first_batch, tail)?.batches;
        if batches.is_empty() {
            return Err(damaged("the first batch is missing"));
        }
        next_batch = Some(header.first_batch + batches.len() as u64);
        for found in batches.iter().flat_map(|batch| record::split(&batch.body)) {
            let (_, encoded) = found.ok_or_else(|| damaged("a record has a wrong length"))?;
            records.push(encoded.to_vec());
        }
    }
    Ok(records)
}

/// Creates a log that holds nothing but a vote.
pub(crate) fn create_with_vote(dir: &Path, node: NodeId, vote: Vote) -> Result<(), LogError> {
    let header = Header {
        node,
        sequence: 1,
        first_batch: 1,
    };
    let mut body = Vec::new();
    record::push(&mut body, &record::encode(&Record::Vote(vote)));
    let path = segment::path(dir, header.sequence);
    let write = || {
        RealDisk.create_dir(dir)?;
        let mut file = RealDisk.create(&path)?;
        file.append(&[header.encode(), sector::encode(header.first_batch, &body)].concat())?;
        file.sync()?;
        RealDisk.sync_dir(dir)
    };
    write().map_err(LogError::io("write", &path))
}
