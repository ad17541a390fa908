//! Detects that the active file lost records while the node was stopped.
//!
//! The watermark file holds the number of durable records. It is overwritten after each batch and
//! never synced, so after a power cut it may be too low, but it is never too high. A start that
//! finds fewer records appends the loss to a file that every query reports.

use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use super::disk::private;
use crate::store::{gap::Gap, listing::if_there};

/// The extension of the file that lists the losses of a log, one JSON object per line.
const LOST: &str = "lost";
/// Log id (16), record count (8), first and last time (4 each), CRC32C (4); little endian.
const WATERMARK_BYTES: usize = 36;

/// Records that a start did not find.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loss {
    pub(crate) records: u64,
    #[serde(flatten)]
    pub(crate) gap: Gap,
}

pub(crate) struct Watermark {
    file: File,
    log_id: String,
    /// The times of the oldest and the newest record of the active file, in seconds since 1970.
    times_s: Option<(u32, u32)>,
}

impl Watermark {
    /// Opens the watermark beside the `active` file, and records a loss if the log has fewer than
    /// `records` now.
    pub(crate) fn open(active: &Path, log_id: &str, records: u64) -> io::Result<Self> {
        let path = active.with_extension("watermark");
        let file = private().read(true).create(true).open(path)?;
        let mut bytes = Vec::new();
        (&file)
            .take(WATERMARK_BYTES as u64)
            .read_to_end(&mut bytes)?;
        let found = decode(&bytes, log_id);
        let watermark = Self {
            file,
            log_id: log_id.to_owned(),
            times_s: found.map(|(_, times_s)| times_s),
        };
        if let Some((expected, (from_s, until_s))) = found
            && expected > records
        {
            let loss = Loss {
                records: expected - records,
                gap: Gap::between(Some(from_s), Some(until_s)),
            };
            record_loss(&active.with_extension(LOST), loss)?;
            watermark.write_durably(records)?;
        }
        Ok(watermark)
    }

    /// Notes the time of a record that was appended; `is_first` if it began the active file.
    pub(crate) fn note_time(&mut self, time_s: u32, is_first: bool) {
        let known = self.times_s.filter(|_| !is_first);
        let (oldest_s, newest_s) = known.unwrap_or((time_s, time_s));
        // The other records of the batch may be a moment newer.
        self.times_s = Some((oldest_s.min(time_s), newest_s.max(time_s.saturating_add(1))));
    }

    pub(crate) fn write_durably(&self, records: u64) -> io::Result<()> {
        self.write(records)?;
        self.file.sync_data()
    }

    pub(crate) fn write(&self, records: u64) -> io::Result<()> {
        let (oldest_s, newest_s) = self.times_s.unwrap_or_default();
        let mut bytes = Vec::with_capacity(WATERMARK_BYTES);
        bytes.extend(self.log_id.as_bytes());
        bytes.extend(records.to_le_bytes());
        bytes.extend(oldest_s.to_le_bytes());
        bytes.extend(newest_s.to_le_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        self.file.write_all_at(&bytes, 0)
    }
}

/// Returns `None` for a watermark that is empty, torn, or of another log.
fn decode(bytes: &[u8], log_id: &str) -> Option<(u64, (u32, u32))> {
    let (body, crc) = bytes.split_last_chunk()?;
    let (records, rest) = body.strip_prefix(log_id.as_bytes())?.split_first_chunk()?;
    let (oldest, newest) = rest.split_first_chunk()?;
    let times_s = (
        u32::from_le_bytes(*oldest),
        u32::from_le_bytes(newest.try_into().ok()?),
    );
    let is_intact = crc32c::crc32c(body) == u32::from_le_bytes(*crc);
    is_intact.then_some((u64::from_le_bytes(*records), times_s))
}

fn record_loss(path: &Path, loss: Loss) -> io::Result<()> {
    tracing::error!(
        records = loss.records,
        path = %path.display(),
        "the active audit file has lost records; queries report that until this file is deleted"
    );
    let mut file = private().create(true).append(true).open(path)?;
    file.write_all(format!("{}\n", serde_json::to_string(&loss)?).as_bytes())?;
    file.sync_all()?;
    kms_os::file::sync(path.parent().unwrap_or(Path::new(".")))
}

/// The losses of the log `stem`. A line that cannot be read is a loss of unknown size and time.
pub(crate) fn losses(directory: &Path, stem: &str) -> io::Result<Vec<Loss>> {
    let bytes = if_there(fs::read(directory.join(stem).with_extension(LOST)))?;
    let text = String::from_utf8_lossy(bytes.as_deref().unwrap_or_default());
    let read = |line| serde_json::from_str(line).unwrap_or_default();
    Ok(text.lines().map(read).collect())
}
