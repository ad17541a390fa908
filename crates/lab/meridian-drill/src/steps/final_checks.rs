//! The final checks, which no definition can leave out: what is broken is mended, the steady state
//! must come back, and every ciphertext and every acknowledged change is looked at once more.

use meridian_local::fault::{Action, Fault};
use std::time::Duration;

use crate::{
    checks::Check,
    context::Context,
    definition::{Targets, Time},
    engine::Traffic,
    error::{Error, StepError},
    figures::{self, Figures, RPO, Seen},
    ground::Ground,
    in_force::Ill,
    keys,
    latency::percentile,
    ledger::Outcome,
    recovery::{self, Kind, Moment},
    requests,
    targets::{self, Evidence},
};

const PATIENCE: Time = Time::from_ms(90_000);
const NAME: &str = "in the end";
/// Mending takes no longer than the supervisor does to answer.
const MEND_TIMEOUT: Duration = Duration::from_secs(30);
/// A call without an answer takes no longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);
/// For clients that have not been served yet when the steps end. At the lowest rate that is fifteen
/// draws.
const FIRST_OF_EACH: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(20);

impl Context<'_> {
    /// Mends, waits, checks, judges.
    pub async fn final_checks(&mut self, traffic: Traffic, targets: &Targets) {
        // Under load: the steady state is one with clients.
        let from_ms = self.observer.now_ms();
        let recovered = self.recover().await;
        let detail = recovered
            .as_ref()
            .map_or_else(Error::explain, |()| "nothing is broken or pending".into());
        let check = Check::new(
            "every Region serves and agrees in the end",
            recovered.is_ok(),
            detail,
        );
        let is_timeout = recovered.as_ref().is_err_and(Error::is_timeout);
        let overrun = is_timeout.then(|| self.observer.overrun_since(from_ms));
        self.findings
            .checks
            .extend([check.unless_stalled(overrun, &self.observer.stalls())]);
        if recovered.is_ok() {
            // `judge` names what has not happened by then.
            let _ = tokio::time::timeout(FIRST_OF_EACH, self.first_of_each()).await;
            if let Some(application) = &mut self.application {
                application
                    .wait_for_recovery(self.environment, self.last_command.is_some())
                    .await;
            }
            if let Err(error) = self.examine_return().await {
                let check = Check::inconclusive("claim: return", error.explain());
                self.findings.checks.extend([check]);
            }
        }
        // Before the last look at everything, so that nothing comes in behind it.
        let end_ms = self.observer.now_ms();
        traffic.stop().await;
        self.observe_other_clients(end_ms).await;
        self.observe_outages(end_ms);
        self.rotations_answered().await;
        // The stream may have begun another rotation since `recover`. One that stays pending is
        // found below.
        let _ = self.rotations_complete(PATIENCE).await;
        // `check` adds what is missing to this list. In the report the last look has one of its
        // own.
        let before = std::mem::take(&mut self.findings.rpo.missing_during_loss);
        // Its result is in the checks.
        let _ = self.check(NAME).await;
        self.findings.rpo.missing_after_return =
            std::mem::replace(&mut self.findings.rpo.missing_during_loss, before);
        self.judge(targets);
        self.delete_snapshots();
        self.delete_keys().await;
    }

    /// Steps may end before the clients have begun: chance draws what they do, and not each draw is
    /// a call. The verdict on a short drill must not depend on that.
    /// The same holds for an outage that has just ended: only a later success shows its length.
    async fn first_of_each(&self) {
        let ends = self.faults.windows().iter().filter_map(|it| it.to_ms);
        let since_ms = ends
            .chain(self.findings.steps.last().map(|it| it.to_ms))
            .max();
        let is_recent = |times: &Vec<u64>| times.last().copied() > since_ms;
        let has_each = || {
            let successes = self.observer.successes();
            self.changes.ledger().count(Outcome::Acknowledged) > 0
                && self.observer.counts().cross_region_decrypts > 0
                && is_recent(&successes.changes)
                && self
                    .regions
                    .iter()
                    .all(|home| successes.calls.get(home).is_some_and(is_recent))
        };
        while !has_each() {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Others use a deployment as well: nothing of the drill stays there.
    async fn delete_keys(&mut self) {
        if matches!(self.environment, Ground::Site(_)) {
            let left = keys::schedule_deletions(&self.callers, &self.keys.all()).await;
            self.findings.checks.none(
                "the drill's keys are scheduled for deletion",
                &left,
                "in 7 days",
            );
        }
    }

    async fn recover(&mut self) -> Result<(), Error> {
        self.mend().await?;
        self.follow_failover().await?;
        for region in self.remaining() {
            let whole = tokio::time::timeout(PATIENCE.duration(), self.prober.whole(&region)).await;
            let since = whole.map_err(|_| StepError::RegionNotServing {
                region: region.clone(),
                within: PATIENCE,
            })?;
            if self.started.contains_key(&region) {
                self.serves_since(&region, since);
            }
        }
        self.follow_primaries(PATIENCE.duration()).await?;
        self.rotations_complete(PATIENCE).await?;
        self.agreement(PATIENCE).await
    }

    /// Undoes every fault that is in force.
    pub async fn mend(&mut self) -> Result<(), Error> {
        let followed = self.follow_command().await;
        if !self.faults.any() {
            return followed;
        }
        self.observer.event("healing the remaining faults");
        let limit = match self.environment {
            Ground::Local(_) => MEND_TIMEOUT,
            // Frozen machines first, then those that are down.
            Ground::Site(plan) => MEND_TIMEOUT + 2 * plan.site().patience(),
        };
        let mending = async {
            // Links and disks before processes: a node that starts on a full disk ends again.
            self.heal_own_faults().await?;
            let mut result = Ok(());
            for (ill, action) in [(Ill::Frozen, Action::Resume), (Ill::Down, Action::Start)] {
                let nodes = self.faults.ill(ill);
                if !nodes.is_empty() {
                    // A failed resume must not leave the stopped nodes down.
                    result = result.and(self.bring_up(action, nodes).await);
                }
            }
            result.and(followed)
        };

        tokio::time::timeout(limit, mending)
            .await
            .unwrap_or_else(|_| Err(StepError::NotMended(limit).into()))
    }

    /// Stops the user's application, and notes which other clients had failing requests.
    async fn observe_other_clients(&mut self, end_ms: u64) {
        self.finish_application(end_ms).await;
        // A supervisor that does not respond fails the other checks.
        let now = self.environment.other_clients().await.ok().flatten();
        let mut clients = now.unwrap_or_default();
        for earlier in self.earlier_clients.iter().flatten() {
            for tally in clients
                .iter_mut()
                .filter(|tally| tally.client == earlier.client)
            {
                tally.succeeded = tally.succeeded.saturating_sub(earlier.succeeded);
                tally.failed = tally.failed.saturating_sub(earlier.failed);
            }
        }
        clients.retain(|tally| tally.failed > 0);
        self.findings.failing_clients = clients;
    }

    /// What clients felt until `end_ms`, and how long they waited in general.
    fn observe_outages(&mut self, end_ms: u64) {
        let first_step_ms = self.findings.steps.first().map(|step| step.from_ms);
        let from_ms = self.disturbed_ms.or(first_step_ms).unwrap_or(end_ms);
        let mut moments = recovery::moments(self.faults.windows(), &self.planned);
        if moments.is_empty() {
            // A drill that breaks nothing has these figures, too: of a quiet time.
            moments.push(Moment {
                at_ms: from_ms,
                kind: Kind::Planned,
                what: "nothing is broken".to_owned(),
            });
        }
        let mut requests = self.observer.requests();
        if self.interrupted {
            // The healing after a signal ends an outage early, so later successes measure nothing.
            moments.retain(|it| it.at_ms < end_ms);
            requests.retain(|it| it.to_ms <= end_ms);
        }
        let mut successes = requests::successes(&requests);
        successes.is_interrupted = self.interrupted;
        // Clients whose every request hangs have no record.
        for home in &self.regions {
            successes.calls.entry(home.clone()).or_default();
        }
        self.findings.disturbances = recovery::felt(moments, &successes, end_ms);
        self.measure_failovers(end_ms);
        self.findings.outages = self
            .observer
            .longest_gaps(from_ms, end_ms)
            .into_iter()
            .map(|(region, gap)| (region.to_string(), gap))
            .collect();
    }

    fn measure(&mut self, targets: &Targets) {
        let operations = requests::samples(&self.observer.requests());
        let all = operations.values().flatten();
        let mut took: Vec<u64> = all.map(|sample| sample.took_us).collect();
        took.sort_unstable();
        let ms = |percent| percentile(&took, percent).map(|us| us.div_ceil(1000));
        let seen = Seen {
            stretches: &self.findings.stretches,
            disturbances: &self.findings.disturbances,
            waited_ms: [ms(50), ms(99)],
            rpo: &self.findings.rpo,
            counts: &self.observer.counts(),
        };
        self.findings.measures = figures::measures(&seen, targets);
        let application = self.findings.application.iter();
        self.findings
            .measures
            .extend(application.flat_map(|it| it.log.measures(targets)));
        let outages = self.findings.outages.iter();
        let longest_gap_ms = outages.map(|(region, gap)| (region.clone(), gap.ms()));
        self.findings.figures = Figures {
            rotations: self.findings.figures.rotations,
            ..figures::by_name(&self.findings.measures, longest_gap_ms.collect())
        };
    }

    fn count_changes(&mut self) {
        let ledger = self.changes.ledger();
        self.findings.rpo.acknowledged = ledger.count(Outcome::Acknowledged);
        self.findings.rpo.unknown = ledger.count(Outcome::Unknown);
        self.findings.rpo.refused = self.changes.refused();
        self.findings.rpo.rotations_given_up = self.changes.rotations_given_up();
    }

    /// After a signal: what others go on using is mended, and what was seen until now is written
    /// down. Nothing more is checked.
    pub async fn leave(&mut self, traffic: Option<Traffic>) {
        let end_ms = self.observer.now_ms();
        // The drill's own cluster ends with it, broken or not.
        if !self.environment.is_temporary() {
            let mended = self.mend().await;
            let detail = mended
                .as_ref()
                .map_or_else(Error::explain, |()| "all faults are healed".into());
            self.findings
                .checks
                .add("what the drill broke is mended", mended.is_ok(), detail);
        }
        if let Some(traffic) = traffic {
            // Calls to whoever is still away would be waited for.
            let _ = tokio::time::timeout(STOP_TIMEOUT, traffic.stop()).await;
        }
        self.delete_keys().await;
        self.observe_other_clients(end_ms).await;
        // The final checks may have stopped the clients, and measured their outages, long ago.
        if self.findings.disturbances.is_empty() {
            self.observe_outages(end_ms);
        }
        self.count_changes();
        // Without the final checks nobody knows whether a target was reached.
        self.measure(&Targets::default());
        self.findings.measures.retain(|it| it.name != RPO);
    }

    fn judge(&mut self, targets: &Targets) {
        let counts = self.observer.counts();
        let violations = self.observer.violations();
        let fine = format!(
            "{} operations",
            counts.encrypts + counts.cross_region_decrypts
        );
        self.findings.checks.none(
            "no call was refused or answered wrongly that had to succeed",
            &violations,
            fine,
        );
        self.count_changes();
        // A drill during which nothing happened has shown nothing, and must not pass.
        let acknowledged = self.findings.rpo.acknowledged;
        let opened = counts.cross_region_decrypts;
        let stalls = self.observer.stalls();
        let whole_run = Some(self.observer.overrun_since(0));
        let activity = [
            Check::new(
                "changes were acknowledged",
                acknowledged > 0,
                format!("{acknowledged} changes"),
            ),
            Check::new(
                "ciphertexts were opened in other Regions at once",
                opened > 0,
                format!("{opened} decrypts"),
            ),
        ];
        self.findings
            .checks
            .extend(activity.map(|check| check.unless_stalled(whole_run, &stalls)));
        self.judge_hits();
        self.judge_failovers();
        self.measure(targets);
        let is_under_fault = |end_ms: &u64| {
            let mut faults = self.faults.windows().iter();
            // The drill cannot see every fault that a command causes.
            self.last_command.is_some()
                || faults
                    .any(|it| it.from_ms < *end_ms && it.to_ms.is_none_or(|to_ms| *end_ms <= to_ms))
        };
        let is_shortened = self.findings.shortened_holds.iter().any(is_under_fault);
        self.judge_application(is_shortened);
        let findings = &mut self.findings;
        targets::withdraw_shortened(
            &mut findings.measures,
            &findings.disturbances,
            &findings.shortened_holds,
            is_shortened,
        );
        let evidence = Evidence {
            requests: &self.observer.requests(),
            application: findings.application.as_ref().map(|it| &it.log),
            needed_fault_to_end: findings
                .application
                .iter()
                .any(|it| it.needed_fault_to_end()),
            disturbances: &findings.disturbances,
            stalls: &stalls,
        };
        let has_written = self
            .evidence
            .as_ref()
            .is_ok_and(|it| it.has_runbook_write());
        if self.last_command.is_some() && !self.has_runbook_effect && !has_written {
            let commands = findings
                .steps
                .iter()
                .filter(|it| it.output.is_some())
                .count();
            let is_only_event = self.faults.windows().is_empty() && self.planned.len() <= commands;
            for name in targets::withdraw_unearned(&mut findings.measures, &evidence, is_only_event)
            {
                findings
                    .not_judged
                    .insert(name, "the runbook changed nothing");
            }
        }
        findings
            .checks
            .extend(targets::judge(&findings.measures, &evidence));
    }

    /// A call fault that no request met has rehearsed nothing.
    fn judge_hits(&mut self) {
        let records = self
            .faults
            .windows()
            .iter()
            .filter_map(|it| it.fault.as_ref());
        let checks = records.filter(|it| matches!(it.fault, Fault::Call(_))).map(|record| {
            let name = format!("the fault `{}` affects a request", record.description);
            match record.hits {
                Some(hits @ 1..) => Check::new(name, true, format!("{hits} requests")),
                _ => Check::inconclusive(name, "it hit nothing; check its options, or add a --probe that sends such requests"),
            }
        });
        self.findings.checks.extend(checks);
    }
}
