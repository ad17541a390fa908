//! What the steps of one experiment share: the cluster, the clients, the faults in force, and the
//! findings.

use kms_types::Region;
use meridian_local::{fault_meter::FaultId, seen_calls::ClientTally};
use rand::{SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::task::JoinSet;

use crate::{
    access_key::RevokedAccessKey,
    application::{
        Application, ApplicationReport, EvidenceCollector, GatewayEvidence, UnmetRequest,
    },
    callers::Callers,
    catching_up::CatchingUp,
    changes::Changes,
    checks::Checks,
    conditions::Run,
    definition::{ApplicationPlan, Definition, Place, Step, StopConditions, Targets},
    error::{Error, SetupError},
    failover::RegionOutage,
    figures::{Figures, Measure, Rpo, Stretches},
    ground::Ground,
    in_force::InForce,
    keys::{self, DrillKey, Keys},
    observer::{Gap, Observer},
    parts::{self, Parts},
    prober::Prober,
    recovery::{Disturbance, Kind, Moment},
    report::{Checkpoint, StepRun},
    succession::Succession,
    wording::counted,
};

/// The state of an experiment under way.
pub struct Context<'a> {
    /// The cluster.
    pub environment: &'a Ground,
    /// Writes down what is seen.
    pub observer: Arc<Observer>,
    /// API clients.
    pub callers: Callers,
    /// Probes.
    pub prober: Prober,
    /// The user's application, until the drill has judged it.
    pub application: Option<Application>,
    /// Its commands, and what the drill must show of it.
    pub application_plan: ApplicationPlan,
    /// Records the requests of the application and the runbook, on a local cluster.
    pub collector: Option<EvidenceCollector>,
    /// What it has recorded by the end, or why there is nothing.
    pub evidence: Result<GatewayEvidence, String>,
    /// What must be reached.
    pub targets: Targets,
    /// Whether no fault may last longer than the definition says.
    pub has_fixed_timing: bool,
    /// Whether outages are as on AWS.
    pub aws_rules: bool,
    /// Whether those rules have refused a command's promotion.
    pub has_tried_promotion: bool,
    /// Whether a command has moved a key, begun or ended a fault, or left a process running.
    pub has_runbook_effect: bool,
    /// The requests of other clients before the drill.
    pub earlier_clients: Option<Vec<ClientTally>>,
    /// The drill's keys.
    pub keys: Keys,
    /// Its management changes.
    pub changes: Changes,
    /// The access keys that it has deleted.
    pub revoked: Vec<RevokedAccessKey>,
    /// The data Regions.
    pub regions: Vec<Region>,
    /// The definition's parts.
    pub parts: Parts,
    /// The faults.
    pub faults: InForce,
    /// When the first fault or planned change of the primary began.
    pub disturbed_ms: Option<u64>,
    /// Changes of leadership that are no faults.
    pub planned: Vec<Moment>,
    /// When the nodes of a Region were last started, until all of them serve.
    pub started: BTreeMap<Region, u64>,
    /// Whether all Regions agree again after the last fault.
    pub catching_up: CatchingUp,
    /// Regions that do not come back: they are not part of the checks any more.
    pub excluded: BTreeSet<Region>,
    /// Keys that another Region took from their primary, with both.
    pub moved: Vec<Moved>,
    /// Regions whose leader was hurt or sent away, and who comes after it.
    pub successions: BTreeMap<Region, Succession>,
    /// Rotations that were asked for and not yet answered.
    pub rotating: JoinSet<Result<(), String>>,
    /// The Regions that keys were taken from.
    pub former_primaries: BTreeSet<Region>,
    /// The number of the step that injected each fault.
    pub fault_steps: Vec<(usize, FaultId)>,
    /// The start and the end of the newest command, which may have changed the cluster.
    pub last_command: Option<(u64, u64)>,
    /// The start of a command whose effects are not known yet, and the newest fault before it.
    pub unfinished_command: Option<(u64, FaultId)>,
    /// When each key was first seen with a new primary while the newest command ran.
    pub moved_at_ms: BTreeMap<String, u64>,
    /// The periods in which a Region was unavailable.
    pub region_outages: Vec<RegionOutage>,
    /// The drill's seed.
    pub seed: u64,
    /// Chance.
    pub rng: StdRng,
    /// What ends the drill early.
    pub stop: StopConditions,
    /// What holds are multiplied by.
    pub pace: f64,
    /// What the report will say.
    pub findings: Findings,
    /// The step under way.
    pub current: Option<StepRun>,
    /// A signal has ended the drill.
    pub interrupted: bool,
}

/// What the steps have found out so far.
#[derive(Default)]
pub struct Findings {
    /// What was promised, and whether it held.
    pub checks: Checks,
    /// Findings that do not change the verdict.
    pub warnings: Vec<String>,
    /// The targets that were not judged, each with the reason.
    pub not_judged: BTreeMap<String, &'static str>,
    /// The requests of the user's programs that needed a lost Region.
    pub unmet_requests: Vec<UnmetRequest>,
    /// Times that the steps have measured.
    pub stretches: Stretches,
    /// What clients felt of each fault.
    pub disturbances: Vec<Disturbance>,
    /// Every figure, once the steps are over.
    pub measures: Vec<Measure>,
    /// The same by name, and what only some drills have.
    pub figures: Figures,
    /// Acknowledged changes, and those that are missing.
    pub rpo: Rpo,
    /// Every look at all ciphertexts and changes.
    pub checkpoints: Vec<Checkpoint>,
    /// The longest stretch without success of each Region's clients.
    pub outages: BTreeMap<String, Gap>,
    /// How the user's application fared.
    pub application: Option<ApplicationReport>,
    /// Other clients whose requests failed during the drill.
    pub failing_clients: Vec<ClientTally>,
    /// Steps that have ended.
    pub steps: Vec<StepRun>,
    /// The ends of the `hold` steps that were shorter than the definition says.
    pub shortened_holds: Vec<u64>,
}

/// A key with a new primary.
#[derive(Debug, Clone)]
pub struct Moved {
    /// The key, as it is now.
    pub key: DrillKey,
    /// Who led it.
    pub from: Region,
}

impl<'a> Context<'a> {
    /// Makes the keys and starts the probes.
    pub async fn prepare(
        definition: &Definition,
        environment: &'a Ground,
        observer: &Arc<Observer>,
        &Run {
            seed,
            pace,
            is_first_on_cluster,
            ..
        }: &Run,
    ) -> Result<Self, Error> {
        let regions = environment.data_regions();
        let parts = match environment {
            Ground::Local(_) => parts::resolve(definition, &environment.cluster())?,
            Ground::Site(plan) => plan.parts().clone(),
        };
        let leader = match &definition.load.led_by {
            Some(place) => parts::find(&parts, &environment.cluster(), place)?,
            None => regions.first().cloned().ok_or(SetupError::NoDataRegion)?,
        };
        // Before the keys, which would stay on a deployment if this failed.
        let plan = &definition.application;
        let has_runbook = definition.steps().any(|it| matches!(it.step, Step::Run(_)));
        let collector = match plan.exists() || has_runbook || definition.aws_rules {
            true => EvidenceCollector::start(environment, observer, definition.aws_rules).await,
            false => Err("there is no application".to_owned()),
        };
        let (collector, unrecorded) = match collector {
            Ok(collector) => (Some(collector), "the drill ended early".to_owned()),
            Err(why) if definition.aws_rules => return Err(SetupError::Application(why).into()),
            Err(why) => (None, why),
        };
        let application = match plan.exists() {
            true => Some(
                Application::start(
                    plan,
                    environment,
                    observer,
                    collector.as_ref(),
                    is_first_on_cluster,
                )
                .await?,
            ),
            false => None,
        };
        let earlier_clients = environment.other_clients().await?;
        let callers = environment.callers(&regions, observer.clone());
        let keys =
            keys::make_keys(&callers, &regions, &leader, definition.load.keys.max(1)).await?;
        let multi_region = keys.all().iter().filter(|key| key.multi_region).count();
        observer.event(format!(
            "{multi_region} multi-Region keys Enabled in {}",
            counted(regions.len(), "Region")
        ));
        Ok(Self {
            environment,
            observer: observer.clone(),
            changes: Changes::new(&callers, &keys, &regions),
            callers,
            prober: Prober::start(environment, observer),
            application,
            application_plan: plan.clone(),
            collector,
            evidence: Err(unrecorded),
            targets: definition.targets.clone(),
            has_fixed_timing: definition.has_fixed_timing,
            aws_rules: definition.aws_rules,
            has_tried_promotion: false,
            has_runbook_effect: false,
            earlier_clients,
            keys,
            revoked: Vec::new(),
            regions,
            parts,
            faults: InForce::default(),
            disturbed_ms: None,
            planned: Vec::new(),
            started: BTreeMap::new(),
            catching_up: CatchingUp::default(),
            excluded: BTreeSet::new(),
            moved: Vec::new(),
            successions: BTreeMap::new(),
            rotating: JoinSet::new(),
            former_primaries: BTreeSet::new(),
            fault_steps: Vec::new(),
            last_command: None,
            unfinished_command: None,
            moved_at_ms: BTreeMap::new(),
            region_outages: Vec::new(),
            seed,
            // Steps, changes and clients draw from streams of their own: one more draw here does
            // not change what the others choose.
            rng: StdRng::seed_from_u64(seed.wrapping_add(2_000)),
            stop: definition.stop.clone(),
            pace,
            findings: Findings::default(),
            current: None,
            interrupted: false,
        })
    }

    /// The Region that a definition means.
    pub fn region(&self, place: &Place) -> Result<Region, Error> {
        Ok(parts::find(
            &self.parts,
            &self.environment.cluster(),
            place,
        )?)
    }

    /// The data Regions that the drill still counts on.
    pub fn remaining(&self) -> Vec<Region> {
        self.regions
            .iter()
            .filter(|region| !self.excluded.contains(region))
            .cloned()
            .collect()
    }

    /// Those of them that answer.
    pub fn live(&self) -> Vec<Region> {
        let away = self.faults.away(&self.environment.cluster());
        self.remaining()
            .into_iter()
            .filter(|region| !away.contains(region))
            .collect()
    }

    /// A fault, or a planned change of the primary, begins: what is under way now meets it.
    pub fn disturbance_begins(&mut self) {
        if self.disturbed_ms.is_none() {
            self.disturbed_ms = Some(self.observer.now_ms());
            self.findings.rpo.rotations_in_progress_at_loss =
                self.changes.rotations_in_progress().len();
        }
    }

    /// Leadership moves, and nothing is broken: clients may feel it all the same.
    pub fn planned(&mut self, what: String) {
        self.planned.push(Moment {
            at_ms: self.observer.now_ms(),
            kind: Kind::Planned,
            what,
        });
    }

    /// Keeps the stream of changes to the Regions that are there.
    pub fn update_changes(&self) {
        let away = self.faults.away(&self.environment.cluster());
        // What a restored Region acknowledges goes with it when it is rebuilt, and would be found
        // missing.
        let stale = self
            .regions
            .iter()
            .filter(|region| self.observer.is_stale(region))
            .cloned();
        self.changes
            .hindered(away.into_iter().chain(stale).collect(), self.faults.cut());
    }
}
