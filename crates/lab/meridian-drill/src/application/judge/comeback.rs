//! Judges the application after the lost Regions have returned.

use meridian_local::key_use::uses_key;
use meridian_report::Verdict::{Failed, Inconclusive};
use std::collections::BTreeSet;

use super::{Judgement, RecordedRun, names};
use crate::application::{
    cause::FailureCause,
    claims::Claim,
    diagnosis::diagnose,
    evidence::GatewayEvidence,
    report::{ApplicationReport, RegionReturn},
    requests::{RequestSource, describe, is_essential, returns_data},
};

impl Judgement {
    pub(super) fn judge_return(&mut self, run: &RecordedRun<'_>, application: &ApplicationReport) {
        let (Ok(evidence), Some(back)) = (run.evidence, &application.returned) else {
            return;
        };
        let lost = names(&evidence.lost_regions());
        if !back.serves {
            let sentence = format!("It did not serve after {lost} had returned");
            return self.object(Claim::Return, Failed, &sentence);
        }
        let is_explained = self.judge_outage_writes(run, evidence, back)
            | self.judge_stranded_writes(run, evidence, back);
        let restart = back.restart.iter().filter(|it| !it.outlived_command);
        let restart = restart.map(|it| ("it could not restart:", it.from_ms..it.to_ms, &it.error));
        let check = back.check.iter();
        let check = check.map(|it| ("your check", it.from_ms..it.to_ms, &it.error));
        for (what, period, error) in restart.chain(check) {
            let Some(why) = error else { continue };
            let sentence = format!("After {lost} had returned, {what} {why}");
            if run.is_excused(period.start, period.end) && !is_explained {
                let sentence = format!("{sentence}; the machine was too slow to judge this");
                self.object(Claim::Return, Inconclusive, &sentence);
                continue;
            }
            self.object(Claim::Return, Failed, &sentence);
            if self.findings.is_empty() {
                let sources = [RequestSource::Check, RequestSource::Application];
                let found = sources.map(|it| diagnose(evidence, it, period.clone(), false, 0));
                let found = found.concat().into_iter().next();
                self.add_finding(found.unwrap_or(FailureCause::Unexplained.because(sentence)));
            }
        }
    }

    /// Returns `true` if the returned Region is known not to read some of what the application
    /// wrote without it, and the application has not read that elsewhere.
    fn judge_outage_writes(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        back: &RegionReturn,
    ) -> bool {
        let regions = evidence.lost_regions();
        let lost = names(&regions);
        let since_ms = back.restart.as_ref().map_or(back.from_ms, |it| it.from_ms);
        let first_loss_ms = evidence.losses.first().map_or(0, |it| it.from_ms);
        let sources = [RequestSource::Check, RequestSource::Application];
        let mut requests = sources.into_iter().flat_map(|it| evidence.requests.of(it));
        let is_home_again = requests.any(|it| {
            it.at_ms >= since_ms
                && uses_key(&it.target.operation)
                && regions.contains(&it.target.region)
        });
        let read = evidence.history.items_read_since(since_ms);
        let has_failed_check = back.check.as_ref().is_some_and(|it| it.error.is_some());
        let mut is_refuted = false;
        for (key, writes) in evidence.data.outage_writes(&evidence.losses) {
            if !is_home_again || !read.is_disjoint(&writes.items) && !has_failed_check {
                continue;
            }
            let Some(cause) = writes.obstacle.filter(|it| !run.accepts(&it.names)) else {
                if writes.has_unchecked {
                    let sentence = format!(
                        "Some of what it wrote during the outage could not be checked in {lost}"
                    );
                    self.object(Claim::Return, Inconclusive, &sentence);
                }
                continue;
            };
            let detail = &cause.obstacle.detail;
            let sentence = format!("{lost} cannot read what it wrote during the outage ({detail})");
            // A program that always uses a key in each Region knows where to read each record.
            let is_usual_key =
                evidence.data.items.iter().any(|it| {
                    it.used.key == *key && it.seen_ms.is_some_and(|ms| ms < first_loss_ms)
                });
            if is_usual_key && !has_failed_check {
                let sentence = format!("{sentence}; let your --check read such a record");
                self.object(Claim::Return, Inconclusive, &sentence);
            } else {
                self.object(Claim::Return, Failed, &sentence);
                self.add_finding(cause.finding());
                is_refuted = true;
            }
        }
        is_refuted
    }

    /// The same for a bucket or a table that does not replicate to the returned Region.
    fn judge_stranded_writes(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        back: &RegionReturn,
    ) -> bool {
        let regions = evidence.lost_regions();
        let since_ms = back.restart.as_ref().map_or(back.from_ms, |it| it.from_ms);
        let first_loss_ms = evidence.losses.first().map_or(0, |it| it.from_ms);
        let sources = [RequestSource::Check, RequestSource::Application];
        let requests = sources.into_iter().flat_map(|it| evidence.requests.of(it));
        let requests = requests.filter(|it| it.has_succeeded() && is_essential(&it.target));
        let has_failed_check = back.check.as_ref().is_some_and(|it| it.error.is_some());
        let mut is_refuted = false;
        for write in &evidence.stranded_writes {
            let mut later = requests.clone().filter(|it| it.at_ms >= since_ms);
            let is_home_again = later.clone().any(|it| {
                it.target.service == write.service && regions.contains(&it.target.region)
            });
            let is_read =
                later.any(|it| it.target.has_same_resource(write) && returns_data(&it.target));
            let resource = BTreeSet::from_iter(write.key.clone());
            if !is_home_again || is_read && !has_failed_check || run.accepts(&resource) {
                continue;
            }
            let seen = format!(
                "{} is not replicated to {}",
                describe(write),
                names(&regions)
            );
            let mut earlier = requests.clone().filter(|it| it.at_ms < first_loss_ms);
            if earlier.any(|it| it.target.has_same_resource(write)) && !has_failed_check {
                let sentence = format!("{seen}; let your --check read what it wrote there");
                self.object(Claim::Return, Inconclusive, &sentence);
            } else {
                let sentence = format!("What it wrote during the outage stays behind: {seen}");
                self.object(Claim::Return, Failed, &sentence);
                self.add_finding(
                    FailureCause::OneWayReplication
                        .because(seen)
                        .about(resource),
                );
                is_refuted = true;
            }
        }
        is_refuted
    }
}
