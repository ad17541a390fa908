//! Questions to the files of a log, and their answers.

use kms_failover::tested::Tested;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, SeekFrom};

use super::{
    CopiedLog, Coverage, Requests, Segment,
    facts::Facts,
    index::{Head, Index, Place},
    uses::{Tally, Uses},
};
use crate::store::full_file::Lines;

/// Records are written in about the order of their times: a later one may be older by so much.
pub(crate) const DISORDER_S: u32 = 60;
/// Most uses in one answer.
const MOST_USES: usize = 10_000;
/// One answer has about so many bytes at most, so that it fits into a message.
const MOST_ANSWER_BYTES: usize = 2 << 20;
/// Longest record: CloudTrail's own bound is 256 KiB.
pub(super) const MOST_RECORD_BYTES: u64 = 16 << 20;

/// What records are found by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TermKind {
    /// `eventID`.
    EventId = 0,
    /// `eventName`, for example `Decrypt`.
    EventName = 1,
    /// `eventSource`, for example `kms.amazonaws.com`.
    EventSource = 2,
    /// `readOnly`: `true` or `false`.
    ReadOnly = 3,
    /// `accessKeyId` of the caller.
    AccessKey = 4,
    /// The name of a user, or of a role's session.
    Username = 5,
    /// An ARN in `resources`, or the id of a key.
    Resource = 6,
    /// The id of a key that the event is about, refusals included.
    Key = 7,
    /// Who called: the ARN or name of a user or role, the ARN of a session, or a service.
    Caller = 8,
    /// `sourceIPAddress`.
    SourceIp = 9,
    /// `name` or `name=value` in an encryption context.
    Context = 10,
    /// `errorCode`.
    Error = 11,
    /// Any error; its value is empty.
    Refused = 12,
    /// `recipientAccountId`, and the owner of each resource of a shared event.
    Account = 13,
}

/// Something that records must have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term {
    /// What it is.
    pub kind: TermKind,
    /// Its value, exactly.
    pub value: String,
}

impl Term {
    /// A term.
    pub fn new(kind: TermKind, value: impl Into<String>) -> Self {
        let value = value.into();
        Self { kind, value }
    }
}

/// What is looked for: everything must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The first second since 1970.
    pub from_s: Option<u32>,
    /// The last one.
    pub until_s: Option<u32>,
    /// What records must have.
    pub terms: Vec<Term>,
    /// The copies of this log are asked, and not the node's own. Only of a node that has named it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<CopiedLog>,
}

/// The place of an event among all: by time and, within a second, by id. Files of several nodes
/// have one order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Seconds since 1970.
    pub time_s: u32,
    /// `eventID`.
    pub event_id: String,
}

/// Which part of the events is wanted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Most events.
    pub limit: usize,
    /// Only those before this one.
    pub before: Option<Position>,
}

/// A record that was found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its place.
    pub position: Position,
    /// The record, as JSON.
    pub record: String,
}

/// Events, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    /// The events.
    pub events: Vec<Event>,
    /// Older ones may be there: the limit was reached, or the room of an answer.
    pub is_cut: bool,
    /// What was looked at.
    pub coverage: Coverage,
}

/// What can be asked of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Single events.
    Events(Filter, Page),
    /// Who used which keys.
    Uses(Filter),
    /// The successful requests, grouped by what policies test.
    Requests(Filter, Box<Tested>),
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To [`Question::Events`].
    Events(Events),
    /// To [`Question::Uses`].
    Uses(Uses),
    /// To [`Question::Requests`].
    Requests(Requests),
}

impl Question {
    /// What is looked for.
    pub fn filter_mut(&mut self) -> &mut Filter {
        let (Self::Events(filter, _) | Self::Uses(filter) | Self::Requests(filter, _)) = self;
        filter
    }

    /// What a log without records says.
    pub fn empty_answer(&self) -> Answer {
        match self {
            Self::Events(..) => Answer::Events(Events::default()),
            Self::Uses(_) => Answer::Uses(Uses::default()),
            Self::Requests(..) => Answer::Requests(Requests::default()),
        }
    }

    /// The same, to the copies of a log.
    #[must_use]
    pub fn to_copies_of(&self, log: &CopiedLog) -> Self {
        let mut question = self.clone();
        question.filter_mut().copied = Some(log.clone());
        question
    }
}

impl Answer {
    /// What was looked at.
    pub fn coverage(&self) -> &Coverage {
        let (Self::Events(Events { coverage, .. })
        | Self::Uses(Uses { coverage, .. })
        | Self::Requests(Requests { coverage, .. })) = self;
        coverage
    }

    /// The same, to add to it.
    pub fn coverage_mut(&mut self) -> &mut Coverage {
        let (Self::Events(Events { coverage, .. })
        | Self::Uses(Uses { coverage, .. })
        | Self::Requests(Requests { coverage, .. })) = self;
        coverage
    }

    /// None for the answer to another question.
    pub fn into_events(self) -> Option<Events> {
        match self {
            Self::Events(events) => Some(events),
            Self::Uses(_) | Self::Requests(_) => None,
        }
    }
}

impl Event {
    /// Who called, as uses name it.
    pub fn caller(&self) -> String {
        let facts = Facts::of(self.record.as_bytes()).unwrap_or_default();
        facts.caller().to_owned()
    }

    /// The name of the user, or of the session.
    pub fn username(&self) -> Option<String> {
        let facts = Facts::of(self.record.as_bytes())?;
        facts.usernames().next().map(str::to_owned)
    }
}

impl Events {
    /// One list of what several logs have, with at most `limit` events.
    pub fn joined(parts: impl IntoIterator<Item = Self>, limit: usize) -> Self {
        let mut all = Self::default();
        // Older than this one, some log may have events that it has not told.
        let mut known_since: Option<Position> = None;
        for part in parts {
            let last = part.events.last().map(|event| event.position.clone());
            if part.is_cut {
                known_since = known_since.max(last);
                all.is_cut = true;
            }
            all.events.extend(part.events);
            all.coverage.add(&part.coverage);
        }
        all.events
            .sort_by(|one, other| other.position.cmp(&one.position));
        // A call that two nodes recorded has two records, and a record that was copied has one id.
        all.events
            .dedup_by(|one, other| one.position == other.position);
        all.events.retain(|event| {
            known_since
                .as_ref()
                .is_none_or(|since| event.position >= *since)
        });
        all.is_cut |= all.events.len() > limit;
        all.events.truncate(limit);
        all
    }
}

impl Filter {
    fn allows(&self, facts: &Facts<'_>) -> bool {
        let mut lacking: Vec<&Term> = self.terms.iter().collect();
        facts.each_term(|kind, value| {
            lacking.retain(|term| term.kind != kind || term.value != value)
        });
        lacking.is_empty()
    }

    pub(super) fn is_in_time(&self, time_s: u32) -> bool {
        self.from_s.is_none_or(|from| from <= time_s)
            && self.until_s.is_none_or(|until| time_s <= until)
    }

    pub(super) fn may_meet(&self, head: &Head) -> bool {
        // Times within a file are in order but for moments.
        let first = head.first_s.saturating_sub(DISORDER_S);
        self.until_s.is_none_or(|until| first <= until)
            && self.from_s.is_none_or(|from| from <= head.last_s)
    }

    fn has_all_of(&self, head: &Head) -> bool {
        let first = head.first_s.saturating_sub(DISORDER_S);
        self.from_s.is_none_or(|from| from <= first)
            && self.until_s.is_none_or(|until| head.last_s <= until)
    }

    /// The records that may be meant, in the order of the file.
    pub(super) fn candidates(&self, index: &Index) -> io::Result<Vec<u32>> {
        let mut found: Option<Vec<u32>> = None;
        for Term { kind, value } in &self.terms {
            let with_term = index.with_term(*kind, value)?;
            found = Some(match found {
                None => with_term,
                Some(before) => common(&before, &with_term),
            });
        }
        Ok(found.unwrap_or_else(|| (0..index.records()).collect()))
    }
}

fn common(one: &[u32], other: &[u32]) -> Vec<u32> {
    let is_in_other = |number: &&u32| other.binary_search(number).is_ok();
    one.iter().filter(is_in_other).copied().collect()
}

pub(super) fn events(segments: &[Segment], filter: &Filter, page: &Page) -> io::Result<Events> {
    let mut found: Vec<Event> = Vec::new();
    let mut coverage = Coverage::of(segments);
    let until_s = page.before.as_ref().map(|before| before.time_s);
    let filter = Filter {
        until_s: until_s.into_iter().chain(filter.until_s).min(),
        ..filter.clone()
    };
    // Who asks for none wants to know what is there.
    let searched = if page.limit == 0 { &[] } else { segments };
    for segment in searched {
        let is_late = |oldest: &Event| segment.head.last_s < oldest.position.time_s;
        if found.len() >= page.limit && found.last().is_some_and(is_late) {
            continue;
        }
        if filter.may_meet(&segment.head) {
            events_of(segment, &filter, page, &mut found, &mut coverage)?;
        }
    }
    let mut is_cut = found.len() >= page.limit;
    let mut bytes = 0;
    let mut fits = |event: &Event| {
        bytes += event.record.len();
        bytes <= MOST_ANSWER_BYTES
    };
    let fitting = found.iter().take_while(|event| fits(event)).count();
    // One record always fits.
    if fitting.max(1) < found.len() {
        found.truncate(fitting.max(1));
        is_cut = true;
    }
    Ok(Events {
        events: found,
        is_cut,
        coverage,
    })
}

/// Adds the newest of one file to `found`, which stays sorted and within the limit.
fn events_of(
    segment: &Segment,
    filter: &Filter,
    page: &Page,
    found: &mut Vec<Event>,
    coverage: &mut Coverage,
) -> io::Result<()> {
    let Some((index, mut file)) = segment.open()? else {
        return Ok(());
    };
    for number in filter.candidates(&index)?.into_iter().rev() {
        let place = index.place(number)?;
        let is_late = |oldest: &Event| place.time_s + DISORDER_S < oldest.position.time_s;
        if found.len() >= page.limit && found.last().is_some_and(is_late) {
            match segment.head.is_disordered {
                true => continue,
                false => break,
            }
        }
        if !filter.is_in_time(place.time_s) {
            continue;
        }
        let line = read_line(&mut file, place)?;
        let Some(facts) = coverage
            .facts_of(&line, place.time_s)
            .filter(|facts| filter.allows(facts))
        else {
            continue;
        };
        let position = Position {
            time_s: place.time_s,
            event_id: facts.event_id.to_string(),
        };
        if page
            .before
            .as_ref()
            .is_some_and(|before| position >= *before)
        {
            continue;
        }
        let at = found.partition_point(|event| event.position > position);
        if at < page.limit {
            let record = String::from_utf8_lossy(&line).trim_end().to_owned();
            found.insert(at, Event { position, record });
            found.truncate(page.limit);
        }
    }
    Ok(())
}

pub(super) fn uses(segments: &[Segment], filter: &Filter) -> io::Result<Uses> {
    let mut tally = Tally::default();
    let mut coverage = Coverage::of(segments);
    let met = segments
        .iter()
        .filter(|segment| filter.may_meet(&segment.head));
    for segment in met {
        let Some((index, mut file)) = segment.open()? else {
            continue;
        };
        let added_up = match filter.has_all_of(&segment.head) {
            true => added_up(&index, filter)?,
            false => None,
        };
        match added_up {
            Some(uses) => uses.into_iter().for_each(|found| tally.add(found)),
            None => add_up(&index, &mut file, filter, &mut tally, &mut coverage)?,
        }
        if tally.len() > MOST_USES {
            return Err(io::Error::other(format!(
                "more than {MOST_USES} combinations of caller and key: filter by caller or key, or \
                 use a shorter time range"
            )));
        }
    }
    Ok(Uses {
        uses: tally.into_uses(),
        coverage,
    })
}

/// What the index has added up already; none for a question that it was not made for.
fn added_up(index: &Index, filter: &Filter) -> io::Result<Option<Vec<super::Use>>> {
    let is_key = |term: &&Term| term.kind == TermKind::Key;
    Ok(match filter.terms.as_slice() {
        [] => Some(index.all_uses()?),
        [key] if is_key(&key) => {
            let of_key = index.uses_with(TermKind::Key, &key.value)?;
            let suffix = format!(":key/{}", key.value);
            Some(
                of_key
                    .into_iter()
                    .filter(|found| found.key.ends_with(&suffix))
                    .collect(),
            )
        }
        [caller] if caller.kind == TermKind::Caller && caller.value.starts_with("arn:") => {
            let of_caller = index.uses_with(TermKind::Caller, &caller.value)?;
            let is_its = |found: &super::Use| found.caller == caller.value;
            // The ARN of a session is not what its uses are kept under.
            let kept: Vec<super::Use> = of_caller.into_iter().filter(is_its).collect();
            (!kept.is_empty()).then_some(kept)
        }
        _ => None,
    })
}

/// Record by record.
fn add_up(
    index: &Index,
    file: &mut dyn Lines,
    filter: &Filter,
    tally: &mut Tally,
    coverage: &mut Coverage,
) -> io::Result<()> {
    let keys: Vec<&Term> = filter
        .terms
        .iter()
        .filter(|term| term.kind == TermKind::Key)
        .collect();
    for number in filter.candidates(index)? {
        let place = index.place(number)?;
        if !filter.is_in_time(place.time_s) {
            continue;
        }
        let line = read_line(file, place)?;
        let Some(facts) = coverage
            .facts_of(&line, place.time_s)
            .filter(|facts| filter.allows(facts))
        else {
            continue;
        };
        // ReEncrypt is about two keys, and one may have been asked for.
        let is_asked = |arn: &str| keys.iter().all(|key| arn.ends_with(&key.value));
        facts.count_uses(place.time_s, is_asked, tally);
    }
    Ok(())
}

pub(super) fn read_line(file: &mut dyn Lines, place: Place) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(place.offset))?;
    let mut line = Vec::new();
    BufReader::with_capacity(4096, file)
        .take(MOST_RECORD_BYTES)
        .read_until(b'\n', &mut line)?;
    Ok(line)
}
