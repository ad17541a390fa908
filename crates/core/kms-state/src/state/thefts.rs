//! Reported thefts (rule 17), and the facts that this Region notes about each because its state
//! would not show them later. `kms-failover` derives the exposed secrets from both.

use kms_types::{KeyId, Region};

use super::{Notice, State};
use crate::{
    ControlRecord, DeploymentFact, DeploymentOrder, Key, Level, Lockout, RegionKeyNames,
    SignedOrder, StolenItem, TheftAcknowledgement, TheftId, TheftReport, Voter,
};

impl State {
    /// Returns every theft that was ever reported, oldest first.
    pub fn thefts(&self) -> impl Iterator<Item = (TheftId, &TheftReport)> {
        self.deployment_orders()
            .filter_map(|(_, order)| match &order.fact {
                DeploymentFact::Theft(report) => Some((TheftId::of(&order.signed), &**report)),
                _ => None,
            })
    }

    /// Returns the acknowledgements that name a theft, each with its signature.
    pub fn acknowledgements(
        &self,
        theft: TheftId,
    ) -> impl Iterator<Item = (&TheftAcknowledgement, &SignedOrder)> {
        self.deployment_orders()
            .filter_map(move |(_, order)| match &order.fact {
                DeploymentFact::Acknowledgement(it) if it.thefts.contains(&theft) => {
                    Some((it, &order.signed))
                }
                _ => None,
            })
    }

    /// Returns the keys of this Region that a theft exposed, or `None` if it was not robbed.
    pub fn stolen_keys(&self, theft: TheftId) -> Option<&RegionKeyNames> {
        match self.notice(&keys_name(theft))? {
            Notice::StolenKeys(keys) => Some(keys),
            _ => None,
        }
    }

    /// Returns `None` while the directory accepts the signing key that a robbed Region had.
    pub fn lockout(&self, theft: TheftId, robbed: &Region) -> Option<&Lockout> {
        match self.notice(&lockout_name(theft, robbed))? {
            Notice::LockedOut(lockout) => Some(lockout),
            _ => None,
        }
    }

    /// Returns `true` if a robbed Region has a replica of the key, or may have had one.
    pub fn was_shared_with(&self, theft: TheftId, key: &KeyId, robbed: &Region) -> bool {
        self.committed(key)
            .is_some_and(|record| record.is_member(robbed) || record.removed.contains_key(robbed))
            || self.notice(&former_member_name(key, robbed)).is_some()
            || self.notice(&unknown_keys_name(theft, robbed)).is_some()
    }

    /// Returns `true` if this Region has the notice of [`Notice::sessions_ended`].
    pub fn has_ended_sessions(&self, theft: TheftId) -> bool {
        self.notice(&Notice::sessions_ended(theft).0).is_some()
    }

    /// Adds reports to the state of a backup, before [`Self::restored`].
    #[must_use]
    pub fn with_thefts(&self, reports: &[DeploymentOrder]) -> Self {
        let mut state = self.clone();
        if !reports.is_empty() {
            state.apply_deployment_orders(reports, &Default::default());
            // The other history may have replicated any key to a robbed Region.
            for order in reports {
                if let DeploymentFact::Theft(report) = &order.fact {
                    let theft = TheftId::of(&order.signed);
                    for region in report.regions.keys() {
                        let name = unknown_keys_name(theft, region);
                        state.tables.notices.put(name, Notice::FormerMember);
                    }
                }
            }
        }
        state
    }

    /// Called once for each report, when it is stored.
    pub(super) fn note_theft(&mut self, theft: TheftId, report: &TheftReport) {
        if let Some(keys) = self.keys_exposed_by(report) {
            let notice = Notice::StolenKeys(keys);
            self.tables.notices.put(keys_name(theft), notice);
        }
        // Control records have forgotten which keys an ended incarnation had.
        let removed = self
            .directory()
            .into_iter()
            .flat_map(|it| it.removed.values());
        let removed = removed.filter(|former| report.regions.contains_key(&former.region));
        let notices =
            removed.map(|it| (unknown_keys_name(theft, &it.region), Notice::FormerMember));
        self.change_notices(&Vec::from_iter(notices), &[]);
        self.note_lockouts();
    }

    /// Called whenever the directory may have changed, and with each new report.
    pub(crate) fn note_lockouts(&mut self) {
        let mut names = Vec::new();
        for (theft, report) in self.thefts() {
            let regions = report.regions.iter().filter(|(region, robbed)| {
                self.lockout(theft, region).is_none()
                    && self.is_locked_out(report, region, &robbed.voter)
            });
            names.extend(regions.map(|(region, _)| lockout_name(theft, region)));
        }
        if names.is_empty() {
            return;
        }
        let at = self.calendar_time();
        let shared = self.keys().filter(|key| key.id.is_multi_region());
        let materials = shared.flat_map(|key| &key.materials);
        let newest = materials.filter(|material| material.created_at >= at);
        let newest_materials = newest.map(|material| material.id).collect();
        let notice = Notice::LockedOut(Lockout {
            at,
            newest_materials,
        });
        let notices = names.into_iter().map(|name| (name, notice.clone()));
        self.change_notices(&Vec::from_iter(notices), &[]);
    }

    fn is_locked_out(&self, report: &TheftReport, region: &Region, robbed: &Voter) -> bool {
        self.directory().is_some_and(|directory| {
            let key = directory.voters.get(region).map(|it| it.verifying_key);
            // An earlier directory has another key too, and the stolen one is yet to come.
            let is_replaced = directory.generation >= report.generation
                && (report.is_rekeying || key != Some(robbed.verifying_key));
            is_replaced || directory.removed.contains_key(&robbed.incarnation)
        })
    }

    /// A control record forgets a member that deletes its replica or leaves the deployment, but the
    /// thief keeps the material. The theft may be reported only afterwards.
    pub(crate) fn note_former_members(&mut self, before: &Key, record: &ControlRecord) {
        if self.level() < Level::THEFT_ORDERS {
            return;
        }
        if record.is_destroyed() {
            let prefix = former_member_name(&record.key, "");
            let names = self
                .tables
                .notices
                .range(prefix.clone()..)
                .map(|(name, _)| name.clone());
            for name in Vec::from_iter(names.take_while(|name| name.starts_with(&prefix))) {
                self.tables.notices.remove(&name);
            }
            return;
        }
        let members = before.multi_region.iter().flat_map(|it| it.members.keys());
        for region in members.filter(|region| !record.is_member(region)) {
            let name = former_member_name(&record.key, region);
            self.tables.notices.put(name, Notice::FormerMember);
        }
    }

    fn keys_exposed_by(&self, report: &TheftReport) -> Option<RegionKeyNames> {
        let robbed = report.regions.get(self.region()?);
        let own = RegionKeyNames {
            signing_key: self.own_verifying_key()?,
            root_keys: self.root_keys(),
            domain_version: self.domain_versions().last().copied(),
        };
        if let Some(robbed) = robbed.filter(|it| Some(it.voter.incarnation) == self.incarnation()) {
            // Below level 8 a Region may have been rekeyed before the report arrives. The state of
            // an earlier backup has earlier keys.
            let reported = robbed.keys.clone();
            let reported = reported.filter(|keys| keys.domain_version <= own.domain_version);
            return Some(reported.unwrap_or(own));
        }
        // A recovery keeps the domain keys. A Region that was added later has new ones.
        let is_older = || self.keys().any(|key| key.created_at <= report.at);
        ((robbed.is_some() || report.item == StolenItem::Kit) && is_older()).then_some(own)
    }
}

impl Notice {
    /// Returns the notice that a rekey has ended the sessions that a thief could get here.
    pub fn sessions_ended(theft: TheftId) -> (String, Self) {
        (format!("theft/{theft}/sessions"), Self::SessionsEnded)
    }
}

fn keys_name(theft: TheftId) -> String {
    format!("theft/{theft}/keys")
}

fn lockout_name(theft: TheftId, robbed: &Region) -> String {
    format!("theft/{theft}/lockout/{robbed}")
}

fn unknown_keys_name(theft: TheftId, robbed: &Region) -> String {
    format!("theft/{theft}/unknown-keys/{robbed}")
}

fn former_member_name(key: &KeyId, robbed: impl std::fmt::Display) -> String {
    format!("former-member/{key}/{robbed}")
}
