//! Judges what the application and the runbook asked of a lost Region.

use meridian_local::{call_fault::Outcome, fault::Fault, key_use::uses_key};
use meridian_report::Verdict::{self, Failed, Inconclusive};
use std::collections::BTreeSet;

use super::{Judgement, RecordedRun, names};
use crate::{
    application::{
        diagnosis::{FailureCause, diagnose},
        evidence::GatewayEvidence,
        requests::{RequestSource, UnmetRequest, loss_at},
    },
    checks::Check,
    definition::Time,
    recovery::LONG_MS,
    timeline::FaultWindow,
    wording::counted,
};

const MAX_NAMED_REQUESTS: usize = 10;

impl Judgement {
    pub(super) fn judge_requests(&mut self, run: &RecordedRun<'_>, evidence: &GatewayEvidence) {
        let under_rules = |name| run.aws_rules.then_some(name);
        if run.application.is_some()
            && let Some(sentence) = untested_outage(evidence)
        {
            self.conclude(
                under_rules("the application uses the lost Region"),
                Inconclusive,
                sentence,
            );
        }
        if run.application.is_some()
            && let Some(fault) = run.faults.iter().find(|it| has_missed(it, evidence))
        {
            let sentence = format!(
                "None of your application's requests met the fault \"{}\"",
                fault.what
            );
            self.conclude(None, Inconclusive, sentence);
        }
        let others = evidence.requests.count(RequestSource::Other, |_| true);
        if run.application.is_some() && others > 0 {
            self.summary.push(format!(
                "The drill ignored {} of other programs.",
                counted(others, "request")
            ));
        }
        if run.aws_rules && run.has_promoted {
            self.conclude(
                Some("the runbook promotes no key"),
                Failed,
                "The runbook promotes keys, which AWS cannot do".to_owned(),
            );
            self.add_finding(FailureCause::Promotion.because("a command asked for a promotion"));
        }
        self.unmet = evidence.requests.unmet(&evidence.losses);
        let (essential, optional): (Vec<_>, Vec<_>) =
            self.unmet.iter().cloned().partition(|it| it.essential);
        let is_explained = !self.findings.is_empty();
        let name = "no request depends on a lost Region";
        if !essential.is_empty() && (run.aws_rules || run.application.is_some() && !is_explained) {
            // Without a probe, its requests are the only evidence of its recovery.
            let has_no_probe = run.application.is_some_and(|it| it.has_no_probe);
            let is_required = run.aws_rules
                || has_no_probe && run.targets.app_recovery == Some(true) && !run.is_shortened;
            // It might have failed over within its RTO, had the fault lasted.
            let rto_ms = run.targets.app_rto.map(Time::as_ms);
            let is_undecided = Verdict::overall(self.recovery.iter().map(|it| it.verdict(rto_ms)))
                == Inconclusive
                && self.recovery.iter().any(|it| it.needed_fault_to_end())
                && essential
                    .iter()
                    .all(|it| it.source == RequestSource::Application);
            self.conclude(
                is_required.then_some(name),
                if is_undecided { Inconclusive } else { Failed },
                format!("No other Region made up for {}", list(&essential)),
            );
            for unmet in essential
                .iter()
                .filter(|it| it.source == RequestSource::Runbook)
            {
                self.add_finding(
                    FailureCause::of_unmet(&unmet.target)
                        .because(format!("{} failed", unmet.in_words())),
                );
            }
            if !is_explained
                && essential
                    .iter()
                    .any(|it| it.source == RequestSource::Application)
            {
                let mut causes = evidence
                    .losses
                    .iter()
                    .map(|it| diagnose(evidence, it.from_ms..it.to_ms, false, 0));
                causes
                    .find(|it| !it.is_empty())
                    .into_iter()
                    .flatten()
                    .for_each(|it| self.add_finding(it));
            }
        } else if run.aws_rules {
            // A runbook or an application may use a client that sends no app id.
            let mut unattributed = evidence.requests.of(RequestSource::Other);
            let is_doubtful = unattributed
                .any(|it| it.has_failed() && loss_at(&evidence.losses, it.at_ms).is_some());
            self.checks.push(match &evidence.gap {
None if is_doubtful => Check::inconclusive(name, "requests of an unknown program failed; stop other clients, or omit --use-running"),
                Some(gap) => Check::inconclusive(name, gap),
                None => Check::new(
                    name,
                    true,
                    "other Regions made up for each essential request",
                ),
            });
        }
        if run.aws_rules && !optional.is_empty() {
            self.conclude(
                None,
                Failed,
                format!(
                    "No other Region made up for {}; check that nothing depends on that",
                    list(&optional)
                ),
            );
        }
    }
}

/// Says so if the application did its work elsewhere, whatever its health checks have called.
fn untested_outage(evidence: &GatewayEvidence) -> Option<String> {
    let lost = BTreeSet::from_iter(evidence.losses.iter().flat_map(|it| it.lost.clone()));
    let own = evidence
        .requests
        .of(RequestSource::Application)
        .map(|it| &it.target);
    let uses_keys = own.clone().any(|it| uses_key(&it.operation));
    let work = own.filter(|it| it.service == "kms" && uses_key(&it.operation) == uses_keys);
    let regions = BTreeSet::from_iter(work.map(|it| it.region.clone()));
    let advice = match regions.first() {
        Some(region) => format!("fail it back first, or lose its Region with --part lost={region}"),
        None => "probe something that needs KMS".to_owned(),
    };
    (!lost.is_empty() && lost.is_disjoint(&regions)).then(|| {
        format!(
            "The outage of {} tested nothing, because your application used no key there; {advice}",
            names(&lost)
        )
    })
}

/// Whether a fault that fails KMS requests has spared the application. The fault's own count of
/// hits includes the drill's clients.
fn has_missed(window: &FaultWindow, evidence: &GatewayEvidence) -> bool {
    let Some(Fault::Call(fault)) = window.fault.as_ref().map(|it| &it.fault) else {
        return false;
    };
    let mut own = evidence.requests.of(RequestSource::Application);
    // The end of a fault is recorded a moment before it takes effect.
    let period = window.from_ms..window.to_ms.map_or(u64::MAX, |ms| ms + LONG_MS);
    matches!(fault.outcome, Outcome::Error { .. } | Outcome::Disconnect | Outcome::Silence)
        && fault.calls.services.is_empty()
        // An application rightly stays away from a lost Region.
        && loss_at(&evidence.losses, window.from_ms).is_none()
        && !own.any(|it| !it.has_succeeded() && period.contains(&it.at_ms))
}

fn list(requests: &[UnmetRequest]) -> String {
    let named = requests
        .iter()
        .take(MAX_NAMED_REQUESTS)
        .map(UnmetRequest::in_words);
    let rest =
        (requests.len() > MAX_NAMED_REQUESTS).then(|| "and others in report.json".to_owned());
    Vec::from_iter(named.chain(rest)).join(", ")
}
