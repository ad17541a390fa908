//! The planner: decides from the sources and the request what a recovery does. It does no I/O.

mod assessment;
mod placement;
mod text;

use kms_admin::{OperatorError, is_retired, node_file::Member};
use kms_procedures::{KitError, kit::Kit};
use kms_region::OrderAuthority;
use kms_state::{Directory, Level, RemovedVoter, RestoredKeys, State, Voter};
use kms_types::{KeyId, Region};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    audit_import::AuditSource,
    candidate::Candidate,
    carry::CarryOver,
    choose::{Choice, choose},
    error::RecoveryError,
    findings::Findings,
    merge::Sources,
    profile::Profile,
    rebuild::Rebuild,
    recovered::RestoreError,
    request::{LostRegion, RecoveryRequest},
    restrictions::{Restriction, Restrictions},
    survey::{Survey, describe_empty},
};

/// How a lost Region returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// On new nodes that the kit certifies, with the newest shared data of any source.
    Recover,
    /// On a node with its own configuration, from the state that the operator has named. That may
    /// be meant to undo a deletion, so other Regions add only rotations and denials.
    Restore {
        /// `false` if running Regions have invited it.
        is_alone: bool,
        /// Whether the operator has chosen among several histories.
        has_chosen: bool,
        /// Whether the operator has confirmed the plan by its id.
        is_reviewed: bool,
    },
}

/// Everything that a recovery will do.
pub struct Plan {
    method: Method,
    pub(crate) chosen: Vec<Candidate>,
    passed_over: Vec<Candidate>,
    /// The directory before the recovery.
    pub(crate) directory: Directory,
    pub(crate) lost: Vec<RegionPlan>,
    /// The addresses of all other voters.
    pub(crate) others: BTreeMap<Region, Vec<String>>,
    running: BTreeSet<Region>,
    /// Further authorities that running nodes may present, in PEM.
    pub(crate) authorities: String,
    /// All API hosts, if the API authority must be widened for them.
    pub(crate) wider_api_hosts: Option<Vec<String>>,
    pub(crate) level: Level,
    keys_disabled: bool,
    pub(crate) carry: CarryOver,
    pub(crate) options: BTreeSet<String>,
    pub(crate) audit_sources: BTreeSet<AuditSource>,
    pub(crate) empty_locations: BTreeSet<String>,
    pub(crate) unchecked: BTreeSet<String>,
    pub(crate) warnings: BTreeSet<String>,
    /// Sources that are not used, with the keys whose material only they have.
    unused: BTreeMap<String, Vec<KeyId>>,
}

#[derive(Clone, Serialize)]
pub(crate) struct RegionPlan {
    pub(crate) region: Region,
    pub(crate) is_witness: bool,
    pub(crate) nodes: Vec<Member>,
    source: Option<String>,
    authenticity: Option<&'static str>,
    /// Why the other backups show that `source` may be forged.
    doubt: Option<&'static str>,
    /// The backup locations from which `source` was read.
    locations: BTreeSet<String>,
    /// The Region's own changes after this time are lost.
    state_at_ms: Option<u64>,
    backup_to: Option<String>,
    pub(crate) findings: Findings,
    /// Keys that someone had disabled, and that should not be enabled with the others.
    pub(crate) disabled_before: BTreeSet<KeyId>,
    #[serde(skip)]
    pub(crate) profile: Profile,
    /// These and `unmet` follow from the operator's own flags, so the plan's id covers neither.
    #[serde(skip)]
    pub(crate) restrictions: Restrictions,
    #[serde(skip)]
    pub(crate) unmet: Vec<Restriction>,
}

impl RegionPlan {
    fn new(region: &Region, own: Option<&Candidate>) -> Self {
        Self {
            region: region.clone(),
            is_witness: false,
            nodes: Vec::new(),
            source: own.map(Candidate::describe),
            authenticity: own.map(|it| it.data.authenticity.as_str()),
            doubt: own.and_then(|it| it.data.doubt),
            locations: own
                .map(|it| it.data.locations().clone())
                .unwrap_or_default(),
            state_at_ms: own.map(|it| it.data.about.region_time.as_millis()),
            backup_to: None,
            findings: Findings::default(),
            disabled_before: BTreeSet::new(),
            profile: Profile::default(),
            restrictions: Restrictions::default(),
            unmet: Vec::new(),
        }
    }
}

impl Plan {
    /// Plans a recovery, or says what the operator must decide first. `verifier` checks the orders
    /// in the sources.
    pub fn new(
        request: &RecoveryRequest,
        kit: &Kit,
        verifier: &dyn OrderAuthority,
        mut survey: Survey,
    ) -> Result<Self, RecoveryError> {
        let mut plan = Self::choose_sources(request, kit, &mut survey)?;
        let voters: Vec<_> = plan.directory.voters.keys().cloned().collect();
        for region in &voters {
            plan.others
                .insert(region.clone(), plan.addresses(region, kit, &survey));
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
            plan.lost.push(plan.place(request, kit, &survey, lost)?);
            plan.others.remove(&lost.region);
        }
        plan.lost
            .sort_by_key(|it| (it.is_witness, it.region.clone()));
        plan.assess(request, &survey, verifier)?;
        if !request.rehearse {
            plan.check_hosts(kit)?;
        }
        Ok(plan)
    }

    /// Plans the restore of `source`. The survey has at most one state of each other Region.
    pub(crate) fn for_restore(
        request: &RecoveryRequest,
        source: Candidate,
        is_alone: bool,
        verifier: &dyn OrderAuthority,
        survey: &mut Survey,
    ) -> Result<Self, RecoveryError> {
        let (passed_over, mut chosen): (Vec<_>, Vec<_>) = survey
            .candidates
            .drain(..)
            .partition(|it| it.region() == source.region());
        let lost = vec![RegionPlan::new(source.region(), Some(&source))];
        let directory = source.directory().clone();
        chosen.insert(0, source);
        let level = return_level(&Sources::of(&chosen), !is_alone)?;
        let mut plan = Self {
            method: Method::Restore {
                is_alone,
                is_reviewed: request.confirm.is_some(),
                has_chosen: !request.histories.is_empty(),
            },
            lost,
            level,
            ..Self::of_choice(
                request,
                Choice {
                    chosen,
                    passed_over,
                    directory,
                },
                survey,
            )
        };
        plan.assess(request, survey, verifier)?;
        Ok(plan)
    }

    fn choose_sources(
        request: &RecoveryRequest,
        kit: &Kit,
        survey: &mut Survey,
    ) -> Result<Self, RecoveryError> {
        let mut candidates = std::mem::take(&mut survey.candidates);
        candidates.retain(|it| kit.check_deployment(it.data.about.deployment, "").is_ok());
        let choice = choose(request, candidates, |directory| survey.serving(directory))?;
        let choice = choice.ok_or_else(|| {
            let unreadable = survey.unreadable.iter().map(|(.., why)| why);
            let reasons = unreadable.chain(&survey.unchecked).cloned();
            let empty = describe_empty(&survey.empty_locations);
            RecoveryError::NoSource(empty.chain(reasons).collect())
        })?;
        let sources = Sources::of(&choice.chosen);
        if sources
            .states()
            .filter_map(State::trust_root)
            .any(|root| is_retired(root, kit.authority.certificate_pem()))
        {
            return Err(KitError::Replaced.into());
        }
        let mut running = survey.serving(&choice.directory);
        let level = return_level(&sources, choice.chosen.iter().any(Candidate::is_running))?;
        for source in choice.chosen.iter().filter(|it| it.is_running()) {
            running.insert(source.region().clone());
            survey.forget_nodes_outside(&choice.directory);
        }
        Ok(Self {
            authorities: crate::kit::ordered_authorities(kit, &sources),
            running,
            level,
            ..Self::of_choice(request, choice, survey)
        })
    }

    fn of_choice(request: &RecoveryRequest, choice: Choice, survey: &Survey) -> Self {
        Self {
            method: Method::Recover,
            chosen: choice.chosen,
            passed_over: choice.passed_over,
            directory: choice.directory,
            authorities: String::new(),
            running: BTreeSet::new(),
            level: Level::NEWEST,
            lost: Vec::new(),
            others: BTreeMap::new(),
            wider_api_hosts: None,
            keys_disabled: request.keys_disabled,
            carry: CarryOver::default(),
            options: request.planned_options(),
            audit_sources: survey.audit_sources.clone(),
            empty_locations: survey.empty_locations.clone(),
            unchecked: survey.unchecked.clone(),
            warnings: survey.warnings.clone(),
            unused: BTreeMap::new(),
        }
    }

    pub(crate) fn sources(&self) -> Sources<'_> {
        Sources::of(&self.chosen)
    }

    pub(crate) fn source(&self, region: &Region) -> Option<&Candidate> {
        self.chosen.iter().find(|it| it.region() == region)
    }

    /// Returns the running Region that proposes the new incarnations.
    pub(crate) fn proposer(&self) -> Option<&Candidate> {
        self.chosen.iter().find(|it| it.is_running())
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.directory.is_majority(&self.running)
    }

    /// Returns `true` if no running Region can change IAM records meanwhile.
    pub(crate) fn can_change_identities(&self) -> bool {
        if let Method::Restore { is_alone, .. } = self.method {
            return is_alone;
        }
        let mut running = self.chosen.iter().filter(|it| it.is_running());
        running.all(|it| {
            let home = it.data.state().identity_home();
            home.is_some_and(|(home, _)| self.lost.iter().any(|lost| lost.region == *home))
        })
    }

    /// Returns the identity home, if it runs.
    pub(crate) fn running_home(&self) -> Option<&Region> {
        let sources = self.sources();
        let (home, _) = sources.newest_identity()?.identity_home()?;
        self.running.get(home)
    }

    /// Returns the Region that would admit the lost ones without a majority.
    pub fn decides_alone(&self) -> Option<&Region> {
        self.proposer()
            .filter(|_| !self.has_majority())
            .map(Candidate::region)
    }

    /// Fails if a Region would be less strict than it was, and the operator has not waived that.
    pub fn check_restrictions(&self) -> Result<(), RecoveryError> {
        let unmet = self.lost.iter().flat_map(|lost| {
            lost.unmet
                .iter()
                .map(|it| format!("{}: {}", lost.region, it.advice()))
        });
        match Vec::from_iter(unmet) {
            unmet if unmet.is_empty() => Ok(()),
            unmet => Err(RecoveryError::LessStrict(unmet)),
        }
    }

    /// Returns the builder of the lost Regions' states. The planner assesses the same states that
    /// the executor writes.
    pub(crate) fn rebuild<'a>(
        &'a self,
        directory: &'a Directory,
        authority: &'a dyn OrderAuthority,
    ) -> Rebuild<'a> {
        let sources = self.sources();
        let mut registers = match self.method {
            Method::Recover => sources.registers(),
            Method::Restore { .. } => BTreeMap::new(),
        };
        let data_regions = self
            .lost
            .iter()
            .filter(|it| !it.is_witness)
            .map(|it| &it.region);
        self.carry
            .amend_registers(&mut registers, &sources, &data_regions.collect());
        Rebuild {
            method: self.method,
            sources,
            registers,
            directory,
            authority,
            passed_over: Sources::of(&self.passed_over),
            carry: &self.carry,
            has_majority: self.has_majority(),
            level: self.level,
            keys: match self.keys_disabled {
                true => RestoredKeys::Disabled,
                false => RestoredKeys::AsTheyWere,
            },
        }
    }

    /// Returns the directory in which every Region is a new incarnation.
    pub(crate) fn new_directory(&self, voters: &[Voter]) -> Result<Directory, RecoveryError> {
        let mut new = self.lost.iter().zip(voters).peekable();
        let (first, voter) = new.peek().ok_or(OperatorError::NoRegion)?;
        let alone = self.directory.alone(&first.region, Voter::clone(voter));
        let mut directory = alone.map_err(RestoreError::from)?;
        // All sources are now superseded, also those of a Region that was restored separately.
        for earlier in self.sources().states().filter_map(State::directory) {
            directory.generation = directory.generation.max(earlier.generation + 1);
            for (region, voter) in &earlier.voters {
                let removed = RemovedVoter {
                    region: region.clone(),
                    verifying_key: voter.verifying_key,
                };
                directory
                    .removed
                    .entry(voter.incarnation)
                    .or_insert(removed);
            }
        }
        for (lost, voter) in new {
            let nodes = lost.nodes.iter().map(|node| node.cluster.clone());
            directory.voters.insert(lost.region.clone(), voter.clone());
            directory.links.insert(lost.region.clone(), nodes.collect());
            directory.before.insert(lost.region.clone());
        }
        Ok(directory)
    }

    /// Covers what the operator decides. It leaves out what changes by itself: the position of
    /// unused sources, which may still be writing backups, and the keys of running Regions.
    pub fn id(&self) -> String {
        let mut lost = self.lost.clone();
        for region in &mut lost {
            region.findings.0.retain(|it| !it.is_live);
        }
        let content = self.content(&lost, BTreeSet::from_iter(self.unused.values()));
        hex::encode(
            kms_crypto::sha256(&[content.to_string().as_bytes()])
                .split_at(4)
                .0,
        )
    }

    /// Returns the plan with its id.
    pub fn as_json(&self) -> Value {
        let mut plan = self.content(&self.lost, &self.unused);
        plan.as_object_mut()
            .map(|fields| fields.insert("id".into(), self.id().into()));
        plan
    }

    fn content(&self, lost: &[RegionPlan], unused: impl Serialize) -> Value {
        json!({
            "lost": lost,
            "running": self.running,
            "unsafe": self.decides_alone(),
            "keys_disabled": self.keys_disabled,
            "empty_locations": self.empty_locations,
            "unchecked": self.unchecked,
            "unused": unused,
            "warnings": self.warnings,
            "level": self.level.number(),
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
                return Err(
                    match self
                        .passed_over
                        .iter()
                        .find(|it| it.region() == region && self.running.is_empty())
                    {
                        Some(other) => {
                            RecoveryError::RegionOfOtherHistory(region.clone(), other.name.clone())
                        }
                        None => RecoveryError::UnknownRegion(region.clone()),
                    },
                );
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
}

/// Returns the feature level at which lost Regions return.
fn return_level(sources: &Sources<'_>, others_run: bool) -> Result<Level, RecoveryError> {
    if sources.level() > Level::NEWEST {
        return Err(RecoveryError::LevelTooHigh(sources.level()));
    }
    Ok(match others_run {
        // Running Regions may still need to go back to the previous release.
        true => sources.level().max(Level::FLOOR),
        false => Level::NEWEST,
    })
}
