//! A report for the terminal: a few lines for each cause.

use super::{
    Report,
    words::{self, counted},
};

pub(crate) fn render(report: &Report<'_>) -> String {
    let mut lines = vec![report.sentence.clone(), String::new()];
    let unjudged = words::unjudged(report);
    if !unjudged.is_empty() {
        lines.extend(unjudged);
        lines.push(String::new());
    }
    for finding in &report.causes {
        lines.push(format!(
            "{}: {} per day",
            finding.title,
            counted(finding.calls_a_day, "call")
        ));
        lines.push(format!("  callers  {}", report.some_of(&finding.callers)));
        lines.push(format!("  error    {}", finding.seen()));
        lines.extend(
            finding
                .heaviest_facts()
                .first()
                .map(|(fact, _)| format!("  example  {fact}")),
        );
        let steps = report.mends_of(finding.cause).count() as u64;
        lines.push(format!(
            "  fix      {}, {}",
            counted(steps, "step"),
            finding.when()
        ));
        lines.push(String::new());
    }
    lines.extend(words::left_aside(report));
    lines.extend(report.gaps.iter().cloned());
    lines.push(words::NOT_REPLAYED.to_owned());
    lines.push(words::fidelity(report));
    // What a record says must not steer the terminal.
    let lines: Vec<String> = lines
        .iter()
        .map(|line| line.replace(char::is_control, " "))
        .collect();
    lines.join("\n")
}
