//! Doors for `tests/fuzz`: a record as it is written, a file as a start finds it, and a compressed
//! one.

use std::{fs::File, io::Read};

use crate::{
    Record,
    log::{active_file::scan::Scan, encode},
    store::compressed,
};

/// The line of a record.
pub fn line(record: &Record<'_>) -> Option<Vec<u8>> {
    encode(record).ok()
}

/// The length of a file up to its last whole record, and how many lines before that are damaged.
pub fn recover(file: &[u8]) -> Option<(u64, u64)> {
    let scan = Scan::of(file).ok()?;
    Some((scan.whole_bytes, scan.damaged_lines))
}

/// Lines as a full file stores them.
pub fn compress(lines: &[u8]) -> Option<Vec<u8>> {
    compressed::compress(lines).ok()
}

/// The lines of such a file, unless it is refused.
pub fn decompress(file: File) -> Option<impl Read> {
    compressed::Decompressor::open(file).ok()
}
