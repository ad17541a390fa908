//! The report as JUnit XML: one test case per run. A run that could not be judged is an error.

use meridian_report::junit::{self, TestCase, TestSuite};

use super::{Report, Verdict};

impl Report {
    pub(super) fn junit(&self) -> String {
        let case = |name: &str, seconds, verdict, detail: &str| TestCase {
            name: name.to_owned(),
            seconds,
            verdict: Some(verdict),
            detail: detail.to_owned(),
        };
        let runs = self
            .runs
            .iter()
            .map(|run| case(&run.name, run.seconds, run.verdict, &run.detail));
        let stopped = self
            .stopped
            .iter()
            .map(|why| case("test", 0.0, Verdict::Inconclusive, why));
        let suite = TestSuite {
            name: self.command.clone(),
            class: "meridian.test".to_owned(),
            seconds: self.runs.iter().map(|run| run.seconds).sum(),
            cases: runs.chain(stopped).collect(),
            output: self.text(),
            ..TestSuite::default()
        };
        junit::render("meridian test", &[suite])
    }
}
