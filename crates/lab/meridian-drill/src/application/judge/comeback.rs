//! Judges the application after the lost Regions have returned.

use kms_failover::outage::{
    BRANCH_KEY_NAME, FailureCause, RequestSource, UserRequest, is_essential, returns_data,
};
use kms_types::KeyId;
use meridian_local::key_use::uses_key;
use meridian_report::Verdict::{Failed, Inconclusive};
use std::collections::BTreeSet;

use super::{
    Judgement, RecordedRun,
    proof::{keeps_unwrapped_key, writes_with_kms},
    statement::{
        CauseFound, Regions,
        Statement::{self, *},
        diagnose,
    },
};
use crate::{
    application::{
        evidence::GatewayEvidence,
        log::{ApplicationLog, RegionReturn},
    },
    definition::Claim,
};

const SOURCES: [RequestSource; 2] = [RequestSource::Check, RequestSource::Application];

/// What the application wrote in a survivor under one key, or to one bucket or table, and the
/// returned Region cannot read.
struct LeftBehind {
    seen: Statement,
    finding: CauseFound,
    /// Whether it uses that service in the returned Region again.
    is_home_again: bool,
    /// Whether it has used the service at all since the return.
    is_active: bool,
    /// Whether it has read some of that since the return.
    is_read: bool,
    /// Whether it used the key or resource before the outage too, and so may know where to read.
    is_usual: bool,
}

struct Comeback<'a> {
    run: &'a RecordedRun<'a>,
    evidence: &'a GatewayEvidence,
    lost: Regions,
    first_loss_ms: u64,
    since_ms: u64,
    keeps_key: bool,
}

impl Judgement {
    pub(super) fn judge_return(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        let (Ok(evidence), Some(back)) = (run.evidence, &application.returned) else {
            return;
        };
        let after = |it: Statement| AfterReturn(it.into(), evidence.lost_regions());
        if !back.serves {
            return self.object(Claim::Return, Failed, &after(NotServing));
        }
        let is_explained = self.judge_outage_writes(run, evidence, application, back);
        let restart = back.restart.iter().filter(|it| !it.outlived_command);
        let restart = restart.map(|it| (it.from_ms..it.to_ms, it.error.clone().map(RestartFailed)));
        let check = back.check.iter();
        let check = check.map(|it| (it.from_ms..it.to_ms, it.error.clone().map(CheckFailed)));
        for (period, failure) in restart.chain(check) {
            let is_check = matches!(failure, Some(CheckFailed(_)));
            let Some(failure) = failure.map(after) else {
                continue;
            };
            if run.is_excused(period.start, period.end) && !is_explained {
                self.object(Claim::Return, Inconclusive, &MachineTooSlow(failure.into()));
                continue;
            }
            self.object(Claim::Return, Failed, &failure);
            if self.findings.is_empty() {
                let found = SOURCES.map(|it| diagnose(evidence, it, period.clone(), false, 0));
                let found = found.concat().into_iter().next();
                // A keyring that refuses a message sends no request.
                let writes = evidence.data.outage_writes(&evidence.losses);
                let read = evidence.history.items_read_since(period.start);
                let cause = match is_check && writes.values().any(|it| it.needs_keyring(&read)) {
                    true => FailureCause::ReadsOnlyAtHome,
                    false => FailureCause::Unexplained,
                };
                self.add_finding(found.unwrap_or(CauseFound::new(cause, failure)));
            }
        }
    }

    /// Returns `true` if what it wrote during the outage refutes the claim.
    fn judge_outage_writes(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        application: &ApplicationLog,
        back: &RegionReturn,
    ) -> bool {
        let comeback = Comeback {
            run,
            evidence,
            lost: evidence.lost_regions(),
            first_loss_ms: evidence.first_loss_ms(),
            since_ms: back.restart.as_ref().map_or(back.from_ms, |it| it.from_ms),
            keeps_key: keeps_unwrapped_key(run, application, evidence)
                && !writes_with_kms(evidence),
        };
        let has_failed_check = back.check.as_ref().is_some_and(|it| it.error.is_some());
        let was_restarted = back.restart.as_ref().is_some_and(|it| !it.outlived_command);
        let mut is_refuted = false;
        for left in comeback
            .ciphertexts()
            .into_iter()
            .chain(comeback.resources())
        {
            match left {
                _ if !left.is_home_again && left.is_active && was_restarted => {}
                _ if !left.is_home_again && was_restarted => {
                    self.object(
                        Claim::Return,
                        Inconclusive,
                        &NeedsReadingCheck(left.seen.into()),
                    );
                }
                // Its next start may take it there.
                _ if !left.is_home_again => {
                    self.object(
                        Claim::Return,
                        Inconclusive,
                        &NeedsRestartAtHome(left.seen.into()),
                    );
                }
                _ if left.is_read && !has_failed_check => {}
                _ if left.is_usual && !has_failed_check => {
                    self.object(
                        Claim::Return,
                        Inconclusive,
                        &NeedsReadingCheck(left.seen.into()),
                    );
                }
                _ => {
                    self.object(Claim::Return, Failed, &left.seen);
                    self.add_finding(left.finding);
                    is_refuted = true;
                }
            }
        }
        match comeback.doubt() {
            Some(doubt) if comeback.uses_keys_at_home() || !comeback.uses_keys() => {
                self.object(Claim::Return, Inconclusive, &doubt);
            }
            Some(doubt) if !was_restarted => {
                self.object(
                    Claim::Return,
                    Inconclusive,
                    &NeedsRestartAtHome(doubt.into()),
                );
            }
            _ => {}
        }
        is_refuted
    }
}

impl Comeback<'_> {
    fn requests(&self) -> impl Iterator<Item = &UserRequest> + Clone {
        SOURCES
            .into_iter()
            .flat_map(|it| self.evidence.requests.of(it))
    }

    fn uses_keys(&self) -> bool {
        self.requests()
            .any(|it| it.at_ms >= self.since_ms && uses_key(&it.target.operation))
    }

    fn uses_keys_at_home(&self) -> bool {
        self.requests().any(|it| {
            it.at_ms >= self.since_ms
                && uses_key(&it.target.operation)
                && self.lost.contains(&it.target.region)
        })
    }

    /// Returns why the drill's own Decrypt requests cannot stand for the application's reads.
    fn doubt(&self) -> Option<Statement> {
        let read = self.evidence.history.items_read_since(self.since_ms);
        let writes = self.evidence.data.outage_writes(&self.evidence.losses);
        let is_accepted = |key: KeyId| self.run.accepts(&self.evidence.data.names_of(key));
        let mut wanted = writes.iter().filter(|(key, _)| !is_accepted(key.key));
        let doubt = wanted.find_map(|(key, writes)| {
            match writes.has_unchecked && read.is_disjoint(&writes.items) {
                true => Some(OutageWritesUnchecked(self.lost.clone())),
                false => writes
                    .needs_keyring(&read)
                    .then(|| KeyringUntried(self.lost.clone(), key.key)),
            }
        });
        // What it writes under a key that it has unwrapped leaves no trace in KMS.
        let has_foreign_key = || {
            let losses = self.evidence.losses.iter();
            let reads = losses.flat_map(|it| self.evidence.history.reads_in(it));
            let unwrapped = reads
                .filter(|it| !is_accepted(it.key.key))
                .filter_map(|it| it.item);
            let unwrapped = BTreeSet::from_iter(unwrapped.filter(|at| {
                let item = self.evidence.data.items.get(*at);
                self.keeps_key
                    || item.is_some_and(|it| it.used.context.get(BRANCH_KEY_NAME).is_some())
            }));
            let usable = &read | &self.evidence.history.items_read_in(&self.lost);
            let mut unread = unwrapped.difference(&usable);
            unread.any(|it| !self.evidence.data.is_known_in(*it, &self.lost, &usable))
        };
        doubt.or_else(|| has_foreign_key().then(|| UnwrappedKeyUntried(self.lost.clone())))
    }

    fn ciphertexts(&self) -> Vec<LeftBehind> {
        let data = &self.evidence.data;
        let read = self.evidence.history.items_read_since(self.since_ms);
        let all = data.outage_writes(&self.evidence.losses).into_iter();
        let left = all.filter_map(|(key, writes)| {
            let cause = writes.obstacle.filter(|it| !self.run.accepts(&it.names))?;
            let mut same = data.items.iter().filter(|it| it.used.key == *key);
            Some(LeftBehind {
                finding: CauseFound::of_key(&cause),
                seen: OutageWritesUnreadable(self.lost.clone(), cause.obstacle),
                is_home_again: self.uses_keys_at_home(),
                is_active: self.uses_keys(),
                is_read: !read.is_disjoint(&writes.items),
                is_usual: same.any(|it| it.seen_ms.is_some_and(|ms| ms < self.first_loss_ms)),
            })
        });
        left.collect()
    }

    fn resources(&self) -> Vec<LeftBehind> {
        let served = self
            .requests()
            .filter(|it| it.has_succeeded() && is_essential(&it.target));
        let later = served.clone().filter(|it| it.at_ms >= self.since_ms);
        let earlier = served.filter(|it| it.at_ms < self.first_loss_ms);
        let left = self.evidence.stranded_writes.iter().filter_map(|write| {
            let resource = BTreeSet::from_iter(write.key.clone());
            let seen = NotReplicated(write.clone().into(), self.lost.clone());
            // Only a queue's own consumer can leave messages behind, and it may have had them all.
            let is_queue = write.service == "sqs";
            let mut own = self
                .requests()
                .filter(|it| it.target.has_same_resource(write));
            let is_at_risk = !is_queue || own.any(|it| returns_data(&it.target));
            (is_at_risk && !self.run.accepts(&resource)).then(|| LeftBehind {
                finding: CauseFound::new(FailureCause::OneWayReplication, seen.clone())
                    .about(resource),
                seen,
                is_home_again: later.clone().any(|it| {
                    it.target.service == write.service && self.lost.contains(&it.target.region)
                }),
                is_active: later.clone().any(|it| it.target.service == write.service),
                is_read: later
                    .clone()
                    .any(|it| it.target.has_same_resource(write) && returns_data(&it.target)),
                is_usual: is_queue || earlier.clone().any(|it| it.target.has_same_resource(write)),
            })
        });
        left.collect()
    }
}
