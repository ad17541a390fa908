//! Turns the recorded requests into the traffic by which caches are judged. Pure.

use kms_failover::outage::{
    CacheState, KeyJob, KeyTraffic, ProbeCounts, RegionLoss, RequestSource, TrafficKind,
    UserRequest, is_essential, is_named,
};
use meridian_local::key_use::uses_key;
use std::{collections::BTreeSet, ops::RangeInclusive};

use super::HeldOutage;

const COMPARED_PROBES: usize = 10;

impl<'a> HeldOutage<'a> {
    pub(super) fn caches_in(&self, loss: &RegionLoss) -> CacheState {
        let evidence = self.evidence;
        let probes = self.commands.probes;
        let calm_ms = evidence.first_loss_ms();
        let initializing = self.initializing_jobs(calm_ms);
        let warm_up = self.warm_up_jobs(calm_ms);
        let own = evidence.requests.of(RequestSource::Application);
        let before = own
            .clone()
            .filter(|it| it.at_ms < calm_ms && (it.has_succeeded() || it.is_miss()));
        let missed = before.clone().filter(|it| it.is_miss());
        let missed = BTreeSet::from_iter(missed.map(|it| &it.target.operation));
        let traffic = |request: &'a UserRequest| {
            let at_ms = request.at_ms;
            let probe = probes.get(
                probes.partition_point(|it| it.to_ms.saturating_add(evidence.max_delay_ms) < at_ms),
            );
            let job = job_of(request);
            let kind = match (request.is_by_service, self.is_in_check(at_ms)) {
                _ if request.target.reads_setting() || missed.contains(&job.operation) => {
                    TrafficKind::Setting
                }
                _ if job.operation == "HeadObject" => return None,
                _ if job.is_resource => TrafficKind::Resource,
                _ if !uses_key(&request.target.operation) => return None,
                (true, true) => return None,
                (true, false) => TrafficKind::ByService,
                (false, true) => TrafficKind::ForCheck,
                (false, false) => TrafficKind::Own,
            };
            let mut restarts = self.commands.restarts.iter();
            let first_probe = evidence.first_probe.as_ref();
            let is_at_start = first_probe.is_none_or(|it| at_ms + 1 < it.start)
                || restarts.any(|it| (it.from_ms..=it.to_ms).contains(&at_ms));
            // A probe may look for a record before it writes that.
            let may_be_data = at_ms < calm_ms
                && first_probe.is_none_or(|it| at_ms + 1 >= it.start)
                && !(first_probe.is_some_and(|it| at_ms <= it.end) && initializing.contains(&job));
            let mut items = request.items.clone();
            items.retain(|it| !(may_be_data && evidence.is_own_data(*it)));
            if warm_up.contains(&job) && first_probe.is_some_and(|it| at_ms <= it.end) {
                items.retain(|it| !self.is_from_start(*it));
            }
            let is_from_survivor = |it: &u64| evidence.history.is_from(*it, &loss.survivors);
            Some(KeyTraffic {
                kind,
                may_be_copy: !job.is_resource && items.iter().all(is_from_survivor),
                job,
                items,
                purpose: request.purpose(),
                is_to_lost_region: loss.lost.contains(&request.target.region),
                is_in_probe: probes.is_empty() || probe.is_some_and(|it| it.from_ms <= at_ms + 1),
                is_at_start,
                count: request.count,
            })
        };
        // A survivor that lacks what the lost Region had has not served it.
        let found = before.clone().filter(|it| it.has_succeeded());
        let name = |it: &'a UserRequest| (&it.items, it.items.is_empty().then(|| it.key_name()));
        let found = BTreeSet::from_iter(found.map(name));
        let misses = own.clone().filter(|it| {
            it.is_miss()
                && loss.contains(it.at_ms)
                && !loss.lost.contains(&it.target.region)
                && missed.contains(&it.target.operation)
                && !found.contains(&name(it))
        });
        let failed = own.filter(|it| {
            it.has_failed() && loss.contains(it.at_ms) && loss.lost.contains(&it.target.region)
        });
        let during = failed.chain(misses).chain(
            evidence
                .outages()
                .served_in(RequestSource::Application, loss),
        );
        let probes = probes.iter().filter(|it| {
            it.error.is_none() && loss.contains(it.to_ms) && !self.is_in_check(it.to_ms)
        });
        let is_declared = |job: &KeyJob| {
            let mut words = self.commands.read_once.iter();
            words.any(|word| is_named(job.name(), word))
        };
        let [calm_counts, outage_counts] = self.probe_counts(loss, &warm_up);
        CacheState::of(
            &Vec::from_iter(before.filter_map(traffic)),
            &Vec::from_iter(during.filter_map(traffic)),
            probes.count() as u64,
            is_declared,
        )
        .with_extra_requests(&calm_counts, &outage_counts, is_declared)
    }

    /// Counts each probe's uses of keys and reads of own data: in the lost Regions before the first
    /// outage, where the start counts for the first probe, and in the survivors during this one.
    fn probe_counts(&self, loss: &RegionLoss, warm_up: &BTreeSet<KeyJob>) -> [ProbeCounts; 2] {
        let evidence = self.evidence;
        let delay_ms = evidence.max_delay_ms;
        let first = evidence.first_probe.iter().map(|it| 0..=it.end);
        let serving_ms = evidence.first_probe.as_ref().map_or(0, |it| it.start);
        let first_end_ms = evidence.first_probe.as_ref().map_or(0, |it| it.end);
        let probes = self.commands.probes.iter();
        let probes = probes.filter(|it| it.to_ms > first_end_ms);
        // The first of them follows the first check without a pause.
        let ready_ms = probes.clone().next();
        let ready_ms = ready_ms.map(|it| first_end_ms.max(it.from_ms.saturating_sub(delay_ms + 2)));
        let ends = probes.map(|it| it.error.is_none().then_some(it.to_ms));
        // A probe that fails, and a check, make requests that are neither usual nor a refill.
        let pairs = [ready_ms].into_iter().chain(ends.clone()).zip(ends);
        let undisturbed = pairs.filter_map(|(last_ms, next_ms)| {
            let span = last_ms?.checked_add(delay_ms + 1)?..=next_ms?.saturating_add(delay_ms);
            let mut checks = self.commands.checks.iter();
            let has_check = checks.any(|it| it.from_ms <= *span.end() && last_ms <= Some(it.to_ms));
            (!has_check).then_some(span)
        });
        let calm = undisturbed.clone();
        let calm = first.chain(calm.filter(|it| *it.end() < evidence.first_loss_ms()));
        // A program may refill its cache at the first error.
        let outage = undisturbed.filter(|it| loss.contains(*it.end()));
        [
            (Vec::from_iter(calm), true),
            (Vec::from_iter(outage), false),
        ]
        .map(|(spans, is_lost)| {
            self.counts(&spans, |it| {
                let is_warm_up = it.at_ms + 1 < serving_ms && warm_up.contains(&job_of(it));
                let is_counted = may_hide_cache(it)
                    && !is_warm_up
                    // Other items are followed one by one.
                    && it.items.iter().all(|it| evidence.is_own_data(*it))
                    && loss.lost.contains(&it.target.region) == is_lost;
                is_counted.then_some(it.count)
            })
        })
    }

    /// Returns the jobs of a probe if the start has run just those, as a request to itself does.
    /// Without a probe, the first rounds of every repeated job count as that.
    fn warm_up_jobs(&self, calm_ms: u64) -> BTreeSet<KeyJob> {
        let evidence = self.evidence;
        let Some(first) = &evidence.first_probe else {
            return BTreeSet::new();
        };
        let weight = |it: &UserRequest| {
            let is_own = it.items.iter().all(|it| evidence.written.contains_key(it));
            (may_hide_cache(it) && is_own).then_some(it.count)
        };
        if self.commands.probes.is_empty() {
            let later = first.end + 1..=calm_ms;
            return self.counts(&[later], weight).into_keys().collect();
        }
        let start_ms = first.start.saturating_sub(2);
        let counts = self.counts(&[0..=start_ms, start_ms + 1..=first.end], weight);
        let rounds = counts.iter().filter_map(|(job, counts)| match **counts {
            [start, probe] if probe > 0 => {
                Some((job, start.is_multiple_of(probe).then(|| start / probe)))
            }
            _ => None,
        });
        let distinct = BTreeSet::from_iter(rounds.clone().map(|it| it.1));
        match distinct.len() == 1 && distinct.first() > Some(&Some(0)) {
            true => rounds.map(|it| it.0.clone()).collect(),
            false => BTreeSet::new(),
        }
    }

    fn is_from_start(&self, item: u64) -> bool {
        self.evidence.written.contains_key(&item) && !self.evidence.is_own_data(item)
    }

    /// Sums up the weights of the application's requests in each of these ascending spans.
    fn counts(
        &self,
        spans: &[RangeInclusive<u64>],
        weight: impl Fn(&UserRequest) -> Option<u64>,
    ) -> ProbeCounts {
        let mut counts = ProbeCounts::new();
        for request in self.evidence.requests.of(RequestSource::Application) {
            let index = spans.partition_point(|it| *it.end() < request.at_ms);
            if spans
                .get(index)
                .is_some_and(|it| it.contains(&request.at_ms))
                && let Some(weight) = weight(request)
            {
                let all = counts.entry(job_of(request));
                if let Some(count) = all.or_insert_with(|| vec![0; spans.len()]).get_mut(index) {
                    *count += weight;
                }
            }
        }
        counts
    }

    /// Returns the jobs that read more of the application's own writes in its first probe than in
    /// any later one. Among those may be a setting that it has created at its first use.
    fn initializing_jobs(&self, calm_ms: u64) -> BTreeSet<KeyJob> {
        let evidence = self.evidence;
        let first = evidence.first_probe.clone().unwrap_or_default();
        let later = self.commands.probes.iter();
        let later = later.filter(|it| it.from_ms > first.start && it.to_ms < calm_ms);
        let later = later.map(|it| it.from_ms..it.to_ms + evidence.max_delay_ms);
        let spans = [first.clone()]
            .into_iter()
            .chain(later.take(COMPARED_PROBES));
        let spans = Vec::from_iter(spans.map(|it| it.start.saturating_sub(1)..=it.end));
        let mut counts = self.counts(&spans, |request| {
            let is_own = request.items.iter().all(|it| evidence.is_own_data(*it));
            Some(request.count * u64::from(is_own))
        });
        // If no later probe runs a job, the first one's reads of its own data hide nothing.
        let run_later = self.counts(spans.get(1..).unwrap_or_default(), |_| Some(1));
        counts.retain(|job, counts| {
            run_later.contains_key(job) && counts.iter().skip(1).max() < counts.first()
        });
        counts.into_keys().collect()
    }
}

/// A parameter or a secret is a job of its own, so no other request can hide its cache.
fn may_hide_cache(request: &UserRequest) -> bool {
    let target = &request.target;
    (request.has_succeeded() || request.is_miss())
        && (uses_key(&target.operation) && !request.is_by_service
            || matches!(&*target.service, "s3" | "dynamodb") && target.reads_setting())
}

pub(in crate::application) fn job_of(request: &UserRequest) -> KeyJob {
    KeyJob {
        operation: request.target.operation.clone(),
        key: request.key_name().to_owned(),
        context: request.context.clone(),
        is_resource: request.target.is_emulated()
            && (is_essential(&request.target) || request.target.operation == "HeadObject"),
    }
}
