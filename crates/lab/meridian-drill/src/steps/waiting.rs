//! `wait-until`: each condition is watched through probes, the API or the operators' status, never
//! assumed.

use kms_types::Region;
use meridian_local::{
    control,
    report::{NodeReport, ProcessState},
};
use std::time::{Duration, Instant};

use crate::{
    catch_up,
    checks::Check,
    context::Context,
    definition::{Condition, Time, WaitUntil},
    error::{Error, StepError},
    figures::{Stretch, keep_longest},
    keys::DrillKey,
    wording::counted,
};

const POLL: Duration = Duration::from_millis(100);
/// A Region that starts is not ready for a moment, too.
const EXCLUDED_FOR: Duration = Duration::from_secs(4);

impl Context<'_> {
    pub(super) async fn wait_until(&mut self, wait: &WaitUntil) -> Result<(), Error> {
        // Parsing leaves no other case: conditions of a Region name one.
        let region = wait
            .region
            .as_ref()
            .map(|place| self.region(place))
            .transpose()?;
        match (wait.condition, region) {
            (Condition::Noticed, Some(region)) => self.noticed(&region, wait.within).await,
            (Condition::Serving, Some(region)) => self.serving(&region, wait.within).await,
            (Condition::NewLeader, Some(region)) => self.new_leader(&region, wait.within).await,
            (Condition::Excluded, Some(region)) => self.is_excluded(&region, wait.within).await,
            (Condition::SteppedDown, Some(region)) => self.stepped_down(&region, wait.within).await,
            (Condition::RotationsComplete, _) => self.rotations_complete(wait.within).await,
            (Condition::Agreement, _) => self.agreement(wait.within).await,
            (_, None) => Err(StepError::ConditionWithoutRegion.into()),
        }
    }

    async fn noticed(&mut self, region: &Region, within: Time) -> Result<(), Error> {
        let noticed = tokio::time::timeout(within.duration(), self.prober.lost(region)).await;
        // Until now the stream of changes went on to the lost Region, as operators would who do not
        // know yet.
        self.update_changes();
        // The next step may promote another Region, which can give up rotations that were
        // acknowledged (rule 7): the book has to know them by then.
        self.rotations_answered().await;
        let since = noticed.map_err(|_| StepError::NotNoticed {
            region: region.clone(),
            within,
        })?;
        let after = self.detected(since);
        self.observer.event(format!(
            "{region} is lost: none of its nodes responds to probes{after}"
        ));
        Ok(())
    }

    /// Somebody has seen at `since` that something is wrong; the answer is how long after the fault
    /// that was, in words.
    fn detected(&mut self, since: Instant) -> String {
        let to_ms = self.observer.at_ms(since);
        let Some(fault) = self.faults.last_before(to_ms) else {
            return String::new();
        };
        let after = format!(", {} ms after the fault", to_ms - fault.from_ms);
        let stretch = Stretch {
            from: fault.what.clone(),
            from_ms: fault.from_ms,
            to_ms,
        };
        keep_longest(&mut self.findings.stretches.detection, stretch);
        after
    }

    pub(super) async fn serving(&mut self, region: &Region, within: Time) -> Result<(), Error> {
        let whole = tokio::time::timeout(within.duration(), self.prober.whole(region)).await;
        let since = whole.map_err(|_| StepError::RegionNotServing {
            region: region.clone(),
            within,
        })?;
        self.serves_since(region, since);
        Ok(())
    }

    /// Every node of the Region serves since then, whenever somebody asked.
    pub(super) fn serves_since(&mut self, region: &Region, since: Instant) {
        let to_ms = self.observer.at_ms(since);
        let mut after = String::new();
        if let Some(from_ms) = self.started.remove(region) {
            after = format!(", {} ms after its start", to_ms.saturating_sub(from_ms));
            let stretch = Stretch {
                from: format!("{region} is started"),
                from_ms,
                to_ms,
            };
            keep_longest(&mut self.findings.stretches.restart, stretch);
        }
        self.observer
            .event(format!("every node of {region} serves{after}"));
    }

    async fn new_leader(&mut self, region: &Region, within: Time) -> Result<(), Error> {
        // Without a leader that was hurt, any is new.
        let mut succession = match self.successions.remove(region) {
            Some(succession) => succession,
            None => self.succession(region, None)?,
        };
        let found = tokio::time::timeout(within.duration(), succession.leader()).await;
        let late = || StepError::NoNewLeader {
            region: region.clone(),
            within,
        };
        let (leader, since) = found.ok().flatten().ok_or_else(late)?;
        // Where only a leader was lost probes may see nothing: that another one leads shows it.
        let after = self.detected(since);
        self.observer
            .event(format!("{region}/{leader} leads{after}"));
        Ok(())
    }

    /// None of its nodes says that it is ready, for a while, although all of their processes run.
    async fn is_excluded(&mut self, region: &Region, within: Time) -> Result<(), Error> {
        let until = Instant::now() + within.duration();
        let mut since = Instant::now();
        while since.elapsed() < EXCLUDED_FOR {
            let report = control::report(self.environment.dir()?).await?;
            let silent = |node: &NodeReport| node.process == ProcessState::Running && !node.ready;
            let excluded = report
                .region(region)
                .is_some_and(|seen| seen.nodes.iter().all(silent));
            if !excluded {
                since = Instant::now();
            }
            if Instant::now() > until {
                let region = region.clone();
                return Err(StepError::NotExcluded { region, within }.into());
            }
            tokio::time::sleep(POLL).await;
        }
        self.observer.event(format!(
            "{region} is running but excluded: its peers detected the rollback"
        ));
        // From now on the checks do without it.
        self.excluded.insert(region.clone());
        Ok(())
    }

    /// Tries shared changes in a Region that lost its keys to another, until it refuses for good.
    async fn stepped_down(&mut self, region: &Region, within: Time) -> Result<(), Error> {
        let keys: Vec<DrillKey> = self
            .moved
            .iter()
            .filter(|moved| moved.from == *region)
            .map(|moved| moved.key.clone())
            .collect();
        if keys.is_empty() {
            return Err(StepError::NothingTaken(region.clone()).into());
        }
        let from_ms = self.observer.now_ms();
        let seen = catch_up::step_down(&self.callers, region, &keys, within.duration()).await;
        self.observer.event(format!(
            "{region} is a replica for {} of {}",
            seen.stepped_down.len(),
            counted(keys.len(), "key")
        ));
        let fine = "no shared change was acknowledged by it".to_owned();
        self.findings.checks.none(
            "the old primary changes nothing shared",
            &seen.acknowledged,
            fine,
        );
        let all = keys.iter().all(|key| seen.stepped_down.contains(&key.id));
        let check = Check::new(
            "the old primary shows itself as a replica and refuses",
            all,
            match (all, seen.last_words.first()) {
                (true, Some(words)) => {
                    format!("{}, the first with {words}", counted(keys.len(), "key"))
                }
                _ => seen.last_words.join("; "),
            },
        );
        let overrun = self.observer.overrun_since(from_ms);
        self.findings
            .checks
            .extend([check.unless_stalled(Some(overrun), &self.observer.stalls())]);
        if !all {
            let region = region.clone();
            return Err(StepError::NotSteppedDown { region, within }.into());
        }
        Ok(())
    }

    pub(super) async fn rotations_complete(&mut self, within: Time) -> Result<(), Error> {
        let until = Instant::now() + within.duration();
        loop {
            let mut pending = Vec::new();
            for key in self.keys.all().iter().filter(|key| key.multi_region) {
                if !self.changes.rotation_done(&key.primary, &key.id).await {
                    pending.push(format!("`{}`", key.id));
                }
            }
            if pending.is_empty() {
                self.observer
                    .event("every acknowledged rotation is complete");
                return Ok(());
            }
            if Instant::now() > until {
                let keys = pending.join(", ");
                return Err(StepError::RotationsPending { within, keys }.into());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn agreement(&mut self, within: Time) -> Result<(), Error> {
        let until = Instant::now() + within.duration();
        let differences = loop {
            // UpdatePrimaryRegion takes effect after the command that has called it.
            self.follow_primaries(within.duration()).await?;
            let found =
                catch_up::differences(&self.callers, &self.remaining(), &self.keys.all()).await;
            if found.is_empty() || Instant::now() > until {
                break found;
            }
            tokio::time::sleep(POLL * 2).await;
        };
        if !differences.is_empty() {
            let differences = differences.join("; ");
            return Err(StepError::Disagreement {
                within,
                differences,
            }
            .into());
        }
        self.watch_catching_up();
        let caught_up = self.catching_up.agreed().await;
        self.caught_up(caught_up);
        self.observer
            .event("all Regions agree on state, material and primary of every key");
        self.update_changes();
        Ok(())
    }

    /// After every step: a fault may have ended with it.
    pub fn watch_catching_up(&mut self) {
        let caught_up = self.catching_up.agreed_by_now();
        self.caught_up(caught_up);
        let regions = self.remaining();
        let mended_ms = self.faults.mended_ms();
        self.catching_up
            .watch(mended_ms, &self.callers, regions, &self.keys);
    }

    fn caught_up(&mut self, seen: Option<(u64, Instant)>) {
        if let Some((from_ms, since)) = seen {
            let stretch = Stretch {
                from: "the last fault is healed".to_owned(),
                from_ms,
                to_ms: self.observer.at_ms(since),
            };
            keep_longest(&mut self.findings.stretches.catch_up, stretch);
        }
    }
}
