//! Judges the application's data without a lost Region.

use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{Judgement, RecordedRun, names};
use crate::{
    application::{claims::Claim, data::DataReport},
    wording::counted,
};

const NEVERTHELESS: &str = ", but the probe and the check succeeded";

impl Judgement {
    pub(super) fn judge_data(&mut self, run: &RecordedRun<'_>) {
        let limit = run.targets.app_unreadable;
        let name = limit.map(|_| "target: app unreadable");
        let not_checked = |why: &str| format!("Your data was not checked: {why}");
        let evidence = match run.evidence {
            Ok(evidence) => evidence,
            Err(why) if limit.is_some() => {
                return self.conclude(name, Inconclusive, not_checked(why));
            }
            Err(_) => return,
        };
        self.data = evidence.data.reports(&evidence.losses);
        let Some(worst) = self
            .data
            .iter()
            .max_by_key(|it| (it.unreadable, it.unchecked))
            .cloned()
        else {
            if limit.is_some() {
                self.conclude(
                    name,
                    Inconclusive,
                    not_checked("no Region was lost while another survived"),
                );
            }
            return;
        };
        let DataReport {
            ciphertexts,
            unreadable,
            unchecked,
            ..
        } = worst;
        let all = counted(ciphertexts, "ciphertext");
        let lost = names(&worst.lost);
        let others = match worst.obstacles.len() {
            0 | 1 => String::new(),
            count => format!("; and {}", counted(count - 1, "other cause")),
        };
        let mut sentence = match worst.obstacles.first() {
            Some(cause) => format!(
                "{unreadable} of your {all} would be unreadable without {lost} ({}{others})",
                cause.detail
            ),
            None if ciphertexts == 0 => {
                "The drill saw no ciphertext that your application may decrypt".to_owned()
            }
            None if unchecked == 0 => format!("Without {lost}, KMS can decrypt your {all}"),
            None => format!(
                "Without {lost}, KMS can decrypt {} of your {all}",
                ciphertexts - unchecked
            ),
        };
        let caveats = [
            (worst.by_copy > 0)
                .then(|| format!("; {} rely on a copy under another key", worst.by_copy)),
            (unchecked > 0).then(|| format!("; {unchecked} could not be checked")),
            evidence
                .gap
                .as_ref()
                .map(|gap| format!("; others were missed, because {gap}")),
            worst
                .truncated
                .then(|| "; further ones were not recorded".to_owned()),
            evidence
                .data
                .has_service_data
                .then(|| "; data in other AWS services was not checked".to_owned()),
        ];
        sentence.extend(caveats.into_iter().flatten());
        let allowed = limit.unwrap_or(0);
        let may_exceed = self
            .data
            .iter()
            .any(|it| it.unreadable + it.unchecked > allowed);
        let verdict = match unreadable > allowed {
            true => Failed,
            false if may_exceed || evidence.gap.is_some() => Inconclusive,
            false => Passed,
        };
        let has_own_way = self.has_own_way(run);
        let is_bypassed = verdict == Failed && has_own_way;
        let unjudged = if is_bypassed {
            sentence += NEVERTHELESS;
            Some("the probe and the check succeeded")
        } else {
            let has_service_data = verdict == Passed && evidence.data.has_service_data;
            has_service_data.then_some("other AWS services hold some of the data")
        };
        // What is within the target's limit is still not readable.
        let is_doubtful = unjudged.is_some() || verdict == Passed && unreadable + unchecked > 0;
        self.object(
            Claim::EarlierData,
            if is_doubtful { Inconclusive } else { verdict },
            &sentence,
        );
        match unjudged.filter(|_| limit.is_some() || is_bypassed) {
            Some(why) => {
                self.not_judged
                    .extend(limit.map(|_| ("app unreadable".to_owned(), why)));
                self.conclude(None, Inconclusive, sentence);
            }
            None => self.conclude(name, verdict, sentence),
        }
        for report in self.data.clone() {
            self.judge_other_data(run, &report, has_own_way);
        }
        for obstacle in worst.obstacles.into_iter().filter(|_| !is_bypassed) {
            self.add_finding(obstacle.into());
        }
    }

    /// Judges what the target does not count: the setup's ciphertexts, MACs and signatures.
    fn judge_other_data(&mut self, run: &RecordedRun<'_>, report: &DataReport, has_own_way: bool) {
        let lost = names(&report.lost);
        if report.unreadable_of_setup > 0 {
            let sentence = format!(
                "Without {lost}, your application could not decrypt {} that only the setup touched",
                counted(report.unreadable_of_setup, "ciphertext")
            );
            self.object(Claim::EarlierData, Inconclusive, &sentence);
            self.conclude(None, Inconclusive, sentence);
        }
        if let Some(cause) = report.verifying_obstacles.first() {
            let sentence = format!(
                "Without {lost}, KMS cannot verify your earlier MACs or signatures ({}){}",
                cause.detail,
                if has_own_way { NEVERTHELESS } else { "" }
            );
            let verdict = if has_own_way { Inconclusive } else { Failed };
            let is_required = !has_own_way && run.aws_rules && run.targets.app_unreadable.is_some();
            self.object(Claim::EarlierData, verdict, &sentence);
            self.conclude(
                is_required.then_some("earlier MACs and signatures can be verified"),
                verdict,
                sentence,
            );
            for obstacle in report.verifying_obstacles.iter().filter(|_| !has_own_way) {
                self.add_finding(obstacle.clone().into());
            }
        } else if let Some(cause) = &report.signing_obstacle {
            let sentence = format!(
                "Without {lost}, KMS cannot verify or repeat your earlier signatures or shared secrets ({})",
                cause.detail
            );
            self.object(Claim::EarlierData, Inconclusive, &sentence);
            self.conclude(None, Failed, sentence);
        }
    }
}
