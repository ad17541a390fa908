//! Finds the requests that a lost Region left unanswered, and that nothing made up for.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    RegionLoss, RequestLog, RequestSource, RequestTarget, UserRequest, is_essential, loss_at,
    may_write, uses_key,
};

/// A program repeats a failed request elsewhere within this time.
pub const FAILOVER_MS: u64 = 1_000;
/// The second half of a write to two Regions follows the first within this time.
const SECOND_HALF_MS: u64 = 500;

/// Requests that needed a lost Region, and that no other Region made up for.
#[derive(Debug, Clone, Serialize)]
pub struct UnmetRequest {
    /// Who sent them.
    pub source: RequestSource,
    /// What they asked.
    #[serde(flatten)]
    pub target: RequestTarget,
    /// How many there were.
    pub count: u64,
    /// `false` for what may be a health check: a query, or one key while others failed over.
    pub essential: bool,
}

/// The time in one loss for which the application could not do one kind of operation.
pub struct Wait<'a> {
    pub failures: Vec<&'a UserRequest>,
    /// Whether no survivor has served it yet.
    pub is_open: bool,
    /// Whether it has lasted longer than the RTO.
    pub is_overdue: bool,
}

/// A program's requests, and the outages that it has met.
#[derive(Clone, Copy)]
pub struct OutageHistory<'a> {
    pub requests: &'a RequestLog,
    pub losses: &'a [RegionLoss],
    /// When the program was stopped.
    pub stops_ms: &'a [u64],
}

impl<'a> OutageHistory<'a> {
    /// Whether the application, before any loss, wrote both in a lost Region and in another.
    pub fn writes_in_both(&self, loss: &RegionLoss) -> bool {
        let calm_ms = self.losses.first().map_or(0, |it| it.from_ms);
        let [lost, others] = [true, false].map(|is_lost| {
            self.requests.count(RequestSource::Application, |it| {
                it.at_ms < calm_ms
                    && it.has_succeeded()
                    && it.purpose() == "Encrypt"
                    && loss.lost.contains(&it.target.region) == is_lost
            })
        });
        // A single timeout may send a few writes elsewhere.
        lost > 0 && others * 4 >= lost
    }

    /// Returns the requests of `source` that survivors served during the loss.
    pub fn served_in(&self, source: RequestSource, loss: &RegionLoss) -> Vec<&'a UserRequest> {
        let served = self.requests.of(source).filter(|it| it.has_succeeded());
        let in_lost = |it: &&UserRequest| loss.lost.contains(&it.target.region);
        let first_halves = served.clone().filter(|it| {
            in_lost(it) && it.purpose() == "Encrypt" && it.at_ms < loss.from_ms + FAILOVER_MS
        });
        let last_ms = first_halves.map(|it| it.at_ms).max();
        let writes_from_ms = last_ms
            .filter(|_| self.writes_in_both(loss))
            .map_or(0, |ms| ms + SECOND_HALF_MS);
        let during = served.filter(|it| loss.contains(it.at_ms) && !in_lost(it));
        during
            .filter(|it| it.purpose() != "Encrypt" || it.at_ms >= writes_from_ms)
            .collect()
    }

    /// Returns the requests that a lost Region left unanswered, and the application's uses of keys
    /// that a survivor refused although it does not get that refusal otherwise.
    fn failures_in(&self, source: RequestSource, loss: &RegionLoss) -> Vec<&'a UserRequest> {
        let all = self.requests.of(source).filter(|it| !it.has_succeeded());
        let calm_ms = self.losses.first().map_or(0, |it| it.from_ms);
        let calm = all.clone().filter(|it| it.at_ms < calm_ms);
        let usual = BTreeSet::from_iter(calm.map(|it| (&it.target.operation, &it.result)));
        let during = all.filter(|it| loss.contains(it.at_ms));
        let failures = during.filter(|it| match loss.lost.contains(&it.target.region) {
            true => it.has_failed(),
            false => {
                source == RequestSource::Application
                    && !it.has_failed()
                    && uses_key(&it.target.operation)
                    && !usual.contains(&(&it.target.operation, &it.result))
            }
        });
        failures.collect()
    }

    /// Returns a wait for each cryptographic operation that failed in a steady loss.
    pub fn waits(&self, loss: &RegionLoss, rto_ms: Option<u64>) -> Vec<Wait<'a>> {
        let served = self.served_in(RequestSource::Application, loss);
        let uses = served.iter().filter(|it| uses_key(&it.target.operation));
        let moved_ms = uses.map(|it| it.at_ms).min();
        let served_purposes = BTreeSet::from_iter(served.iter().map(|it| it.purpose()));
        let mut by_purpose: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for request in self.failures_in(RequestSource::Application, loss) {
            // A rare operation may fail before the failover, and not be needed again for long.
            let is_early = moved_ms.is_some_and(|ms| request.end_ms() < ms);
            let cut_off = request.at_ms..request.end_ms().saturating_add(FAILOVER_MS);
            let mut stops = self.stops_ms.iter().filter(|ms| loss.contains(**ms));
            let is_repeated = served_purposes.contains(request.purpose());
            if uses_key(&request.target.operation)
                && (is_repeated || !is_early)
                && !stops.any(|ms| cut_off.contains(ms))
            {
                by_purpose
                    .entry(request.purpose())
                    .or_default()
                    .push(request);
            }
        }
        let waits = by_purpose.into_iter().map(|(purpose, failures)| {
            let same = served.iter().filter(|it| it.purpose() == purpose);
            let served_ms = same.map(|it| it.at_ms).min();
            let first_ms = failures
                .iter()
                .map(|it| it.at_ms)
                .min()
                .unwrap_or(loss.to_ms);
            // Once it is served, only the failures show for how long it was needed.
            let last_ms = match served_ms {
                Some(ms) => {
                    let before = failures.iter().filter(|it| it.at_ms <= ms);
                    before
                        .map(|it| it.end_ms().min(ms))
                        .max()
                        .unwrap_or(first_ms)
                }
                None => loss.to_ms,
            };
            Wait {
                failures,
                is_open: served_ms.is_none(),
                is_overdue: rto_ms.is_some_and(|ms| last_ms > first_ms + ms),
            }
        });
        waits.collect()
    }

    /// Returns what no survivor served in any steady loss, or not within the RTO in one of them.
    pub fn unmet(
        &self,
        steady: &[RegionLoss],
        rto_ms: impl Fn(&RegionLoss) -> Option<u64>,
    ) -> Vec<UnmetRequest> {
        // Without a steady loss, the failovers during a flapping one are all that there is.
        let telling = if steady.is_empty() {
            self.losses
        } else {
            steady
        };
        let mut unmet = self.never_served(RequestSource::Application, telling);
        let known = BTreeSet::from_iter(unmet.keys().copied());
        let waits = steady.iter().flat_map(|it| self.waits(it, rto_ms(it)));
        for request in waits.filter(|it| it.is_overdue).flat_map(|it| it.failures) {
            let entry = unmet
                .entry(&request.target)
                .or_insert(UnmetRequest::new(request));
            entry.essential = true;
            if !known.contains(&request.target) {
                entry.count += request.count;
            }
        }
        let of_runbook = self.never_served(RequestSource::Runbook, self.losses);
        unmet
            .into_values()
            .chain(of_runbook.into_values())
            .collect()
    }

    fn never_served(
        &self,
        source: RequestSource,
        telling: &[RegionLoss],
    ) -> BTreeMap<&'a RequestTarget, UnmetRequest> {
        let succeeded = self.requests.of(source).filter(|it| it.has_succeeded());
        // One role's session does not stand in for another's.
        let role = |it: &'a UserRequest| {
            it.target
                .key
                .as_ref()
                .filter(|_| it.target.begins_session())
        };
        let ever_served =
            BTreeSet::from_iter(succeeded.map(|it| (it.purpose(), role(it), &it.target.region)));
        let mut served_keys: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for request in telling.iter().flat_map(|it| self.served_in(source, it)) {
            served_keys
                .entry(request.purpose())
                .or_default()
                .insert(request.key_name());
        }
        let mut failed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for loss in self.losses {
            for request in self.failures_in(source, loss) {
                let purpose = request.purpose();
                // Credentials for a standby Region may be older than the outage, and the failover
                // of its last requests may come after it.
                let is_last =
                    request.at_ms + request.took_ms.unwrap_or(0) + FAILOVER_MS > loss.to_ms;
                let is_timeless = source == RequestSource::Application
                    && (is_last || request.target.service == "sts");
                let was_served = loss
                    .survivors
                    .iter()
                    .any(|it| ever_served.contains(&(purpose, role(request), it)));
                // A program may try one key after another, or fail over in a healthy second.
                let is_harmless = match request.has_failed() {
                    true => loss_at(telling, request.at_ms).is_none() && was_served,
                    false => served_keys.contains_key(purpose),
                };
                if !(is_timeless && was_served || is_harmless) {
                    failed.entry(purpose).or_default().push(request);
                }
            }
        }
        let mut unmet = BTreeMap::new();
        for (purpose, requests) in failed {
            let served = served_keys.remove(purpose).unwrap_or_default();
            // A key may have another name in the other Region, so only their numbers compare.
            let mut needed = BTreeSet::from_iter(requests.iter().map(|it| it.key_name()));
            // KMS often fails first, so that a bucket which does fail over sees no failure.
            let usual = self.requests.of(source).filter(|it| {
                (it.target.is_emulated() || it.target.begins_session())
                    && it.purpose() == purpose
                    && self.losses.first().is_some_and(|loss| {
                        it.at_ms < loss.from_ms && loss.lost.contains(&it.target.region)
                    })
            });
            needed.extend(usual.map(|it| it.key_name()));
            if needed.len() <= served.len() {
                continue;
            }
            for request in requests
                .into_iter()
                .filter(|it| !served.contains(it.key_name()))
            {
                let target = &request.target;
                let is_needed = is_essential(target)
                    || source == RequestSource::Runbook && may_write(&target.operation);
                let entry = unmet.entry(target).or_insert(UnmetRequest::new(request));
                entry.essential = is_needed && served.is_empty();
                entry.count += request.count;
            }
        }
        unmet
    }
}

impl UnmetRequest {
    fn new(request: &UserRequest) -> Self {
        Self {
            source: request.source,
            target: request.target.clone(),
            count: 0,
            essential: false,
        }
    }
}
