//! Compares the state that each lost Region would get with every source.

mod other_histories;

use kms_region::OrderAuthority;
use kms_state::{Lifecycle, State};
use kms_types::{KeyId, Region};
use std::collections::BTreeSet;

use super::{Method, Plan, RegionPlan};
use crate::{
    ancestry::{self, DisabledBy},
    candidate::Candidate,
    carry::CarryOver,
    error::RecoveryError,
    findings::{FindingKind, Findings, keys_only_in},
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
    warnings: BTreeSet<String>,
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
        if let Some(name) = request
            .carry_from
            .iter()
            .chain(&request.drop_denials_of)
            .find(|name| !self.passed_over.iter().any(|it| it.has_name(name)))
        {
            return Err(RecoveryError::UnknownDonor(name.clone()));
        }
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
                warnings: BTreeSet::new(),
                disabled_before: BTreeSet::new(),
            };
            assessment.own_history()?;
            assessment.other_histories(&mut carry)?;
            match self.method {
                Method::Recover => {
                    assessment.shared_data(&mut carry)?;
                    assessment.configuration();
                }
                Method::Restore { .. } => assessment.unmerged_regions(),
            }
            results.push((
                assessment.findings,
                assessment.disabled_before,
                assessment.warnings,
            ));
        }
        if let Some(key) = request
            .carry_key
            .iter()
            .find(|it| !carry.keys.contains_key(it))
        {
            let why = "the chosen history has it or has destroyed it, or no other history of a \
                lost Region has it";
            return Err(RecoveryError::CannotCarry(*key, why));
        }
        for (lost, (mut findings, disabled_before, warnings)) in self.lost.iter_mut().zip(results) {
            findings
                .0
                .retain(|it| it.material.is_none_or(|(key, id)| !carry.has(&key, id)));
            lost.findings = findings;
            self.warnings.extend(warnings);
            lost.disabled_before = disabled_before;
        }
        self.carry = carry;
        self.correct_carried_replicas(verifier);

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
        for running in self.chosen.iter().filter(|it| it.is_running()) {
            let here = running.region();
            for peer in running
                .data
                .state()
                .isolated()
                .filter(|it| *it == here || request.is_lost(it))
            {
                self.warnings.insert(format!(
                    "{here} has isolated {peer}, so the recovery may \
                    wait until you run `meridian region return {peer} --in {here}`"
                ));
            }
        }
        Ok(())
    }

    /// A multi-Region key arrives where its newest record has members, not where it was found.
    fn correct_carried_replicas(&mut self, verifier: &dyn OrderAuthority) {
        if self.carry.keys.is_empty() {
            return;
        }
        let registers = self.rebuild(&self.directory, verifier).registers;
        for RegionPlan {
            region, findings, ..
        } in &mut self.lost
        {
            for (key, carried) in &self.carry.keys {
                match (
                    carried.regions.contains(region),
                    carried.arrives_in(region, &registers),
                ) {
                    (true, false) => {
                        findings.0.retain(|it| it.carried_key != Some(*key));
                        let detail =
                            "its newest record has no replica here; replicate it if needed";
                        findings.add(FindingKind::Missing, key, detail);
                    }
                    (false, true) => {
                        let detail = "comes from another Region's backup of the other history";
                        findings.add(FindingKind::Carried, key, detail);
                    }
                    _ => {}
                }
            }
        }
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
        let unreadable = self.survey.unreadable.iter().filter(|it| it.0 == *region);
        if own.is_none() && !self.request.without_backup.contains(region) {
            let others = self
                .passed_over()
                .map(|it| format!("{} belongs to another history", it.describe()));
            let reasons = describe_empty(&self.plan.empty_locations)
                .chain(unreadable.map(|it| it.2.clone()))
                .chain(others);
            return Err(RecoveryError::NoOwnSource(
                region.clone(),
                reasons.collect(),
            ));
        }
        for (_, about, why) in unreadable {
            let earlier = own
                .zip(about.as_ref())
                .filter(|(own, it)| own.data.state().supersedes(it.incarnation));
            match earlier {
                None => self.findings.add(FindingKind::Missing, "backups", why),
                Some((own, it)) if ancestry::is_beyond_seen(own.data.state(), it) => self
                    .findings
                    .add_unread("backups", &it.incarnation.to_string(), why),
                Some(_) => {}
            }
        }
        let Some(own) = own.map(|it| &it.data) else {
            return Ok(());
        };

        own.open_materials()?;
        self.disabled_keys(own.state());
        let root_key = self.survey.root_keys.as_ref().map(|it| &**it.newest());
        self.findings.add_restoration(own, root_key)?;
        if root_key.is_some_and(|key| {
            self.passed_over()
                .any(|it| it.data.state().is_root_key_retired(key.recipient()))
        }) {
            self.findings.add_revived_root_key();
        }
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
        Ok(())
    }

    /// A key that only an earlier recovery has disabled should be enabled with the others, unless
    /// its owner has disabled it in another history.
    fn disabled_keys(&mut self, own: &State) {
        let others = Vec::from_iter(
            self.passed_over()
                .map(|it| (it.data.state(), ancestry::disabled_keys(it.data.state()))),
        );
        for (key, by) in ancestry::disabled_keys(own) {
            let is_denied = by == DisabledBy::Owner
                || others
                    .iter()
                    .any(|(state, disabled)| match disabled.get(&key) {
                        Some(by) => *by == DisabledBy::Owner,
                        None => state
                            .key(&key)
                            .is_some_and(|it| it.lifecycle != Lifecycle::Enabled),
                    });
            if is_denied || by == DisabledBy::Either {
                self.disabled_before.insert(key);
            }
            if !is_denied {
                let detail = "an earlier --keys-disabled has disabled it; enable it, unless you \
                    have disabled it again since";
                self.findings.add(FindingKind::Changed, key, detail);
            }
        }
    }

    /// Names what a restore cannot take from the other Regions' backups.
    fn unmerged_regions(&mut self) {
        let Some(own) = self.own() else {
            return;
        };
        let [trusted, doubtful] = self.rebuild.sources.beside(&own.data);
        for record in doubtful.rotations(&own.data) {
            let detail = "another Region's backup has newer material, but no trusted signature; \
                `meridian recover` lets you accept it";
            self.findings.add(FindingKind::Missing, record.key, detail);
        }
        for other in trusted.0.iter().chain(&doubtful.0) {
            for file in other.left_out() {
                self.findings
                    .add_unread(&file.name, other.about.region.as_str(), &file.why);
            }
        }
    }

    fn shared_data(&mut self, carry: &mut CarryOver) -> Result<(), RecoveryError> {
        let Rebuild {
            sources, registers, ..
        } = self.rebuild;
        let own = self.own().map(|it| it.data.state());
        self.findings
            .add_shared_keys(&self.lost.region, own, sources, registers);
        let Some((own, newest)) = own.zip(sources.newest_identity()) else {
            return Ok(());
        };
        if let Some(former) = self.own()
            && (self.plan.can_change_identities() || self.plan.running_home().is_some())
        {
            let name = newest.identity_home().map(|it| it.0);
            let mut homes = sources.states().filter(|it| it.is_identity_home());
            let home = homes.find(|it| it.region() == name).unwrap_or(newest);
            carry.revocations.add(&former.data, home, newest);
        }
        let repeated = carry.revocations.repeated_in(newest)?;
        self.findings.add_undone_identities(own, newest, &repeated);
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
        Ok(())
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
        // Restrictions are carried, supplied or waived.
        for setting in profile
            .omitted
            .iter()
            .filter(|it| *it != "api_tls.client_ca")
        {
            let detail = "backups do not carry this setting; set it again in the new configuration";
            self.findings.add(FindingKind::Changed, setting, detail);
        }
        if !profile.is_complete {
            let detail = "an earlier release recorded them, without `private_key_cache`, flags \
                and variables; compare the new configuration with yours";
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
