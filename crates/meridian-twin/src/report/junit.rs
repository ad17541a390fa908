//! A report as JUnit's XML, which every CI shows: one test for each caller.

use maud::{Markup, html};
use std::collections::{BTreeMap, BTreeSet};

use super::{Conclusion, Report, words};

#[derive(Default)]
struct Case {
    failures: BTreeSet<String>,
    doubts: BTreeSet<String>,
}

pub(crate) fn render(report: &Report<'_>) -> String {
    let cases = cases(report);
    let failures = cases
        .values()
        .filter(|case| !case.failures.is_empty())
        .count();
    let skipped = cases.values().filter(|case| case.is_skipped()).count();
    let suite = format!("lose {} to {}", report.lost, report.to);
    let xml = html! {
        testsuites name="meridian twin" tests=(cases.len()) failures=(failures) {
            testsuite name=(suite) tests=(cases.len()) failures=(failures) skipped=(skipped) {
                @for (principal, case) in &cases {
                    testcase classname=(suite) name=(principal) { (case.result()) }
                }
                system-out { (report.sentence) }
            }
        }
    };
    // XML has no way to write them.
    let xml = xml
        .into_string()
        .replace(|c: char| c.is_control() && c != '\n', " ");
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{xml}\n")
}

fn cases<'a>(report: &Report<'a>) -> BTreeMap<&'a str, Case> {
    let mut cases: BTreeMap<&str, Case> = BTreeMap::new();
    for judged in &report.calls {
        let call = judged.call;
        let case = cases.entry(&call.principal).or_default();
        case.doubts.extend(judged.reason.clone());
        for cause in &judged.causes {
            let error = judged.error.unwrap_or_default();
            case.failures.insert(format!(
                "{} on {}: {error}. {}.",
                call.operation,
                call.key.key,
                cause.title()
            ));
        }
    }
    // Skipped tests alone would leave a CI job green.
    if report.verdict == Conclusion::Inconclusive {
        let case = cases.entry("all input is judged").or_default();
        case.failures.insert(report.sentence.clone());
        case.failures.extend(words::unjudged(report));
    }
    cases
}

impl Case {
    /// A caller passes only if all its calls were judged.
    fn is_skipped(&self) -> bool {
        self.failures.is_empty() && !self.doubts.is_empty()
    }

    fn result(&self) -> Markup {
        html! {
            @if let Some(first) = self.failures.first() {
                failure message=(first) { @for line in &self.failures { (line) "\n" } }
            } @else if let Some(first) = self.doubts.first() {
                skipped message=(first) {}
            }
        }
    }
}
