//! Lines in Zstandard's seekable format [RFC8878] [ZSTD:seekable]: `zstdcat` prints all of them,
//! and one is read without those before it (docs/adr/0045-records-are-found-where-they-lie.md).
//!
//! ```text
//! file  = frame ‖ frame ‖ ... ‖ table                                          little endian
//! table = 0x184D2A5E ‖ length of the rest (4) ‖ entries ‖ frames (4) ‖ 0 (1) ‖ 0x8F92EAB1
//! entry = stored bytes (4) ‖ bytes of lines (4)
//! ```
//!
//! Believes no length: copies come from other machines.

use parking_lot::Mutex;
use std::{
    fs::File,
    io::{self, BufRead, Read, Seek, SeekFrom},
    ops::Range,
    os::unix::fs::FileExt,
};
use zstd_safe::{CCtx, CParameter, DCtx};

use crate::store::full_file::MOST_FILE_BYTES;

/// What is decompressed for the sake of one record. A frame goes on to the end of its line.
const FRAME_BYTES: u64 = 64 << 10;
/// Three times the longest record.
const MOST_FRAME_BYTES: u64 = 1 << 20;
const MOST_FRAMES: u64 = MOST_FILE_BYTES / FRAME_BYTES;
/// What is left of a record are its random ids, at any level.
const LEVEL: i32 = 1;

const SKIPPABLE_MAGIC: u32 = 0x184D_2A5E;
const SEEKABLE_MAGIC: u32 = 0x8F92_EAB1;
const HEAD_BYTES: u64 = 8;
const ENTRY_BYTES: u64 = 8;
const FOOT_BYTES: u64 = 9;

// Zstandard allocates with the C library, which keeps freed memory in the arena of each thread. A
// new context for each use would in time occupy every arena. One that has failed is not reused.
static SPARE_COMPRESSOR: Mutex<Option<CCtx<'static>>> = Mutex::new(None);
static SPARE_DECOMPRESSOR: Mutex<Option<DCtx<'static>>> = Mutex::new(None);

fn swap<T>(spare: &Mutex<Option<T>>, context: Option<T>) -> Option<T> {
    let mut spare = spare.lock();
    std::mem::replace(&mut spare, context)
}

/// The content of a file that holds these lines.
pub(crate) fn compress(mut lines: impl BufRead) -> io::Result<Vec<u8>> {
    let mut context = swap(&SPARE_COMPRESSOR, None).unwrap_or_else(CCtx::create);
    for parameter in [
        CParameter::CompressionLevel(LEVEL),
        CParameter::ChecksumFlag(true),
    ] {
        context.set_parameter(parameter).map_err(failure)?;
    }
    let mut file = Vec::new();
    let mut entries = Vec::new();
    let mut frame = Vec::new();
    let mut stored = Vec::with_capacity(most_stored_bytes());
    while next_frame(&mut lines, &mut frame)? {
        context.compress2(&mut stored, &frame).map_err(failure)?;
        file.extend_from_slice(&stored);
        // Both are about `MOST_FRAME_BYTES` at most.
        entries.push([stored.len() as u32, frame.len() as u32]);
    }
    swap(&SPARE_COMPRESSOR, Some(context));
    file.extend(table(&entries));
    Ok(file)
}

/// False behind the last one.
fn next_frame(lines: &mut impl BufRead, frame: &mut Vec<u8>) -> io::Result<bool> {
    frame.clear();
    lines.take(FRAME_BYTES).read_to_end(frame)?;
    // Damage then costs the records of one frame, and none of the next.
    let mut rest = lines.take(MOST_FRAME_BYTES - FRAME_BYTES);
    rest.read_until(b'\n', frame)?;
    Ok(!frame.is_empty())
}

fn table(entries: &[[u32; 2]]) -> Vec<u8> {
    let frames = entries.len() as u64;
    let head = [SKIPPABLE_MAGIC, (frames * ENTRY_BYTES + FOOT_BYTES) as u32];
    let numbers = [&head, entries.as_flattened(), &[frames as u32]].concat();
    let mut table: Vec<u8> = numbers.into_iter().flat_map(u32::to_le_bytes).collect();
    table.push(0);
    table.extend(SEEKABLE_MAGIC.to_le_bytes());
    table
}

fn most_stored_bytes() -> usize {
    zstd_safe::compress_bound(MOST_FRAME_BYTES as usize)
}

pub(super) fn failure(code: usize) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}

/// Reads the lines of such a file. A damaged frame reads as one line of zeros, as long as its lines
/// were: whoever reads on finds all others in their places.
pub(crate) struct Decompressor {
    file: File,
    frames: Vec<Frame>,
    /// Among the lines.
    position: u64,
    /// Those of the frame that was read last, and where they stand.
    lines: Vec<u8>,
    lines_at: Range<u64>,
}

#[derive(Clone, Default)]
struct Frame {
    stored: Range<u64>,
    lines: Range<u64>,
}

impl Decompressor {
    /// `InvalidData` for a file without a table that fits it.
    pub(crate) fn open(file: File) -> io::Result<Self> {
        Ok(Self {
            frames: read_table(&file)?.ok_or(io::ErrorKind::InvalidData)?,
            file,
            position: 0,
            lines: Vec::new(),
            lines_at: 0..0,
        })
    }

    /// Reads every frame; false if one is damaged.
    pub(crate) fn is_whole(&mut self) -> io::Result<bool> {
        for frame in self.frames.clone() {
            if !self.load(frame)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// False for a damaged frame.
    fn load(&mut self, frame: Frame) -> io::Result<bool> {
        let stored = read_range(&self.file, frame.stored)?;
        let length = (frame.lines.end - frame.lines.start) as usize;
        self.lines.resize(length, 0);
        let mut context = swap(&SPARE_DECOMPRESSOR, None).unwrap_or_else(DCtx::create);
        let is_whole = context.decompress(self.lines.as_mut_slice(), &stored) == Ok(length);
        if is_whole {
            swap(&SPARE_DECOMPRESSOR, Some(context));
        } else {
            self.lines.clear();
            self.lines.resize(length.saturating_sub(1), 0);
            self.lines.push(b'\n');
        }
        self.lines_at = frame.lines;
        Ok(is_whole)
    }
}

impl Read for Decompressor {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.lines_at.contains(&self.position) {
            let is_before = |frame: &Frame| frame.lines.end <= self.position;
            let Some(frame) = self.frames.get(self.frames.partition_point(is_before)) else {
                return Ok(0);
            };
            self.load(frame.clone())?;
        }
        let passed = (self.position - self.lines_at.start) as usize;
        let read = self.lines.get(passed..).unwrap_or_default().read(into)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for Decompressor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let end = self.frames.last().map_or(0, |frame| frame.lines.end);
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(by) => self.position.checked_add_signed(by),
            SeekFrom::End(by) => end.checked_add_signed(by),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// None for any other table than [`compress`] would have written behind these frames.
fn read_table(file: &File) -> io::Result<Option<Vec<Frame>>> {
    let end = file.metadata()?.len();
    let foot_at = end.saturating_sub(FOOT_BYTES);
    let foot = read_range(file, foot_at..end)?;
    let count = foot.first_chunk().copied().map_or(0, u32::from_le_bytes);
    let count = u64::from(count).min(MOST_FRAMES);
    let Some(table_at) = foot_at.checked_sub(HEAD_BYTES + count * ENTRY_BYTES) else {
        return Ok(None);
    };
    let found = read_range(file, table_at..end)?;
    let (numbers, _) = found.as_chunks();
    let numbers: Vec<u32> = numbers.iter().copied().map(u32::from_le_bytes).collect();
    let (pairs, _) = numbers.as_chunks();
    let entries = pairs.get(1..=count as usize).unwrap_or_default();
    Ok(frames(entries, table_at).filter(|_| found == table(entries)))
}

fn frames(entries: &[[u32; 2]], all_stored_bytes: u64) -> Option<Vec<Frame>> {
    let mut frames = Vec::with_capacity(entries.len());
    let mut last = Frame::default();
    for entry in entries {
        let [stored_bytes, line_bytes] = entry.map(u64::from);
        // A frame that is said to be empty would never be read, except by `zstdcat`.
        let is_sized = (1..=MOST_FRAME_BYTES).contains(&line_bytes);
        if !is_sized || stored_bytes > most_stored_bytes() as u64 {
            return None;
        }
        last = Frame {
            stored: last.stored.end..last.stored.end + stored_bytes,
            lines: last.lines.end..last.lines.end + line_bytes,
        };
        frames.push(last.clone());
    }
    (last.stored.end == all_stored_bytes && last.lines.end <= MOST_FILE_BYTES).then_some(frames)
}

fn read_range(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
