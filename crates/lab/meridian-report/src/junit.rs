//! JUnit XML, which every CI system shows.

use maud::{Markup, html};

use crate::Verdict;

/// One run.
#[derive(Debug, Default)]
pub struct TestSuite {
    /// Its name.
    pub name: String,
    /// The `classname` of its cases.
    pub class: String,
    /// Its duration.
    pub seconds: f64,
    /// Its start in UTC, without the zone.
    pub timestamp: Option<String>,
    /// Names and values.
    pub properties: Vec<(String, String)>,
    /// Its checks.
    pub cases: Vec<TestCase>,
    /// A summary for people.
    pub output: String,
}

/// One check.
#[derive(Debug)]
pub struct TestCase {
    /// Its name.
    pub name: String,
    /// Its duration.
    pub seconds: f64,
    /// `None` makes it skipped. Inconclusive makes it an error, so that the CI job is not green.
    pub verdict: Option<Verdict>,
    /// Why it did not pass. The first line is the message.
    pub detail: String,
}

/// Returns the document.
pub fn render(name: &str, suites: &[TestSuite]) -> String {
    let total = |verdict| {
        suites
            .iter()
            .map(|suite| suite.count(Some(verdict)))
            .sum::<usize>()
    };
    let tests: usize = suites.iter().map(|suite| suite.cases.len()).sum();
    let xml = html! {
        testsuites name=(name) tests=(tests) failures=(total(Verdict::Failed))
            errors=(total(Verdict::Inconclusive)) {
            @for suite in suites { "\n" (suite.render()) }
        }
    };
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n",
        crate::html::finish(xml)
    )
}

impl TestSuite {
    fn count(&self, verdict: Option<Verdict>) -> usize {
        self.cases
            .iter()
            .filter(|case| case.verdict == verdict)
            .count()
    }

    fn render(&self) -> Markup {
        let time = |seconds: f64| format!("{seconds:.3}");
        html! {
            testsuite name=(self.name) tests=(self.cases.len())
                failures=(self.count(Some(Verdict::Failed)))
                errors=(self.count(Some(Verdict::Inconclusive))) skipped=(self.count(None))
                time=(time(self.seconds)) timestamp=[&self.timestamp] {
                @if !self.properties.is_empty() {
                    properties {
                        @for (name, value) in &self.properties { property name=(name) value=(value) {} }
                    }
                }
                @for case in &self.cases {
                    @let message = case.detail.lines().next().unwrap_or_default();
                    "\n"
                    testcase classname=(self.class) name=(case.name) time=(time(case.seconds)) {
                        @match case.verdict {
                            Some(Verdict::Passed) => {},
                            Some(Verdict::Failed) => failure message=(message) { (case.detail) },
                            Some(Verdict::Inconclusive) => error message=(message) { (case.detail) },
                            None => skipped message=(message) {},
                        }
                    }
                }
                system-out { (self.output) }
            }
        }
    }
}
