//! The final checks, which no definition can leave out: what is broken is mended, the steady state
//! must come back, and every ciphertext and every acknowledged change is looked at once more.

use meridian_local::protocol::Action;
use std::time::Duration;

use crate::{
    context::Context,
    definition::{Targets, Time},
    engine::Traffic,
    error::{Error, StepError},
    figures::{self, Figures, Seen},
    ground::Ground,
    in_force::Ill,
    keys,
    latency::percentile,
    ledger::Outcome,
    recovery::{self, Kind, Moment},
    targets,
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
        let recovered = self.recover().await;
        let detail = recovered
            .as_ref()
            .map_or_else(Error::explain, |()| "nothing is broken or pending".into());
        self.findings.checks.add(
            "every Region serves and agrees in the end",
            recovered.is_ok(),
            detail,
        );
        if recovered.is_ok() {
            // `judge` names what has not happened by then.
            let _ = tokio::time::timeout(FIRST_OF_EACH, self.first_of_each()).await;
            if let Some(application) = &mut self.application {
                application.wait_for_recovery(self.observer.now_ms()).await;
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
    async fn first_of_each(&self) {
        let has_each = || {
            let successes = self.observer.successes();
            self.changes.ledger().count(Outcome::Acknowledged) > 0
                && self.observer.counts().cross_region_decrypts > 0
                && !successes.changes.is_empty()
                && self.regions.iter().all(|home| {
                    let calls = successes.calls.get(home);
                    calls.is_some_and(|served| !served.is_empty())
                })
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
        self.rotations_complete(PATIENCE).await?;
        self.agreement(PATIENCE).await
    }

    /// Undoes every fault that is in force.
    pub async fn mend(&mut self) -> Result<(), Error> {
        if !self.faults.any() {
            return Ok(());
        }
        self.observer.event("healing the remaining faults");
        let limit = match self.environment {
            Ground::Local(_) => MEND_TIMEOUT,
            // Frozen machines first, then those that are down.
            Ground::Site(site) => MEND_TIMEOUT + 2 * site.patience(),
        };
        let mending = async {
            // Links and disks before processes: a node that starts on a full disk ends again.
            if self.faults.any_to_heal() {
                self.heal_all().await?;
            }
            for (ill, action) in [(Ill::Frozen, Action::Resume), (Ill::Down, Action::Start)] {
                let nodes = self.faults.ill(ill);
                if !nodes.is_empty() {
                    self.bring_up(action, nodes).await?;
                }
            }
            Ok(())
        };

        tokio::time::timeout(limit, mending)
            .await
            .unwrap_or_else(|_| Err(StepError::NotMended(limit).into()))
    }

    /// Stops the user's application, and notes which other clients had failing requests.
    async fn observe_other_clients(&mut self, end_ms: u64) {
        if let Some(application) = self.application.take() {
            let since_ms = self
                .findings
                .steps
                .first()
                .map_or(end_ms, |step| step.from_ms);
            self.findings.application =
                Some(application.finish(self.environment, since_ms, end_ms).await);
        }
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
        self.findings.disturbances = recovery::felt(moments, &self.observer.successes(), end_ms);
        self.findings.outages = self
            .observer
            .longest_gaps(from_ms, end_ms)
            .into_iter()
            .map(|(region, gap)| (region.to_string(), gap))
            .collect();
    }

    fn measure(&mut self, targets: &Targets) {
        let operations = self.observer.operations();
        let served = operations.values().flatten().filter(|sample| sample.served);
        let mut took: Vec<u64> = served.map(|sample| sample.took_us).collect();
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
            .extend(application.flat_map(|it| it.measures(targets)));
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
        self.observe_outages(end_ms);
        self.count_changes();
        // Without the final checks nobody knows whether a target was reached.
        self.measure(&Targets::default());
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
        self.findings.checks.add(
            "changes were acknowledged",
            acknowledged > 0,
            format!("{acknowledged} changes"),
        );
        let opened = counts.cross_region_decrypts;
        self.findings.checks.add(
            "ciphertexts were opened in other Regions at once",
            opened > 0,
            format!("{opened} decrypts"),
        );
        if let Some(application) = &self.findings.application {
            application.judge(&mut self.findings.checks);
        }
        self.measure(targets);
        let judged = targets::judge(&self.findings.measures);
        self.findings.checks.extend(judged);
    }
}
