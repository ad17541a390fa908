//! Gives the keys of a lost Region, or one key, another primary (rules 7, 9 and 19).

mod goal;
mod iam_changes;
mod report;
mod stale_primary;

use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{
        self as messages, RegisterView, cost_request::Command, region_promote_request::What,
    },
    confirm::ConfirmArgs,
    deployment::DeploymentView,
    operator::PromotedKey,
};
use kms_types::{KeyId, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use self::goal::HomeStep;
pub use self::report::PromotionReport;
use crate::{
    ProcedureError, Remainder,
    home_secrets::{HomeSecrets, await_home},
    pins::parse_region,
    registers, serving,
};

/// Set for the commands of a drill under AWS's rules. It names the file that reports an attempt.
pub const NO_PROMOTION_VARIABLE: &str = "MERIDIAN_DRILL_NO_PROMOTION";

/// A Region that has sent no message for so long is silent.
pub(crate) const HEARD_MS: u64 = 3_000;
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(200);

/// The keys that a promotion moves.
#[derive(Debug, Clone)]
pub enum PromotionScope {
    /// Every key whose primary is this Region.
    Lost(Region),
    /// One key.
    Key(KeyId),
}

/// What the operator asks for.
pub struct Promotion<'a> {
    /// The deployment.
    pub access: &'a Access,
    /// The keys.
    pub scope: PromotionScope,
    /// The new primary; by default the first data Region that is not lost.
    pub candidate: Option<Region>,
    /// Proceeds without a majority of Regions.
    pub is_unsafe: bool,
    /// Moves the identity home although that undoes IAM changes.
    pub accepts_iam_loss: bool,
    /// Confirms an unsafe promotion.
    pub confirm: &'a ConfirmArgs,
    /// For a new identity home.
    pub secrets: &'a HomeSecrets,
}

/// A promotion that is checked and confirmed.
pub struct PreparedPromotion {
    request: messages::RegionPromoteRequest,
    report: PromotionReport,
}

/// Fails in a command of a drill with AWS's rules, and tells that drill of the attempt.
pub fn check_allowed() -> Result<(), ProcedureError> {
    // The refusal stands even if the drill cannot be told.
    match std::env::var_os(NO_PROMOTION_VARIABLE).map(std::fs::File::create_new) {
        Some(_) => Err(ProcedureError::PromotionUnderAwsRules),
        None => Ok(()),
    }
}

impl PromotionScope {
    /// Returns the Region that the operator has declared lost.
    pub fn lost(&self) -> Option<&Region> {
        match self {
            Self::Lost(region) => Some(region),
            Self::Key(_) => None,
        }
    }
}

impl Promotion<'_> {
    /// Connects to the leader of the candidate.
    pub async fn connect(&self) -> Result<AdminClient, ProcedureError> {
        let mut others = self.access.data_regions();
        match (
            &self.candidate,
            others.find(|it| Some(*it) != self.scope.lost()),
        ) {
            (None, Some(region)) => self.access.leader(Some(region)).await.map_err(|source| {
                let region = region.clone();
                ProcedureError::DefaultCandidate { region, source }
            }),
            (named, _) => Ok(self.access.leader(named.as_ref()).await?),
        }
    }

    /// Runs all steps.
    pub async fn run(&self) -> Result<PromotionReport, ProcedureError> {
        let candidate = self.connect().await?;
        let plan = self.prepare(candidate.clone()).await?;
        self.execute(candidate, plan).await
    }

    /// Checks the request, and has it confirmed if it is unsafe. Changes nothing.
    pub async fn prepare(
        &self,
        mut candidate: AdminClient,
    ) -> Result<PreparedPromotion, ProcedureError> {
        let status = candidate.status(Default::default()).await?;
        let mut report = PromotionReport {
            identity_key: registers::identity_key(&status),
            ..PromotionReport::default()
        };
        let what = match &self.scope {
            PromotionScope::Lost(lost) => {
                registers::check_is_known(&DeploymentView::of(&mut candidate).await?, lost)?;
                What::LostRegion(lost.to_string())
            }
            PromotionScope::Key(key) => {
                // An unsafe promotion is for when the other Regions cannot be reached.
                if !self.is_unsafe {
                    let known = stale_primary::await_newest(self.access, &candidate, &status, *key);
                    report.remainders.extend(known.await?);
                }
                What::Key(key.to_string())
            }
        };
        let mut request = messages::RegionPromoteRequest {
            what: Some(what),
            unsafe_without_majority: self.is_unsafe,
            accept_iam_loss: self.accepts_iam_loss,
            ..Default::default()
        };
        let command = Command::RegionPromote(request.clone());
        request.confirmation = self.confirm.of_command(&mut candidate, command).await?;
        Ok(PreparedPromotion { request, report })
    }

    /// Promotes the Region that `candidate` leads.
    pub async fn execute(
        &self,
        mut candidate: AdminClient,
        prepared: PreparedPromotion,
    ) -> Result<PromotionReport, ProcedureError> {
        let PreparedPromotion {
            request,
            mut report,
        } = prepared;
        let began = Instant::now();
        report.keys = self.send(&mut candidate, &request, &mut report).await?;

        // Keys have moved, so from here on a failure belongs in the report.
        let mut home = candidate.clone();
        if let Some(lost) = self.scope.lost().filter(|_| !self.is_unsafe) {
            let rest = async {
                self.promote_missed(&mut candidate, lost, &request, &mut report)
                    .await?;
                self.promote_elsewhere(lost, &request, &mut home, &mut report)
                    .await
            };
            let failure = rest.await.err();
            report
                .remainders
                .extend(failure.map(|error| Remainder::step_failed(&error)));
        }
        report.remainders.extend(report.keys_left());
        let failure = self.verify(home, began, &mut report).await.err();
        report
            .remainders
            .extend(failure.map(|error| Remainder::step_failed(&error)));
        Ok(report)
    }

    /// Returns the result for each key, and notes the rest of the response in `report`.
    async fn send(
        &self,
        leader: &mut AdminClient,
        request: &messages::RegionPromoteRequest,
        report: &mut PromotionReport,
    ) -> Result<Vec<PromotedKey>, ProcedureError> {
        let mut request = request.clone();
        if !self.accepts_iam_loss && !self.is_unsafe {
            request.identities_ahead = iam_changes::find(self.access, leader, &self.scope).await?;
        }
        let reply = leader.region_promote(request).await?;
        report.keys_elsewhere = reply
            .keys_elsewhere
            .into_iter()
            .flat_map(|it| it.counts)
            .collect();
        if !reply.access_keys.is_empty() {
            report.access_keys = reply.access_keys;
        }
        Ok(reply.keys.into_iter().map(PromotedKey::from).collect())
    }

    /// The candidate may not have heard yet of new keys, or of keys that have moved to the lost
    /// Region. This follows the first request, so that it does not delay a failover.
    async fn promote_missed(
        &self,
        candidate: &mut AdminClient,
        lost: &Region,
        request: &messages::RegionPromoteRequest,
        report: &mut PromotionReport,
    ) -> Result<(), ProcedureError> {
        let status = candidate.status(Default::default()).await?;
        let survivors = self.access.clone().without(lost);
        if let Some(key) = report
            .identity_key
            .filter(|_| report.home_result().is_none())
        {
            let known = stale_primary::await_newest(&survivors, candidate, &status, key).await?;
            report.remainders.extend(known);
        }
        let sent = BTreeSet::from_iter(report.results().map(|it| it.key.clone()));
        let missed = stale_primary::await_keys_of(&survivors, candidate, lost, &sent).await?;
        if missed.unknown > 0 {
            let count = missed.unknown;
            report.remainders.push(Remainder::KeysUnknown {
                region: status.region,
                count,
            });
        }
        if missed.known > 0 {
            let second = self.send(candidate, request, report).await?;
            report.keys.retain(|key| key.promoted);
            report.keys.extend(second);
        }
        Ok(())
    }

    /// Promotes the Regions that have the other keys. Sets `home` if one takes the identity key.
    async fn promote_elsewhere(
        &self,
        lost: &Region,
        request: &messages::RegionPromoteRequest,
        home: &mut AdminClient,
        report: &mut PromotionReport,
    ) -> Result<(), ProcedureError> {
        if report.keys_elsewhere.is_empty() {
            return Ok(());
        }
        let regions = serving::regions(&self.access.clone().without(lost)).await?;
        for (region, serving) in regions {
            // It would also take a key that was refused, which the operator has meant for another.
            let is_next = report.results().all(|it| it.promoted)
                && report.keys_elsewhere.contains_key(region.as_str());
            let Some(mut leader) = serving.nodes.into_iter().next().filter(|_| is_next) else {
                continue;
            };
            if !has_learned(&leader, lost, report).await? {
                continue;
            }
            let had_home = report.home_result().is_some();
            let keys = self.send(&mut leader, request, report).await?;
            report.promoted_elsewhere.insert(region, keys);
            if !had_home && report.home_result().is_some() {
                *home = leader;
            }
        }
        Ok(())
    }

    /// Checks that every key has a live primary, and that IAM can change. `leader` has taken the
    /// identity key, if any Region has.
    async fn verify(
        &self,
        mut leader: AdminClient,
        began: Instant,
        report: &mut PromotionReport,
    ) -> Result<(), ProcedureError> {
        let lost = self.scope.lost();
        let moved = report.home_result().map(|it| it.promoted);
        if lost.is_none() && moved != Some(true) {
            return Ok(());
        }
        let status = leader.status(Default::default()).await?;
        let register = match report.identity_key {
            Some(key) => registers::get(&leader, key).await?,
            None => None,
        };
        let step = HomeStep::new(&status, lost, moved, register.as_ref());
        let mut silent = goal::unheard_regions(&status, lost, began.elapsed());
        let mut reached = BTreeMap::new();
        if !silent.is_empty() || matches!(step, HomeStep::HandOverIn(_)) {
            reached = self.reachable_leaders().await?;
            silent.retain(|region| !reached.contains_key(region));
        }
        drop_heard(&mut leader, &mut silent, began).await?;
        let led = match lost.is_some() && !silent.is_empty() {
            true => registers::filter(&leader, |it| silent.contains(&it.primary)).await?,
            false => Vec::new(),
        };
        let is_home_checked = self.accepts_iam_loss || self.is_unsafe || moved != Some(true);
        let remainders = goal::judge_silence(&silent, &led, is_home_checked);
        report.remainders.extend(remainders);
        let elsewhere = match &step {
            HomeStep::HandOverIn(region) => Some(region.escape_debug().to_string()),
            _ => None,
        };
        let home_name = match &step {
            HomeStep::HandOverIn(region) => region.clone(),
            _ => status.region.clone(),
        };
        let home = match step {
            HomeStep::HandOverHere => Some(leader),
            HomeStep::HandOverIn(region) if silent.contains(&region) => None,
            // With --admin, the command reaches no other Region.
            HomeStep::HandOverIn(region) => reached.remove(&region).or_else(|| {
                let is_given = !matches!(self.secrets, HomeSecrets::None);
                report
                    .remainders
                    .extend(is_given.then(|| Remainder::Unchecked {
                        what: format!("the identity home, {region}, takes IAM changes"),
                        why: "it does not respond to this command".into(),
                    }));
                None
            }),
            HomeStep::Stranded(_) if !report.keys_elsewhere.is_empty() => None,
            HomeStep::Stranded(region) => {
                report.remainders.push(Remainder::HomeStranded(region));
                None
            }
            HomeStep::Unknown => {
                report.remainders.push(Remainder::Unchecked {
                    what: "IAM can change".into(),
                    why: format!("{} knows no identity home yet", status.region),
                });
                None
            }
            HomeStep::Refused => None,
        };
        // Last, because a promotion must not wait for the right kit to be found.
        if let Some(mut home) = home {
            report.remainders.extend(await_home(&mut home).await?);
            let summary = &mut report.access_keys;
            let lacking = self
                .secrets
                .hand_over(self.access, &parse_region(&home_name)?, &mut home, summary)
                .await?;
            report.remainders.extend(lacking);
        }
        if let Some(home) = elsewhere {
            report.access_keys = format!("The identity home is {home}: send IAM changes there.");
        }
        Ok(())
    }

    async fn reachable_leaders(&self) -> Result<BTreeMap<String, AdminClient>, ProcedureError> {
        let lost = self.scope.lost().into_iter();
        let regions = serving::regions(&lost.fold(self.access.clone(), Access::without)).await?;
        let leaders = regions.into_iter().filter_map(|(region, serving)| {
            Some((region.to_string(), serving.nodes.into_iter().next()?))
        });
        Ok(leaders.collect())
    }
}

/// A Region that only its peers reach shows within [`HEARD_MS`] that it runs.
async fn drop_heard(
    leader: &mut AdminClient,
    silent: &mut Vec<String>,
    began: Instant,
) -> Result<(), ProcedureError> {
    while !silent.is_empty() && began.elapsed() < Duration::from_millis(HEARD_MS) {
        sleep(CATCH_UP_PAUSE).await;
        let status = leader.status(Default::default()).await?;
        let unheard = goal::unheard_regions(&status, None, began.elapsed());
        silent.retain(|region| unheard.contains(region));
    }
    Ok(())
}

/// Waits until a Region knows the promotions so far. It would otherwise take those keys as well.
async fn has_learned(
    leader: &AdminClient,
    lost: &Region,
    report: &PromotionReport,
) -> Result<bool, ProcedureError> {
    let moved = BTreeSet::from_iter(report.results().map(|it| it.key.clone()));
    let is_stale = |it: &RegisterView| it.primary == lost.as_str() && moved.contains(&it.key);
    let deadline = Instant::now() + CATCH_UP_WAIT;
    while !registers::filter(leader, is_stale).await?.is_empty() {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    Ok(true)
}
