//! Finds what a program's requests show, however it has ended.

use kms_types::Region;
use std::{collections::BTreeSet, time::Duration};

use crate::{
    run::Run,
    scenario::Scenario,
    trace::{Call, Outcome, keys_used},
    weakness::{Observation, Weakness},
};

/// A program that runs this long after its last request, beyond a usual exit, has not just stopped.
const LINGERING: Duration = Duration::from_secs(1);

/// The operation that creates a kind of resource, and those that remove it.
const RESOURCES: [(&str, &[&str]); 2] = [
    ("CreateKey", &["ScheduleKeyDeletion"]),
    ("CreateGrant", &["RetireGrant", "RevokeGrant"]),
];

pub(super) fn of_scenario(
    scenario: &Scenario,
    run: &Run,
    baseline: &Run,
    blamed: Option<&Call>,
) -> Option<Observation> {
    match scenario {
        Scenario::LostResponse(operation) => lost_response(operation, run, baseline),
        Scenario::KeyDisabled(home) => use_after_refusal(run, baseline, home),
        Scenario::OutageEnds { skip } => no_recovery(run, baseline, *skip),
        Scenario::ShortPages | Scenario::EmptyPage => {
            let call = blamed.filter(|call| call.has_unread_page)?;
            // After a short page, the program may have found what it was looking for.
            let matters = *scenario == Scenario::EmptyPage
                || run.effects(Call::has_written) != baseline.effects(Call::has_written);
            let happened = format!("the program did not ask for the next page, and {run}");
            matters.then(|| Weakness::FirstPageOnly.at(Some(call), happened))
        }
        _ => None,
    }
}

/// Finds keys and grants that would not exist without the fault.
pub(super) fn extra_resources(
    scenario: &Scenario,
    run: &Run,
    baseline: &Run,
    blamed: Option<&Call>,
) -> Option<Observation> {
    let acknowledged = || run.calls.iter().filter(|call| call.has_succeeded());
    if created(acknowledged(), "CreateKey") > created(&baseline.calls, "CreateKey") {
        let weakness = match scenario {
            Scenario::ShortPages | Scenario::EmptyPage => Weakness::FirstPageOnly,
            Scenario::StaleRead => Weakness::AssumesConsistency,
            _ => Weakness::CreatesKeyOnError,
        };
        return Some(weakness.at(
            blamed,
            "the program created a key that it otherwise does not".into(),
        ));
    }
    // A program that was stopped had no chance to clean up.
    let rerun = run
        .rerun
        .as_deref()
        .map(|it| it.calls.as_slice())
        .or(run.has_succeeded().then_some(&[]))?;
    RESOURCES.iter().find_map(|(creation, removals)| {
        // An attempt counts: no program can clean up while that very request fails.
        let removed = |calls: &[Call]| {
            let attempts = calls
                .iter()
                .filter(|call| removals.contains(&call.operation.as_str()));
            attempts
                .map(|call| call.fingerprint)
                .collect::<BTreeSet<_>>()
                .len()
        };
        let is_named = |id: &String| {
            acknowledged().any(|call| {
                call.operation.ends_with("Alias")
                    && call.key_name.as_ref().is_some_and(|it| it.ends_with(id))
            })
        };
        let mut unnamed = acknowledged().filter(|call| {
            call.operation == *creation && call.created.as_ref().is_some_and(|id| !is_named(id))
        });
        let leftover = unnamed.nth(removed(&run.calls))?;
        let extra = (created(acknowledged().chain(rerun), creation) + removed(&baseline.calls))
            .checked_sub(created(&baseline.calls, creation) + removed(&run.calls) + removed(rerun))
            .filter(|extra| *extra > 0)?;
        let happened =
            format!("the program {run}, and {extra} of its {creation} results stayed unused");
        Some(Weakness::LeftBehind.at(Some(leftover), happened))
    })
}

fn created<'a>(calls: impl IntoIterator<Item = &'a Call>, operation: &str) -> usize {
    let calls = calls.into_iter().filter(|call| call.operation == operation);
    calls
        .filter_map(|call| call.created.as_ref())
        .collect::<BTreeSet<_>>()
        .len()
}

fn lost_response(operation: &str, run: &Run, baseline: &Run) -> Option<Observation> {
    let mut since = run.calls.iter().skip_while(|call| !call.is_faulted);
    let lost = since.next()?;
    let times = created(&run.calls, operation);
    let usual = created(&baseline.calls, operation);
    if times > usual {
        let happened = format!("{operation} took effect {times} times instead of {usual}");
        return Some(Weakness::DuplicateWrite.at(Some(lost), happened));
    }
    match &since
        .find(|call| call.fingerprint == lost.fingerprint)?
        .outcome
    {
        Outcome::Error(code) if run.has_failed() => {
            let happened =
                format!("the change was made, the retry got {code}, and the program {run}");
            Some(Weakness::FailsOnLostResponse.at(Some(lost), happened))
        }
        _ => None,
    }
}

/// Finds a use of a disabled key's replica that the baseline did not make.
fn use_after_refusal(run: &Run, baseline: &Run, home: &Region) -> Option<Observation> {
    let usual = keys_used(&baseline.calls);
    let since = run
        .calls
        .iter()
        .skip_while(|call| !call.has_error("DisabledException"));
    let call = since.filter(|call| call.uses_key()).find(|call| {
        call.key.as_ref().is_some_and(|arn| {
            !usual.contains(arn)
                && usual
                    .iter()
                    .any(|known| known.key == arn.key && known.region == *home)
        })
    })?;
    let happened = format!("after DisabledException in {home}, the program used the replica");
    Some(Weakness::UsesRefusedKey.at(Some(call), happened))
}

/// Finds a program that keeps running after an outage, but never calls KMS again.
fn no_recovery(run: &Run, baseline: &Run, skip: usize) -> Option<Observation> {
    let last = run.calls.last().filter(|call| call.is_faulted)?;
    let usual_rest = baseline.duration.saturating_sub(baseline.calls.last()?.at);
    let has_lingered = run.duration.saturating_sub(last.at) > usual_rest.min(LINGERING) + LINGERING;
    let has_skipped = run.effects(|_| true) <= skip && baseline.calls.len() > skip + 1;
    let has_continued = match run.has_succeeded() {
        true => (has_lingered || has_skipped) && (run.check.is_none() || !run.is_correct()),
        false => has_lingered && run.has_failed(),
    };
    let happened = format!("the program went on without calling KMS again, and {run}");
    has_continued.then(|| Weakness::NoRecovery.at(Some(last), happened))
}
