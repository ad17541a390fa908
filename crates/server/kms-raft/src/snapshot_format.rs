//! The content of a snapshot file, also the format of a backup.
//!
//! ```text
//! "MERIDSNP" ‖ length (u32) ‖ header ‖ count × (length (u32) ‖ key ‖ length (u32) ‖ value) ‖ SHA-256 of all before
//! ```
//!
//! Does not name, move or sync files.

use kms_crypto::{Hashing, Sha256};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};

use crate::{
    applied::{Applied, AppliedMark},
    decoder::decode_while,
};

const MAGIC: &[u8; 8] = b"MERIDSNP";
const HASH_BYTES: u64 = 32;
/// Longest key or value; what the codec accepts for one record.
const PART_LIMIT_BYTES: u32 = 16 << 20;

/// What a snapshot covers. The frame around it carries the format version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) mark: AppliedMark,
    pub(crate) state_hash: [u8; 32],
    pub(crate) records: u64,
}

/// Why a file is not a snapshot to install.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The operating system refused.
    #[error("cannot read the snapshot")]
    Io(#[from] io::Error),
    /// The content hash differs.
    #[error("the snapshot's content does not match its hash")]
    HashMismatch,
    /// Not of this format.
    #[error("the snapshot is malformed: {0}")]
    Malformed(&'static str),
    /// A record or the header does not decode.
    #[error("cannot decode the snapshot")]
    Decode(#[from] kms_state::DecodeError),
    /// The snapshot is not the one that was announced.
    #[error("the snapshot covers `{found}`, but `{announced}` was expected")]
    NotAsAnnounced {
        /// What the file says.
        found: String,
        /// What the sender said.
        announced: String,
    },
}

/// Writes a snapshot of `applied`.
pub(crate) fn write(applied: &Applied, out: impl Write) -> io::Result<()> {
    let mut out = Hashing::new(out);
    // Counted beforehand, so that the reader knows when something is missing.
    let (state_hash, records) = applied.state.hash_and_count();
    let header = Header {
        mark: applied.mark(),
        state_hash,
        records,
    };
    out.write_all(MAGIC)?;
    write_part(&mut out, &kms_state::encode(&header))?;
    for (key, value) in applied.state.records() {
        write_part(&mut out, &key)?;
        write_part(&mut out, &value)?;
    }
    append_hash(out)
}

pub(crate) fn write_part(out: &mut impl Write, part: &[u8]) -> io::Result<()> {
    let len = u32::try_from(part.len()).map_err(io::Error::other)?;
    out.write_all(&len.to_le_bytes())?;
    out.write_all(part)
}

/// Checks the hash over the whole file; nothing else is trusted before.
pub(crate) fn verify(mut input: impl Read, len_bytes: u64) -> Result<(), SnapshotError> {
    let content = len_bytes
        .checked_sub(HASH_BYTES)
        .ok_or(SnapshotError::Malformed("it is too short"))?;
    let mut hash = Sha256::default();
    let mut buffer = vec![0; 64 << 10];
    let mut content_input = (&mut input).take(content);
    loop {
        let read = content_input.read(&mut buffer)?;
        match buffer.get(..read).filter(|b| !b.is_empty()) {
            Some(bytes) => hash.update(bytes),
            None => break,
        }
    }
    let mut stored = [0; HASH_BYTES as usize];
    input.read_exact(&mut stored)?;
    match hash.finalize().as_slice() == stored.as_slice() {
        true => Ok(()),
        false => Err(SnapshotError::HashMismatch),
    }
}

/// The header alone; of a verified file.
pub(crate) fn read_header(mut input: impl Read) -> Result<Header, SnapshotError> {
    let mut magic = [0; 8];
    input.read_exact(&mut magic)?;
    match &magic == MAGIC {
        true => Ok(kms_state::decode(&read_part(&mut input)?)?),
        false => Err(SnapshotError::Malformed(
            "it does not begin with the magic bytes",
        )),
    }
}

/// The state; of a verified file.
pub(crate) fn read(mut input: impl Read) -> Result<Applied, SnapshotError> {
    let header = read_header(&mut input)?;
    let (read, state) = decode_while(|decode| {
        (0..header.records).try_for_each(|_| read_record(&mut input).map(&mut *decode))
    });
    let state = state?;
    read?;
    // The bytes were proven by `verify`; this proves that they mean the same state here (A3).
    match state.hash() == header.state_hash {
        true => Ok(Applied::new(header.mark, state)),
        false => Err(SnapshotError::HashMismatch),
    }
}

/// The state of a snapshot that can be read only once. Its hash is compared at the end, so that it
/// has to come from somewhere that does not forge: the content of a backup, say.
pub(crate) fn read_once(input: impl Read) -> Result<Applied, SnapshotError> {
    let mut input = Hashing::new(input);
    let applied = read(&mut input)?;
    check_hash(input)?;
    Ok(applied)
}

fn read_record(input: &mut impl Read) -> Result<(Vec<u8>, Vec<u8>), SnapshotError> {
    Ok((read_part(input)?, read_part(input)?))
}

pub(crate) fn read_part(input: &mut impl Read) -> Result<Vec<u8>, SnapshotError> {
    let mut len = [0; 4];
    input.read_exact(&mut len)?;
    let len = u32::from_le_bytes(len);
    if len > PART_LIMIT_BYTES {
        return Err(SnapshotError::Malformed("a record is too long"));
    }
    // It grows with what is there, not with what the length promises (H1).
    let mut part = Vec::with_capacity(len.min(4096) as usize);
    input.take(u64::from(len)).read_to_end(&mut part)?;
    match part.len() as u64 == u64::from(len) {
        true => Ok(part),
        false => Err(SnapshotError::Malformed("its last record is truncated")),
    }
}

/// Appends the hash of everything that has been written.
pub(crate) fn append_hash(out: Hashing<impl Write>) -> io::Result<()> {
    let (mut out, hash) = out.finish();
    out.write_all(&hash)?;
    out.flush()
}

/// Checks that the input ends with the hash of everything that has been read.
pub(crate) fn check_hash(input: Hashing<impl Read>) -> Result<(), SnapshotError> {
    let (mut input, hash) = input.finish();
    let mut stored = [0; HASH_BYTES as usize];
    input.read_exact(&mut stored)?;
    if hash != stored {
        return Err(SnapshotError::HashMismatch);
    }
    // A reader that authenticates chunks has checked the last one only at its end.
    match input.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(SnapshotError::Malformed("it has trailing data")),
    }
}
