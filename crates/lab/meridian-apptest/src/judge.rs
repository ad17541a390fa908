//! Decides what one run shows, from its recorded requests, files and output.
//!
//! [`judge_ending`] is the table of fault and ending. The submodules look for what any run can
//! show. Nothing here reads a clock or a file.

pub(crate) mod caveats;
pub(crate) mod delivery;
pub(crate) mod disclosure;
mod effects;
mod recovery;
pub(crate) mod requests;
#[cfg(test)]
mod tests;

use kms_types::Region;

use crate::{
    files::changes::InputFile,
    run::{Ending, Run},
    scenario::Scenario,
    trace::{Call, Outcome},
    weakness::{Impact, Observation, Weakness},
};

/// How the program behaves without faults.
#[derive(Default)]
pub(crate) struct Reference {
    pub(crate) first: Run,
    /// The second run, which has warm caches like all later ones.
    pub(crate) baseline: Run,
    /// The reasons why its requests would fail in another Region.
    pub(crate) replica_problems: Vec<Observation>,
    /// The text files that it may be meant to encrypt.
    pub(crate) inputs: Vec<InputFile>,
    /// Whether it can run twice without a reset. Tried once a rerun has gone wrong.
    pub(crate) is_repeatable: Option<bool>,
}

/// A run has passed if this is empty.
#[derive(Default)]
pub(crate) struct Judgement {
    pub(crate) found: Vec<Observation>,
    /// Why the run may hide more.
    pub(crate) doubt: Option<String>,
}

/// What a correct program does under a fault.
enum Expectation<'a> {
    /// It continues in another Region.
    FailsOver(&'a Region),
    /// The fault passes, so it succeeds. Failing shows this weakness.
    Retries(Weakness),
    /// KMS behaves as documented. Any other result than the usual one shows this weakness.
    IsUnaffected(Weakness),
    /// It may be impossible to succeed, so a prompt failure is correct.
    MayFail,
}

enum RunOutcome<'a> {
    /// It exited with 0, and the check passed.
    Correct,
    /// It exited with 0, and there is no check.
    Unchecked,
    /// It exited with 0, and the check failed.
    Wrong,
    Failed,
    /// It was stopped because of this request.
    Stuck(Option<&'a Call>),
    /// It or the check ran into a limit.
    Unfinished,
}

impl Judgement {
    pub(crate) fn doubt(why: String) -> Self {
        Self {
            found: Vec::new(),
            doubt: Some(why),
        }
    }

    pub(crate) fn found(found: impl IntoIterator<Item = Observation>) -> Self {
        Self {
            found: found.into_iter().collect(),
            doubt: None,
        }
    }

    pub(crate) fn has(&self, weakness: Weakness) -> bool {
        self.found.iter().any(|it| it.weakness == weakness)
    }

    /// Returns `true` if a busy machine may have caused a finding.
    pub(crate) fn needs_confirmation(&self, run: &Run) -> bool {
        let mut calls = run.with_followers().flat_map(|run| &run.calls);
        let has_timed_out =
            calls.any(|call| !call.is_faulted && call.outcome == Outcome::NoResponse);
        self.found
            .iter()
            .any(|it| has_timed_out || it.weakness.depends_on_timing())
    }
}

pub(crate) fn judge(scenario: &Scenario, run: &Run, reference: &Reference) -> Judgement {
    let baseline = &reference.baseline;
    let blamed = requests::blame(run, baseline);
    let mut judgement = judge_ending(scenario, run, reference, blamed);
    if let Some(storm) = requests::retry_storm(&run.calls, &baseline.calls) {
        judgement.found.retain(|it| it.weakness != Weakness::Hang);
        judgement.found.push(storm);
    }
    let recovery = recovery::judge(run, reference, blamed);
    judgement.doubt = judgement.doubt.or(recovery.doubt);
    let others = recovery
        .found
        .into_iter()
        .chain(effects::of_scenario(scenario, run, baseline, blamed))
        .chain(effects::extra_resources(scenario, run, baseline, blamed))
        .chain(disclosure::find(run, reference, blamed));
    for other in others {
        if !judgement.has(other.weakness) {
            judgement.found.push(other);
        }
    }
    if judgement.found.len() > 1 {
        // Any other finding says more precisely what came of the error.
        judgement
            .found
            .retain(|it| it.weakness != Weakness::IgnoresError);
    }
    judgement
}

fn judge_ending(
    scenario: &Scenario,
    run: &Run,
    reference: &Reference,
    blamed: Option<&Call>,
) -> Judgement {
    use Expectation::{FailsOver, IsUnaffected, MayFail, Retries};
    let shows = |weakness: Weakness, call: Option<&Call>| {
        let happened = match call.filter(|it| !it.is_faulted).map(|it| &it.outcome) {
            Some(Outcome::Error(code)) => format!("the program {run}; KMS had returned {code}"),
            _ => format!("the program {run}"),
        };
        Judgement::found([weakness.at(call, happened)])
    };
    match (outcome(run), expectation(scenario)) {
        (RunOutcome::Correct, FailsOver(_) | Retries(_) | IsUnaffected(_) | MayFail) => {
            Judgement::default()
        }
        (RunOutcome::Unchecked, FailsOver(_) | Retries(_) | IsUnaffected(_) | MayFail) => {
            judge_unchecked(scenario, run, &reference.baseline)
        }
        (RunOutcome::Wrong, FailsOver(_) | Retries(_) | MayFail) => {
            shows(Weakness::FalseSuccess, blamed)
        }
        (RunOutcome::Wrong, IsUnaffected(weakness)) => {
            // Wrong data is more than a note, whatever its cause.
            let graver = (weakness.impact() != Impact::DataLoss).then_some(Weakness::FalseSuccess);
            Judgement::found(
                graver
                    .into_iter()
                    .chain([weakness])
                    .flat_map(|it| shows(it, blamed).found),
            )
        }
        (RunOutcome::Failed, FailsOver(home)) => {
            explain_failed_failover(home, run, reference, blamed)
        }
        (RunOutcome::Failed, Retries(weakness) | IsUnaffected(weakness)) => shows(weakness, blamed),
        // `recovery` decides whether it has stopped without harm.
        (RunOutcome::Failed, MayFail) => Judgement::default(),
        (RunOutcome::Stuck(call), FailsOver(_) | Retries(_) | MayFail) => {
            shows(Weakness::Hang, call)
        }
        (RunOutcome::Stuck(call), IsUnaffected(weakness)) => shows(weakness, call),
        (RunOutcome::Unfinished, FailsOver(_) | Retries(_) | IsUnaffected(_) | MayFail) => {
            Judgement::doubt(format!("the program {run}; raise --time-limit"))
        }
    }
}

fn outcome(run: &Run) -> RunOutcome<'_> {
    match run.ending {
        Ending::Exited(status) if !status.success() => RunOutcome::Failed,
        Ending::Exited(_) => match &run.check {
            None => RunOutcome::Unchecked,
            Some(check) if check.has_succeeded() => RunOutcome::Correct,
            Some(check) if check.has_failed() => RunOutcome::Wrong,
            Some(_) => RunOutcome::Unfinished,
        },
        Ending::Waiting { call, .. } | Ending::Idle { call, .. } | Ending::Repeating { call } => {
            RunOutcome::Stuck(run.calls.get(call))
        }
        Ending::OverLimit => RunOutcome::Unfinished,
    }
}

fn expectation(scenario: &Scenario) -> Expectation<'_> {
    use Expectation::{FailsOver, IsUnaffected, MayFail, Retries};
    match scenario {
        Scenario::RegionDown(home) | Scenario::RegionSilent(home) => FailsOver(home),
        Scenario::RegionSlow(_) => Retries(Weakness::FailsWhenSlow),
        Scenario::ThrottleOnce => Retries(Weakness::NoRetry),
        Scenario::ServerError(_) => Retries(Weakness::FailsOnServerError),
        Scenario::KeyRotated => IsUnaffected(Weakness::BreaksOnRotation),
        Scenario::AliasMoved => IsUnaffected(Weakness::BreaksOnAliasMove),
        Scenario::StaleRead => IsUnaffected(Weakness::AssumesConsistency),
        Scenario::ShortPages | Scenario::EmptyPage => IsUnaffected(Weakness::FirstPageOnly),
        Scenario::Rare(_) => IsUnaffected(Weakness::FailsOnRareResponse),
        Scenario::Throttle { .. }
        | Scenario::LostResponse(_)
        | Scenario::KeyDisabled(_)
        | Scenario::AccessDenied(_)
        | Scenario::OutageEnds { .. } => MayFail,
    }
}

/// Without a check, an exit with 0 is believed only if the program has done its usual work.
fn judge_unchecked(scenario: &Scenario, run: &Run, baseline: &Run) -> Judgement {
    let Some(call) = requests::abandoned(run, baseline) else {
        return Judgement::default();
    };
    let happened = "the program exited with 0 although requests failed";
    if let Some(file) = recovery::lost_file(run, run, baseline) {
        let happened = format!(
            "the content of `{}` is gone: {happened}",
            file.path.display()
        );
        return Judgement::found([Weakness::DataLoss.at(Some(call), happened)]);
    }
    match scenario {
        Scenario::StaleRead => {
            Judgement::found([Weakness::AssumesConsistency.at(Some(call), happened.into())])
        }
        // A program may do without one optional request.
        Scenario::ServerError(_) | Scenario::AccessDenied(_) | Scenario::OutageEnds { .. } => {
            Judgement::found([Weakness::IgnoresError.at(Some(call), happened.into())])
        }
        _ => Judgement::doubt(format!(
            "{happened}; only --check can tell lost data from deferred work"
        )),
    }
}

fn explain_failed_failover(
    home: &Region,
    run: &Run,
    reference: &Reference,
    blamed: Option<&Call>,
) -> Judgement {
    let problems = &reference.replica_problems;
    let mut elsewhere = run.calls.iter().filter(|call| call.region != *home);
    let home_arn = format!(":kms:{home}:");
    let is_pinned = |call: &&Call| {
        !call.has_succeeded()
            && call
                .key_name
                .as_ref()
                .is_some_and(|name| name.contains(&home_arn))
    };
    // A single-Region key is not found elsewhere under any name.
    let was_unnoticed = |problem: &Observation| {
        problem
            .formerly
            .iter()
            .any(|(name, _)| *name == Weakness::NoFailover)
    };
    let has_replica = !problems.iter().any(|it| {
        matches!(it.weakness, Weakness::SingleRegionKey | Weakness::NoReplica) && !was_unnoticed(it)
    });
    let cause = match elsewhere.clone().find(is_pinned).filter(|_| has_replica) {
        Some(call) => {
            let happened = format!(
                "the program asked {} for an ARN of {home}, and {run}",
                call.region
            );
            Some(Weakness::PinnedArn.at(Some(call), happened))
        }
        None => (elsewhere.next().is_none() || problems.is_empty())
            .then(|| Weakness::NoFailover.at(blamed, format!("the program {run}"))),
    };
    let former = match &cause {
        Some(cause) => (cause.weakness, cause.call.clone()),
        None => (Weakness::NoFailover, blamed.cloned()),
    };
    let problems = problems.iter().cloned().map(|mut problem| {
        if was_unnoticed(&problem) {
            problem.formerly.push(former.clone());
        }
        problem
    });
    Judgement::found(cause.into_iter().chain(problems))
}
