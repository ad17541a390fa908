//! Refusals of callers who did not prove who they are: no credentials, an unknown access key, a
//! wrong signature.
//!
//! Anybody who reaches the port can cause them, so a durable record of each would let strangers
//! fill the disks of a Region. They are counted, and sampled into the audit log; each record says
//! how many were left out before it (invariant G3). Refusals of identified callers are recorded one
//! by one, elsewhere.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

use crate::telemetry::metrics::{self, Page, whole};

/// How often one of a kind is recorded, once the first ones were.
const PERIOD: Duration = Duration::from_secs(30);
/// How many of a kind are recorded before that: mistakes of an honest client are few, and all of
/// them are there to be read.
const FIRST: u32 = 30;

/// The refusals of one node since its start.
#[derive(Debug, Default)]
pub(crate) struct UnidentifiedRefusals(Mutex<BTreeMap<&'static str, Kind>>);

/// Refusals with one error code, so that a flood of one kind does not hide another.
#[derive(Debug)]
struct Kind {
    tally: Tally,
    /// Since the last record.
    unreported: u64,
    /// The end of the periods that records have used up.
    booked_until: Instant,
}

/// What the metrics show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) refused: u64,
    /// Those of them without a record of their own.
    pub(crate) left_out: u64,
}

impl UnidentifiedRefusals {
    /// Counts a refusal. One that is to be recorded gets the number of those left out before it.
    pub(crate) fn count(&self, code: &'static str, now: Instant) -> Option<u64> {
        let mut kinds = self.0.lock();
        let kind = kinds.entry(code).or_insert(Kind {
            tally: Tally::default(),
            unreported: 0,
            booked_until: now,
        });
        kind.tally.refused += 1;
        if kind.booked_until.saturating_duration_since(now) > PERIOD * (FIRST - 1) {
            kind.tally.left_out += 1;
            kind.unreported += 1;
            return None;
        }
        kind.booked_until = kind.booked_until.max(now) + PERIOD;
        Some(std::mem::take(&mut kind.unreported))
    }

    /// What no record has counted yet, by error code; from now on one does.
    pub(crate) fn take_unreported(&self) -> Vec<(&'static str, u64)> {
        let mut kinds = self.0.lock();
        let unreported = kinds.iter_mut().filter(|(_, kind)| kind.unreported > 0);
        unreported
            .map(|(code, kind)| (*code, std::mem::take(&mut kind.unreported)))
            .collect()
    }

    /// All refusals by error code.
    pub(crate) fn tallies(&self) -> Vec<(&'static str, Tally)> {
        self.0
            .lock()
            .iter()
            .map(|(code, kind)| (*code, kind.tally))
            .collect()
    }
}

pub(super) fn write_metrics(page: &mut Page, tallies: &[(&'static str, Tally)]) {
    let each = |page: &mut Page, name, help, value: fn(&Tally) -> u64| {
        page.family(name, metrics::Kind::Counter, help);
        for (code, tally) in tallies {
            page.sample(name, &[("code", code)], whole(value(tally)));
        }
    };
    each(
        page,
        "meridian_api_unidentified_refusals_total",
        "Requests rejected before authentication, by error code.",
        |tally| tally.refused,
    );
    each(
        page,
        "meridian_api_unidentified_refusals_left_out_total",
        "Unauthenticated requests without an individual audit record.",
        |tally| tally.left_out,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers that records of `count` refusals would have.
    fn recorded(refusals: &UnidentifiedRefusals, count: u32, at: Instant) -> Vec<u64> {
        (0..count).filter_map(|_| refusals.count("a", at)).collect()
    }

    #[test]
    fn a_flood_leaves_few_records_that_count_all() {
        let refusals = UnidentifiedRefusals::default();
        let start = Instant::now();
        assert_eq!(recorded(&refusals, 10_000, start), vec![0; FIRST as usize]);
        let left_out = 10_000 - u64::from(FIRST);
        assert_eq!(recorded(&refusals, 5, start + PERIOD), [left_out]);
        assert_eq!(refusals.take_unreported(), [("a", 4)]);
        assert!(refusals.take_unreported().is_empty());
        let tally = Tally {
            refused: 10_005,
            left_out: left_out + 4,
        };
        assert_eq!(refusals.tallies(), [("a", tally)]);
    }

    #[test]
    fn a_flood_of_one_kind_hides_no_other() {
        let refusals = UnidentifiedRefusals::default();
        let now = Instant::now();
        recorded(&refusals, 1000, now);
        assert_eq!(refusals.count("b", now), Some(0));
    }

    #[test]
    fn after_a_long_silence_the_first_ones_are_recorded_again() {
        let refusals = UnidentifiedRefusals::default();
        let now = Instant::now();
        recorded(&refusals, 1000, now);
        refusals.take_unreported();
        let later = now + PERIOD * FIRST * 10;
        assert_eq!(recorded(&refusals, 1000, later).len(), FIRST as usize);
    }

    #[test]
    fn unidentified_refusals_are_counted_by_code() {
        let mut page = Page::default();
        let tally = Tally {
            refused: 9,
            left_out: 2,
        };
        write_metrics(&mut page, &[("InvalidSignatureException", tally)]);
        for line in [
            "meridian_api_unidentified_refusals_total{code=\"InvalidSignatureException\"} 9",
            "meridian_api_unidentified_refusals_left_out_total{code=\"InvalidSignatureException\"} 2",
        ] {
            assert!(
                page.text.lines().any(|found| found == line),
                "{}",
                page.text
            );
        }
    }
}
