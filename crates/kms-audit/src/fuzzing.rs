//! Doors for `tests/fuzz`: a record as it is written, and a file as a start finds it.

use crate::{Record, active_file::scan::Scan, log::encode};

/// The line of a record.
pub fn line(record: &Record<'_>) -> Option<Vec<u8>> {
    encode(record).ok()
}

/// The length of a file up to its last whole record, and how many lines before that are damaged.
pub fn recover(file: &[u8]) -> Option<(u64, u64)> {
    let scan = Scan::of(file).ok()?;
    Some((scan.whole_bytes, scan.damaged_lines))
}
