//! A report as JUnit's XML, which every CI shows: one test for each caller.

use meridian_report::junit::{self, TestCase, TestSuite};
use std::collections::{BTreeMap, BTreeSet};

use super::{Conclusion, Report, words};

#[derive(Default)]
struct Case {
    failures: BTreeSet<String>,
    doubts: BTreeSet<String>,
}

pub(crate) fn render(report: &Report<'_>) -> String {
    let name = format!("lose {} to {}", report.lost, report.to);
    let suite = TestSuite {
        class: name.clone(),
        name,
        cases: cases(report).into_iter().map(test_case).collect(),
        output: report.sentence.clone(),
        ..TestSuite::default()
    };
    junit::render("meridian twin", &[suite])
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

/// A caller passes only if all its calls were judged.
fn test_case((name, Case { failures, doubts }): (&str, Case)) -> TestCase {
    let (verdict, lines) = match failures.is_empty() {
        true => (doubts.is_empty().then_some(Conclusion::Passed), doubts),
        false => (Some(Conclusion::Failed), failures),
    };
    TestCase {
        name: name.to_owned(),
        seconds: 0.0,
        verdict,
        detail: Vec::from_iter(lines).join("\n"),
    }
}
