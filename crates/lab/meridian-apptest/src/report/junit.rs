//! The report as JUnit XML: one test case per run. A run that could not be judged is an error.

use meridian_report::junit::{self, TestCase, TestSuite};

use super::{Finding, Report, Verdict};

impl Report {
    pub(super) fn junit(&self) -> String {
        let case = |name: &str, seconds, verdict, detail: &str| TestCase {
            name: name.to_owned(),
            seconds,
            verdict,
            detail: detail.to_owned(),
        };
        let runs = self.runs.iter().map(|run| {
            let findings: Vec<String> = run.findings.iter().map(Finding::text).collect();
            let detail = format!("{}\n\n{}", run.detail, findings.join("\n"));
            case(
                &run.name,
                run.seconds,
                run.verdict.judged(),
                detail.trim_end(),
            )
        });
        let skipped = self.skipped.iter().map(|run| TestCase {
            name: run.name.clone(),
            seconds: 0.0,
            verdict: None,
            detail: run.reason.to_owned(),
        });
        let stopped = self
            .stopped
            .iter()
            .map(|why| case("test", 0.0, Some(Verdict::Inconclusive), why));
        let suite = TestSuite {
            name: self.command.clone(),
            class: "meridian.test".to_owned(),
            seconds: self.runs.iter().map(|run| run.seconds).sum(),
            cases: runs.chain(skipped).chain(stopped).collect(),
            output: self.text(),
            ..TestSuite::default()
        };
        junit::render("meridian test", &[suite])
    }
}
