//! Decides what one run shows.
//!
//! A prompt non-zero exit is correct whenever no correct program could succeed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    process::ExitStatus,
    time::Duration,
};

use crate::{
    scenario::Scenario,
    trace::{Call, Outcome, keys_used},
    weakness::{Observation, Weakness},
};

/// More attempts of one request than this, in quick succession, are a retry storm.
const STORM_ATTEMPTS: usize = 20;
const STORM_INTERVAL: Duration = Duration::from_millis(100);

/// One execution of a command.
pub(crate) struct Run {
    pub(crate) ending: Ending,
    pub(crate) calls: Vec<Call>,
    pub(crate) duration: Duration,
    pub(crate) output: String,
    /// The user's check, if there is one and the command exited with 0.
    pub(crate) check: Option<Box<Run>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Exited(ExitStatus),
    /// Stopped after it had waited so long without a response.
    Hung(Duration),
    /// Stopped at the limit of time or of requests.
    OverLimit,
}

pub(crate) enum Judgement {
    Passed,
    Found(Vec<Observation>),
    NotJudged(String),
}

impl Run {
    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(self.ending, Ending::Exited(status) if status.success())
    }

    /// Returns `true` if the command exited with 0, and its check did too.
    pub(crate) fn is_correct(&self) -> bool {
        self.has_succeeded()
            && self
                .check
                .as_ref()
                .is_none_or(|check| check.has_succeeded())
    }
}

/// Says how the command and its check ended.
impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ending {
            Ending::Exited(status) => match status.code() {
                Some(code) => write!(f, "exited with {code}")?,
                None => write!(f, "ended by {status}")?,
            },
            Ending::Hung(time) => {
                write!(f, "waited over {:.0} s for a response", time.as_secs_f64())?
            }
            Ending::OverLimit => write!(
                f,
                "was stopped after {:.0?} and {} requests",
                self.duration,
                self.calls.len()
            )?,
        }
        match &self.check {
            Some(check) if !check.has_succeeded() => write!(f, ", but the check {check}"),
            _ => Ok(()),
        }
    }
}

/// `replica_problems` are the reasons why the baseline's requests would fail in another Region.
pub(crate) fn judge(
    scenario: &Scenario,
    run: &Run,
    baseline: &Run,
    replica_problems: &[Observation],
) -> Judgement {
    let failed = run.calls.iter().rfind(|call| !call.has_succeeded());
    let about = |weakness, call: Option<&Call>, happened: String| Observation {
        weakness,
        call: call.map(ToString::to_string).unwrap_or_default(),
        happened,
    };
    let outcome = |weakness| {
        about(
            weakness,
            failed.or(run.calls.last()),
            format!("the program {run}"),
        )
    };
    let mut found = Vec::new();
    found.extend(
        retry_storm(&run.calls, &baseline.calls).map(|(call, attempts, interval)| {
            let happened = format!("one request was sent {attempts} times, {interval:.0?} apart");
            about(Weakness::RetryStorm, Some(call), happened)
        }),
    );
    let has_failed = matches!(run.ending, Ending::Exited(status) if !status.success());
    let is_wrong = run.has_succeeded() && !run.is_correct();
    match scenario {
        _ if matches!(run.ending, Ending::Hung(_)) => found.push(outcome(Weakness::Hang)),
        _ if run.ending == Ending::OverLimit
            && found.is_empty()
            && is_retrying_without_limit(run, baseline) =>
        {
            found.push(about(
                Weakness::Hang,
                failed,
                format!("the program kept retrying, and {run}"),
            ));
        }
        Scenario::KeyRotated if has_failed || is_wrong => {
            found.push(outcome(Weakness::BreaksOnRotation))
        }
        Scenario::AliasMoved if has_failed || is_wrong => {
            found.push(outcome(Weakness::BreaksOnAliasMove))
        }
        _ if is_wrong => found.push(outcome(Weakness::FalseSuccess)),
        Scenario::RegionDown(home) if has_failed => {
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
            let has_replica = !replica_problems.iter().any(|problem| {
                matches!(
                    problem.weakness,
                    Weakness::SingleRegionKey | Weakness::NoReplica
                )
            });
            if let Some(call) = elsewhere.clone().find(is_pinned).filter(|_| has_replica) {
                let happened = format!(
                    "the program asked {} for an ARN of {home}, and {run}",
                    call.region
                );
                found.push(about(Weakness::PinnedArn, Some(call), happened));
            } else if elsewhere.next().is_none() || replica_problems.is_empty() {
                found.push(outcome(Weakness::NoFailover));
            }
            found.extend_from_slice(replica_problems);
        }
        Scenario::RegionSlow(_) if has_failed => found.push(outcome(Weakness::FailsWhenSlow)),
        Scenario::ThrottleOnce if has_failed => found.push(outcome(Weakness::NoRetry)),
        _ => {}
    }
    match scenario {
        Scenario::LostResponse(operation) => {
            let created = |run: &Run| {
                let calls = run.calls.iter().filter(|call| call.operation == *operation);
                calls
                    .filter_map(|call| call.created.as_ref())
                    .collect::<BTreeSet<_>>()
                    .len()
            };
            if created(run) > created(baseline) {
                let happened = format!(
                    "{operation} took effect {} times instead of {}",
                    created(run),
                    created(baseline)
                );
                found.push(about(Weakness::DuplicateWrite, failed, happened));
            }
        }
        Scenario::KeyDisabled(home) => {
            found.extend(use_after_refusal(run, baseline, home).map(|call| {
                let happened =
                    format!("after DisabledException in {home}, the program used the replica");
                about(Weakness::UsesRefusedKey, Some(call), happened)
            }));
        }
        _ => {}
    }
    if !found.is_empty() {
        Judgement::Found(found)
    } else if run.ending == Ending::OverLimit {
        Judgement::NotJudged(format!(
            "the program {run}; raise --hang-after or --time-limit"
        ))
    } else if run.has_succeeded() && run.check.is_none() && has_skipped_work(run, baseline) {
        Judgement::NotJudged(
            "the program exited with 0 although requests failed; only --check can \
                 tell lost data from deferred work"
                .to_owned(),
        )
    } else {
        Judgement::Passed
    }
}

/// Returns the request that is repeated most, its attempts and their mean interval, if that is a
/// storm. A program may send equal requests on purpose, so the baseline's number is allowed.
pub(crate) fn retry_storm<'a>(
    calls: &'a [Call],
    baseline: &[Call],
) -> Option<(&'a Call, usize, Duration)> {
    let attempts = most_repeated(
        calls
            .iter()
            .filter(|call| matches!(call.outcome, Outcome::Error(_))),
    )?;
    let first = *attempts.first()?;
    let normal = most_repeated(
        baseline
            .iter()
            .filter(|call| call.operation == first.operation),
    );
    let allowed = STORM_ATTEMPTS.max(normal.map_or(0, |calls| calls.len()));
    let interval =
        (attempts.last()?.at - first.at).checked_div(u32::try_from(attempts.len() - 1).ok()?)?;
    (attempts.len() > allowed && interval < STORM_INTERVAL).then_some((
        first,
        attempts.len(),
        interval,
    ))
}

fn is_retrying_without_limit(run: &Run, baseline: &Run) -> bool {
    let attempts = most_repeated(run.calls.iter().filter(|call| !call.has_succeeded()));
    let usual = most_repeated(baseline.calls.iter()).map_or(1, |calls| calls.len());
    attempts.is_some_and(|attempts| attempts.len() > STORM_ATTEMPTS * usual)
}

fn most_repeated<'a>(calls: impl Iterator<Item = &'a Call>) -> Option<Vec<&'a Call>> {
    let mut requests: BTreeMap<u64, Vec<&Call>> = BTreeMap::new();
    calls.for_each(|call| requests.entry(call.fingerprint).or_default().push(call));
    requests.into_values().max_by_key(Vec::len)
}

/// Returns a use of a disabled key's replica that the baseline did not make.
fn use_after_refusal<'a>(
    run: &'a Run,
    baseline: &Run,
    home: &kms_types::Region,
) -> Option<&'a Call> {
    let usual = keys_used(&baseline.calls);
    let refusal = run
        .calls
        .iter()
        .position(|call| call.has_error("DisabledException"))?;
    run.calls
        .iter()
        .skip(refusal)
        .filter(|call| call.uses_key())
        .find(|call| {
            call.key.as_ref().is_some_and(|arn| {
                !usual.contains(arn)
                    && usual
                        .iter()
                        .any(|known| known.key == arn.key && known.region == *home)
            })
        })
}

/// Returns `true` if a request failed, and its operation succeeded less often than in the baseline.
fn has_skipped_work(run: &Run, baseline: &Run) -> bool {
    let successes = |run: &Run, operation: &str| {
        run.calls
            .iter()
            .filter(|call| call.operation == operation && call.has_succeeded())
            .count()
    };
    let failed = run.calls.iter().filter(|call| !call.has_succeeded());
    let failed: BTreeSet<&str> = failed.map(|call| call.operation.as_str()).collect();
    failed
        .into_iter()
        .any(|operation| successes(run, operation) < successes(baseline, operation))
}
