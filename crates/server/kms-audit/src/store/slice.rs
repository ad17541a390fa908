//! Compressed slices of an audit file, as the backup location stores them.

use crc32c::Crc32cReader;
use std::{
    io::{self, Read, SeekFrom},
    ops::Range,
};

use crate::store::{
    compressed,
    full_file::{Lines, MOST_FILE_BYTES, buffered},
};

/// Returns the CRC-32C of a range of a file.
pub fn checksum_slice(file: &mut dyn Lines, range: &Range<u64>) -> io::Result<u32> {
    let copy = |input: &mut dyn Read| io::copy(&mut buffered(input), &mut io::sink());
    Ok(read_range(file, range, copy)?.1)
}

/// Returns a range of a file in the form of a compressed audit file, and its CRC-32C.
pub fn compress_slice(file: &mut dyn Lines, range: &Range<u64>) -> io::Result<(Vec<u8>, u32)> {
    read_range(file, range, |input| compressed::compress(buffered(input)))
}

/// Reverses [`compress_slice`].
pub fn decompress_slice(compressed: &[u8], range: &Range<u64>) -> io::Result<Vec<u8>> {
    let length_bytes = range.end.saturating_sub(range.start).min(MOST_FILE_BYTES);
    let mut lines = Vec::with_capacity(length_bytes as usize);
    zstd_safe::decompress(&mut lines, compressed).map_err(compressed::failure)?;
    Ok(lines)
}

fn read_range<T>(
    file: &mut dyn Lines,
    range: &Range<u64>,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<(T, u32)> {
    file.seek(SeekFrom::Start(range.start))?;
    let mut limited = file.take(range.end.saturating_sub(range.start));
    let mut input = Crc32cReader::new(&mut limited);
    let result = (read(&mut input)?, input.crc32c());
    match limited.limit() {
        0 => Ok(result),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
