//! What became of the calls that this node answered, and how long they took, by operation.
//!
//! Requests of unknown senders are elsewhere (unidentified.rs): they may name any operation.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::telemetry::metrics::{Kind, Page, whole};

/// The upper bounds of the classes that durations are counted in, in seconds. A computation takes
/// milliseconds, a change that Regions agree on as long as the way between them.
const BOUNDS_S: [f64; 12] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

/// The calls of one node since its start.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    operations: Mutex<BTreeMap<&'static str, Figures>>,
    received: AtomicU64,
}

/// Those of one operation.
#[derive(Debug, Clone, Default, PartialEq)]
struct Figures {
    /// By error code; a success has the empty one.
    outcomes: BTreeMap<&'static str, u64>,
    /// Calls that took at most as long as the bound of the same place.
    within: [u64; BOUNDS_S.len()],
    /// All calls that were timed: those that were decided.
    timed: u64,
    /// The time that they took together.
    total: Duration,
}

impl Calls {
    /// Counts a request before it can have any effect. A service's signature check has none.
    pub(crate) fn note_received(&self) {
        self.received.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that was decided and recorded.
    pub(crate) fn answered(
        &self,
        operation: &'static str,
        error: Option<&'static str>,
        took: Duration,
    ) {
        let mut operations = self.operations.lock();
        let figures = operations.entry(operation).or_default();
        *figures
            .outcomes
            .entry(error.unwrap_or_default())
            .or_default() += 1;
        let bounds = figures.within.iter_mut().zip(BOUNDS_S);
        bounds
            .filter(|(_, bound)| took.as_secs_f64() <= *bound)
            .for_each(|(count, _)| *count += 1);
        figures.timed += 1;
        figures.total += took;
    }

    /// Counts a call that was refused before it was decided: throttled, or malformed.
    pub(crate) fn refused(&self, operation: &'static str, error: &'static str) {
        let mut operations = self.operations.lock();
        let figures = operations.entry(operation).or_default();
        *figures.outcomes.entry(error).or_default() += 1;
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let name = "meridian_requests_received_total";
        let help = "API requests, including those that are refused or still in progress.";
        page.family(name, Kind::Counter, help);
        page.sample(name, &[], whole(self.received.load(Ordering::Relaxed)));
        let operations = &self.figures();
        let name = "meridian_api_calls_total";
        page.family(
            name,
            Kind::Counter,
            "Authenticated requests, by operation and error code; `error` is empty for successes.",
        );
        for (operation, figures) in operations {
            for (error, count) in &figures.outcomes {
                let labels = [("operation", *operation), ("error", *error)];
                page.sample(name, &labels, whole(*count));
            }
        }
        let name = "meridian_api_call_seconds";
        page.family(
            name,
            Kind::Histogram,
            "Request latency, from receiving the headers until the audit record is durable.",
        );
        for (operation, figures) in operations.iter().filter(|(_, figures)| figures.timed > 0) {
            let bucket = |page: &mut Page, bound: &str, count| {
                let labels = [("operation", *operation), ("le", bound)];
                page.sample("meridian_api_call_seconds_bucket", &labels, whole(count));
            };
            for (bound, count) in BOUNDS_S.iter().zip(figures.within) {
                bucket(page, &bound.to_string(), count);
            }
            bucket(page, "+Inf", figures.timed);
            let labels = [("operation", *operation)];
            let total = figures.total.as_secs_f64();
            page.sample("meridian_api_call_seconds_sum", &labels, total);
            page.sample(
                "meridian_api_call_seconds_count",
                &labels,
                whole(figures.timed),
            );
        }
    }

    /// All of them, by operation.
    fn figures(&self) -> BTreeMap<&'static str, Figures> {
        self.operations.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_in_every_class_that_is_long_enough_for_it() {
        let calls = Calls::default();
        calls.answered("Encrypt", None, Duration::from_millis(3));
        calls.answered(
            "Encrypt",
            Some("DisabledException"),
            Duration::from_secs(20),
        );
        calls.refused("Encrypt", "ThrottlingException");
        let figures = &calls.figures()["Encrypt"];
        assert_eq!(figures.within[..4], [0, 0, 1, 1]);
        assert_eq!(figures.within[11], 1, "the longest is in none");
        assert_eq!((figures.timed, figures.total.as_millis()), (2, 20_003));
        let outcomes: Vec<_> = figures.outcomes.clone().into_iter().collect();
        let expected = [
            ("", 1),
            ("DisabledException", 1),
            ("ThrottlingException", 1),
        ];
        assert_eq!(outcomes, expected);
    }
}
