//! Rules 7 and 12: one ballot of Paxos [CASPAXOS], by which this Region gets a value agreed on that
//! others may propose, too. A promotion decides about a key's record (promote.rs), a change of the
//! voters about the next directory (directory.rs).
//!
//! ```text
//!   Begin ──► OwnPromise ──► Promises ──majority──► Proposing ──► Accepting ──majority──► agreed on
//!     ▲                         │ a voter has promised more           │
//!     └──────── Resting ◄───────┴─────────────────────────────────────┘
//! ```
//!
//! What differs between the two is with them: whose acceptances are needed, how long to wait for
//! voters that do not answer, and who counts acceptances. A key's record is one of many that this
//! Region proposes, whether or not a promotion led to it, so rounds.rs counts them.

use kms_types::{Epoch, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;

/// How often a higher number is tried before the ballot gives way.
const MOST_ATTEMPTS: u32 = 4;

/// `P` is a voter's promise, with what it had accepted before. `V` is what is kept of the value
/// between the promises and the end.
#[derive(Debug, Clone)]
pub(crate) struct Ballot<P, V> {
    /// Higher than every other that was known when it was chosen.
    pub(crate) number: Epoch,
    pub(crate) phase: Phase<P, V>,
    /// When the operator who waits for it gets an answer at the latest.
    pub(crate) deadline: Timestamp,
    /// Numbers that were overtaken.
    attempts: u32,
}

#[derive(Debug, Clone)]
pub(crate) enum Phase<P, V> {
    /// To promise the number to itself.
    Begin,
    /// The own promise is in the log.
    OwnPromise,
    /// Asking the other voters.
    Promises(Promises<P>),
    /// The value is in the own log.
    Proposing(V),
    /// The voters are asked to accept the value.
    Accepting(V),
    /// It is agreed on, and in the own log.
    Committing(V),
    /// Waiting before a higher number is tried.
    Resting { until: Timestamp },
}

/// What the voters have answered so far.
#[derive(Debug, Clone)]
pub(crate) struct Promises<P> {
    /// The promises, that of this Region among them.
    pub(crate) given: BTreeMap<Region, P>,
    /// Who has promised a higher number to somebody else, and which.
    pub(crate) refused: BTreeMap<Region, Epoch>,
    pub(crate) asked_since: Timestamp,
    pub(crate) question: Repeated,
}

/// Who has accepted a value. The others are asked again and again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acceptances {
    pub(crate) by: BTreeSet<Region>,
    pub(crate) question: Repeated,
}

/// A question that is repeated until it is answered, at intervals that double from `resend_ms` to
/// `resend_most_ms`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Repeated {
    sent: u32,
    next_at: Timestamp,
}

/// What a ballot does that was overtaken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overtaken {
    /// It tries a higher number later.
    Rests,
    /// It leaves the decision to the others.
    GivesWay,
}

/// A number above all that are known here (C2). It names this Region, so that nobody else has it.
pub(crate) fn next_number<'a>(cx: &Context, known: impl IntoIterator<Item = &'a Epoch>) -> Epoch {
    let known = known.into_iter().map(|number| number.counter);
    Epoch {
        counter: known.max().unwrap_or_default() + 1,
        region: cx.region.clone(),
    }
}

impl<P, V> Ballot<P, V> {
    pub(crate) fn new(cx: &Context, number: Epoch) -> Self {
        Self {
            number,
            phase: Phase::Begin,
            deadline: cx.now.plus_millis(cx.config.majority_ms),
            attempts: 0,
        }
    }

    /// This Region has promised the number to itself: its own log holds that before anybody else is
    /// asked (rule 3).
    pub(crate) fn ask_others(&mut self, cx: &Context, own: P) {
        self.phase = Phase::Promises(Promises {
            given: BTreeMap::from([(cx.region.clone(), own)]),
            refused: BTreeMap::new(),
            asked_since: cx.now,
            question: Repeated::from_now(cx),
        });
    }

    /// The answers so far, while voters are asked for promises.
    pub(crate) fn promises(&self) -> Option<&Promises<P>> {
        match &self.phase {
            Phase::Promises(promises) => Some(promises),
            _ => None,
        }
    }

    /// As [`Self::promises`].
    pub(crate) fn promises_mut(&mut self) -> Option<&mut Promises<P>> {
        match &mut self.phase {
            Phase::Promises(promises) => Some(promises),
            _ => None,
        }
    }

    /// Rests before a higher number, longer with every attempt and differently in every Region, so
    /// that two candidates do not keep overtaking each other (failure case 9).
    pub(crate) fn rest(&mut self, cx: &Context) -> Overtaken {
        self.attempts += 1;
        if self.attempts >= MOST_ATTEMPTS {
            return Overtaken::GivesWay;
        }
        let turns = u64::from(self.attempts) * (2 + cx.place());
        let wait_ms = cx.config.resend_ms.saturating_mul(turns);
        self.phase = Phase::Resting {
            until: cx.now.plus_millis(wait_ms),
        };
        Overtaken::Rests
    }

    /// Begins again with a higher number once it has rested.
    pub(crate) fn wake(&mut self, now: Timestamp, number: Epoch) {
        if matches!(self.phase, Phase::Resting { until } if until <= now) {
            self.number = number;
            self.phase = Phase::Begin;
        }
    }
}

impl Acceptances {
    /// This Region has accepted the value in its own log.
    pub(crate) fn of_own(cx: &Context) -> Self {
        Self {
            by: BTreeSet::from([cx.region.clone()]),
            question: Repeated::from_now(cx),
        }
    }
}

impl Repeated {
    pub(crate) fn from_now(cx: &Context) -> Self {
        Self {
            sent: 0,
            next_at: cx.now,
        }
    }

    /// True when it is time to ask, which then counts as done.
    pub(crate) fn is_due(&mut self, cx: &Context) -> bool {
        self.is_due_within(cx, cx.config.resend_most_ms)
    }

    /// As [`Self::is_due`], with another longest interval.
    pub(crate) fn is_due_within(&mut self, cx: &Context, max_ms: u64) -> bool {
        if self.next_at > cx.now {
            return false;
        }
        // The most is reached long before 16 repeats; the bound keeps the shift valid.
        let doubled = cx.config.resend_ms.saturating_mul(1 << self.sent.min(16));
        let wait_ms = doubled.min(max_ms);
        self.next_at = cx.now.plus_millis(wait_ms);
        self.sent += 1;
        true
    }
}
