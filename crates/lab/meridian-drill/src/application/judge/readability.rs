//! Judges the application's data without a lost Region.

use meridian_local::call_fault::key_name;
use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{Judgement, RecordedRun, names};
use crate::{
    application::{
        claims::Claim,
        data::{DataReport, KeyObstacle},
        evidence::GatewayEvidence,
        requests::RequestSource,
    },
    wording::counted,
};

const NEVERTHELESS: &str = ", but the probe and the check succeeded";
const TARGET: &str = "target: app unreadable";

impl Judgement {
    pub(super) fn judge_data(&mut self, run: &RecordedRun<'_>) {
        let evidence = run.evidence.and_then(|it| match self.data.is_empty() {
            true => Err("no Region was lost while another survived"),
            false => Ok(it),
        });
        let evidence = match evidence {
            Ok(evidence) => evidence,
            Err(why) if run.targets.app_unreadable.is_some() => {
                let sentence = format!("Your data was not checked: {why}");
                return self.conclude(Some(TARGET), Inconclusive, sentence);
            }
            Err(_) => return,
        };
        for report in self.data.clone() {
            self.judge_ciphertexts(run, evidence, &report);
            self.judge_setup_data(run, evidence, &report);
            self.judge_signatures(run, &report);
        }
        self.judge_data_target(run, evidence);
        for name in &run.plan.accept_unreadable {
            let keys = evidence.data.keys();
            let mut resources = evidence
                .stranded_writes
                .iter()
                .filter_map(|it| it.key.as_ref());
            if !resources.any(|it| it == name)
                && !keys
                    .iter()
                    .any(|it| evidence.data.names_of(it.key).contains(key_name(name)))
            {
                let sentence = format!(
                    "--accept-unreadable names {name}, but no request has used a key by that name"
                );
                self.conclude(None, Inconclusive, sentence);
            }
        }
    }

    /// Whether a check has succeeded although KMS failed to decrypt data of this key for it.
    fn is_read_otherwise(
        &self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        cause: &KeyObstacle,
    ) -> bool {
        let sources = [RequestSource::Check, RequestSource::Application];
        let mut requests = sources.into_iter().flat_map(|it| evidence.requests.of(it));
        let is_for_check = |at_ms| {
            let mut checks = run.checks();
            checks.any(|it| (it.from_ms..=it.to_ms + evidence.max_delay_ms).contains(&at_ms))
        };
        // A program may read its keys only when it starts.
        let is_for_start = |at_ms| {
            let mut starts = run.application.into_iter().flat_map(|it| &it.restarts);
            starts.any(|it| (it.from_ms..=it.to_ms).contains(&at_ms))
        };
        self.has_own_way(run)
            && requests.any(|it| {
                it.purpose() == "Decrypt"
                    && !it.has_succeeded()
                    && cause.names.contains(it.key_name())
                    && (is_for_check(it.at_ms) || is_for_start(it.at_ms))
            })
    }

    fn judge_ciphertexts(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        report: &DataReport,
    ) {
        let all = counted(report.ciphertexts, "ciphertext");
        let lost = names(&report.lost);
        let unaccepted = report
            .obstacles
            .iter()
            .filter(|it| !run.accepts(&it.0.names));
        let (bypassed, refuting): (Vec<_>, Vec<_>) =
            unaccepted.partition(|it| self.is_read_otherwise(run, evidence, it.0));
        let sentence = |causes: &[(&KeyObstacle, &u64)]| {
            let others = match causes.len() {
                0 | 1 => String::new(),
                count => format!("; and {}", counted(count - 1, "other cause")),
            };
            let count: u64 = causes.iter().map(|it| it.1).sum();
            let detail = &causes.first()?.0.obstacle.detail;
            Some(format!(
                "{count} of your {all} would be unreadable without {lost} ({detail}{others})"
            ))
        };
        if let Some(sentence) = sentence(&refuting) {
            self.object(Claim::EarlierData, Failed, &sentence);
            refuting
                .iter()
                .for_each(|it| self.add_finding(it.0.finding()));
        }
        let doubts = [
            sentence(&bypassed).map(|it| it + NEVERTHELESS),
            (report.unchecked > 0).then(|| {
                format!(
                    "{} of your {all} could not be checked without {lost}",
                    report.unchecked
                )
            }),
            evidence
                .gap
                .as_ref()
                .map(|gap| format!("Some of your data was missed, because {gap}")),
        ];
        for doubt in doubts.into_iter().flatten() {
            self.object(Claim::EarlierData, Inconclusive, &doubt);
            self.conclude(None, Inconclusive, doubt);
        }
    }

    /// Judges the ciphertexts that only the setup has touched.
    fn judge_setup_data(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        report: &DataReport,
    ) {
        for (cause, count) in report
            .setup_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.0.names))
        {
            let sentence = format!(
                "{} of your setup would be unreadable without {} ({})",
                counted(*count, "ciphertext"),
                names(&report.lost),
                cause.obstacle.detail
            );
            // What the application may not decrypt may be meant for another program.
            if cause.obstacle.kind.is_denial() || self.is_read_otherwise(run, evidence, cause) {
                self.object(Claim::EarlierData, Inconclusive, &sentence);
                self.conclude(None, Inconclusive, sentence);
            } else {
                self.object(Claim::EarlierData, Failed, &sentence);
                self.add_finding(cause.finding());
            }
        }
    }

    fn judge_signatures(&mut self, run: &RecordedRun<'_>, report: &DataReport) {
        let lost = names(&report.lost);
        let has_own_way = self.has_own_way(run);
        for cause in report
            .verifying_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.names))
        {
            let sentence = format!(
                "Without {lost}, KMS cannot verify your earlier MACs or signatures ({})",
                cause.obstacle.detail
            );
            if has_own_way {
                let sentence = sentence + NEVERTHELESS;
                self.object(Claim::EarlierData, Inconclusive, &sentence);
                self.conclude(None, Inconclusive, sentence);
            } else {
                self.object(Claim::EarlierData, Failed, &sentence);
                self.add_finding(cause.finding());
            }
        }
        for cause in report
            .signing_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.names))
        {
            let sentence = format!(
                "Without {lost}, KMS cannot verify or repeat your earlier signatures or shared secrets ({})",
                cause.obstacle.detail
            );
            // Verifiers may have kept the public key, which only the user's check can tell.
            if !has_own_way {
                let advice = format!("{sentence}; add a --check that verifies one");
                self.object(Claim::EarlierData, Inconclusive, &advice);
            }
            self.conclude(None, Inconclusive, sentence);
        }
    }

    /// The target also counts the ciphertexts of accepted keys.
    fn judge_data_target(&mut self, run: &RecordedRun<'_>, evidence: &GatewayEvidence) {
        let Some(limit) = run.targets.app_unreadable else {
            return;
        };
        let unreadable = |report: &DataReport| {
            let causes = report.obstacles.iter();
            let causes = causes.filter(|it| !self.is_read_otherwise(run, evidence, it.0));
            causes.map(|it| it.1).sum::<u64>()
        };
        let counts = self.data.iter().map(|it| (unreadable(it), it.unchecked));
        let (unreadable, unchecked) = counts.max().unwrap_or_default();
        let verdict = match unreadable > limit {
            true => Failed,
            false if unreadable + unchecked > limit || evidence.gap.is_some() => Inconclusive,
            false if !evidence.data.services.is_empty() => {
                let why = "other AWS services hold some of the data";
                return self.not_judged.push(("app unreadable".to_owned(), why));
            }
            false => Passed,
        };
        let sentence = format!(
            "{} would be unreadable, and {unchecked} could not be checked",
            counted(unreadable, "ciphertext")
        );
        self.conclude(Some(TARGET), verdict, sentence);
    }
}
