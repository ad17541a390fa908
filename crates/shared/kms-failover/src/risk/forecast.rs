//! Predicts what fails if one Region is lost and the operator follows the manual.

use crate::{
    Cause,
    callers::{CallerFailure, WantedChange},
    mend::Change,
    replicas::access::AccessEffect,
};
use kms_types::{KeyArn, KeyId, Region};
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

use crate::risk::{
    callers::CallerCheck,
    facts::{DeploymentFacts, KeyCondition, KeyFacts, RecordSummary, RegionFacts},
};

/// Even an idle Region writes a backup every minute.
const MAX_BACKUP_AGE_MS: u64 = 5 * 60_000;
const UNPLANNED: &str = "# `meridian status --if-lost` prints a fix if it can read the policies.";

/// The consequences of losing one Region.
#[derive(Debug, Default, Serialize)]
pub struct Forecast {
    /// Whether the others can still agree on shared changes.
    pub majority_remains: bool,
    /// The Regions that are, or can become, the identity home afterwards.
    pub identity_homes: Vec<Region>,
    /// The age of the Region's newest scheduled backup.
    pub backup_age_ms: Option<u64>,
    /// The number of keys that work in the Region today.
    pub usable_keys: usize,
    /// For each other data Region, the number of those that work there.
    pub usable_in: BTreeMap<Region, usize>,
    /// What would fail, and what is at risk.
    pub findings: Vec<Finding>,
    /// How far its recent requests were replayed. A witness has none.
    pub callers: Option<CallerCheck>,
}

/// One consequence, with its remedy.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// Its kind.
    pub kind: Risk,
    /// `false` for a warning.
    pub fails: bool,
    /// What happens, and why.
    pub problem: String,
    /// What to do before the loss. `KEY` stands for each of `keys`.
    pub fix: String,
    /// The keys concerned.
    pub keys: BTreeSet<KeyId>,
    /// Why requests fail, as the twin names it.
    pub precise_cause: Option<Cause>,
    /// Whether the fix enables a key or restores access that may have been taken away on purpose.
    pub may_undo_revocation: bool,
    /// Who gains and loses by the fix's change of a key policy.
    pub access: Option<AccessEffect>,
    /// The account whose credentials the fix for a caller needs.
    pub fix_account: Option<String>,
    /// The recent requests that would fail.
    pub callers: Vec<CallerFailure>,
    /// The changes that the planner has yet to check, and to turn into the fix.
    #[serde(skip)]
    pub(crate) wanted: Vec<WantedChange>,
}

impl Finding {
    pub(crate) fn new(kind: Risk, cause: Option<Cause>, problem: String, fix: String) -> Self {
        use Risk::{Backup, Isolation, ReplicaUnusable, TagsDiffer, TokenIssuer};
        Self {
            kind,
            fails: !matches!(
                kind,
                ReplicaUnusable | TagsDiffer | Isolation | Backup | TokenIssuer
            ),
            problem,
            fix,
            keys: BTreeSet::new(),
            precise_cause: cause,
            may_undo_revocation: cause.is_some_and(Cause::may_be_revocation),
            access: None,
            fix_account: None,
            callers: Vec::new(),
            wanted: Vec::new(),
        }
    }
}

/// The kinds of finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    NoMajority,
    IamCannotMove,
    AccessKeys,
    KeysUnavailable,
    SingleRegionKeys,
    KeysNotPromotable,
    AccessDiffers,
    ReplicaUnusable,
    TagsDiffer,
    Isolation,
    Backup,
    TokenIssuer,
    CallersFail,
}

impl Risk {
    /// Returns its name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoMajority => "no_majority",
            Self::IamCannotMove => "iam_cannot_move",
            Self::AccessKeys => "access_keys",
            Self::KeysUnavailable => "keys_unavailable",
            Self::SingleRegionKeys => "single_region_keys",
            Self::KeysNotPromotable => "keys_not_promotable",
            Self::AccessDiffers => "access_differs",
            Self::ReplicaUnusable => "replica_unusable",
            Self::TagsDiffer => "tags_differ",
            Self::Isolation => "isolation",
            Self::Backup => "backup",
            Self::TokenIssuer => "token_issuer",
            Self::CallersFail => "callers_fail",
        }
    }
}

impl Serialize for Risk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl Forecast {
    /// Adds a finding, or a key to an equal one.
    pub fn add(
        &mut self,
        kind: Risk,
        problem: impl Into<String>,
        fix: impl Into<String>,
        key: Option<KeyId>,
    ) {
        self.add_caused(kind, None, problem, fix, key);
    }

    /// As [`Self::add`], with the reason for which requests fail.
    pub fn add_caused(
        &mut self,
        kind: Risk,
        cause: Option<Cause>,
        problem: impl Into<String>,
        fix: impl Into<String>,
        key: Option<KeyId>,
    ) {
        if let Some(finding) = self.finding(kind, cause, problem.into(), fix.into()) {
            finding.keys.extend(key);
        }
    }

    /// Adds a finding whose fix the planner will write.
    pub(crate) fn add_wanted(&mut self, kind: Risk, problem: String, wanted: WantedChange) {
        if let Some(finding) = self.finding(kind, Some(wanted.cause), problem, UNPLANNED.into()) {
            finding.keys.insert(wanted.key.key);
            finding.wanted.push(wanted);
        }
    }

    /// Returns the changes of the findings, in their order.
    pub fn wanted(&self) -> Vec<WantedChange> {
        self.findings
            .iter()
            .flat_map(|it| it.wanted.clone())
            .collect()
    }

    pub(super) fn finding(
        &mut self,
        kind: Risk,
        cause: Option<Cause>,
        problem: String,
        fix: String,
    ) -> Option<&mut Finding> {
        let place = self
            .findings
            .binary_search_by(|it| (it.kind, &it.problem, &it.fix).cmp(&(kind, &problem, &fix)));
        let at = place.unwrap_or_else(|at| {
            self.findings
                .insert(at, Finding::new(kind, cause, problem, fix));
            at
        });
        self.findings.get_mut(at)
    }

    /// Returns `true` if something would stop working.
    pub fn fails(&self) -> bool {
        self.findings.iter().any(|it| it.fails)
    }
}

/// The deployment after the loss.
struct Aftermath<'a> {
    facts: &'a DeploymentFacts,
    lost: &'a Region,
    /// The data Regions that still serve.
    survivors: BTreeMap<&'a Region, &'a RegionFacts>,
    /// Those of them that reach a majority.
    with_majority: BTreeSet<&'a Region>,
    forecast: Forecast,
}

/// Returns the consequences of losing a Region, besides any that do not serve already.
pub fn if_lost(facts: &DeploymentFacts, lost: &Region) -> Forecast {
    let others = facts.regions.iter().filter(|it| it.0 != lost);
    let survivors = others.clone().filter(|it| facts.directory.is_data(it.0));
    let with_majority = survivors.clone().filter(|(region, own)| {
        let reached = others
            .clone()
            .filter(|(peer, it)| it.votes && it.hears(region) && own.hears(peer));
        own.votes && facts.directory.is_majority(reached.map(|it| it.0))
    });
    let forecast = Forecast {
        usable_in: survivors.clone().map(|it| (it.0.clone(), 0)).collect(),
        ..Forecast::default()
    };
    let mut after = Aftermath {
        facts,
        lost,
        survivors: survivors.collect(),
        with_majority: with_majority.map(|it| it.0).collect(),
        forecast,
    };
    let own = match facts.regions.get(lost) {
        Some(own) => own,
        None => &facts.inferred(lost),
    };
    after.majority();
    after.identities(own);
    after.backup(own);
    own.keys.iter().for_each(|(id, key)| after.key(*id, key));
    after.bounds();
    after.forecast
}

impl<'a> Aftermath<'a> {
    fn majority(&mut self) {
        for (region, facts) in &self.facts.regions {
            for peer in &facts.isolated_from {
                let problem =
                    format!("{region} is isolated from {peer}, so changes may be missing");
                let fix = format!(
                    "meridian region return {peer} --in {region}, or meridian region return {region}"
                );
                self.forecast.add(Risk::Isolation, problem, fix, None);
            }
        }
        self.forecast.majority_remains = !self.with_majority.is_empty();
        if !self.forecast.majority_remains {
            let problem = match self.survivors.is_empty() {
                true => "no data Region remains",
                false => {
                    "no majority remains, so shared changes stop, and promotions need --unsafe"
                }
            };
            self.forecast
                .add(Risk::NoMajority, problem, self.majority_fix(), None);
        }
    }

    fn majority_fix(&self) -> String {
        let voters = &self.facts.directory.voters;
        match voters
            .keys()
            .find(|it| *it != self.lost && !self.facts.regions.contains_key(it))
        {
            Some(down) => format!("start {down}, or run meridian recover --kit FILE --lost {down}"),
            None if self.survivors.is_empty() => {
                "meridian region prepare NAME --output DIR, then meridian region invite".into()
            }
            None if voters.len() > 2 => {
                let others = self.facts.regions.iter().filter(|it| it.0 != self.lost);
                let broken = others.flat_map(|(region, facts)| {
                    let silent = voters
                        .keys()
                        .filter(|it| *it != self.lost && !facts.hears(it));
                    silent.map(move |peer| format!("; {region} gets no messages from {peer}"))
                });
                format!(
                    "connect the Regions, and check meridian region status{}",
                    String::from_iter(broken)
                )
            }
            None => {
                "meridian region prepare NAME --witness --output DIR, then meridian region invite"
                    .into()
            }
        }
    }

    fn identities(&mut self, own: &RegionFacts) {
        for (region, facts) in &self.survivors {
            for id in own
                .credentials
                .iter()
                .zip(&facts.credentials)
                .flat_map(|(ours, theirs)| ours - theirs)
            {
                let fix = format!(
                    "copy its entry, without the secret, to each meridian.toml of {region}"
                );
                self.forecast.add(
                    Risk::AccessKeys,
                    format!("{region} rejects the configured access key {id}"),
                    fix,
                    None,
                );
            }
            if facts.unverifiable_access_keys > 0 {
                let problem = format!("{region} cannot verify some access keys");
                let fix = "repeat the last meridian region promote with --kit FILE";
                self.forecast.add(Risk::AccessKeys, problem, fix, None);
            }
        }
        let home = self.facts.identity_home();
        if let Some(home) = home.filter(|it| self.survivors.contains_key(it)) {
            return self.forecast.identity_homes.push(home.clone());
        }
        let holders = Vec::from_iter(self.facts.identity_holders().filter(|it| *it != self.lost));
        self.forecast.identity_homes = holders
            .iter()
            .copied()
            .filter(|it| self.with_majority.contains(it))
            .cloned()
            .collect();
        if self.forecast.identity_homes.is_empty() {
            let (why, fix) = match self.survivors.keys().find(|it| !holders.contains(it)) {
                Some(region) => (
                    format!("{region} lacks the identity key"),
                    format!("meridian region readmit {region}"),
                ),
                None => (
                    "moving the identity home needs a majority".into(),
                    self.majority_fix(),
                ),
            };
            let problem = format!("IAM cannot change, not even to delete an access key: {why}");
            self.forecast.add(Risk::IamCannotMove, problem, fix, None);
        }
        if self
            .survivors
            .values()
            .any(|it| it.unrecoverable_access_keys > 0)
        {
            let problem = "access keys end within 90 days, because no recovery key opens them";
            self.forecast.add(
                Risk::AccessKeys,
                problem,
                "meridian kit register --kit FILE",
                None,
            );
        }
    }

    fn backup(&mut self, own: &RegionFacts) {
        self.forecast.backup_age_ms = own.backup_age_ms;
        if self.facts.directory.is_data(self.lost)
            && !self.facts.unchecked.contains_key(self.lost)
            && own.backup_age_ms.is_none_or(|it| it > MAX_BACKUP_AGE_MS)
        {
            let problem = "no recent scheduled backup is known, so data may be lost for good";
            let fix = format!(
                "configure [backup], and check meridian region status --in {}",
                self.lost
            );
            self.forecast.add(Risk::Backup, problem, fix, None);
        }
    }

    fn key(&mut self, id: KeyId, own: &KeyFacts) {
        let is_usable = own.condition == KeyCondition::Usable;
        self.forecast.usable_keys += usize::from(is_usable);
        let Some(record) = self.facts.record(&id) else {
            if is_usable {
                let problem = "single-Region keys do not work until it returns or is recovered";
                let fix = "aws kms create-key --multi-region, replicate it, and re-encrypt";
                self.forecast.add_caused(
                    Risk::SingleRegionKeys,
                    Some(Cause::SingleRegionKey),
                    problem,
                    fix,
                    Some(id),
                );
            }
            return;
        };
        let replicas = self.replicas(id, record);
        for (condition, region) in &replicas {
            let works = is_usable
                && *condition == KeyCondition::Usable
                && (!own.has_bound || self.with_majority.contains(region));
            if let Some(count) = self.forecast.usable_in.get_mut(region) {
                *count += usize::from(works);
            }
        }
        let best = replicas.iter().min().copied();
        if is_usable && best.is_none_or(|it| it.0 != KeyCondition::Usable) {
            self.add_replica(
                Risk::KeysUnavailable,
                "keys stop decrypting: ",
                (id, own),
                best,
            );
        } else if is_usable {
            // Clients may fail over to another Region than the one whose replica works.
            for replica in replicas.iter().filter(|it| it.0 != KeyCondition::Usable) {
                let facts = self.survivors.get(replica.1);
                if facts.is_some_and(|it| it.keys.contains_key(&id)) {
                    self.add_replica(Risk::ReplicaUnusable, "", (id, own), Some(*replica));
                }
            }
        }

        if record.primary != *self.lost || own.condition == KeyCondition::PendingDeletion {
            return;
        }
        let candidates = Vec::from_iter(replicas.iter().filter(|(condition, region)| {
            record.active_members.contains(region)
                && !matches!(
                    condition,
                    KeyCondition::PendingDeletion | KeyCondition::Unavailable
                )
        }));
        if !candidates
            .iter()
            .any(|it| self.with_majority.contains(it.1))
        {
            let best = best.filter(|_| candidates.is_empty());
            self.add_replica(
                Risk::KeysNotPromotable,
                "keys cannot be promoted: ",
                (id, own),
                best,
            );
        }
    }

    fn replicas(&self, id: KeyId, record: &RecordSummary) -> Vec<(KeyCondition, &'a Region)> {
        let replicas = self.survivors.iter().map(|(region, facts)| {
            let condition = facts.keys.get(&id).map(|it| it.condition);
            let condition = condition.filter(|it| {
                *it == KeyCondition::Creating || record.active_members.contains(region)
            });
            (condition.unwrap_or(KeyCondition::Unavailable), *region)
        });
        replicas.collect()
    }

    /// Adds a finding about the replica that is closest to working.
    fn add_replica(
        &mut self,
        kind: Risk,
        effect: &str,
        (key, own): (KeyId, &KeyFacts),
        replica: Option<(KeyCondition, &Region)>,
    ) {
        let Some((condition, region)) = replica else {
            let problem = format!("{effect}too few Regions remain");
            return self
                .forecast
                .add(kind, problem, self.majority_fix(), Some(key));
        };
        let enable = |state: &str| {
            Ok(Change::Enable {
                key,
                state: state.into(),
            })
        };
        let (why, remedy) = match condition {
            KeyCondition::Usable | KeyCondition::Creating => {
                ("lacks material", Err("meridian rotation status"))
            }
            KeyCondition::Disabled => ("is disabled", enable("Disabled")),
            KeyCondition::Stopped => ("is stopped", Err("meridian key resume KEY")),
            KeyCondition::PendingDeletion => ("is pending deletion", enable("PendingDeletion")),
            KeyCondition::PendingImport => ("awaits an import", enable("PendingImport")),
            KeyCondition::Unavailable => ("is absent or evicted", Ok(Change::Replica { key })),
        };
        let problem = format!("{effect}the replica in {region} {why}");
        match (remedy, cause(condition)) {
            (Ok(change), Some(cause)) => {
                let key = KeyArn {
                    region: region.clone(),
                    account: own.account,
                    key,
                };
                self.forecast
                    .add_wanted(kind, problem, WantedChange { key, cause, change });
            }
            (remedy, cause) => {
                let fix = remedy.err().unwrap_or(UNPLANNED);
                self.forecast
                    .add_caused(kind, cause, problem, fix, Some(key));
            }
        }
    }

    /// A bound also ends the survivors' own keys, once their lease from a majority expires.
    fn bounds(&mut self) {
        let fix = self.majority_fix();
        for (region, facts) in self
            .survivors
            .iter()
            .filter(|it| !self.with_majority.contains(it.0))
        {
            let problem = format!("keys stop decrypting in {region}: their bound needs a majority");
            for (id, key) in &facts.keys {
                if key.has_bound && key.condition == KeyCondition::Usable {
                    self.forecast
                        .add(Risk::KeysUnavailable, &problem, &fix, Some(*id));
                }
            }
        }
    }
}

fn cause(condition: KeyCondition) -> Option<Cause> {
    match condition {
        KeyCondition::Usable | KeyCondition::Creating => None,
        KeyCondition::Unavailable => Some(Cause::NoReplica),
        KeyCondition::Disabled
        | KeyCondition::Stopped
        | KeyCondition::PendingDeletion
        | KeyCondition::PendingImport => Some(Cause::KeyState),
    }
}

#[cfg(test)]
mod tests;
