//! Decides each claim. One without an objection is still shown only by what the application itself
//! did in each kind of steady fault.

use clap::ValueEnum;
use kms_failover::outage::{
    CacheState, FailureCause, RegionLoss, RequestSource, UserRequest, is_essential, loss_at,
    returns_data,
};
use kms_types::KeyId;
use meridian_local::{ADMINISTRATOR, key_use::uses_key};
use meridian_report::Verdict::{Failed, Inconclusive, Passed};
use std::collections::BTreeSet;

use super::{
    ClaimState, JudgedClaim, Judgement, RecordedRun,
    statement::{
        CheckKind, MissingRead,
        Statement::{self, *},
    },
};
use crate::{
    application::{
        earlier::Read, evidence::GatewayEvidence, hold::Renewal, log::ApplicationLog,
        recovery::FaultRecovery, unmet::claim_of,
    },
    definition::Claim,
};

/// A longer time between two probes has a restart in it.
const MAX_PAUSE_MS: u64 = 300;
/// With fewer, chance may leave the pauses free.
const MIN_TELLING_WRITES: u64 = 6;

/// The emulated services that keep data for later, and those of them that hold settings.
const STORES: [&str; 4] = ["dynamodb", "s3", "secretsmanager", "ssm"];
const SETTINGS: [&str; 2] = ["secretsmanager", "ssm"];

/// A claim's state with its evidence, or else why it is not checked.
type Support = Result<(ClaimState, Statement), Statement>;

fn shown(how: Statement) -> Support {
    Ok((ClaimState::Shown, how))
}

fn not_applicable(why: Statement) -> Support {
    Ok((ClaimState::NotApplicable, why))
}

/// One steady fault.
struct Period {
    recovery: FaultRecovery,
    /// It has the times of the fault, and may have no lost Region.
    loss: RegionLoss,
}

struct Proof<'a> {
    run: &'a RecordedRun<'a>,
    application: &'a ApplicationLog,
    periods: Vec<Period>,
}

impl Judgement {
    pub(super) fn judge_claims(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        if let Ok(evidence) = run.evidence {
            self.identities = Vec::from_iter(evidence.identities.arns.iter().cloned());
            self.requests = evidence.requests.buckets(run.end_ms);
        }
        // These causes of another claim's failure refute a claim of their own.
        if self
            .objections
            .iter()
            .any(|(_, verdict, _)| *verdict == Failed)
        {
            for finding in &self.findings {
                let claim = match finding.cause {
                    FailureCause::Key(kind, _) if kind.is_denial() => Some(Claim::Permissions),
                    FailureCause::WritesNeedBoth { .. } => Some(Claim::Writes),
                    _ => None,
                };
                self.objections
                    .extend(claim.map(|it| (it, Failed, finding.seen.clone())));
            }
        }
        let proof = Proof::new(run, application, &self.recovery);
        for &claim in Claim::value_variants() {
            let objection = |verdict| {
                let mut all = self.objections.iter();
                all.find(|it| (it.0, it.1) == (claim, verdict))
                    .map(|it| it.2.clone())
            };
            let (state, evidence) = match (
                objection(Failed),
                objection(Inconclusive),
                proof.show(claim),
            ) {
                (Some(why), ..) => (ClaimState::Refuted, why),
                (None, Some(why), _) => (ClaimState::NotChecked, why),
                (None, None, Err(why)) => (ClaimState::NotChecked, why),
                (None, None, Ok((state, how))) => (state, how),
            };
            let is_waived = state == ClaimState::NotChecked && run.plan.waive.contains(&claim);
            if state == ClaimState::Refuted || run.needs_proof() && !is_waived {
                self.checks
                    .push((CheckKind::Claim(claim), state.verdict(), evidence.clone()));
            }
            self.claims.push(JudgedClaim {
                claim,
                state,
                is_waived,
                evidence,
            });
        }
    }
}

impl<'a> Proof<'a> {
    fn new(
        run: &'a RecordedRun<'a>,
        application: &'a ApplicationLog,
        recovery: &[FaultRecovery],
    ) -> Self {
        let losses = run.evidence.map_or(&[][..], |it| &it.losses);
        let periods = recovery.iter().filter(|it| it.is_steady).filter_map(|it| {
            // If a drill loses a Region, its lesser faults show nothing.
            let loss = loss_at(losses, it.from_ms.midpoint(it.to_ms)).cloned();
            let loss = loss.or(losses.is_empty().then(RegionLoss::default))?;
            Some(Period {
                recovery: it.clone(),
                loss: RegionLoss {
                    from_ms: it.from_ms,
                    to_ms: it.to_ms,
                    ..loss
                },
            })
        });
        Self {
            run,
            application,
            periods: periods.collect(),
        }
    }

    fn show(&self, claim: Claim) -> Support {
        match claim {
            Claim::Serving => self.serving(),
            Claim::Writes => self.writes(self.evidence()?),
            Claim::EarlierData => self.earlier_data(self.evidence()?),
            Claim::Starts => self.starts(),
            Claim::Permissions => self.permissions(self.evidence()?),
            Claim::Return => self.comeback(self.evidence()?),
        }
    }

    fn evidence(&self) -> Result<&GatewayEvidence, Statement> {
        match self.run.evidence.map(|it| (it, &it.gap)) {
            Ok((evidence, None)) => Ok(evidence),
            Ok((_, Some(why))) => Err(RequestsMissed(why.clone())),
            Err(why) => Err(RequestsUnseen(why.to_owned())),
        }
    }

    /// Returns what `test` found, if it holds for at least one fault of each kind.
    fn in_each_kind<T>(
        &self,
        test: impl Fn(&Period) -> Result<T, Statement>,
    ) -> Result<Vec<T>, Statement> {
        let results = Vec::from_iter(self.periods.iter().map(|it| (&it.recovery.fault, test(it))));
        let shown = BTreeSet::from_iter(results.iter().filter(|it| it.1.is_ok()).map(|it| it.0));
        match results.iter().rfind(|it| !shown.contains(it.0)) {
            Some((_, Err(why))) if shown.is_empty() => Err(why.clone()),
            Some((fault, Err(why))) => Err(InFault(why.clone().into(), (*fault).clone())),
            _ if shown.is_empty() => Err(NoSteadyFault),
            _ => Ok(results.into_iter().flat_map(|it| it.1).collect()),
        }
    }

    fn serving(&self) -> Support {
        let has_probe = self.run.plan.has_probe();
        let rto_ms = self.run.rto_ms();
        let times = self.in_each_kind(|period| {
            if period.recovery.verdict(rto_ms) != Passed {
                return Err(NotRecovered(period.recovery.clone()));
            }
            if !has_probe {
                let waits = self
                    .evidence()?
                    .waits(&period.loss, rto_ms, self.run.stalls);
                if waits.iter().any(|it| it.is_open || it.is_overdue)
                    || self.has_unseen_writes(self.evidence()?, period)
                {
                    return Err(NeedsProbe);
                }
            }
            Ok(period.recovery.took_ms)
        })?;
        if let Some(held) = self.run.held_outage() {
            let held_ms = held.longest_ms();
            let cached = |unrepeated| {
                Err(ServedFromCache {
                    held_ms,
                    unrepeated,
                })
            };
            match held.caches() {
                CacheState::Unreached => return cached(None),
                CacheState::Unrepeated(job) => return cached(Some(job)),
                CacheState::ReadOnce(jobs) => return Err(MayRefreshLater { held_ms, jobs }),
                CacheState::ExtraRequest(jobs) => return Err(MayHaveFilledCache { held_ms, jobs }),
                CacheState::Unprobed => return Err(MayBeHealthCheck { held_ms }),
                CacheState::Outlasted => {}
            }
        }
        shown(Served {
            has_probe,
            is_read_once: self
                .run
                .held_outage()
                .is_some_and(|it| it.needs_read_once()),
            faults: times.len(),
            took_ms: times.into_iter().max().unwrap_or(0),
        })
    }

    fn writes(&self, evidence: &GatewayEvidence) -> Support {
        let keeps_key = keeps_unwrapped_key(self.run, self.application, evidence);
        if !keeps_key
            && evidence
                .requests
                .count(RequestSource::Application, is_write)
                == 0
        {
            return not_applicable(NeverWrote);
        }
        let keeps_key = keeps_key && !writes_with_kms(evidence);
        let counts = self.in_each_kind(|period| {
            // A write may need more than the request that succeeded.
            if period.recovery.verdict(self.run.rto_ms()) != Passed {
                return Err(NotRecovered(period.recovery.clone()));
            }
            if self.has_unseen_writes(evidence, period) {
                return Err(WritesInTwoRegions);
            }
            match writes_in(evidence, period)
                .iter()
                .map(|it| it.count)
                .sum::<u64>()
            {
                0 if keeps_key && self.probes_after_unwrap(evidence, period) => Ok(0),
                0 => Err(NoWriteInSurvivor),
                count => Ok(count),
            }
        })?;
        shown(match counts.contains(&0) {
            true => UnwrappedKey,
            false => WritesServed(counts.into_iter().sum()),
        })
    }

    fn probes_after_unwrap(&self, evidence: &GatewayEvidence, period: &Period) -> bool {
        let served = evidence
            .outages()
            .served_in(RequestSource::Application, &period.loss);
        let unwraps = served.iter().filter(|it| it.purpose() == "Decrypt");
        unwraps.map(|it| it.at_ms).min().is_some_and(|at_ms| {
            let mut good = self
                .application
                .samples
                .iter()
                .filter(|it| it.error.is_none());
            good.any(|it| (at_ms..period.loss.to_ms).contains(&it.to_ms))
        })
    }

    /// Whether a write may have needed a failed half, with no probe to tell. A failed request and a
    /// successful one look the same whether the program failed over or needed both.
    fn has_unseen_writes(&self, evidence: &GatewayEvidence, period: &Period) -> bool {
        let mut own = evidence.requests.of(RequestSource::Application);
        let has_failed = own.any(|it| {
            it.has_failed() && it.purpose() == "Encrypt" && period.loss.contains(it.at_ms)
        });
        has_failed
            && evidence.outages().writes_in_both(&period.loss)
            && !self.writes_only_for_probes(evidence)
    }

    /// Whether it leaves the pauses between probes free of writes, unlike a background job.
    fn writes_only_for_probes(&self, evidence: &GatewayEvidence) -> bool {
        let samples = &self.application.samples;
        let pauses = samples.iter().zip(samples.iter().skip(1));
        let pauses = pauses
            .map(|(last, next)| last.to_ms + evidence.max_delay_ms..next.from_ms.saturating_sub(1));
        let pauses =
            Vec::from_iter(pauses.filter(|it| !it.is_empty() && it.end - it.start < MAX_PAUSE_MS));
        let (Some(first), Some(last)) = (pauses.first(), pauses.last()) else {
            return false;
        };
        let count = |is_wanted: &dyn Fn(u64) -> bool| {
            let all = evidence.requests.of(RequestSource::Application);
            all.filter(|it| it.purpose() == "Encrypt" && is_wanted(it.at_ms))
                .count() as u64
        };
        let paused_ms: u64 = pauses.iter().map(|it| it.end - it.start).sum();
        let by_chance = count(&|ms| (first.start..last.end).contains(&ms)) * paused_ms
            / (last.end - first.start);
        let in_pauses = count(&|ms| {
            pauses
                .get(pauses.partition_point(|it| it.end <= ms))
                .is_some_and(|it| it.contains(&ms))
        });
        self.run.plan.has_probe() && by_chance >= MIN_TELLING_WRITES && in_pauses * 4 <= by_chance
    }

    fn earlier_data(&self, evidence: &GatewayEvidence) -> Support {
        let stores = STORES
            .iter()
            .filter(|it| evidence.data.services.contains(**it));
        let stores = Vec::from_iter(stores.copied());
        for store in &stores {
            self.in_each_kind(|period| self.service_data(evidence, &period.loss, store))?;
        }
        let mut keys = evidence.data.keys().into_iter();
        if !evidence.data.has_data()
            || keys.all(|it| self.run.accepts(&evidence.data.names_of(it.key)))
        {
            return match stores.is_empty() {
                true => not_applicable(NoData),
                false => shown(ReadFromServices(stores)),
            };
        }
        let keys = self.in_each_kind(|Period { loss, .. }| {
            let mut needed = evidence.history.keys_at_risk(loss);
            needed.retain(|key| !self.run.accepts(&evidence.data.names_of(*key)));
            let reads = self.observed_reads(evidence, loss);
            let mut read = evidence.keys_of(&reads, loss);
            let needs_start = !needed.is_subset(&read);
            read.extend(self.keys_read_at_start(evidence, loss));
            let missing = match needed.difference(&read).next() {
                None if needs_start && let Some(doubt) = &evidence.check_doubt => {
                    MissingRead::AfterStart(doubt.clone())
                }
                None if !needed.is_empty() => return Ok((needed.len(), needs_start)),
                None => MissingRead::NoDataUsed,
                Some(_) if read.is_empty() => MissingRead::Any,
                Some(key) => MissingRead::OfKey(*key),
            };
            let has_check = self.run.plan.check.is_some();
            Err(EarlierDataUnread { missing, has_check })
        })?;
        shown(ReadEarlierData {
            is_at_start: keys.iter().any(|(_, needs_start)| *needs_start),
            keys: keys.iter().map(|(count, _)| *count).max().unwrap_or(0),
        })
    }

    /// The drill cannot read what a service has encrypted, so only a check or a start shows that.
    fn service_data(
        &self,
        evidence: &GatewayEvidence,
        loss: &RegionLoss,
        store: &'static str,
    ) -> Result<(), Statement> {
        let checks = self.run.checks().filter(|it| it.error.is_none());
        let starts = self
            .application
            .restarts
            .iter()
            .filter(|it| it.error.is_none());
        // A start ends with a probe, which may read its own write to a bucket or a table.
        let starts = starts.filter(|_| SETTINGS.contains(&store));
        let periods = checks.map(|it| (it.from_ms, it.to_ms));
        let periods = Vec::from_iter(periods.chain(starts.map(|it| (it.from_ms, it.to_ms))));
        let sources = [RequestSource::Check, RequestSource::Application];
        let mut served = sources
            .into_iter()
            .flat_map(|it| evidence.outages().served_in(it, loss));
        let has_read = served.any(|read| {
            let mut periods = periods.iter();
            read.target.service == store
                && returns_data(&read.target)
                && periods.any(|(from_ms, to_ms)| {
                    (*from_ms..=to_ms + evidence.max_delay_ms).contains(&read.at_ms)
                })
        });
        has_read.then_some(()).ok_or(ServiceNotRead(store))
    }

    /// Returns the reads for a successful check or probe.
    fn observed_reads<'e>(
        &self,
        evidence: &'e GatewayEvidence,
        loss: &'e RegionLoss,
    ) -> Vec<&'e Read> {
        let samples = &self.application.samples;
        let is_for_probe = |read: &Read| {
            let next = samples.partition_point(|it| it.to_ms + evidence.max_delay_ms < read.at_ms);
            let probe = samples
                .get(next)
                .filter(|it| it.error.is_none() && self.run.plan.has_probe());
            probe.is_some_and(|it| is_between(evidence, read, it.from_ms, it.to_ms))
        };
        let is_in_check = |read: &Read| {
            let mut checks = self.run.checks().filter(|it| it.error.is_none());
            checks.any(|it| is_between(evidence, read, it.from_ms, it.to_ms))
        };
        // Probes and jobs go on during a check, and what they make again and again is not its data.
        let routine = evidence
            .history
            .reads_in(loss)
            .filter(|it| it.may_be_new() && !is_in_check(it));
        let routine = BTreeSet::from_iter(routine.filter_map(|it| it.fingerprint));
        let is_routine = |read: &Read| {
            read.may_be_new() && read.fingerprint.is_some_and(|it| routine.contains(&it))
        };
        let reads = evidence.history.reads_in(loss);
        reads
            .filter(|it| is_in_check(it) && !is_routine(it) || is_for_probe(it) && !it.may_be_new())
            .collect()
    }

    /// A program such as Vault reads its key only when it starts. That counts if a check follows.
    fn keys_read_at_start(&self, evidence: &GatewayEvidence, loss: &RegionLoss) -> BTreeSet<KeyId> {
        let reads = evidence.history.reads_in(loss).filter(|read| {
            let mut starts = self.application.restarts.iter();
            let mut checks = self.run.checks();
            self.run.plan.has_probe()
                && !read.may_be_new()
                && starts.any(|it| {
                    it.error.is_none() && is_between(evidence, read, it.from_ms, it.to_ms)
                })
                && checks.any(|it| it.from_ms >= read.at_ms && loss.contains(it.from_ms))
        });
        let reads = Vec::from_iter(reads);
        // It may wrap its key anew once it has read it in another Region, and from then on start
        // with that copy.
        let moved = evidence
            .history
            .reads_elsewhere(loss)
            .filter(|it| it.at_ms < loss.from_ms && it.is_of_lost_data(loss));
        let moved = BTreeSet::from_iter(moved.map(|it| it.key.key));
        let copied = reads
            .iter()
            .map(|it| it.key.key)
            .filter(|it| moved.contains(it));
        copied.chain(evidence.keys_of(&reads, loss)).collect()
    }

    fn starts(&self) -> Support {
        let plan = self.run.plan;
        // No server that the drill has not started can know the drill's own cluster.
        if [&plan.command, &plan.restart, &plan.failover]
            .iter()
            .all(|it| it.is_none())
            && plan.probe_command.is_some()
            && self.run.evidence.is_ok_and(|it| !it.is_shared)
        {
            self.serving()?;
            self.check_sts()?;
            return shown(EachProbeStarts);
        }
        let times = self.in_each_kind(|Period { loss, .. }| {
            let mut restarts = self.application.restarts.iter();
            let during = restarts.find(|it| {
                it.error.is_none() && loss.contains(it.from_ms) && it.to_ms <= loss.to_ms
            });
            let needs_command =
                plan.restart.is_none() && (plan.command.is_none() || plan.failover.is_some());
            let took_ms = during.map(|it| it.to_ms - it.from_ms);
            took_ms.ok_or(NotRestarted { needs_command })
        })?;
        if self.application.outlives_command && plan.restart.is_none() {
            return Err(OutlivesCommand);
        }
        self.check_sts()?;
        shown(Started {
            ms: times.into_iter().max().unwrap_or(0),
            is_by_user: plan.restart.is_some(),
        })
    }

    fn permissions(&self, evidence: &GatewayEvidence) -> Support {
        let arns = &evidence.identities.arns;
        let administrator = format!(":user/{ADMINISTRATOR}");
        let is_ours = |arn: &&String| arn.ends_with(":root") || arn.ends_with(&administrator);
        if let Some(root) = arns.iter().find(is_ours) {
            return Err(RanAsAdministrator {
                arn: root.clone(),
                role_problem: self.application.role_problem.clone(),
            });
        }
        if !evidence.identities.is_complete() || arns.is_empty() {
            return Err(UnnamedCallers);
        }
        self.check_sts()?;
        self.in_each_kind(|period| {
            let served = evidence
                .outages()
                .served_in(RequestSource::Application, &period.loss);
            let uses_key = served
                .iter()
                .any(|it| it.target.service == "kms" && is_essential(&it.target));
            uses_key.then_some(()).ok_or(NoKeyInSurvivor)
        })?;
        let held = self.run.held_outage();
        let renewal = held
            .as_ref()
            .map(|it| (it.renewal(self.run.rto_ms()), it.longest_ms()));
        let has_session = arns.iter().any(|it| it.contains(":assumed-role/"));
        let is_older = evidence.is_shared && self.run.plan.command.is_none();
        let mut requests = evidence.requests.of(RequestSource::Application);
        let is_renewed = match renewal {
            Some((Renewal::Open | Renewal::Failed(_), held_ms)) => {
                return Err(SessionNotRenewed { held_ms });
            }
            Some((Renewal::Renewed, _)) => Some(true),
            Some(_)
                if has_session && is_older && !requests.any(|it| it.target.begins_session()) =>
            {
                return Err(SessionFromElsewhere);
            }
            _ => has_session.then_some(false),
        };
        let arns = arns.iter().cloned().collect();
        shown(UsedKeysAs { arns, is_renewed })
    }

    fn comeback(&self, evidence: &GatewayEvidence) -> Support {
        if evidence.losses.is_empty() {
            return not_applicable(NoLoss);
        }
        let Some(back) = &self.application.returned else {
            return Err(NoReturn);
        };
        let writes = evidence.data.outage_writes(&evidence.losses);
        let readable = writes
            .values()
            .filter(|it| it.obstacle.is_none() && !it.has_unchecked);
        let read = evidence.history.items_read_since(back.from_ms);
        shown(ServedAfterReturn {
            was_restarted: back.restart.as_ref().is_some_and(|it| it.error.is_none()),
            was_checked: back.check.is_some(),
            has_read: writes.values().any(|it| !it.items.is_disjoint(&read)),
            readable: readable.map(|it| it.items.len()).sum(),
        })
    }

    fn check_sts(&self) -> Result<(), Statement> {
        let Ok(evidence) = self.run.evidence else {
            return Ok(());
        };
        let mut requests = evidence.requests.of(RequestSource::Application);
        if evidence.has_global_sts
            && requests.any(|it| it.target.service == "sts" && is_essential(&it.target))
        {
            return Err(GlobalSts);
        }
        match evidence.has_unplaced_sts {
            true => Err(WebIdentity),
            false => Ok(()),
        }
    }
}

/// A reader decrypts for each probe, and a program that keeps an unwrapped key does not.
pub(super) fn keeps_unwrapped_key(
    run: &RecordedRun<'_>,
    application: &ApplicationLog,
    evidence: &GatewayEvidence,
) -> bool {
    let is_unwrap = |it: &UserRequest| it.has_succeeded() && it.purpose() == "Decrypt";
    let unwraps = evidence
        .requests
        .count(RequestSource::Application, is_unwrap);
    run.plan.has_probe() && unwraps > 0 && unwraps * 2 < application.probes - application.errors
}

/// A program may create its key at first. If it needs KMS to write later too, however seldom, an
/// unwrapped key shows nothing about those writes.
pub(super) fn writes_with_kms(evidence: &GatewayEvidence) -> bool {
    let mut own = evidence.requests.of(RequestSource::Application);
    let serves_ms = evidence.first_probe.as_ref().map_or(u64::MAX, |it| it.end);
    own.any(|it| is_write(it) && it.at_ms > serves_ms)
}

fn writes_in<'a>(evidence: &'a GatewayEvidence, period: &Period) -> Vec<&'a UserRequest> {
    let mut served = evidence
        .outages()
        .served_in(RequestSource::Application, &period.loss);
    served.retain(|it| is_write(it));
    served
}

fn is_write(request: &UserRequest) -> bool {
    uses_key(&request.target.operation) && claim_of(&request.target) == Claim::Writes
}

fn is_between(evidence: &GatewayEvidence, read: &Read, from_ms: u64, to_ms: u64) -> bool {
    (from_ms.saturating_sub(1)..=to_ms + evidence.max_delay_ms).contains(&read.at_ms)
}
