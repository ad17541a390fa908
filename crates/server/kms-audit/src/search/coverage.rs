//! What a query has looked at, and for which times records are damaged or missing.

use serde::{Deserialize, Serialize};
use std::{io, ops::Range, path::Path};

use super::{Holdings, Segment, TermKind, facts::Facts, query::read_line};
use crate::{
    DELETED,
    record::deletion::deletion,
    store::{full_file::records_of, gap::Gap, watermark::losses},
};

/// Beyond this number, gaps are merged.
const MAX_GAPS: usize = 64;

/// What was looked at.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The time of the oldest record that is there, in seconds since 1970.
    pub since_s: Option<u32>,
    /// That of the newest.
    #[serde(default)]
    pub until_s: Option<u32>,
    /// Records.
    pub records: u64,
    /// Lines that are no records: when their file was indexed, or when this question read them.
    pub damaged_lines: u64,
    /// Records that the log had, that retention has not deleted, and that are not even such lines
    /// now. Not known of copies.
    #[serde(default)]
    pub missing_records: u64,
    /// When the damaged and the missing records were written, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// In the answer of one node for its own log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holdings: Option<Holdings>,
}

/// Which records a log has, as its writer knows it.
pub(crate) struct Extent<'a> {
    /// The common start of the log's file names.
    pub(crate) stem: &'a str,
    /// The numbers of the records in the active file.
    pub(crate) active: Range<u64>,
}

impl Coverage {
    /// Adds what was looked at elsewhere.
    pub fn add(&mut self, other: &Self) {
        self.since_s = self.since_s.into_iter().chain(other.since_s).min();
        self.until_s = self.until_s.max(other.until_s);
        self.records += other.records;
        self.damaged_lines += other.damaged_lines;
        self.missing_records += other.missing_records;
        self.add_gaps_of(other);
    }

    /// Adds only the gaps of another look at the same files.
    pub fn add_gaps_of(&mut self, other: &Self) {
        other.gaps.iter().for_each(|gap| self.add_gap(*gap));
    }

    /// The coverage of `segments`, which are sorted newest first.
    pub(super) fn of(segments: &[Segment]) -> Self {
        let mut coverage = Self::default();
        for segment in segments {
            let head = &segment.head;
            if head.records > 0 {
                let since_s = coverage.since_s.unwrap_or(u32::MAX);
                coverage.since_s = Some(since_s.min(head.first_s));
                coverage.until_s = coverage.until_s.max(Some(head.last_s));
            }
            coverage.records += head.records as u64;
            coverage.damaged_lines += u64::from(head.damaged);
            let missing = segment.missing_lines();
            coverage.missing_records += missing;
            if missing == 0 && head.damaged == 0 {
                continue;
            }
            let around = between_neighbors(segments, segment);
            coverage.add_gap(match missing {
                0 => Gap::between(
                    head.damage.from_s.or(around.from_s),
                    head.damage.until_s.or(around.until_s),
                ),
                _ => around,
            });
        }
        coverage
    }

    /// Parses a line that was a record of `time_s` when it was indexed.
    pub(super) fn facts_of<'a>(&mut self, line: &'a [u8], time_s: u32) -> Option<Facts<'a>> {
        let facts = Facts::of(line);
        if facts.is_none() {
            self.add_damaged_line(time_s);
        }
        facts
    }

    pub(super) fn add_damaged_line(&mut self, time_s: u32) {
        self.damaged_lines += 1;
        self.add_gap(Gap::between(Some(time_s), Some(time_s)));
    }

    /// Adds the records of `extent` that are in none of the `segments` of `directory`.
    pub(super) fn add_missing_files(
        &mut self,
        directory: &Path,
        segments: &[Segment],
        extent: &Extent<'_>,
    ) -> io::Result<()> {
        let mut files: Vec<&Segment> = segments.iter().collect();
        files.retain(|file| file.is_of_log(extent.stem));
        files.sort_by_key(|file| file.order);
        let active = files.pop_if(|file| file.growing.is_some());
        let starts_s = |file: &Segment| (file.head.records > 0).then_some(file.head.first_s);
        let mut missing: Vec<(Range<u64>, Gap)> = Vec::new();
        // The number of the next record, and the time of the one before it.
        let mut next = 0;
        let mut previous_s = None;
        for file in &files {
            // A file without a tree is taken to follow the one before it.
            let numbers = records_of(&file.path).unwrap_or(next..next + file.lines());
            missing.push((
                next..numbers.start,
                Gap::between(previous_s, starts_s(file)),
            ));
            next = numbers.end;
            previous_s = starts_s(file).map(|_| file.head.last_s).or(previous_s);
        }
        let before_active = Gap::between(previous_s, active.and_then(starts_s));
        missing.push((next..extent.active.start, before_active));
        let found = next.max(extent.active.start) + active.map_or(0, Segment::lines);
        missing.push((found..extent.active.end, Gap::between(previous_s, None)));
        missing.retain(|(numbers, _)| !numbers.is_empty());
        let deleted_until = match missing.is_empty() {
            true => 0,
            false => deleted_until(active.into_iter().chain(files.into_iter().rev()))?,
        };
        for (numbers, gap) in missing {
            if let count @ 1.. = numbers.end.saturating_sub(numbers.start.max(deleted_until)) {
                self.missing_records += count;
                self.add_gap(gap);
            }
        }
        for loss in losses(directory, extent.stem)? {
            self.missing_records += loss.records;
            self.add_gap(loss.gap);
        }
        Ok(())
    }

    fn add_gap(&mut self, gap: Gap) {
        self.gaps.push(gap);
        self.gaps.sort_unstable();
        let mut excess = self.gaps.len().saturating_sub(MAX_GAPS);
        self.gaps.dedup_by(|later, earlier| {
            let is_merged = excess > 0 || earlier.overlaps(later.from_s, later.until_s);
            if is_merged {
                excess = excess.saturating_sub(1);
                earlier.until_s = earlier.until_s.zip(later.until_s).map(|(a, b)| a.max(b));
            }
            is_merged
        });
    }
}

/// From the last record before `file` to the first one after it, in the order of the listing.
fn between_neighbors(segments: &[Segment], file: &Segment) -> Gap {
    let others = || segments.iter().filter(|other| other.head.records > 0);
    let older = others().filter(|other| other.order < file.order);
    let newer = others().filter(|other| other.order > file.order);
    let from_s = older
        .max_by_key(|other| other.order)
        .map(|other| other.head.last_s);
    let until_s = newer
        .min_by_key(|other| other.order)
        .map(|other| other.head.first_s);
    Gap::between(from_s, until_s.map(|until_s| until_s.max(file.head.last_s)))
}

/// The number of the first record that retention has kept, from the newest record of a deletion.
fn deleted_until<'a>(newest_first: impl Iterator<Item = &'a Segment>) -> io::Result<u64> {
    for segment in newest_first {
        let Some((index, mut file)) = segment.open()? else {
            continue;
        };
        for number in index
            .with_term(TermKind::EventName, DELETED)?
            .into_iter()
            .rev()
        {
            if let Some(until) = deletion(&read_line(&mut file, index.place(number)?)?) {
                return Ok(until);
            }
        }
    }
    Ok(0)
}
