//! Judges each request with its attempts. The totals of a run say little: many short timeouts add
//! up, and so do the retries of many threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    run::{Ending, Run},
    trace::{Call, Outcome, operations},
    weakness::{Observation, Weakness},
};

/// More attempts of one request than this, in quick succession, are a retry storm.
const STORM_ATTEMPTS: usize = 20;
const STORM_INTERVAL: Duration = Duration::from_millis(100);
/// The attempts that each of several equal requests may have.
const USUAL_ATTEMPTS: usize = 10;
/// A run is stopped once it has repeated a request so often.
const MAX_REPETITIONS: usize = 1_000;
/// SDKs wait up to this long between two attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(20);
/// Retries count as endless after so many times the limit for a hang.
const ENDLESS_FACTOR: u32 = 6;

/// A run that is in progress. Its times count from its start.
pub(crate) struct Progress<'a> {
    pub(crate) calls: &'a [Call],
    pub(crate) last_activity: Duration,
    pub(crate) now: Duration,
}

impl Progress<'_> {
    /// Returns why the program is to be stopped.
    pub(crate) fn stuck(&self, baseline: &Run, hang_after: Duration) -> Option<Ending> {
        // A program may give a request up without closing it, and go on with its usual work.
        let limit = hang_after + baseline.duration;
        let waiting = self
            .waiting(&baseline.calls, limit)
            .map(|call| Ending::Waiting { call, time: limit });
        let repeating = || {
            self.repeating(&baseline.calls, limit * ENDLESS_FACTOR)
                .map(|call| Ending::Repeating { call })
        };
        waiting.or_else(repeating).or_else(|| {
            // Without a failed request, a pause is the program's own or the machine's.
            let call = self.calls.iter().rposition(|call| !call.has_succeeded())?;
            let time = limit + MAX_BACKOFF;
            (self.now.saturating_sub(self.last_activity) > time)
                .then_some(Ending::Idle { call, time })
        })
    }

    fn waiting(&self, baseline: &[Call], limit: Duration) -> Option<usize> {
        // The time that each request has waited, and the moment up to which that is counted.
        let mut waited: BTreeMap<u64, (Duration, Duration)> = BTreeMap::new();
        let mut unanswered = self
            .calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.outcome == Outcome::NoResponse);
        unanswered.find_map(|(index, call)| {
            let mut later = self.calls.iter().skip(index + 1).filter(|it| it.operation == call.operation);
            let (total, counted_until) = waited.entry(call.request_id()).or_default();
            let is_stuck = match call.ended {
                Some(ended) => {
                    let replaced = later.find(|it| it.has_succeeded()).map_or(ended, |it| it.at);
                    let requests = if call.invocation.is_some() { 1 } else { equal_requests(call, baseline) };
                    *total += ended.min(replaced).saturating_sub(call.at.max(*counted_until)).div_f64(requests as f64);
                    // The attempts of one request may overlap, and the program waits only once.
                    if requests == 1 {
                        *counted_until = ended.min(replaced).max(*counted_until);
                    }
                    *total > limit
                }
                None => {
                    *total + self.now.saturating_sub(self.last_activity.max(*counted_until)) > limit
                        // Another thread may keep the program busy.
                        || self.now.saturating_sub(call.at) > limit * ENDLESS_FACTOR && later.next().is_none()
                }
            };
            is_stuck.then_some(index)
        })
    }

    fn repeating(&self, baseline: &[Call], limit: Duration) -> Option<usize> {
        let last = self.calls.last()?;
        let is_equal = |call: &&Call| call.fingerprint == last.fingerprint;
        let is_similar = |call: &&Call| call.operation == last.operation;
        let failing = self
            .calls
            .iter()
            .rev()
            .filter(is_similar)
            .take_while(|call| !call.has_succeeded());
        let is_endless = |attempts: Vec<&Call>, requests: usize| {
            attempts.len() > USUAL_ATTEMPTS * requests.max(1)
                && attempts
                    .last()
                    .is_some_and(|first| last.at - first.at > limit)
        };
        let requests = equal_requests(last, baseline);
        let repetitions = self
            .calls
            .iter()
            .filter(is_equal)
            .filter(|call| call.is_faulted || !call.has_succeeded());
        (repetitions.count() > USUAL_ATTEMPTS * requests + MAX_REPETITIONS
            || is_endless(failing.clone().filter(is_equal).collect(), requests)
            // Each attempt may have other parameters, such as a nonce.
            || is_endless(failing.collect(), baseline.iter().filter(is_similar).count()))
        .then_some(self.calls.len() - 1)
    }
}

pub(super) fn retry_storm(calls: &[Call], baseline: &[Call]) -> Option<Observation> {
    let refused = || {
        calls
            .iter()
            .filter(|call| matches!(call.outcome, Outcome::Error(_)))
    };
    let by_sdk = largest_group(refused(), |call| call.invocation);
    let by_program = largest_group(refused(), |call| Some(call.fingerprint));
    let allowed = USUAL_ATTEMPTS * equal_requests(by_program.first()?, baseline);
    [(by_sdk, 0), (by_program, allowed)]
        .into_iter()
        .find_map(|(attempts, allowed)| {
            let first = attempts.first()?;
            let count = attempts.len();
            let interval =
                (attempts.last()?.at - first.at).checked_div(u32::try_from(count - 1).ok()?)?;
            let happened = format!("one request was sent {count} times, {interval:.0?} apart");
            (count > allowed.max(STORM_ATTEMPTS) && interval < STORM_INTERVAL)
                .then(|| Weakness::RetryStorm.at(Some(first), happened))
        })
}

/// Returns the failed request for which neither a retry nor another Region has made up.
pub(super) fn abandoned<'a>(run: &'a Run, baseline: &Run) -> Option<&'a Call> {
    let mut lacking = operations(&run.calls);
    lacking.retain(|name| {
        run.effects(|it| it.operation == *name) < baseline.effects(|it| it.operation == *name)
    });
    let mut retried = BTreeSet::new();
    let mut served = BTreeSet::new();
    let mut candidates = Vec::new();
    for call in run
        .calls
        .iter()
        .rev()
        .filter(|call| lacking.contains(call.operation.as_str()))
    {
        if call.has_succeeded() {
            retried.extend(call.invocation);
            served.insert(&call.operation);
        } else if !retried.contains(&call.request_id()) {
            candidates.push((served.contains(&call.operation), call));
        }
    }
    // Of equal candidates this is the latest.
    candidates
        .into_iter()
        .min_by_key(|(was_served, call)| (*was_served, !call.is_faulted))
        .map(|(_, call)| call)
}

/// Returns the request that explains the run's ending best.
pub(super) fn blame<'a>(run: &'a Run, baseline: &Run) -> Option<&'a Call> {
    let last = |holds: fn(&Call) -> bool| run.calls.iter().rfind(|call| holds(call));
    last(|call| call.has_unread_page)
        .or_else(|| abandoned(run, baseline))
        .or_else(|| last(|call| call.is_faulted))
        .or_else(|| last(|call| !call.has_succeeded()))
        .or(run.calls.last())
}

/// Returns how many requests like this one the program sends on purpose.
fn equal_requests(call: &Call, baseline: &[Call]) -> usize {
    // Parameters such as the id of a new key differ between runs.
    let similar = baseline.iter().filter(|it| it.operation == call.operation);
    largest_group(similar, |it| Some(it.fingerprint))
        .len()
        .max(1)
}

fn largest_group<'a>(
    calls: impl Iterator<Item = &'a Call>,
    key: fn(&Call) -> Option<u64>,
) -> Vec<&'a Call> {
    let mut groups: BTreeMap<u64, Vec<&Call>> = BTreeMap::new();
    for (key, call) in calls.filter_map(|call| key(call).zip(Some(call))) {
        groups.entry(key).or_default().push(call);
    }
    groups
        .into_values()
        .max_by_key(Vec::len)
        .unwrap_or_default()
}
