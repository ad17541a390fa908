//! Rule 10: every Region pulls committed records from every voter, and acknowledges with its pulls
//! what it has installed. A Region that was away for months does nothing else to return.

use kms_state::ControlRecord;
use kms_types::{Incarnation, KeyId, Region, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write},
};

use crate::{
    Ack, Alarm, MAX_ITEMS, Message, RecordsDigest,
    acks::acks_for,
    context::{Context, Peer},
    cursor::Cursor,
    learn::Learning,
    message::{END_OF_LOG, batches},
    watch::{Turn, Watched},
};

/// Most bytes of records in one answer, give or take the last log entry.
const ANSWER_BYTES: usize = 1 << 20;

/// How far the committed records of each other voter are known here.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pulls(BTreeMap<Region, Pull>);

#[derive(Debug, Clone)]
pub(crate) struct Pull {
    /// Whose log the positions below are of.
    incarnation: Incarnation,
    /// Its log index up to which its committed records are known here.
    pub(crate) cursor: u64,
    /// Its newest log index, as it said last.
    pub(crate) sequence: u64,
    next_at: Timestamp,
    /// When everything that the peer had committed was last known here, or when it was first waited
    /// for.
    pub(crate) level_at: Timestamp,
    /// When it last answered a pull.
    answered_at: Timestamp,
    alarmed_at: Timestamp,
    /// What was last acknowledged to it about each of its keys.
    acknowledged: BTreeMap<KeyId, Ack>,
    /// Those of them that were not sent yet.
    unsent: BTreeSet<KeyId>,
    /// Where the next periodic repeat of acknowledgements begins.
    repeat_after: Cursor,
}

impl Pull {
    fn new(peer: &Peer, now: Timestamp) -> Self {
        Self {
            incarnation: peer.incarnation,
            cursor: 0,
            sequence: 0,
            next_at: now,
            level_at: now,
            answered_at: now,
            alarmed_at: now,
            acknowledged: BTreeMap::new(),
            unsent: BTreeSet::new(),
            repeat_after: Cursor::default(),
        }
    }

    /// The peer has nothing new. Only acknowledgements are left to be repeated.
    fn note_level(&mut self, cx: &Context) {
        self.level_at = cx.now;
        if self.acknowledged.is_empty() {
            self.next_at = quiet_until(cx, self.next_at);
        }
    }

    /// The next acknowledgements in turn, so that each is repeated some time, however many there
    /// are.
    fn repeats(&mut self) -> Vec<Ack> {
        let keys = self.repeat_after.next_lot(&self.acknowledged, MAX_ITEMS);
        let acks = keys.iter().filter_map(|key| self.acknowledged.get(key));
        acks.cloned().collect()
    }

    /// What is to be acknowledged about the keys of a turn.
    fn acknowledge(&mut self, turn: &Turn, current: BTreeMap<KeyId, Ack>) {
        // Keys about which the peer waits for nothing any more drop out here.
        for key in turn.iter().filter(|key| !current.contains_key(key)) {
            self.acknowledged.remove(key);
        }
        for (key, ack) in current {
            if self.acknowledged.get(&key) != Some(&ack) {
                self.acknowledged.insert(key, ack);
                self.unsent.insert(key);
            }
        }
    }

    /// The acknowledgements of the messages that are due now: new ones leave at once, the others
    /// are repeated with the next pull. None when no pull is due.
    fn due(&mut self, now: Timestamp) -> Vec<Vec<Ack>> {
        let unsent = std::mem::take(&mut self.unsent);
        let fresh = unsent.iter().filter_map(|key| self.acknowledged.get(key));
        let fresh: Vec<Ack> = fresh.cloned().collect();
        if !fresh.is_empty() {
            return batches(fresh);
        }
        if now < self.next_at {
            return Vec::new();
        }
        let repeats = batches(self.repeats()).into_iter().next();
        vec![repeats.unwrap_or_default()]
    }
}

impl Pulls {
    /// The directory has changed: one for each other voter. A rebuilt Region is read from the
    /// beginning, since its log is another one.
    pub(crate) fn follow_directory(&mut self, cx: &Context) {
        self.0.retain(|region, pull| {
            let peer = cx.peers.get(region);
            peer.is_some_and(|peer| peer.incarnation == pull.incarnation)
        });
        for (region, peer) in &cx.peers {
            let pull = self.0.entry(region.clone());
            pull.or_insert_with(|| Pull::new(peer, cx.now));
        }
    }

    pub(crate) fn get(&self, region: &Region) -> Option<&Pull> {
        self.0.get(region)
    }

    /// When the next pull is due.
    pub(crate) fn next_at(&self) -> Option<Timestamp> {
        self.0.values().map(|pull| pull.next_at).min()
    }

    pub(crate) fn run(
        &mut self,
        cx: &mut Context,
        watched: &Watched,
        turn: &Turn,
        learning: &Learning,
    ) {
        for (region, pull) in &mut self.0 {
            pull.acknowledge(turn, acks_for(cx, watched, turn, region));
            // What is known to be committed has to get into the own log first.
            if learning.is_full() {
                continue;
            }
            let due = pull.due(cx.now);
            // Each of these messages asks as well, so that the next pull may wait.
            if !due.is_empty() {
                pull.next_at = cx.now.plus_millis(cx.config.pull_ms);
            }
            for acks in due {
                let cursor = pull.cursor;
                let digest = cx.digests.current();
                cx.send(
                    region,
                    Message::DigestPull {
                        cursor,
                        acks,
                        digest,
                    },
                );
            }
        }
    }

    /// A peer whose committed records have not been known here for long: it is down, cut off, or
    /// refuses this Region.
    pub(crate) fn alarm_if_behind(&mut self, cx: &mut Context) {
        for (region, pull) in &mut self.0 {
            let since = pull.level_at.max(pull.alarmed_at);
            if cx.now.millis_since(since) >= cx.config.alarm_ms {
                pull.alarmed_at = cx.now;
                cx.alarm(Alarm::PeerBehind {
                    region: region.clone(),
                    since: pull.level_at,
                });
            }
        }
    }

    /// The answer to a pull: the records have been learned, and tell how far the peer is known.
    pub(crate) fn on_records(
        &mut self,
        cx: &Context,
        from: &Region,
        since: u64,
        cursor: u64,
        sequence: u64,
    ) {
        let Some(pull) = self.0.get_mut(from) else {
            return;
        };
        pull.sequence = sequence;
        pull.answered_at = cx.now;
        if since == END_OF_LOG && sequence > pull.cursor {
            // That pull only asked for the peer's feature level.
            pull.next_at = cx.now;
        }
        // A repeated or late answer teaches its records and moves nothing.
        if since == pull.cursor && cursor > since {
            pull.cursor = cursor;
            // The answer was full, and more is waiting.
            if cursor < sequence {
                pull.next_at = cx.now;
            }
        }
        // Late answers count here as well: whatever the peer had committed then is known by now.
        if since <= pull.cursor && pull.cursor >= sequence {
            match cursor == since {
                true => pull.note_level(cx),
                false => pull.level_at = cx.now,
            }
        }
    }

    /// A peer says how far its committed records have come.
    pub(crate) fn on_hint(
        &mut self,
        cx: &Context,
        from: &Region,
        sequence: u64,
        digest: Option<RecordsDigest>,
    ) {
        let Some(pull) = self.0.get_mut(from) else {
            return;
        };
        pull.sequence = pull.sequence.max(sequence);
        if digest.and_then(|it| cx.digests.sequence_of(it)).is_some() {
            pull.cursor = pull.cursor.max(sequence);
        }
        if sequence > pull.cursor {
            pull.next_at = cx.now;
        } else if cx.now.millis_since(pull.answered_at) >= cx.config.alarm_ms / 4 {
            // Only an answer shows that the peer hears this Region, and does not refuse it.
            pull.next_at = cx.now;
        } else if pull.cursor >= pull.sequence {
            // As good as an answer without news, unless a later hint has overtaken this one.
            pull.note_level(cx);
        }
    }

    /// What the next outputs depend on: neither alarms nor what operators see.
    pub(crate) fn write_memory(&self, out: &mut dyn Write) -> fmt::Result {
        self.0.iter().try_for_each(|(region, pull)| {
            let Pull {
                cursor,
                next_at,
                acknowledged,
                unsent,
                repeat_after,
                ..
            } = pull;
            write!(
                out,
                "{region}{cursor}{next_at:?}{acknowledged:?}{unsent:?}{repeat_after:?}"
            )
        })
    }
}

/// When to pull next from a peer that had nothing new: after its next hint, which puts it off
/// again.
pub(crate) fn quiet_until(cx: &Context, next_at: Timestamp) -> Timestamp {
    match next_at > cx.now {
        true => next_at.max(cx.now.plus_millis(cx.config.quiet_pull_ms)),
        // A hint has come meanwhile.
        false => next_at,
    }
}

/// Answers a pull with what is committed here after the cursor, and after the asker's digest.
pub(crate) fn answer(cx: &mut Context, from: &Region, cursor: u64, digest: Option<RecordsDigest>) {
    let sequence = cx.state.register_sequence();
    let known = digest.and_then(|it| cx.digests.sequence_of(it));
    let (reached, records) = records_after(cx, cursor.max(known.unwrap_or(0)));
    let message = Message::Records {
        since: cursor,
        cursor: reached,
        sequence,
        records,
    };
    cx.send(from, message);
}

/// Whole log entries only: a cursor inside one would lose the rest of it.
fn records_after(cx: &Context, cursor: u64) -> (u64, Vec<ControlRecord>) {
    let mut entries: Vec<(u64, Vec<ControlRecord>)> = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    for (sequence, key) in cx.state.registers_since(cursor) {
        if entries.last().is_none_or(|(last, _)| *last != sequence) {
            // Half full: the next entry may have as many records again.
            if count >= MAX_ITEMS / 2 || bytes >= ANSWER_BYTES {
                break;
            }
            entries.push((sequence, Vec::new()));
        }
        let Some(record) = cx.committed(&key) else {
            continue;
        };
        count += 1;
        bytes += kms_state::encode(&*record).len();
        if let Some((_, records)) = entries.last_mut() {
            records.push((*record).clone());
        }
    }
    // The last entry is left to the next pull. One entry alone always fits, since batches are cut
    // for entries as for messages.
    if count > MAX_ITEMS && entries.len() > 1 {
        entries.pop();
    }
    let reached = entries.last().map_or(cursor, |(sequence, _)| *sequence);
    let records = entries.into_iter().flat_map(|(_, records)| records);
    (reached, records.collect())
}
