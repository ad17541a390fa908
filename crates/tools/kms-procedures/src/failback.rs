//! Returns the keys that promotions took from a Region (rule 21).

mod plan;

use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{self as messages, region_promote_request::What},
    pins::PinnedClient,
};
use kms_state::Level;
use kms_types::Region;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    ProcedureError, Remainder,
    home_secrets::{HomeSecrets, await_home},
    registers::{self, awaits_repeats, identity_position},
    serving,
};
use plan::{FailbackPlan, HomeReadiness, SkipReason};

/// Keeps a request far below the size limit of admin messages.
const KEYS_PER_REQUEST: usize = 10_000;
const PAUSE: Duration = Duration::from_millis(250);
const BELOW_LEVEL: &str = "a Region is below feature level 8";

/// What the operator asks for.
pub struct Failback<'a> {
    /// The deployment.
    pub access: &'a Access,
    /// The Region that was lost, and runs again.
    pub to: &'a Region,
    /// The ids of keys that stay where they are.
    pub except: &'a BTreeSet<String>,
    /// How long to wait for it to catch up.
    pub wait: Duration,
    /// Returns the identity home although that undoes IAM changes.
    pub accepts_iam_loss: bool,
    /// For the identity home.
    pub secrets: &'a HomeSecrets,
}

/// What a failback has done.
#[derive(Debug, Default)]
pub struct FailbackReport {
    /// The keys that this run has moved, with the Region that had each.
    pub returned: BTreeMap<String, Region>,
    /// The keys that have not moved, with the reason.
    pub skipped: BTreeMap<String, String>,
    /// The Regions whose records could not be read, with the reason.
    pub unchecked: BTreeMap<Region, String>,
    /// The identity home, if it is known.
    pub identity_home: Option<String>,
    /// What it says of its access keys.
    pub access_keys: String,
    /// The Region's alarms. Among them are its IAM changes that the promotion lost.
    pub alarms: Vec<String>,
    /// What is left to do.
    pub remainders: Vec<Remainder>,
}

impl Failback<'_> {
    /// Runs the failback.
    pub async fn run(&self) -> Result<FailbackReport, ProcedureError> {
        let mut report = FailbackReport::default();
        let plan = self.move_keys(&mut report).await?;
        let mut leader = self.access.leader(Some(self.to)).await?;
        let mut status = leader.status(Default::default()).await?;
        let home_key = registers::identity_key(&status).map(|key| key.to_string());
        report.add_skipped(&plan, home_key.as_ref(), self.to);
        // A Region that has not heard of a promotion still takes itself for the home.
        let is_returned = home_key
            .as_ref()
            .is_some_and(|it| report.returned.contains_key(it));
        // An earlier run may have moved the key, and ended before the Region took IAM changes.
        let register = match registers::identity_key(&status) {
            Some(key) => registers::get(&leader, key).await?,
            None => None,
        };
        if is_returned || register.is_some_and(|it| it.primary == self.to.as_str()) {
            report.remainders.extend(await_home(&mut leader).await?);
            status = leader.status(Default::default()).await?;
        }
        let may_be_home =
            !plan.lacks_level && home_key.is_some_and(|it| !report.skipped.contains_key(&it));
        let is_known = is_returned || may_be_home && report.unchecked.is_empty();
        report.identity_home = Some(status.identity_home).filter(|it| is_known && !it.is_empty());
        // Also when the home has moved in an interrupted run.
        if is_returned || may_be_home {
            let lacking =
                self.secrets
                    .hand_over(self.access, self.to, &mut leader, &mut report.access_keys);
            let lacking = lacking.await;
            let lacking = lacking.unwrap_or_else(|error| Some(Remainder::step_failed(&error)));
            report.remainders.extend(lacking);
        }
        // Again, because the secrets end an alarm.
        let status = leader.status(Default::default()).await?;
        report.alarms = status.alarms;
        if !status.identity_lost_changes.is_empty() && !self.accepts_iam_loss {
            report.remainders.push(Remainder::IamChangesLost {
                region: self.to.clone(),
                count: status.identity_lost_changes.len(),
            });
        }
        report.add_remainders(&plan, self.to);
        Ok(report)
    }

    /// Moves the keys as they become ready, until the former holders know that they have moved.
    async fn move_keys(&self, report: &mut FailbackReport) -> Result<FailbackPlan, ProcedureError> {
        let deadline = Instant::now() + self.wait;
        loop {
            let is_late = Instant::now() >= deadline;
            let Some((mut leader, mut plan)) = self.observe(report).await? else {
                if is_late {
                    return Err(ProcedureError::NotServing(self.to.clone()));
                }
                sleep(PAUSE).await;
                continue;
            };
            let mut is_finished = plan.is_finished();
            for (holder, keys) in &mut plan.ready {
                keys.retain(|key| !report.skipped.contains_key(key));
                is_finished &= keys.is_empty();
                for keys in keys.chunks(KEYS_PER_REQUEST) {
                    let request = messages::RegionPromoteRequest {
                        accept_iam_loss: self.accepts_iam_loss,
                        ..request(holder.as_str(), keys)
                    };
                    report.add_reply(holder, leader.region_promote(request).await?);
                }
            }
            // At once, because the new home may take no IAM request until it has the secrets.
            if !report.access_keys.is_empty() && !plan.ready.values().all(Vec::is_empty) {
                // The last step repeats this, and reports its result.
                _ = self
                    .secrets
                    .hand_over(self.access, self.to, &mut leader, &mut report.access_keys)
                    .await;
            }
            if is_finished || is_late {
                return Ok(plan);
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the Region's leader and the next step, or `None` while the Region does not serve.
    async fn observe(
        &self,
        report: &mut FailbackReport,
    ) -> Result<Option<(AdminClient, FailbackPlan)>, ProcedureError> {
        let mut regions = serving::regions(self.access).await?;
        regions.retain(|_, it| !it.is_witness);
        let own = regions.remove(self.to);
        let own = own.ok_or_else(|| ProcedureError::NotDataRegion(self.to.clone()))?;
        let Some(mut leader) = own.nodes.into_iter().next() else {
            return Ok(None);
        };
        report.unchecked.clear();
        // A node of an earlier release would move all keys of the holder.
        let mut lacks_level = own.level < Level::TAKEOVERS;
        let mut holders = BTreeMap::new();
        let mut others = Vec::new();
        for (region, holder) in regions {
            let taken = match holder.nodes.into_iter().next() {
                _ if own.level < Level::TAKEOVERS => continue,
                None => Err("it does not respond".to_owned()),
                Some(_) if holder.level < Level::TAKEOVERS => {
                    lacks_level = true;
                    Err("it is below feature level 8, and records no promotions".to_owned())
                }
                Some(mut node) => {
                    let read = async {
                        others.push(node.status(Default::default()).await?);
                        registers::filter(&node, |it| {
                            it.takeover.is_some() && !self.except.contains(&it.key)
                        })
                        .await
                    };
                    read.await.map_err(|error| error.to_string())
                }
            };
            match taken {
                Ok(taken) => _ = holders.insert(region, taken),
                Err(why) => _ = report.unchecked.insert(region, why),
            }
        }
        let known = registers::filter(&leader, |_| true).await?;
        let mut plan = FailbackPlan::new(self.to, &known, &holders);
        plan.lacks_level = lacks_level;
        let status = leader.status(Default::default()).await?;
        if !matches!(self.secrets, HomeSecrets::None) {
            PinnedClient::new(self.access, self.to, &leader).await?;
        }
        let home = HomeReadiness {
            key: registers::identity_key(&status).map(|key| key.to_string()),
            can_get_secrets: self.secrets.is_sufficient(self.access, &mut leader).await?,
            keeps_secrets: status.access_keys_without_secret == Some(0),
            has_newest_records: others
                .iter()
                .all(|it| identity_position(it) <= identity_position(&status)),
            awaits_repeats: !self.accepts_iam_loss
                && others.iter().any(|it| awaits_repeats(it, &status)),
        };
        let plan = plan.guarded(&home);
        let plan = plan.ok_or_else(|| ProcedureError::NeedsKit(self.to.clone()))?;
        Ok(Some((leader, plan)))
    }
}

impl FailbackReport {
    fn add_reply(&mut self, holder: &Region, reply: messages::RegionPromoteReply) {
        for key in reply.keys {
            match key.promoted {
                true => _ = self.returned.insert(key.key, holder.clone()),
                false => _ = self.skipped.insert(key.key, key.detail),
            }
        }
        if !reply.access_keys.is_empty() {
            self.access_keys = reply.access_keys;
        }
    }

    fn add_remainders(&mut self, plan: &FailbackPlan, to: &Region) {
        let why = match (plan.lacks_level, plan.has_record) {
            (true, _) => Some(BELOW_LEVEL),
            (false, false) if !self.unchecked.is_empty() => {
                let silent = self
                    .unchecked
                    .keys()
                    .map(|region| Remainder::HolderSilent(region.clone()));
                self.remainders.extend(silent);
                None
            }
            (false, false) => Some("no Region that was checked has recorded such a promotion"),
            (false, true) => None,
        };
        let to = to.clone();
        self.remainders
            .extend(why.map(|why| Remainder::NoRecord { to, why }));
        if !self.skipped.is_empty() {
            let skipped = Remainder::KeysSkipped(self.skipped.len());
            self.remainders.push(skipped);
        }
        for (region, why) in &self.unchecked {
            self.remainders.push(Remainder::Unchecked {
                what: format!("{region} took keys"),
                why: why.clone(),
            });
        }
    }

    fn add_skipped(&mut self, plan: &FailbackPlan, home_key: Option<&String>, to: &Region) {
        let ready = plan.ready.values().flatten();
        for (key, reason) in ready
            .map(|key| (key, &SkipReason::Behind))
            .chain(&plan.skipped)
        {
            let why = match reason {
                SkipReason::Evicted if Some(key) == home_key => format!(
                    "this is the identity key, from which {to} was evicted: run `meridian region \
                     readmit {to}`"
                ),
                SkipReason::Evicted => {
                    format!("{to} has no replica: replicate the key there again")
                }
                SkipReason::MovedOn { holder, primary } => format!(
                    "it moved to {holder}, and then to {primary}: fail back to {holder} first"
                ),
                SkipReason::Behind => {
                    format!("{to} has not caught up: repeat the command, or raise --wait")
                }
            };
            // A refusal says more.
            self.skipped.entry(key.clone()).or_insert(why);
        }
        self.skipped
            .retain(|key, _| !self.returned.contains_key(key));
    }
}

/// Returns the request that takes `keys` back from `holder`.
pub(crate) fn request(holder: &str, keys: &[String]) -> messages::RegionPromoteRequest {
    messages::RegionPromoteRequest {
        what: Some(What::LostRegion(holder.to_owned())),
        failback: Some(messages::FailbackKeys {
            keys: keys.to_vec(),
        }),
        ..Default::default()
    }
}
