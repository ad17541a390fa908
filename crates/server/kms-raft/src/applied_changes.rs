//! What leads from one applied state to a later one: the content of a backup that continues another
//! (docs/adr/0035-backups.md).
//!
//! ```text
//! "MERIDCHG" ‖ length (u32) ‖ mark ‖ n × (length (u32) ‖ key ‖ length (u32) ‖ value) ‖ 0 (u32) ‖ SHA-256 of all before
//! ```
//!
//! No value is empty, so that an empty one stands for a record that is gone; and no key is, so that
//! an empty one is the end.

use kms_crypto::Hashing;
use kms_state::Change;
use std::io::{self, Read, Write};

use crate::{
    applied::{Applied, AppliedMark},
    snapshot_format::{SnapshotError, append_hash, check_hash, read_part, write_part},
};

const MAGIC: &[u8; 8] = b"MERIDCHG";

/// What leads from one applied state to a later one.
#[derive(Debug, Clone)]
pub struct AppliedChanges {
    pub(crate) mark: AppliedMark,
    pub(crate) changes: Vec<Change>,
}

impl AppliedChanges {
    /// Reads what [`Applied::write_changes_since`] wrote, to its end.
    pub fn read_from(input: impl Read) -> Result<Self, SnapshotError> {
        let mut input = Hashing::new(input);
        let mut magic = [0; MAGIC.len()];
        input.read_exact(&mut magic)?;
        if &magic != MAGIC {
            let other = "it does not begin with the magic bytes of an incremental backup";
            return Err(SnapshotError::Malformed(other));
        }
        let mark = kms_state::decode(&read_part(&mut input)?)?;
        let mut changes = Vec::new();
        while let Some(change) = read_change(&mut input)? {
            changes.push(change);
        }
        check_hash(input)?;
        Ok(Self { mark, changes })
    }

    /// The last log entry that is in them.
    pub fn log_index(&self) -> u64 {
        self.mark.log_id.map_or(0, |id| id.index)
    }
}

pub(crate) fn write(now: &Applied, earlier: &Applied, out: impl Write) -> io::Result<()> {
    let mut out = Hashing::new(out);
    out.write_all(MAGIC)?;
    write_part(&mut out, &kms_state::encode(&now.mark()))?;
    for change in now.state.changes_since(&earlier.state) {
        write_change(&mut out, &change)?;
    }
    write_part(&mut out, b"")?;
    append_hash(out)
}

pub(crate) fn write_change(out: &mut impl Write, change: &Change) -> io::Result<()> {
    write_part(out, &change.key)?;
    write_part(out, change.value.as_deref().unwrap_or_default())
}

/// None at the empty key that ends a list.
pub(crate) fn read_change(input: &mut impl Read) -> Result<Option<Change>, SnapshotError> {
    let key = read_part(input)?;
    if key.is_empty() {
        return Ok(None);
    }
    let value = Some(read_part(input)?).filter(|value| !value.is_empty());
    Ok(Some(Change { key, value }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{bootstrap, create_key, normal};

    fn changes(now: &Applied, earlier: &Applied) -> Vec<u8> {
        let mut bytes = Vec::new();
        now.write_changes_since(earlier, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn changes_lead_to_the_state_that_they_were_taken_from() {
        let mut applied = Applied::default();
        let mut states = Vec::new();
        applied.apply(normal(1, 0, bootstrap()));
        for index in 1..=6 {
            states.push(applied.clone());
            applied.apply(normal(1, index, create_key(index as u8)));
        }
        let links = [&states[2], &states[4], &applied];
        let links = [&states[0], &states[2], &states[4]]
            .into_iter()
            .zip(links)
            .map(|(earlier, now)| AppliedChanges::read_from(&*changes(now, earlier)).unwrap());
        let reached = states[0].followed_by(links.collect()).unwrap();
        assert_eq!(reached.state.hash(), applied.state.hash());
        assert_eq!((reached.index, reached.log_id), (6, applied.log_id));
    }

    #[test]
    fn changes_that_are_cut_short_or_longer_are_refused() {
        let mut now = Applied::default();
        now.apply(normal(1, 0, bootstrap()));
        let mut bytes = changes(&now, &Applied::default());
        for cut in 0..bytes.len() {
            assert!(AppliedChanges::read_from(&bytes[..cut]).is_err(), "{cut}");
        }
        bytes.push(0);
        assert!(AppliedChanges::read_from(&*bytes).is_err());
    }
}
