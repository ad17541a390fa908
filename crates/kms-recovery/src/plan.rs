//! Decides what a recovery does, and shows that to the operator.

use kms_admin::{is_retired, node_file::Member};
use kms_os::{net::with_port, say, span::Span, system::now, table::escape_text};
use kms_state::{Directory, Level, RegionRole, State};
use kms_types::{KeyId, Region};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    choose::{Choice, choose},
    directories::permitted_names,
    error::RecoveryError,
    findings::{FindingKind, Findings, keys_only_in},
    journal::unfinished_incarnation,
    kit::Kit,
    merge::Sources,
    profile::{Profile, split_address},
    request::{LostRegion, RecoveryRequest},
    survey::{Candidate, Survey, describe_empty},
};

/// Everything that a recovery will do.
pub struct Plan {
    pub(crate) chosen: Vec<Candidate>,
    /// The directory before the recovery.
    pub(crate) directory: Directory,
    pub(crate) lost: Vec<RegionPlan>,
    /// The addresses of all other voters.
    pub(crate) others: BTreeMap<Region, Vec<String>>,
    pub(crate) running: BTreeSet<Region>,
    /// Further authorities that running nodes may present, in PEM.
    pub(crate) authorities: String,
    pub(crate) keys_disabled: bool,
    pub(crate) options: BTreeSet<String>,
    pub(crate) empty_locations: BTreeSet<String>,
    pub(crate) unchecked: BTreeSet<String>,
    /// Sources that are not used, with the keys whose material only they have.
    unused: BTreeMap<String, Vec<KeyId>>,
}

#[derive(Serialize)]
pub(crate) struct RegionPlan {
    pub(crate) region: Region,
    pub(crate) is_witness: bool,
    pub(crate) nodes: Vec<Member>,
    source: Option<String>,
    /// The backup locations from which `source` was read.
    locations: BTreeSet<String>,
    /// The Region's own changes after this time are lost.
    state_at_ms: Option<u64>,
    backup_to: Option<String>,
    pub(crate) findings: Findings,
    #[serde(skip)]
    pub(crate) profile: Profile,
}

impl Plan {
    /// Gives `kit` the surviving nodes' profiles, and a wider API authority if new hosts need it.
    pub fn new(
        request: &RecoveryRequest,
        kit: &mut Kit,
        mut survey: Survey,
    ) -> Result<Self, RecoveryError> {
        kit.profiles.extend(survey.profiles.clone());
        let profiles = survey.known_profiles(kit);
        let authorities = survey.authorities(kit);
        let choice = choose(request, std::mem::take(&mut survey.candidates))?.ok_or_else(|| {
            let unreadable = survey.unreadable.iter().map(|(.., why)| why);
            let reasons = unreadable.chain(&survey.unchecked).cloned();
            let empty = describe_empty(&survey.empty_locations);
            RecoveryError::NoSource(empty.chain(reasons).collect())
        })?;
        let Choice {
            chosen,
            passed_over,
            directory,
        } = choice;
        let mut roots = chosen.iter().filter_map(|it| it.data.state().trust_root());
        if roots.any(|root| is_retired(root, kit.authority.certificate_pem())) {
            return Err(RecoveryError::KitReplaced);
        }
        let voters: Vec<_> = directory.voters.keys().cloned().collect();
        let mut plan = Self {
            running: voters
                .iter()
                .filter(|it| survey.leader(it).is_some())
                .cloned()
                .collect(),
            chosen,
            directory,
            lost: Vec::new(),
            others: BTreeMap::new(),
            authorities,
            keys_disabled: request.keys_disabled,
            options: request.planned_options(),
            empty_locations: survey.empty_locations.clone(),
            unchecked: survey.unchecked.clone(),
            unused: BTreeMap::new(),
        };
        for other in &passed_over {
            let own = plan.source(other.region());
            let keys = keys_only_in(other.data.state(), &plan.sources());
            if !keys.is_empty()
                && !own.is_some_and(|own| own.is_running() && other.data.continues(&own.data))
            {
                plan.unused.insert(other.describe(), keys);
            }
        }
        for region in &voters {
            plan.others
                .insert(region.clone(), plan.addresses(region, kit, &profiles));
        }
        let lost = match request.rehearse {
            true => voters
                .into_iter()
                .map(|region| LostRegion {
                    region,
                    hosts: Vec::new(),
                })
                .collect(),
            false => plan
                .check_losses(request, &survey)
                .map(|()| request.lost.clone())?,
        };
        for lost in &lost {
            let mut region = plan.place(request, kit, lost)?;
            if !region.is_witness {
                plan.assess(request, kit, &survey, &passed_over, &mut region)?;
                plan.check_incarnation(request, &passed_over, &mut region);
            }
            plan.others.remove(&lost.region);
            plan.lost.push(region);
        }
        plan.lost
            .sort_by_key(|it| (it.is_witness, it.region.clone()));
        if !request.rehearse {
            plan.check_hosts(kit)?;
        }
        Ok(plan)
    }

    pub(crate) fn sources(&self) -> Sources<'_> {
        Sources(
            self.chosen
                .iter()
                .map(|candidate| &candidate.data)
                .collect(),
        )
    }

    pub(crate) fn source(&self, region: &Region) -> Option<&Candidate> {
        self.chosen
            .iter()
            .find(|candidate| candidate.region() == region)
    }

    /// Returns the running Region that proposes the new incarnations.
    pub(crate) fn proposer(&self) -> Option<&Candidate> {
        self.chosen.iter().find(|candidate| candidate.is_running())
    }

    /// Running Regions may still need to go back to their previous release, so they keep theirs.
    pub(crate) fn level(&self) -> Level {
        self.proposer()
            .map_or(Level::NEWEST, |_| self.sources().level())
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.directory.is_majority(&self.running)
    }

    /// Returns the Region that would admit the lost ones without a majority.
    pub fn decides_alone(&self) -> Option<&Region> {
        self.proposer()
            .filter(|_| !self.has_majority())
            .map(Candidate::region)
    }

    /// Covers everything that the operator is shown.
    pub fn id(&self) -> String {
        hex::encode(
            kms_crypto::sha256(&[self.content().to_string().as_bytes()])
                .split_at(4)
                .0,
        )
    }

    /// Returns the plan with its id.
    pub fn as_json(&self) -> Value {
        let mut plan = self.content();
        plan.as_object_mut()
            .map(|fields| fields.insert("id".into(), self.id().into()));
        plan
    }

    /// Prints the plan.
    pub fn print(&self) {
        for region in self.others.keys() {
            let state = if self.running.contains(region) {
                "running"
            } else {
                "does not respond"
            };
            say!("{region}: {state}, and stays as it is");
        }
        for lost in &self.lost {
            let nodes: Vec<_> = lost
                .nodes
                .iter()
                .map(|node| node.cluster.as_str())
                .collect();
            say!("{}: returns at {}", lost.region, nodes.join(", "));
            match lost.source.as_ref().zip(lost.state_at_ms) {
                _ if lost.is_witness => say!("  It is a witness, and is rebuilt from the others."),
                None => {
                    say!("  It has no backup: its single-Region keys, aliases and grants are lost.")
                }
                Some((source, at_ms)) => {
                    let age = Span::from_ms(now().as_millis().saturating_sub(at_ms) / 1000 * 1000);
                    say!("  Newest state, {age} old: {}", escape_text(source));
                    for location in &lost.locations {
                        say!("  Read from `{}`.", escape_text(location));
                    }
                    say!(
                        "  Later changes that no other source has are lost, including revocations."
                    );
                }
            }
            for finding in &lost.findings.0 {
                let kind = match finding.kind {
                    FindingKind::Missing => "missing",
                    FindingKind::WorksAgain => "may work again",
                    FindingKind::Changed => "changed",
                };
                say!(
                    "  {kind}: {}: {}",
                    escape_text(&finding.item),
                    escape_text(&finding.detail)
                );
            }
            lost.backup_to
                .iter()
                .for_each(|to| say!("  It backs up to {}.", escape_text(to)));
        }
        describe_empty(&self.empty_locations).for_each(|it| say!("{}.", escape_text(&it)));
        self.unchecked
            .iter()
            .for_each(|it| say!("Could not check {}.", escape_text(it)));
        for (source, keys) in &self.unused {
            say!(
                "Keep {}. It is not used, and only it has material of:",
                escape_text(source)
            );
            keys.iter().for_each(|key| say!("  {key}"));
        }
        if self
            .sources()
            .states()
            .any(|state| state.level() < self.level())
        {
            say!(
                "They return at feature level {}: run them with this release.",
                self.level()
            );
        }
        if self.keys_disabled {
            say!("Keys return disabled.");
        }
        say!(
            "Recovered Regions have new, unsealed root keys and empty audit logs. Their sessions end."
        );
    }

    fn content(&self) -> Value {
        json!({
            "lost": self.lost,
            "running": self.running,
            "unsafe": self.decides_alone(),
            "keys_disabled": self.keys_disabled,
            "empty_locations": self.empty_locations,
            "unchecked": self.unchecked,
            "unused": self.unused,
            "level": self.level().number(),
        })
    }

    fn check_losses(
        &self,
        request: &RecoveryRequest,
        survey: &Survey,
    ) -> Result<(), RecoveryError> {
        for LostRegion { region, .. } in &request.lost {
            let may_return = self.running.is_empty() && self.source(region).is_some();
            if !self.directory.voters.contains_key(region) && !may_return {
                return Err(RecoveryError::UnknownRegion(region.clone()));
            }
            // A node without a directory has an empty disk.
            let mut nodes = survey
                .nodes
                .iter()
                .filter(|(_, view)| view.directory.is_some());
            if let Some((address, view)) = nodes.find(|(_, view)| view.region == region.as_str()) {
                let address = address.clone();
                return Err(RecoveryError::StillRunning {
                    region: region.clone(),
                    node: view.node,
                    address,
                });
            }
        }
        let voters = self.directory.voters.keys();
        let silent = voters.filter(|it| !self.running.contains(it) && !request.is_lost(it));
        let silent: Vec<_> = silent
            .map(|region| {
                let node = survey
                    .nodes
                    .values()
                    .find(|view| view.region == region.as_str());
                let why = node.map(|it| {
                    format!(
                        "node {}: {}",
                        it.node,
                        it.not_ready.as_deref().unwrap_or("no leader responds")
                    )
                });
                format!(
                    "--lost {region}    ({})",
                    why.as_deref().unwrap_or("no node responds to this kit")
                )
            })
            .collect();
        match self.running.first() {
            _ if !silent.is_empty() && (request.lost.is_empty() || !self.has_majority()) => {
                Err(RecoveryError::SilenceIsNotLoss(silent))
            }
            _ if request.lost.is_empty() => Err(RecoveryError::NothingLost),
            Some(witness) if self.proposer().is_none() => {
                Err(RecoveryError::OnlyWitness(witness.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the addresses at which other Regions have reached a Region.
    fn addresses(&self, region: &Region, kit: &Kit, profiles: &[Profile]) -> Vec<String> {
        let listed = kit
            .contacts
            .iter()
            .find(|it| it.region == *region)
            .map(|it| &it.nodes);
        let configured = profiles
            .iter()
            .find_map(|profile| profile.peers.get(region));
        let members = self
            .source(region)
            .into_iter()
            .flat_map(|it| it.data.members());
        let members: Vec<_> = members.map(|(_, cluster, _)| cluster.to_owned()).collect();
        let mut known = self
            .directory
            .links
            .get(region)
            .or(configured)
            .or(listed)
            .cloned()
            .unwrap_or_default();
        // Below feature level 6, nothing announces a change of members.
        if known.is_empty() || known.iter().any(|address| members.contains(address)) {
            known = members;
        }
        let sources = self.sources();
        let announced = sources
            .states()
            .filter_map(|state| state.announced_addresses(region));
        let current = announced.filter(|it| self.directory.is_present(region, it.incarnation));
        current
            .max()
            .inspect(|announced| announced.update(&mut known));
        known
    }

    fn place(
        &self,
        request: &RecoveryRequest,
        kit: &Kit,
        lost: &LostRegion,
    ) -> Result<RegionPlan, RecoveryError> {
        let region = &lost.region;
        let own = self.source(region);
        let role = |directory: &Directory| directory.voters.get(region).map(|voter| voter.role);
        let role = role(&self.directory).or_else(|| role(own?.data.state().directory()?));
        let is_witness = role == Some(RegionRole::Witness);
        let known = self.others.get(region).cloned().unwrap_or_default();
        let model = own
            .into_iter()
            .chain(&self.chosen)
            .find_map(|it| it.data.members().next());
        let no_address = || RecoveryError::NoAddresses(region.clone());
        let (_, cluster, api) = model.ok_or_else(no_address)?;
        let beside = |host, like| with_port(host, split_address(like).1.unwrap_or_default());
        let at = |(id, cluster): (u64, String)| Member {
            id,
            api: with_port(
                split_address(&cluster).0,
                split_address(api).1.unwrap_or_default(),
            ),
            cluster,
        };
        let nodes: Vec<_> = match own {
            _ if !lost.hosts.is_empty() => (1..)
                .zip(lost.hosts.iter().map(|host| beside(host, cluster)))
                .map(at)
                .collect(),
            Some(own) => own
                .data
                .members()
                .map(|(id, cluster, api)| Member {
                    id,
                    cluster: cluster.into(),
                    api: api.into(),
                })
                .collect(),
            None if known.is_empty() && request.rehearse => vec![at((1, cluster.into()))],
            None if known.is_empty() => return Err(no_address()),
            None => (1..).zip(known).map(at).collect(),
        };
        let mut profile = kit.profile(region, &self.sources())?;
        request
            .backup_to
            .iter()
            .for_each(|to| profile.set_location("backup", to));
        if profile
            .backup("to")
            .is_some_and(|to| to.starts_with("s3://"))
        {
            for (name, value) in [
                ("s3_endpoint", &request.s3_endpoint),
                ("s3_region", &request.s3_region),
            ] {
                value
                    .iter()
                    .for_each(|value| profile.set("backup", name, value.as_str()));
            }
        }
        if is_witness || request.rehearse {
            profile.remove_outputs();
        }
        Ok(RegionPlan {
            region: region.clone(),
            is_witness,
            nodes,
            source: own.map(Candidate::describe),
            locations: own
                .map(|it| it.data.locations().clone())
                .unwrap_or_default(),
            state_at_ms: own.map(|own| own.data.about().region_time.as_millis()),
            backup_to: profile.backup("to").map(str::to_owned),
            findings: Findings::default(),
            profile,
        })
    }

    fn assess(
        &self,
        request: &RecoveryRequest,
        kit: &Kit,
        survey: &Survey,
        passed_over: &[Candidate],
        RegionPlan {
            region,
            findings,
            profile,
            backup_to,
            ..
        }: &mut RegionPlan,
    ) -> Result<(), RecoveryError> {
        let sources = self.sources();
        let own = self.source(region).map(|candidate| &candidate.data);
        let earlier = own.and_then(|own| own.state().directory());
        let is_earlier =
            |it: &_| earlier.is_some_and(|directory| directory.removed.contains_key(it));
        let unreadable = survey
            .unreadable
            .iter()
            .filter(|(of, it, _)| of == region && !it.iter().any(is_earlier));
        let unreadable: Vec<_> = unreadable.map(|(.., why)| why.clone()).collect();
        if own.is_none() && !request.without_backup.contains(region) {
            let reasons = describe_empty(&self.empty_locations).chain(unreadable);
            return Err(RecoveryError::NoOwnSource(
                region.clone(),
                reasons.collect(),
            ));
        }
        unreadable
            .iter()
            .for_each(|why| findings.add(FindingKind::Missing, "backups", why));
        findings.add_shared_keys(
            region,
            own.map(|it| it.state()),
            &sources,
            &sources.registers(),
        );
        if let Some(own) = own {
            own.open_materials()?;
            let same = passed_over
                .iter()
                .map(|it| &it.data)
                .filter(|it| own.continues(it));
            for file in same.chain([own]).flat_map(|it| it.left_out()) {
                findings.add(
                    FindingKind::Missing,
                    &file.name,
                    format!("cannot be read: {}", file.why),
                );
            }
            for other in self.chosen.iter().filter(|it| it.region() != region) {
                findings.add_other_region(own, &other.data);
            }
            let is_later = |it: &&Candidate| it.data.about().region_time > own.about().region_time;
            for other in passed_over
                .iter()
                .filter(is_later)
                .filter(|it| it.region() == region)
            {
                findings.add_later_state(own, &other.data, &other.name, false);
            }
            if let Some(newest) = sources.newest_identity() {
                findings.add_undone_identities(own.state(), newest);
                let reporter = newest.region().map(Region::as_str);
                let confirming = self.running.iter().filter(|it| {
                    survey
                        .leader(it)
                        .is_some_and(|view| view.identity.home.as_deref() == reporter)
                });
                let known_home = own.state().identity_home().map(|(home, _)| home.as_str());
                if known_home != reporter && !self.directory.is_majority(confirming) {
                    findings.add_reported_identities(own.state(), newest);
                }
            }
        }
        let secrets = sources.access_secrets(&kit.backup_keys()?);
        let secrets: BTreeSet<_> = secrets.iter().map(|(id, _)| id.as_str()).collect();
        let identity = sources.newest_identity().map(State::identity);
        let issued = identity
            .into_iter()
            .flat_map(|it| it.access_key_secrets())
            .map(|it| it.id.as_str());
        let configured = ["credential", "service"]
            .map(|list| profile.access_keys(list))
            .concat();
        if own.is_none_or(|own| own.state().profile().is_none())
            && !survey.profiles.contains_key(region)
        {
            for (id, _) in &configured {
                let detail =
                    "is from an older or another configuration; check that it was not removed";
                findings.add(FindingKind::WorksAgain, id, detail);
            }
        }
        for id in issued
            .chain(configured.iter().map(|it| it.0))
            .filter(|id| !secrets.contains(id))
        {
            findings.add(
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
            findings.add(
                kind,
                setting,
                "backups do not carry this setting; add it to the new configuration",
            );
        }
        if backup_to.is_none() && !request.rehearse {
            findings.add(
                FindingKind::Changed,
                "backup",
                "it will make no backups; pass --backup-to",
            );
        }
        Ok(())
    }

    fn check_incarnation(
        &self,
        request: &RecoveryRequest,
        passed_over: &[Candidate],
        lost: &mut RegionPlan,
    ) {
        let Some(own) = self.source(&lost.region) else {
            return;
        };
        // Running Regions may have admitted this recovery's own incarnation, which never served.
        let output = request.output.as_deref();
        let unfinished =
            output.and_then(|dir| unfinished_incarnation(dir, &lost.region, &lost.nodes));
        let found = passed_over.iter().map(|it| it.data.about().incarnation);
        let accounted_for: Vec<_> = found.chain(unfinished).collect();
        lost.findings
            .add_missing_incarnation(&own.data, &self.sources(), &accounted_for);
    }

    fn check_hosts(&mut self, kit: &mut Kit) -> Result<(), RecoveryError> {
        let new = self
            .lost
            .iter()
            .flat_map(|it| &it.nodes)
            .map(|node| node.cluster.clone());
        let addresses: Vec<_> = new.chain(self.others.values().flatten().cloned()).collect();
        let names = self.lost.iter().map(|it| it.region.to_string());
        let mut seen = BTreeSet::new();
        if let Some(twice) = names
            .chain(addresses.clone())
            .find(|it| !seen.insert(it.clone()))
        {
            return Err(RecoveryError::Duplicate(twice));
        }
        let mut hosts: Vec<_> = addresses
            .iter()
            .map(|it| split_address(it).0.to_owned())
            .collect();
        hosts.extend(kit.profiles.values().flat_map(|it| it.api_names.clone()));
        let mut needs_wider = false;
        for RegionPlan {
            nodes,
            profile,
            findings,
            is_witness,
            ..
        } in &mut self.lost
        {
            hosts.extend(profile.api_names.clone());
            for host in nodes
                .iter()
                .map(|node| split_address(&node.api).0)
                .filter(|_| !*is_witness)
            {
                hosts.push(host.to_owned());
                let permitted = permitted_names(&kit.api_authority, host, &profile.api_names);
                if permitted.is_empty() {
                    needs_wider = true;
                    let detail =
                        "it does not cover the new hosts; give clients the new operator/api-ca.pem";
                    findings.add(FindingKind::Changed, "api-ca.pem", detail);
                } else if !permitted.iter().any(|name| name == host) {
                    let detail = format!("clients can call it only as {}", permitted.join(" or "));
                    findings.add(FindingKind::Changed, host, detail);
                }
            }
        }
        if needs_wider {
            kit.api_authority = kit.api_authority.widened(&hosts, now())?;
        }
        Ok(())
    }
}
