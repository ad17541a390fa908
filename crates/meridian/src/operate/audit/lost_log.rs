//! Which missing records of an imported log are accounted for.

use hex::FromHex;
use kms_audit::{LogEnd, LostLogChange, Problem, RememberedLog, Verdict};
use serde::Serialize;
use std::{io, ops::Range};

/// The newest records of a lost node, which never reached the backups.
#[derive(Serialize)]
pub(super) struct LostTail {
    pub(super) records: u64,
    /// The time of the last record that did.
    pub(super) after: Option<String>,
}

/// Judges a log without the records that were never imported, or that retention has deleted.
/// `last_found` is the hash of the last record in the files.
pub(super) fn judge(
    verdict_of_part: impl FnOnce(Range<u64>) -> Verdict,
    remembered: &RememberedLog,
    last_found: Option<&[u8; 32]>,
    changes: &[LostLogChange],
) -> io::Result<(Verdict, LostTail)> {
    let remembered_until = remembered.records.end;
    let hash = |end: &LogEnd| <[u8; 32]>::from_hex(&end.last_record).ok();
    let ends = changes.iter();
    let ends =
        ends.filter_map(|(LostLogChange::Imported(end) | LostLogChange::Deleted(end))| hash(end));
    let numbers = remembered.numbers(ends)?;
    // A record without a stored hash is newer than all others.
    let position = |end: &LogEnd| {
        let number = hash(end).and_then(|hash| numbers.get(&hash));
        number.map_or(u64::MAX, |number| number + 1)
    };
    let mut deleted_until = 0;
    let mut imported_until = 0;
    let mut imported = None;
    for change in changes {
        match change {
            LostLogChange::Deleted(end) => deleted_until = deleted_until.max(position(end)),
            // An import from an older copy of the backups excuses nothing more.
            LostLogChange::Imported(end) if position(end) >= imported_until => {
                (imported_until, imported) = (position(end), Some(end));
            }
            LostLogChange::Imported(_) => {}
        }
    }
    let kept = deleted_until..imported_until;
    let mut verdict = verdict_of_part(kept.clone());
    let has_end = imported
        .zip(last_found)
        .is_some_and(|(end, leaf)| hash(end) == Some(*leaf));
    if imported_until == u64::MAX && !kept.is_empty() && !has_end {
        let record = remembered_until + verdict.not_covered;
        verdict.problems.push(Problem::Dropped { record });
    }
    let tail = LostTail {
        records: remembered_until.saturating_sub(imported_until),
        after: imported.and_then(|end| end.last_event_time.clone()),
    };
    Ok((verdict, tail))
}
