//! The checks of drills as JUnit's XML, which every CI shows. Pure: reports in, a text out.

use meridian_report::junit::{self, TestCase, TestSuite};

use crate::report::Report;

/// One test suite for each report, one test case for each check.
pub fn xml(reports: &[Report]) -> String {
    junit::render("meridian drill", &Vec::from_iter(reports.iter().map(suite)))
}

fn suite(report: &Report) -> TestSuite {
    let about = report.about().into_iter();
    let about = about.map(|(name, value)| (name.to_lowercase(), value));
    let figures = report.measures.iter();
    let figures = figures.map(|m| (m.full_name(), m.value_in_words(report.verdict)));
    let case = |name, verdict, detail: &str| TestCase {
        name,
        seconds: 0.0,
        verdict,
        detail: detail.to_owned(),
    };
    let checks = report
        .checks
        .iter()
        .map(|it| case(it.name.clone(), Some(it.outcome), &it.detail));
    let unjudged = report.not_judged.iter().map(|name| {
        case(
            format!("target: {name}"),
            None,
            report.not_judged_because.get(name).unwrap_or(&""),
        )
    });
    TestSuite {
        name: report.drill.clone(),
        class: format!("drill.{}", report.drill),
        seconds: report.end_ms as f64 / 1_000.0,
        timestamp: Some(report.started.trim_end_matches('Z').to_owned()),
        properties: about.chain(figures).collect(),
        cases: checks.chain(unjudged).collect(),
        output: format!("{} {}", report.word(), report.headline()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::html::tests::report;

    #[test]
    fn every_check_is_a_test_case_and_what_failed_says_why() {
        let report = report();
        let xml = xml(&[report.clone(), report]);
        assert_eq!(xml.matches("<testcase ").count(), 4);
        assert_eq!(xml.matches("<failure ").count(), 2);
        assert!(
            xml.contains("tests=\"4\" failures=\"2\" errors=\"0\""),
            "{xml}"
        );
        assert!(xml.contains("&lt;script&gt;alert(1)&lt;/script&gt;"));
    }

    #[test]
    fn an_inconclusive_check_is_an_error_and_control_characters_are_replaced() {
        let mut report = report();
        report.checks[1].outcome = meridian_report::Verdict::Inconclusive;
        report.checks[1].detail = "a\u{1b}[31m\n<".into();
        let xml = xml(&[report]);
        assert!(xml.contains("failures=\"0\" errors=\"1\""), "{xml}");
        assert!(xml.contains(">a\u{fffd}[31m\n&lt;</error>"), "{xml}");
    }
}
