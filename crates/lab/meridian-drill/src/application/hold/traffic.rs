//! Turns the recorded requests into the traffic by which caches are judged. Pure.

use kms_failover::outage::{
    CacheState, KeyJob, KeyTraffic, RegionLoss, RequestSource, TrafficKind, UserRequest,
    is_essential, is_named,
};
use meridian_local::key_use::uses_key;
use std::collections::{BTreeMap, BTreeSet};

use super::HeldOutage;

const COMPARED_PROBES: usize = 10;

impl<'a> HeldOutage<'a> {
    pub(super) fn caches_in(&self, loss: &RegionLoss) -> CacheState {
        let evidence = self.evidence;
        let probes = self.commands.probes;
        let calm_ms = evidence.losses.first().map_or(0, |it| it.from_ms);
        let initializing = self.initializing_jobs(calm_ms);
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
            let is_from_lost_region = |it: &u64| evidence.history.is_from(*it, &loss.lost);
            Some(KeyTraffic {
                kind,
                may_be_copy: !job.is_resource && !items.iter().any(is_from_lost_region),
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
        CacheState::of(
            &Vec::from_iter(before.filter_map(traffic)),
            &Vec::from_iter(during.filter_map(traffic)),
            probes.count() as u64,
            |job| {
                let mut words = self.commands.read_once.iter();
                words.any(|word| is_named(job.name(), word))
            },
        )
    }

    /// Returns the jobs that read more of the application's own writes in its first probe than in
    /// any later one. Among those may be a setting that it has created at its first use.
    fn initializing_jobs(&self, calm_ms: u64) -> BTreeSet<KeyJob> {
        let evidence = self.evidence;
        let counts = |from_ms: u64, to_ms: u64| {
            let mut counts = BTreeMap::<_, u64>::new();
            for request in evidence.requests.of(RequestSource::Application) {
                if (from_ms..=to_ms).contains(&(request.at_ms + 1)) {
                    let is_own = request.items.iter().all(|it| evidence.is_own_data(*it));
                    *counts.entry(job_of(request)).or_default() +=
                        request.count * u64::from(is_own);
                }
            }
            counts
        };
        let first = evidence.first_probe.clone().unwrap_or_default();
        let later = self.commands.probes.iter();
        let later = later.filter(|it| it.from_ms > first.start && it.to_ms < calm_ms);
        let later = later.take(COMPARED_PROBES);
        let later =
            Vec::from_iter(later.map(|it| counts(it.from_ms, it.to_ms + evidence.max_delay_ms)));
        let mut counts = counts(first.start, first.end);
        counts.retain(|job, count| {
            let usual = later.iter().filter_map(|it| it.get(job)).max();
            usual.is_some_and(|usual| *count > *usual)
        });
        counts.into_keys().collect()
    }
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
