//! Reads an audit file once to find where its last whole record ends. Judges form only, not
//! content.

use kms_tlog::{Hash, leaf};
use kms_types::Timestamp;
use serde::Deserialize;
use std::io::{self, BufRead, BufReader, Read};

/// A longer line is no record of ours: requests are bounded at 1 MiB.
const MOST_LINE_BYTES: u64 = 16 << 20;

/// What a file holds.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Scan {
    /// Bytes up to the end of the last whole record.
    pub(crate) whole_bytes: u64,
    /// Lines before that which are no records; they are left as they are, for whoever audits the
    /// log.
    pub(crate) damaged_lines: u64,
    /// The time of the first record.
    pub(crate) first: Option<Timestamp>,
    /// The lines up to there, as they count in the tree.
    pub(crate) leaves: Vec<Hash>,
}

#[derive(Deserialize)]
struct Head {
    #[serde(rename = "eventTime")]
    event_time: String,
}

impl Scan {
    pub(crate) fn of(bytes: impl Read) -> io::Result<Self> {
        let mut reader = BufReader::with_capacity(1 << 16, bytes);
        let mut scan = Self::default();
        let mut at = 0;
        let mut damaged = Vec::new();
        let mut line = Vec::new();
        loop {
            line.clear();
            // A line that is too long comes in pieces, which count as damaged.
            let read = reader
                .by_ref()
                .take(MOST_LINE_BYTES)
                .read_until(b'\n', &mut line)?;
            if read == 0 {
                return Ok(scan);
            }
            at += read as u64;
            let leaf = leaf(line.strip_suffix(b"\n").unwrap_or(&line));
            match record_time(&line) {
                Some(time) => {
                    // Damage counts only when a whole record follows: what stands behind the last
                    // one is the torn end.
                    scan.damaged_lines += damaged.len() as u64;
                    scan.leaves.append(&mut damaged);
                    scan.leaves.push(leaf);
                    scan.whole_bytes = at;
                    scan.first.get_or_insert(time);
                }
                None => damaged.push(leaf),
            }
        }
    }
}

/// The time of a whole record, `None` for anything else.
fn record_time(line: &[u8]) -> Option<Timestamp> {
    let head: Head = serde_json::from_slice(line.strip_suffix(b"\n")?).ok()?;
    Timestamp::parse_iso(&head.event_time)
}
