//! Judges the application's data without a lost Region.

use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{Judgement, RecordedRun, names};
use crate::{application::data::DataReport, wording::counted};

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
            Err(why) => return self.summary.push(not_checked(why) + "."),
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
            None if unchecked == 0 => format!("Your {all} would stay readable without {lost}"),
            None => format!(
                "{} of your {all} would be readable without {lost}",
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
        if verdict == Passed && limit.is_some() && evidence.data.has_service_data {
            self.not_judged.push((
                "app unreadable".to_owned(),
                "other AWS services hold some of the data",
            ));
            self.conclude(None, Inconclusive, sentence);
        } else {
            self.conclude(name, verdict, sentence);
        }
        if let Some(cause) = &worst.signing_obstacle {
            let sentence = format!(
                "Without {lost}, KMS cannot verify or repeat your earlier signatures, MACs or shared \
                 secrets ({})",
                cause.detail
            );
            self.conclude(None, Failed, sentence);
        }
        worst
            .obstacles
            .into_iter()
            .for_each(|it| self.add_finding(it.into()));
    }
}
