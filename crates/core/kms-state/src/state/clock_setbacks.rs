//! Decides which sessions have expired, also after the clocks were set back (docs/adr/0037).
//!
//! Sessions go by the calendar. When it goes back, those that had expired must stay so, but new
//! ones with the same dates must work. Only the order of events tells them apart.

use kms_types::{Region, Timestamp, limits::SIGNATURE_WINDOW_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::{State, table::Table};
use crate::{Level, Session};

/// By their number, from 1. Each has a lower peak than the one before.
pub(super) type Setbacks = Table<b'b', u64, Setback>;
/// Only of peers whose clocks have been far from this Region's.
pub(super) type PeerClockOffsets = Table<b'd', Region, PeerClockOffset>;

const MAX_SETBACKS: usize = 16;
/// A session is dated in whole seconds by the last tick, so it looks up to this much older.
const DATING_ERROR_MS: u64 = 2_000;
/// The clocks of two Regions that differ by no more agree.
const AGREEMENT_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Setback {
    /// The calendar before it went back.
    peak: Timestamp,
    /// The calendar afterwards.
    corrected: Timestamp,
    /// What the peers' clocks showed at the peak, where that was another time.
    peers: BTreeMap<Region, Timestamp>,
}

/// How far a peer's clocks are from this Region's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerClockOffset {
    /// Negative if the peer is behind.
    pub ahead_ms: i64,
    /// Since when the clocks have disagreed, if they do.
    pub disagrees_since: Option<Timestamp>,
}

/// The setbacks that a Region had behind it when it issued a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStamp {
    count: u64,
    /// The peak and the corrected time of those whose peak was still in the future.
    recent: Vec<(Timestamp, Timestamp)>,
}

impl State {
    /// Returns the stamp for a new session.
    pub fn clock_stamp(&self) -> ClockStamp {
        let setbacks = &self.tables.clock_setbacks;
        let recent = setbacks
            .values()
            .filter(|it| it.peak > self.calendar_time());
        ClockStamp {
            count: setbacks.get_max().map_or(0, |(number, _)| *number),
            recent: recent.map(|it| (it.peak, it.corrected)).collect(),
        }
    }

    /// Returns the recorded offset of a peer's clocks.
    pub fn peer_clock_offset(&self, peer: &Region) -> Option<PeerClockOffset> {
        self.tables.peer_clock_offsets.get(peer).copied()
    }

    pub(crate) fn has_expired(&self, session: &Session) -> bool {
        let mut setbacks = self.tables.clock_setbacks.iter();
        session.expires_at <= self.session_time()
            || setbacks.any(|(number, setback)| {
                // One that the wrong clocks have dated would otherwise come alive at that date.
                let is_postdated =
                    session.issued_at.millis_since(setback.corrected) > SIGNATURE_WINDOW_MS;
                (session.expires_at <= setback.peak || is_postdated)
                    && self.predates(session, *number, setback)
            })
    }

    /// Called before the calendar goes back to `corrected`.
    pub(crate) fn record_setback(&mut self, corrected: Timestamp) {
        if self.level() < Level::CLOCK_SETBACKS {
            return;
        }
        let number = self.clock_stamp().count.saturating_add(1);
        let mut peak = self.session_time();
        let calendar_ms = self.calendar_time().as_millis();
        let shown = |(region, offset): (&Region, &PeerClockOffset)| {
            let shown_ms = calendar_ms.saturating_add_signed(offset.ahead_ms);
            (region.clone(), Timestamp::from_millis(shown_ms))
        };
        let peers = self.tables.peer_clock_offsets.iter().map(shown).collect();
        let setbacks = &mut self.tables.clock_setbacks;
        // A later setback with a peak as high ends every session that an earlier one does.
        while let Some((last, earlier)) = setbacks.get_max().cloned()
            && (earlier.peak <= peak || setbacks.len() >= MAX_SETBACKS)
        {
            peak = peak.max(earlier.peak);
            setbacks.remove(&last);
        }
        let setback = Setback {
            peak,
            corrected,
            peers,
        };
        setbacks.put(number, setback);
    }

    pub(crate) fn record_peer_clock(&mut self, peer: &Region, ahead_ms: i64) {
        if self.level() < Level::CLOCK_SETBACKS {
            return;
        }
        let now = self.calendar_time();
        let earlier = self.peer_clock_offset(peer);
        let since = earlier.and_then(|it| it.disagrees_since).unwrap_or(now);
        let offset = PeerClockOffset {
            ahead_ms,
            disagrees_since: (ahead_ms.unsigned_abs() > AGREEMENT_MS).then_some(since.min(now)),
        };
        self.tables.peer_clock_offsets.put(peer.clone(), offset);
    }

    /// A setback below the feature level shows only in Region time.
    fn session_time(&self) -> Timestamp {
        match self.tables.clock_setbacks.is_empty() {
            true => self.latest_time(),
            false => self.calendar_time(),
        }
    }

    /// Returns `true` if the session was issued before the setback.
    fn predates(&self, session: &Session, number: u64, setback: &Setback) -> bool {
        let Some((maker, stamp)) = &session.stamp else {
            return true;
        };
        if self.region() == Some(maker) {
            return stamp.count < number;
        }
        let shown = setback.peers.get(maker).copied().unwrap_or(setback.peak);
        // The other Region was ahead as well, and has been set back from there too.
        let is_corrected_too = shown.millis_since(setback.corrected) > AGREEMENT_MS
            && stamp.recent.iter().any(|(peak, corrected)| {
                peak.plus_millis(AGREEMENT_MS) >= shown
                    && corrected.plus_millis(AGREEMENT_MS) >= setback.corrected
            });
        session.issued_at.plus_millis(DATING_ERROR_MS) < shown && !is_corrected_too
    }
}
