//! What a drill found: figures, counts, checks, verdict, timeline; as JSON for machines. `text` and
//! `html` show it to people.

mod headline;
mod text;

use meridian_local::seen_calls::ClientTally;
use meridian_report::Verdict;
use serde::Serialize;
use std::collections::BTreeMap;

use crate::{
    application::{ApplicationReport, ClaimResult, UnmetRequest},
    checks::Check,
    conditions::{Load, Machine, Program, Run},
    definition::Definition,
    error::Error,
    figures::{Figures, Measure, Rpo, Unit},
    latency::Series,
    observer::{Counts, Gap, Observer},
    recovery::Disturbance,
    stalls::Stall,
    timeline::{Event, FaultWindow},
    verdict::RunStatus,
    verify::Sweep,
};

/// The version of the JSON report.
pub const VERSION: u32 = 3;

/// The report of one run.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The version of this format.
    pub version: u32,
    /// The drill's name.
    pub drill: String,
    /// What it rehearses.
    pub description: String,
    /// When it began, UTC. All other times count from here.
    pub started: String,
    /// The same in milliseconds since 1970.
    pub started_ms: u64,
    /// Seed of its choices.
    pub seed: u64,
    /// What repeats it.
    pub command: String,
    /// What ran it.
    pub program: Program,
    /// On which machine.
    pub machine: Machine,
    /// What clients did.
    pub load: Load,
    /// What it ran on.
    pub cluster: ClusterShape,
    /// The definition's parts, and the Region that each of them was.
    pub parts: BTreeMap<String, String>,
    /// The part `lost`: the Region that was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<String>,
    /// The part `successor`: the Region that took over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoted: Option<String>,
    /// Every figure, with what it counts from and until, and its target.
    pub measures: Vec<Measure>,
    /// The times among them by name.
    pub figures: Figures,
    /// Acknowledged changes, and those that are missing.
    pub rpo: Rpo,
    /// Calls.
    pub counts: Counts,
    /// Every check of all ciphertexts and changes, the last one in the end.
    pub checkpoints: Vec<Checkpoint>,
    /// Every check.
    pub checks: Vec<Check>,
    /// Findings that do not change the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The result in one word.
    pub verdict: RunStatus,
    /// The targets that were not judged.
    pub not_judged: Vec<String>,
    /// The reason for each of them.
    pub not_judged_because: BTreeMap<String, &'static str>,
    /// The requests of the application and the runbook that needed a lost Region.
    pub unmet_requests: Vec<UnmetRequest>,
    /// When the machine itself was too slow.
    pub stalls: Vec<Stall>,
    /// True if every check held.
    pub passed: bool,
    /// Why the drill ended before its last step did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
    /// The steps as they went.
    pub steps: Vec<StepRun>,
    /// When which fault was in force.
    pub faults: Vec<FaultWindow>,
    /// What clients felt of each fault, of its end, and of planned changes.
    pub disturbances: Vec<Disturbance>,
    /// The longest stretch without success of each Region's clients.
    pub outages: BTreeMap<String, Gap>,
    /// How the user's application fared; absent if only Meridian's own clients were tested.
    pub application: Option<ApplicationReport>,
    /// The other clients of a local cluster whose KMS requests failed during the drill.
    pub failing_clients: Vec<ClientTally>,
    /// How long the clients of each Region waited, over time.
    pub latency: Vec<Series>,
    /// When it ended, since its begin.
    pub end_ms: u64,
    /// What happened when.
    pub timeline: Vec<Event>,
}

/// What a drill ran on.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ClusterShape {
    /// Data Regions.
    pub regions: Vec<String>,
    /// The witness Region.
    pub witness: Option<String>,
    /// Nodes per data Region.
    pub nodes_per_region: usize,
}

/// All ciphertexts and changes, looked at once.
#[derive(Debug, Clone, Serialize)]
pub struct Checkpoint {
    /// When, in words.
    pub name: String,
    /// When it began.
    pub at_ms: u64,
    /// The ciphertexts.
    pub sweep: Sweep,
    /// Acknowledged changes that were missing.
    pub missing: usize,
}

/// One step as it went.
#[derive(Debug, Clone, Serialize)]
pub struct StepRun {
    /// From 1.
    pub number: usize,
    /// Line of the definition.
    pub line: usize,
    /// The step as written.
    pub step: String,
    /// When it began.
    pub from_ms: u64,
    /// When it ended.
    pub to_ms: u64,
    /// How.
    pub outcome: StepOutcome,
    /// The end of what the command of a `run` step has printed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

/// How a step ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepOutcome {
    /// It was done.
    Done,
    /// It could not be done, or not in time.
    Failed,
    /// A stop condition ended it.
    Stopped,
    /// A signal ended it.
    Interrupted,
}

impl Report {
    /// The result in one word.
    pub fn word(&self) -> &'static str {
        self.verdict.word()
    }

    /// The worst outcome of any check.
    pub fn outcome(&self) -> Verdict {
        Verdict::overall(self.checks.iter().map(|check| check.outcome))
    }

    /// Returns `true` if the headline already says this about the application.
    pub fn is_in_headline(&self, sentence: &str) -> bool {
        self.is_in_claims(sentence)
            || self
                .application
                .as_ref()
                .is_some_and(|it| it.judged.summary.contains(sentence))
    }

    /// The claims about the application.
    pub fn claims(&self) -> &[ClaimResult] {
        self.application
            .as_ref()
            .map_or(&[], |it| &it.judged.claims)
    }

    fn is_in_claims(&self, sentence: &str) -> bool {
        let mut claims = self.claims().iter();
        claims.any(|it| it.evidence == sentence || it.warning().as_deref() == Some(sentence))
    }

    /// The checks that did not hold.
    pub fn failed(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(|check| !check.held)
    }

    /// The times that have a value, by name.
    pub fn times(&self) -> impl Iterator<Item = (String, u64)> {
        let times = self.measures.iter();
        let times = times.filter(|measure| measure.unit == Unit::Ms);
        times.filter_map(|measure| Some((measure.full_name(), measure.value?)))
    }

    /// Of a drill that ended before its first step: with why, and what was seen until then.
    pub fn not_begun(
        definition: &Definition,
        run: &Run,
        observer: &Observer,
        failure: &Error,
    ) -> Self {
        let name = "every step is carried out";
        let reason = failure.explain();
        let stalls = observer.stalls();
        let overrun = failure.is_timeout().then(|| observer.overrun_since(0));
        let check = match failure.is_interrupt() {
            true => Check::inconclusive(name, &reason),
            false => Check::new(name, false, &reason).unless_stalled(overrun, &stalls),
        };
        let verdict = match failure.is_interrupt() {
            true => RunStatus::Interrupted,
            false => check.outcome.into(),
        };
        Self {
            version: VERSION,
            drill: definition.name.clone(),
            description: definition.description.clone(),
            started: observer.began().to_rfc3339(),
            started_ms: observer.began().as_millis(),
            seed: run.seed,
            command: run.command.clone(),
            program: Program::default(),
            machine: Machine::now().in_the_end(),
            load: Load::of(&definition.load, run.pace),
            cluster: ClusterShape::default(),
            parts: BTreeMap::new(),
            lost: None,
            promoted: None,
            measures: Vec::new(),
            figures: Figures::default(),
            rpo: Rpo::default(),
            counts: observer.counts(),
            checkpoints: Vec::new(),
            checks: vec![check],
            warnings: Vec::new(),
            not_judged: Vec::new(),
            not_judged_because: BTreeMap::new(),
            unmet_requests: Vec::new(),
            stalls,
            verdict,
            passed: false,
            stopped: Some(reason),
            steps: Vec::new(),
            faults: Vec::new(),
            disturbances: Vec::new(),
            outages: BTreeMap::new(),
            application: None,
            failing_clients: Vec::new(),
            latency: Vec::new(),
            end_ms: observer.now_ms(),
            timeline: observer.events(),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::checks::Checks;

    #[test]
    fn check_without_problems_holds() {
        let mut checks = Checks::default();
        checks.none("a", &[], "fine");
        checks.none("b", &["x".into(), "y".into()], "fine");
        let list = checks.into_list();
        assert!(list[0].held && list[0].detail == "fine");
        assert!(!list[1].held && list[1].detail == "x; y");
    }
}
