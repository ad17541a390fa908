//! The report for a terminal.

use kms_os::table::{Align::Left, Table, escape_text};

use super::{Report, Verdict};

/// How many of the last lines of the program's output a finding shows.
const OUTPUT_LINES: usize = 3;

impl Report {
    pub(crate) fn text(&self) -> String {
        let mut parts = vec![format!(
            "{} {}\n",
            self.verdict.word(),
            escape_text(&self.command)
        )];
        if let Some(stopped) = &self.stopped {
            let lines: Vec<String> = stopped.lines().map(escape_text).collect();
            parts.push(format!("Stopped: {}\n", lines.join("\n  | ")));
        }
        for finding in &self.findings {
            let mut table = Table::new("  ", &[Left]);
            finding
                .fields()
                .iter()
                .for_each(|(name, value)| table.row([name, value]));
            let lines: Vec<&str> = finding.output.lines().collect();
            for line in lines.iter().skip(lines.len().saturating_sub(OUTPUT_LINES)) {
                table.note(&format!("| {line}"));
            }
            parts.push(format!(
                "{} {}\n{table}",
                finding.severity.word(),
                finding.name
            ));
        }
        for run in self
            .runs
            .iter()
            .filter(|run| run.verdict == Verdict::Inconclusive)
        {
            parts.push(escape_text(&format!("Not judged, {}: {}", run.name, run.detail)) + "\n");
        }
        if !self.runs.is_empty() {
            let lines = [self.summary()].into_iter().chain(self.cost_lines());
            parts.push(lines.map(|line| escape_text(&line) + "\n").collect());
        }
        parts.join("\n")
    }
}
