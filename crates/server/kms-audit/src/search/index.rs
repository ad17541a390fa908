//! The index of one file: which records have a term, and what each caller did with each key.
//!
//! Little-endian, in this order, so that a question reads only what it needs:
//!
//! ```text
//! head      magic:8  indexed bytes:8  records:4  terms:4  posting bytes:4  uses:4  damaged:4  last:4
//! records   { offset:4  seconds since 1970:4 }*        as they stand in the file
//! terms     { hash:8  start:4  count:4 }*              by hash
//! uses      { start:4  length:4 }*
//! postings  numbers of records, or of uses, as differences in LEB128
//! texts     of uses, as JSON
//! trailer   oldest:4  disordered:4  damaged from:4  damaged until:4       with `IRREGULAR` only
//! ```
//!
//! A hash may stand for two terms: whoever reads a record judges it again.

use sha2::{Digest, Sha256};
use smallvec::SmallVec;
use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufRead, BufReader, Read, SeekFrom},
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
};

use super::{
    TermKind,
    facts::Facts,
    query::DISORDER_S,
    uses::{Tally, Use},
};
use crate::store::{full_file::Lines, gap::Gap};

const MAGIC: [u8; 8] = *b"MKAIDX01";
/// The magic for a file with damaged lines, or with records far out of order. Releases that do not
/// know it index the file again.
const IRREGULAR: [u8; 8] = *b"MKAIDX02";
const TRAILER_BYTES: usize = 16;
const HEAD_BYTES: usize = 40;
const RECORD_BYTES: usize = 8;
const TERM_BYTES: usize = 16;
const USE_BYTES: usize = 8;
/// A longer line is no record of ours.
const MOST_LINE_BYTES: u64 = 16 << 20;

/// What a term is found by.
fn hash(kind: TermKind, value: &str) -> u64 {
    let mut digest = Sha256::new();
    digest.update([kind as u8]);
    digest.update(value);
    let digest = digest.finalize();
    // It has 32 bytes.
    digest.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Terms of uses are in the same table as those of records, so they need another hash.
fn use_hash(kind: TermKind, value: &str) -> u64 {
    !hash(kind, value)
}

/// Makes the index of a file that may still grow.
#[derive(Debug, Default)]
pub(super) struct Builder {
    indexed_bytes: u64,
    damaged: u32,
    /// The times of the records around the damaged lines.
    damage: Gap,
    newest_s: Option<u32>,
    is_disordered: bool,
    records: Vec<(u32, u32)>,
    terms: Postings,
    uses: Tally,
}

/// The numbers of the records that have each term.
#[derive(Debug, Default)]
struct Postings {
    /// Each with its hash. Most terms are the id of one event.
    lists: Vec<(u64, SmallVec<u32, 4>)>,
    /// Which list each hash has.
    places: HashMap<u64, usize>,
    /// The terms of the record before, with their lists. The next has mostly the same in the same
    /// order, and to hash them was half the work.
    recent: Vec<(TermKind, String, usize)>,
}

impl Postings {
    /// The `nth` term of a record, counted from 0.
    fn add(&mut self, record: u32, nth: usize, kind: TermKind, value: &str) {
        let place = match self.recent.get(nth) {
            Some((was, text, place)) if *was == kind && text == value => *place,
            _ => self.look_up(nth, kind, value),
        };
        // One record may have a term twice, as when a context is on both sides.
        if let Some((_, list)) = self.lists.get_mut(place)
            && list.last() != Some(&record)
        {
            list.push(record);
        }
    }

    fn look_up(&mut self, nth: usize, kind: TermKind, value: &str) -> usize {
        let hash = hash(kind, value);
        let place = *self.places.entry(hash).or_insert_with(|| {
            self.lists.push((hash, SmallVec::new()));
            self.lists.len() - 1
        });
        let term = (kind, value.to_owned(), place);
        match self.recent.get_mut(nth) {
            Some(earlier) => *earlier = term,
            None => self.recent.push(term),
        }
        place
    }
}

impl Builder {
    /// How much of the file it has taken.
    pub(super) fn indexed_bytes(&self) -> u64 {
        self.indexed_bytes
    }

    /// Takes the whole lines that have come since the last time.
    pub(super) fn read_on(&mut self, mut file: impl Lines) -> io::Result<()> {
        file.seek(SeekFrom::Start(self.indexed_bytes))?;
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = reader
                .by_ref()
                .take(MOST_LINE_BYTES)
                .read_until(b'\n', &mut line)?;
            let is_whole = line.ends_with(b"\n") || read as u64 == MOST_LINE_BYTES;
            // The rest of a line is being written.
            if read == 0 || !is_whole {
                return Ok(());
            }
            self.take(&line);
            self.indexed_bytes += read as u64;
        }
    }

    fn take(&mut self, line: &[u8]) {
        let facts = Facts::of(line);
        let time_s = facts.as_ref().and_then(Facts::time_s);
        let (Some(facts), Some(time_s), Ok(offset), Ok(number)) = (
            facts,
            time_s,
            u32::try_from(self.indexed_bytes),
            u32::try_from(self.records.len()),
        ) else {
            if self.damaged == 0 {
                self.damage.from_s = self.newest_s;
            }
            self.damage.until_s = None;
            self.damaged = self.damaged.saturating_add(1);
            return;
        };
        let newest_s = self.newest_s.unwrap_or_default().max(time_s);
        self.newest_s = Some(newest_s);
        self.is_disordered |= newest_s - time_s > DISORDER_S;
        self.damage.until_s.get_or_insert(newest_s);
        self.records.push((offset, time_s));
        let mut nth = 0;
        facts.each_term(|kind, value| {
            self.terms.add(number, nth, kind, value);
            nth += 1;
        });
        facts.count_uses(time_s, |_| true, &mut self.uses);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut texts = Vec::new();
        let mut places = Vec::new();
        let mut of_uses: HashMap<u64, SmallVec<u32, 4>> = HashMap::new();
        for (found, number) in self.uses.iter().zip(0_u32..) {
            let start = texts.len();
            // A use is maps of texts: it always encodes.
            let _ = serde_json::to_writer(&mut texts, found);
            places.push((start, texts.len() - start));
            for hash in [
                use_hash(TermKind::Key, key_id(&found.key)),
                use_hash(TermKind::Caller, &found.caller),
            ] {
                of_uses.entry(hash).or_default().push(number);
            }
        }
        let of_records = self.terms.lists.iter();
        let of_records = of_records.map(|(hash, found)| (*hash, &found[..]));
        let of_uses = of_uses.iter().map(|(hash, found)| (*hash, &found[..]));
        let mut terms: Vec<(u64, &[u32])> = of_records.chain(of_uses).collect();
        terms.sort_unstable_by_key(|(hash, _)| *hash);
        let mut postings = Vec::new();
        let mut table = Vec::with_capacity(terms.len() * TERM_BYTES);
        for (hash, numbers) in &terms {
            table.extend(hash.to_le_bytes());
            table.extend(short(postings.len()));
            table.extend(short(numbers.len()));
            let mut before = 0;
            for number in *numbers {
                write_number(&mut postings, number - before);
                before = *number;
            }
        }
        let is_irregular = self.is_disordered || self.damaged > 0;
        let mut bytes = if is_irregular { IRREGULAR } else { MAGIC }.to_vec();
        bytes.extend(self.indexed_bytes.to_le_bytes());
        for count in [
            self.records.len(),
            terms.len(),
            postings.len(),
            places.len(),
        ] {
            bytes.extend(short(count));
        }
        bytes.extend(self.damaged.to_le_bytes());
        bytes.extend(self.newest_s.unwrap_or_default().to_le_bytes());
        for (offset, time_s) in &self.records {
            bytes.extend(offset.to_le_bytes());
            bytes.extend(time_s.to_le_bytes());
        }
        bytes.extend(table);
        for (start, length) in places {
            bytes.extend(short(start));
            bytes.extend(short(length));
        }
        bytes.extend(postings);
        bytes.extend(texts);
        if is_irregular {
            let oldest_s = self.records.iter().map(|(_, time_s)| *time_s).min();
            let trailer = [
                oldest_s.unwrap_or_default(),
                self.is_disordered.into(),
                self.damage.from_s.unwrap_or(0),
                self.damage.until_s.unwrap_or(u32::MAX),
            ];
            bytes.extend(trailer.into_iter().flat_map(u32::to_le_bytes));
        }
        bytes
    }
}

fn key_id(arn: &str) -> &str {
    arn.split_once(":key/").map_or(arn, |(_, id)| id)
}

/// Files are closed at some 64 MiB: every count and place in them is far below four billion.
fn short(count: usize) -> [u8; 4] {
    u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes()
}

fn write_number(out: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// An index that can be asked.
#[derive(Debug)]
pub(super) struct Index {
    bytes: Bytes,
    head: Head,
}

#[derive(Debug)]
enum Bytes {
    Memory(Arc<Vec<u8>>),
    File(File),
}

/// What an index says of its file as a whole.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Head {
    pub(super) records: usize,
    terms: usize,
    posting_bytes: usize,
    uses: usize,
    pub(super) damaged: u32,
    /// When the damaged lines were written, as far as the file itself tells.
    pub(super) damage: Gap,
    /// A record is more than [`DISORDER_S`] older than one before it.
    pub(super) is_disordered: bool,
    pub(super) first_s: u32,
    pub(super) last_s: u32,
}

impl Head {
    pub(super) fn of_damaged_file() -> Self {
        Self {
            damaged: 1,
            ..Self::default()
        }
    }
}

/// A record's place in its file, and its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) offset: u64,
    pub(super) time_s: u32,
}

fn damaged() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the index of an audit file is damaged",
    )
}

impl Index {
    pub(super) fn in_memory(bytes: Arc<Vec<u8>>) -> Self {
        let bytes = Bytes::Memory(bytes);
        let head = read_head(&bytes).map(|(head, _)| head).unwrap_or_default();
        Self { bytes, head }
    }

    /// None for one of another version, or of another length of the file.
    pub(super) fn open(path: &Path, length_bytes: u64) -> io::Result<Option<Self>> {
        let bytes = Bytes::File(File::open(path)?);
        let (head, indexed_bytes) = read_head(&bytes)?;
        Ok((indexed_bytes == length_bytes).then_some(Self { bytes, head }))
    }

    pub(super) fn head(&self) -> Head {
        self.head
    }

    pub(super) fn records(&self) -> u32 {
        u32::try_from(self.head.records).unwrap_or(u32::MAX)
    }

    /// The records with a term, and perhaps some others, in the order of the file.
    pub(super) fn with_term(&self, kind: TermKind, value: &str) -> io::Result<Vec<u32>> {
        self.postings(hash(kind, value))
    }

    /// The uses with a key id or a caller, and perhaps some others.
    pub(super) fn uses_with(&self, kind: TermKind, value: &str) -> io::Result<Vec<Use>> {
        let numbers = self.postings(use_hash(kind, value))?;
        numbers
            .into_iter()
            .map(|number| self.one_use(number))
            .collect()
    }

    pub(super) fn all_uses(&self) -> io::Result<Vec<Use>> {
        let numbers = 0..u32::try_from(self.head.uses).unwrap_or(u32::MAX);
        numbers.map(|number| self.one_use(number)).collect()
    }

    pub(super) fn place(&self, record: u32) -> io::Result<Place> {
        let at = HEAD_BYTES + record as usize * RECORD_BYTES;
        let [offset, time_s] = self.pair(at)?;
        let offset = offset.into();
        Ok(Place { offset, time_s })
    }

    /// Returns the places of all records, with one read.
    pub(super) fn places(&self) -> io::Result<Vec<Place>> {
        let bytes = self
            .bytes
            .read(HEAD_BYTES, self.head.records * RECORD_BYTES)?;
        let (pairs, _) = bytes.as_chunks::<RECORD_BYTES>();
        let places = pairs.iter().map(|pair| {
            let (offset, time_s) = pair.split_at(4);
            Ok(Place {
                offset: u32::from_le_bytes(array(offset)?).into(),
                time_s: u32::from_le_bytes(array(time_s)?),
            })
        });
        places.collect()
    }

    fn one_use(&self, number: u32) -> io::Result<Use> {
        let [start, length] = self.pair(self.uses_at() + number as usize * USE_BYTES)?;
        let texts = self.postings_at() + self.head.posting_bytes;
        let text = self.bytes.read(texts + start as usize, length as usize)?;
        serde_json::from_slice(&text).map_err(|_| damaged())
    }

    fn postings(&self, wanted: u64) -> io::Result<Vec<u32>> {
        let terms_at = HEAD_BYTES + self.head.records * RECORD_BYTES;
        let mut low = 0;
        let mut high = self.head.terms;
        while low < high {
            let middle = low + (high - low) / 2;
            let term = self
                .bytes
                .read(terms_at + middle * TERM_BYTES, TERM_BYTES)?;
            let (hash, place) = term.split_at(8);
            match u64::from_le_bytes(array(hash)?).cmp(&wanted) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => {
                    let (start, count) = place.split_at(4);
                    let start = u32::from_le_bytes(array(start)?) as usize;
                    let count = u32::from_le_bytes(array(count)?) as usize;
                    return self.numbers(start, count);
                }
            }
        }
        Ok(Vec::new())
    }

    fn numbers(&self, start: usize, count: usize) -> io::Result<Vec<u32>> {
        // A difference has at most five bytes.
        let most = (count * 5).min(self.head.posting_bytes.saturating_sub(start));
        let bytes = self.bytes.read(self.postings_at() + start, most)?;
        let mut bytes = bytes.into_iter();
        let mut numbers = Vec::new();
        let mut number: u32 = 0;
        for _ in 0..count {
            let mut difference: u32 = 0;
            for shift in [0, 7, 14, 21, 28] {
                let byte = bytes.next().ok_or_else(damaged)?;
                difference |= u32::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
            number = number.checked_add(difference).ok_or_else(damaged)?;
            numbers.push(number);
        }
        Ok(numbers)
    }

    fn uses_at(&self) -> usize {
        HEAD_BYTES + self.head.records * RECORD_BYTES + self.head.terms * TERM_BYTES
    }

    fn postings_at(&self) -> usize {
        self.uses_at() + self.head.uses * USE_BYTES
    }

    fn pair(&self, at: usize) -> io::Result<[u32; 2]> {
        let bytes = self.bytes.read(at, 8)?;
        let (one, other) = bytes.split_at(4);
        Ok([
            u32::from_le_bytes(array(one)?),
            u32::from_le_bytes(array(other)?),
        ])
    }
}

fn array<const N: usize>(bytes: &[u8]) -> io::Result<[u8; N]> {
    bytes.try_into().map_err(|_| damaged())
}

fn read_head(bytes: &Bytes) -> io::Result<(Head, u64)> {
    let head = bytes.read(0, HEAD_BYTES)?;
    let (magic, head) = head.split_at(8);
    if magic != MAGIC && magic != IRREGULAR {
        return Err(damaged());
    }
    let (indexed_bytes, numbers) = head.split_at(8);
    let mut numbers = numbers.as_chunks().0.iter();
    let mut next = || {
        let number = numbers.next().ok_or_else(damaged)?;
        Ok::<_, io::Error>(u32::from_le_bytes(*number))
    };
    let records = next()?;
    let first_s = match records {
        0 => 0,
        _ => u32::from_le_bytes(array(&bytes.read(HEAD_BYTES + 4, 4)?)?),
    };
    let mut head = Head {
        records: records as usize,
        terms: next()? as usize,
        posting_bytes: next()? as usize,
        uses: next()? as usize,
        damaged: next()?,
        first_s,
        last_s: next()?,
        ..Head::default()
    };
    if magic == IRREGULAR {
        let at = bytes.length()?.saturating_sub(TRAILER_BYTES);
        let trailer = bytes.read(at, TRAILER_BYTES)?;
        let [oldest, disordered, from, until] = trailer.as_chunks::<4>().0 else {
            return Err(damaged());
        };
        head.first_s = u32::from_le_bytes(*oldest);
        head.is_disordered = u32::from_le_bytes(*disordered) != 0;
        head.damage = Gap {
            from_s: Some(u32::from_le_bytes(*from)).filter(|from_s| *from_s > 0),
            until_s: Some(u32::from_le_bytes(*until)).filter(|until_s| *until_s < u32::MAX),
        };
    }
    Ok((head, u64::from_le_bytes(array(indexed_bytes)?)))
}

impl Bytes {
    fn length(&self) -> io::Result<usize> {
        match self {
            Self::Memory(bytes) => Ok(bytes.len()),
            Self::File(file) => usize::try_from(file.metadata()?.len()).map_err(|_| damaged()),
        }
    }

    fn read(&self, at: usize, length: usize) -> io::Result<Vec<u8>> {
        match self {
            Self::Memory(bytes) => {
                let end = at.checked_add(length).ok_or_else(damaged)?;
                bytes.get(at..end).map(<[u8]>::to_vec).ok_or_else(damaged)
            }
            Self::File(file) => {
                // What is not there is not made room for.
                if (at + length) as u64 > file.metadata()?.len() {
                    return Err(damaged());
                }
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, at as u64)?;
                Ok(bytes)
            }
        }
    }
}
