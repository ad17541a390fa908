//! The checks of drills as JUnit's XML, which every CI shows. Pure: reports in, a text out.

use std::fmt::Write;

use crate::{report::Report, verdict::Verdict};

/// One test suite for each report, one test case for each check.
pub fn xml(reports: &[Report]) -> String {
    let mut suites = String::new();
    reports.iter().for_each(|report| suite(&mut suites, report));
    let tests: usize = reports.iter().map(|report| report.checks.len()).sum();
    let failures: usize = reports.iter().map(failures).sum();
    let errors: usize = reports.iter().map(errors).sum();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <testsuites name=\"meridian drill\" tests=\"{tests}\" failures=\"{failures}\" \
         errors=\"{errors}\">\n\
         {suites}</testsuites>\n"
    )
}

/// What ended the drill by a signal is no finding about the cluster.
fn errors(report: &Report) -> usize {
    match report.verdict {
        Verdict::Interrupted => report.failed().count(),
        Verdict::Passed | Verdict::Failed => 0,
    }
}

fn failures(report: &Report) -> usize {
    report.failed().count() - errors(report)
}

fn suite(out: &mut String, report: &Report) {
    let seconds = |ms: u64| format!("{:.3}", ms as f64 / 1_000.0);
    let _ = writeln!(
        out,
        "<testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"0\" \
         time=\"{}\" timestamp=\"{}\">",
        escaped(&report.drill),
        report.checks.len(),
        failures(report),
        errors(report),
        seconds(report.end_ms),
        escaped(report.started.trim_end_matches('Z'))
    );
    let _ = writeln!(out, "<properties>");
    let about = report.about().into_iter();
    let about = about.map(|(name, value)| (name.to_lowercase(), value));
    let figures = report.measures.iter();
    let figures = figures.map(|m| (m.full_name(), m.in_words(m.value)));
    for (name, value) in about.chain(figures) {
        let _ = writeln!(
            out,
            "<property name=\"{}\" value=\"{}\"/>",
            escaped(&name),
            escaped(&value)
        );
    }
    let _ = writeln!(out, "</properties>");
    for check in &report.checks {
        let name = escaped(&check.name);
        let class = escaped(&format!("drill.{}", report.drill));
        let _ = write!(
            out,
            "<testcase classname=\"{class}\" name=\"{name}\" time=\"0\""
        );
        let detail = escaped(&check.detail);
        let element = match report.verdict {
            Verdict::Interrupted => "error",
            Verdict::Passed | Verdict::Failed => "failure",
        };
        let _ = match check.held {
            true => writeln!(out, "/>"),
            false => writeln!(
                out,
                "><{element} message=\"{name}\">{detail}</{element}></testcase>"
            ),
        };
    }
    let _ = writeln!(
        out,
        "<system-out>{} {}</system-out>\n</testsuite>",
        report.verdict.word(),
        escaped(&report.headline())
    );
}

/// Text as XML may contain it. Unlike HTML it has no name for an apostrophe that all parsers know,
/// and breaks of lines in attributes would become blanks.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' | '\t' | '\r' => {
                let _ = write!(out, "&#{};", character as u32);
            }
            // Not allowed in XML 1.0 at all.
            other if other.is_control() || matches!(other, '\u{fffe}' | '\u{ffff}') => {
                out.push('\u{fffd}');
            }
            other => out.push(other),
        }
    }
    out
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
    fn interrupted_drill_is_an_error_and_no_failure() {
        let report = Report {
            verdict: Verdict::Interrupted,
            ..report()
        };
        let xml = xml(&[report]);
        assert!(xml.contains("failures=\"0\" errors=\"1\"") && xml.contains("<error "));
    }

    #[test]
    fn control_characters_do_not_break_the_document() {
        assert_eq!(escaped("a\u{1b}[31m\n<"), "a\u{fffd}[31m&#10;&lt;");
    }
}
