//! Compares the state that each lost Region would get with every source.

use kms_node::backup::restore::Recovered;
use kms_region::OrderAuthority;
use kms_state::{Level, Lifecycle, State};
use kms_types::{KeyId, KeyOrigin, Region};
use std::collections::BTreeSet;

use super::{Plan, RegionPlan};
use crate::{
    ancestry,
    candidate::Candidate,
    carry::CarryOver,
    compare::{Difference, Extra},
    error::RecoveryError,
    findings::{FindingKind, Findings, Remedy, disabled_keys, keys_only_in},
    rebuild::Rebuild,
    request::RecoveryRequest,
    survey::{Survey, describe_empty},
};

/// The assessment of one lost data Region.
struct Assessment<'a> {
    plan: &'a Plan,
    rebuild: &'a Rebuild<'a>,
    request: &'a RecoveryRequest,
    survey: &'a Survey,
    lost: &'a RegionPlan,
    findings: Findings,
    disabled_before: BTreeSet<KeyId>,
}

impl Plan {
    /// Decides what is carried over from other histories, and names whatever is not.
    pub(super) fn assess(
        &mut self,
        request: &RecoveryRequest,
        survey: &Survey,
        verifier: &dyn OrderAuthority,
    ) -> Result<(), RecoveryError> {
        let mut carry = CarryOver::default();
        let mut results = Vec::new();
        let rebuild = self.rebuild(&self.directory, verifier);
        // Witnesses come last, so the results line up with `self.lost`.
        for lost in self.lost.iter().filter(|it| !it.is_witness) {
            let mut assessment = Assessment {
                plan: self,
                rebuild: &rebuild,
                request,
                survey,
                lost,
                findings: Findings::default(),
                disabled_before: BTreeSet::new(),
            };
            assessment.own_history()?;
            assessment.other_histories(&mut carry)?;
            assessment.configuration();
            results.push((assessment.findings, assessment.disabled_before));
        }
        if let Some(key) = request
            .carry_key
            .iter()
            .find(|it| !carry.keys.contains_key(it))
        {
            let why = "the chosen history has it or has destroyed it, or no other history of a lost Region has it";
            return Err(RecoveryError::CannotCarry(*key, why));
        }
        for (lost, (mut findings, disabled_before)) in self.lost.iter_mut().zip(results) {
            findings
                .0
                .retain(|it| it.material.is_none_or(|(key, id)| !carry.has(&key, id)));
            lost.findings = findings;
            lost.disabled_before = disabled_before;
        }
        self.carry = carry;

        for other in &self.passed_over {
            let own = self.source(other.region());
            let keys = keys_only_in(other.data.state(), &self.sources(), |key, id| {
                self.carry.has(key, Some(id))
            });
            if !keys.is_empty()
                && !own.is_some_and(|own| own.is_running() && other.data.continues(&own.data))
            {
                self.unused.insert(other.describe(), keys);
            }
        }
        if self.level < Level::ANCESTRY && !request.histories.is_empty() {
            let warning = "below feature level 7 the choice of a history is not recorded; move the other's backups to a location of their own";
            self.warnings.insert(warning.into());
        }
        Ok(())
    }
}

impl<'a> Assessment<'a> {
    fn own(&self) -> Option<&'a Candidate> {
        self.plan.source(&self.lost.region)
    }

    fn passed_over(&self) -> impl Iterator<Item = &'a Candidate> + use<'a> {
        let region = &self.lost.region;
        self.plan
            .passed_over
            .iter()
            .filter(move |it| it.region() == region)
    }

    fn own_history(&mut self) -> Result<(), RecoveryError> {
        let region = &self.lost.region;
        let sources = &self.rebuild.sources;
        let own = self.own();
        let is_earlier = |it: &_| {
            own.is_some_and(|own| own.directory().removed.contains_key(it) || own.has_seen(*it))
        };
        let unreadable = self
            .survey
            .unreadable
            .iter()
            .filter(|(of, it, _)| of == region && !it.iter().any(is_earlier));
        let unreadable = unreadable.map(|(.., why)| why.clone());
        if own.is_none() && !self.request.without_backup.contains(region) {
            let others = self
                .passed_over()
                .map(|it| format!("{} belongs to another history", it.describe()));
            let reasons = describe_empty(&self.plan.empty_locations)
                .chain(unreadable)
                .chain(others);
            return Err(RecoveryError::NoOwnSource(
                region.clone(),
                reasons.collect(),
            ));
        }
        unreadable.for_each(|why| self.findings.add(FindingKind::Missing, "backups", why));
        self.findings.add_shared_keys(
            region,
            own.map(|it| it.data.state()),
            sources,
            &self.rebuild.registers,
        );
        let Some(own) = own.map(|it| &it.data) else {
            return Ok(());
        };

        own.open_materials()?;
        self.disabled_before = disabled_keys(own.state());
        self.findings.add_restoration(own, None)?;
        let same = self
            .passed_over()
            .map(|it| &it.data)
            .filter(|it| own.continues(it));
        for file in same.chain([own]).flat_map(|it| it.left_out()) {
            self.findings.add(
                FindingKind::Missing,
                &file.name,
                format!("cannot be read: {}", file.why),
            );
        }
        for other in self.plan.chosen.iter().filter(|it| it.region() != region) {
            self.findings
                .add_other_region(own, &other.data, other.is_running());
        }
        // Running Regions may have admitted this recovery's own incarnation, which never served.
        let found = self.passed_over().map(|it| it.data.about.incarnation);
        let accounted_for: Vec<_> = found.chain(self.survey.unfinished.clone()).collect();
        self.findings
            .add_missing_incarnation(own, sources, &accounted_for);
        self.identities(own.state());
        Ok(())
    }

    fn identities(&mut self, own: &State) {
        let Some(newest) = self.rebuild.sources.newest_identity() else {
            return;
        };
        self.findings.add_undone_identities(own, newest);
        let reporter = newest.region().map(Region::as_str);
        let confirming = self.plan.running.iter().filter(|it| {
            self.survey
                .leader(it)
                .is_some_and(|view| view.identity.home.as_deref() == reporter)
        });
        let known_home = own.identity_home().map(|(home, _)| home.as_str());
        if known_home != reporter && !self.plan.directory.is_majority(confirming) {
            self.findings.add_reported_identities(own, newest);
        }
    }

    fn other_histories(&mut self, carry: &mut CarryOver) -> Result<(), RecoveryError> {
        let region = &self.lost.region;
        let empty;
        let own = match self.own() {
            Some(own) => &own.data,
            None => {
                empty = self.rebuild.empty(region)?;
                &empty
            }
        };
        let mut others = self
            .passed_over()
            .filter(|it| !own.continues(&it.data))
            .peekable();
        if others.peek().is_none() {
            return Ok(());
        }
        let merged = self.rebuild.merged(own, true).state;
        for other in others {
            self.check_continued(own, other);
            for difference in
                ancestry::since_fork(own, &merged, &self.rebuild.registers, &other.data)
            {
                let remedy = self.remedy(&difference, &merged, other)?;
                if remedy == Remedy::Carried {
                    carry.add(&difference.extra, other);
                }
                let was_disabled = |key| {
                    other
                        .data
                        .state()
                        .key(&key)
                        .is_some_and(|it| it.lifecycle != Lifecycle::Enabled)
                };
                self.disabled_before.extend(match difference.extra {
                    Extra::Disabled(key) if difference.is_certain => Some(key),
                    Extra::Key(key, _)
                        if remedy == Remedy::Carried
                            && merged.key(&key).is_none()
                            && was_disabled(key) =>
                    {
                        Some(key)
                    }
                    _ => None,
                });
                self.findings
                    .add_difference(&difference, &other.name, &merged, remedy);
            }
        }
        Ok(())
    }

    /// A drill's copy looks like a successor while production makes no new key or denial.
    fn check_continued(&mut self, own: &Recovered, other: &Candidate) {
        let is_decided = !self.request.histories.is_empty()
            || self.plan.proposer().is_some()
            || ancestry::is_settled(own.state(), &other.data);
        if !is_decided
            && self.own().is_some_and(|it| it.replaces(other))
            && !ancestry::may_descend(own, &other.data)
        {
            let detail = format!(
                "{0} ran beyond the backup from which this state was recovered; its later aliases, tags and permissions are lost. If this state is a drill's copy, pass --history {0}",
                other.name
            );
            self.findings.add(FindingKind::Changed, "history", detail);
        }
    }

    fn remedy(
        &self,
        difference: &Difference,
        merged: &State,
        from: &Candidate,
    ) -> Result<Remedy, RecoveryError> {
        let request = self.request;
        let with_flag = |is_set, flag| {
            if is_set {
                Remedy::Carried
            } else {
                Remedy::Flag(flag)
            }
        };
        Ok(match &difference.extra {
            Extra::Key(key, _) => match (
                self.obstacle(key, merged, from),
                request.carry_key.contains(key),
            ) {
                (Some(why), true) => return Err(RecoveryError::CannotCarry(*key, why)),
                (Some(why), false) => Remedy::Manual(why),
                (None, is_named) => with_flag(is_named || request.carry_keys, "--carry-keys"),
            },
            Extra::Replica(_) => Remedy::Manual("replicate the key again"),
            _ if !difference.is_certain => Remedy::Manual("repeat that if you still want it"),
            Extra::AccessKeyDeleted(_) if !self.plan.can_change_identities() => {
                Remedy::Manual("delete it at the identity home, which is running")
            }
            Extra::Stop(_) | Extra::Disabled(_) | Extra::AccessKeyDeleted(_) => {
                with_flag(request.carry_denials, "--carry-denials")
            }
            Extra::Other { .. } => Remedy::Manual("repeat that after the recovery"),
        })
    }

    /// Says why a key's material cannot be carried over.
    fn obstacle(&self, key: &KeyId, merged: &State, from: &Candidate) -> Option<&'static str> {
        let is_known = merged.key(key).is_some() || self.rebuild.registers.contains_key(key);
        match from.data.state().key(key)?.origin {
            KeyOrigin::External if is_known => Some("its material must be imported again"),
            KeyOrigin::AwsKms | KeyOrigin::External => (key.is_multi_region() && self.plan.proposer().is_some())
                .then_some("multi-Region material crosses only in a recovery of all Regions, so keep its source"),
            _ => Some("it is in a custom key store, so keep its source"),
        }
    }

    fn configuration(&mut self) {
        let RegionPlan {
            region,
            profile,
            backup_to,
            ..
        } = self.lost;
        let sources = &self.rebuild.sources;
        let configured = ["credential", "service"]
            .map(|list| profile.access_keys(list))
            .concat();
        if self
            .own()
            .is_none_or(|own| own.data.state().profile().is_none())
            && !self.survey.profiles.contains_key(region)
        {
            for (id, _) in &configured {
                let detail =
                    "is from an older or another configuration; check that it was not removed";
                self.findings.add(FindingKind::WorksAgain, id, detail);
            }
        }
        let secrets = sources.access_secrets(&self.survey.backup_keys);
        let secrets: BTreeSet<_> = secrets.iter().map(|(id, _)| id.as_str()).collect();
        let identity = sources.newest_identity().map(State::identity);
        let issued = identity
            .into_iter()
            .flat_map(|it| it.access_key_secrets())
            .map(|it| it.id.as_str());
        for id in issued
            .chain(configured.iter().map(|it| it.0))
            .filter(|id| !secrets.contains(id))
        {
            self.findings.add(
                FindingKind::Missing,
                id,
                "no source has the secret of this access key",
            );
        }
        for setting in &profile.omitted {
            let kind = match setting.as_str() {
                "api_tls.client_ca" => FindingKind::WorksAgain,
                _ => FindingKind::Changed,
            };
            let detail = "backups do not carry this setting; set it again in the new configuration";
            self.findings.add(kind, setting, detail);
        }
        if !profile.is_complete {
            let detail = "an earlier release recorded them, without `private_key_cache`, flags and variables; compare the new configuration with yours";
            self.findings.add(FindingKind::Changed, "settings", detail);
        }
        if backup_to.is_none() && !self.request.rehearse {
            self.findings.add(
                FindingKind::Changed,
                "backup",
                "it will make no backups; pass --backup-to",
            );
        }
    }
}
