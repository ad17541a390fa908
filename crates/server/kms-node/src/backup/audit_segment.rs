//! Audit records in the backup location (docs/adr/0035-backups.md).
//!
//! A segment is a range of one audit file, compressed, and then signed and encrypted as a backup
//! is. Its name identifies its content, because a disk that was rolled back writes other records
//! to the same range of the same file.
//!
//! ```text
//! audit/<incarnation>.<log id>.<file>.<from>-<to>.<time>.<CRC of the records>.<digest>.records
//! ```

use kms_audit::{Lines, checksum_slice};
use kms_types::{Incarnation, NodeId};
use std::{collections::BTreeSet, fmt, io, ops::Range};

/// The subdirectory of the backup location.
pub const AUDIT_DIRECTORY: &str = "audit";
/// A file with this many segments has its newest ones merged.
const MAX_SEGMENTS: usize = 16;
/// A merge includes a segment that is at most this many times as large as the newer ones together.
const MERGE_RATIO: u64 = 4;

/// The name of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentName {
    /// The incarnation of the Region.
    pub incarnation: Incarnation,
    /// The id of the node's log.
    pub log_id: String,
    /// The name of the audit file when it is full, without extension.
    pub file: String,
    /// The bytes of the file, which begin and end with a line.
    pub range: Range<u64>,
    /// When it was written, in seconds since 1970.
    pub written_s: u64,
    /// The CRC-32C of the records.
    pub checksum: u32,
    /// The [`object_digest`] of the encrypted segment, which its node cannot decrypt again.
    pub digest: String,
}

impl SegmentName {
    /// Returns `None` for any other name, including another spelling.
    pub fn parse(name: &str) -> Option<Self> {
        let parts = Vec::from_iter(name.split('.'));
        let [
            incarnation,
            log_id,
            file,
            range,
            written_s,
            checksum,
            digest,
            _,
        ] = parts[..]
        else {
            return None;
        };
        let (from, to) = range.split_once('-')?;
        let parsed = Self {
            incarnation: incarnation.parse().ok()?,
            log_id: log_id.to_owned(),
            file: file.to_owned(),
            range: from.parse().ok()?..to.parse().ok()?,
            written_s: written_s.parse().ok()?,
            checksum: u32::from_str_radix(checksum, 16).ok()?,
            digest: digest.to_owned(),
        };
        (parsed.to_string() == name && !parsed.range.is_empty()).then_some(parsed)
    }

    /// Returns the first line of the signed content, which binds it to this name.
    pub fn signed_line(&self) -> String {
        let unfinished = Self {
            digest: String::new(),
            ..self.clone()
        };
        format!("{unfinished}\n")
    }

    /// Returns the node that wrote it.
    pub fn node(&self) -> Option<NodeId> {
        self.file.split('-').nth(1)?.parse().ok()
    }

    /// Orders the files of a log, oldest first: `<time>`, `<time>-2`, and so on to `<time>-10`.
    pub fn file_order(&self) -> (String, u32) {
        let mut parts = self.file.split('-').skip(2);
        let time = parts.next().unwrap_or_default().to_owned();
        (
            time,
            parts.next().and_then(|it| it.parse().ok()).unwrap_or(1),
        )
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            incarnation,
            log_id,
            file,
            range: Range { start, end },
            written_s,
            checksum,
            digest,
        } = self;
        write!(
            f,
            "{incarnation}.{log_id}.{file}.{start}-{end}.{written_s}.{checksum:08x}.{digest}.records"
        )
    }
}

/// Returns the part of a name that identifies the encrypted bytes.
pub(crate) fn object_digest(bytes: &[u8]) -> String {
    hex::encode(kms_crypto::sha256(&[bytes]).split_at(8).0)
}

/// Returns consecutive segments that hold the beginning of this file as it is now.
pub(crate) fn matching_chain(
    mut listed: Vec<SegmentName>,
    file: &mut dyn Lines,
    length_bytes: u64,
) -> io::Result<Vec<SegmentName>> {
    listed.retain(|segment| segment.range.end <= length_bytes);
    listed.sort_by_key(|segment| (segment.range.start, std::cmp::Reverse(segment.range.end)));
    let mut chain = Vec::new();
    for segment in listed {
        if segment.range.start == end_of(&chain)
            && checksum_slice(file, &segment.range)? == segment.checksum
        {
            chain.push(segment);
        }
    }
    Ok(chain)
}

/// Returns the number of bytes that a chain holds.
pub(crate) fn end_of(chain: &[SegmentName]) -> u64 {
    chain.last().map_or(0, |segment| segment.range.end)
}

/// Returns how many segments of a chain stay when the file has grown to `length_bytes`. The next
/// segment replaces the others.
pub(crate) fn segments_to_keep(chain: &[SegmentName], length_bytes: u64) -> usize {
    if chain.len() < MAX_SEGMENTS {
        return chain.len();
    }
    let is_large = |Range { start, end }: &_| end - start > MERGE_RATIO * (length_bytes - end);
    let older = chain.iter().take(MAX_SEGMENTS - 1);
    let last_kept = older.enumerate().rfind(|(_, it)| is_large(&it.range));
    last_kept.map_or(0, |(index, _)| index + 1)
}

/// Returns the segments of one log that retention deletes, as whole files from the oldest on.
/// `stored` has their sizes. The node still has `local_files`, which stay.
pub(crate) fn expired(
    mut stored: Vec<(SegmentName, u64)>,
    local_files: &BTreeSet<String>,
    max_bytes: Option<u64>,
    oldest_s: Option<u64>,
) -> Vec<SegmentName> {
    stored.sort_by_key(|(name, _)| name.file_order());
    let mut total_bytes: u64 = stored.iter().map(|(_, bytes)| bytes).sum();
    let mut expired = Vec::new();
    for file in stored.chunk_by(|one, next| one.0.file == next.0.file) {
        let names = || file.iter().map(|(name, _)| name);
        let is_old = names().all(|name| Some(name.written_s) < oldest_s);
        let is_excess = max_bytes.is_some_and(|max_bytes| total_bytes > max_bytes);
        if !(is_old || is_excess) || names().any(|name| local_files.contains(&name.file)) {
            break;
        }
        total_bytes -= file.iter().map(|(_, bytes)| bytes).sum::<u64>();
        expired.extend(names().cloned());
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn segment(file: &str, text: &[u8], range: Range<u64>) -> SegmentName {
        SegmentName {
            incarnation: Incarnation::from_random([1; 16]),
            log_id: "0123456789abcdef".into(),
            file: format!("audit-1-20270105T000000Z{file}"),
            checksum: checksum_slice(&mut Cursor::new(text), &range).unwrap_or_default(),
            range,
            written_s: 100,
            digest: object_digest(text),
        }
    }

    #[test]
    fn the_stored_form_of_a_name_does_not_change() {
        let name = "01010101-0101-4101-8101-010101010101.0123456789abcdef.\
                    audit-1-20270105T000000Z-2.0-9.100.e3069283.15e2b0d3c33891eb.records";
        assert_eq!(
            SegmentName::parse(name),
            Some(segment("-2", b"123456789", 0..9))
        );
        for (from, to) in [("0-9", "9-0"), ("0-9", "00-9"), (".records", ".part")] {
            assert_eq!(SegmentName::parse(&name.replace(from, to)), None, "{to}");
        }
    }

    #[test]
    fn segments_from_before_a_rollback_do_not_count_for_the_records_after_it() {
        let before = b"a\nb\nc\nd\n";
        let after = b"a\nX\nY\n";
        let listed = [0..2, 2..4, 4..8, 0..6].map(|range| segment("", before, range));
        let chain = |text: &[u8]| {
            let chain = matching_chain(listed.to_vec(), &mut Cursor::new(text), text.len() as u64);
            end_of(&chain.unwrap())
        };
        assert_eq!((chain(&before[..6]), chain(after)), (6, 2));
    }

    #[test]
    fn a_file_never_has_many_segments_and_is_not_written_many_times() {
        let growths: [fn(u64) -> u64; 4] =
            [|_| 700, |n| n, |n| 1 + n * n % 9_973, |n| 1 << (n % 14)];
        for growth in growths {
            let mut chain = Vec::new();
            let mut length_bytes = 0;
            let mut written_bytes = 0;
            for round in 1..20_000 {
                length_bytes += growth(round);
                chain.truncate(segments_to_keep(&chain, length_bytes));
                written_bytes += length_bytes - end_of(&chain);
                chain.push(segment("", b"", end_of(&chain)..length_bytes));
                assert!(chain.len() <= MAX_SEGMENTS);
            }
            assert!(
                written_bytes < 20 * length_bytes,
                "{written_bytes} for {length_bytes}"
            );
        }
    }

    #[test]
    fn retention_deletes_the_oldest_files_that_the_node_no_longer_has() {
        let stored = ["-10", "", "-2", "-2"].map(|file| (segment(file, b"a\n", 0..2), 10));
        let count = |local: &[usize], max_bytes, oldest_s| {
            let local = local.iter().map(|at| stored[*at].0.file.clone()).collect();
            expired(stored.to_vec(), &local, max_bytes, oldest_s).len()
        };
        assert_eq!(count(&[], None, None), 0);
        assert_eq!(count(&[], Some(40), Some(100)), 0);
        assert_eq!(count(&[], Some(39), None), 1);
        assert_eq!(count(&[], Some(29), None), 3);
        assert_eq!(count(&[], None, Some(101)), 4);
        assert_eq!(count(&[2], Some(0), Some(101)), 1);
    }
}
