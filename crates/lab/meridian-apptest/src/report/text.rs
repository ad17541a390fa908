//! The report for a terminal.

use kms_os::table::{Align::Left, Table, escape_text};

use super::{Finding, Report, Verdict, outline::DEFAULTS_HEADING};

/// How many of the last lines of the program's output a finding shows.
const OUTPUT_LINES: usize = 3;

impl Report {
    pub(crate) fn text(&self) -> String {
        let remarks = self.verdict_remarks().map(|it| format!("  ({it})"));
        let mut parts = vec![format!(
            "{} {}{}\n",
            self.verdict.word(),
            escape_text(&self.command),
            remarks.unwrap_or_default()
        )];
        if let Some(stopped) = &self.stopped {
            let lines: Vec<String> = stopped.lines().map(escape_text).collect();
            parts.push(format!("Stopped: {}\n", lines.join("\n  | ")));
        }
        parts.extend(self.particular_findings().map(Finding::text));
        for warning in self.file_warnings() {
            parts.push(format!("Warning: {}.\n", escape_text(&warning)));
        }
        for run in self
            .runs
            .iter()
            .filter(|run| run.verdict.judged() == Some(Verdict::Inconclusive))
        {
            parts.push(escape_text(&format!("Not judged, {}: {}", run.name, run.detail)) + "\n");
        }
        let defaults = Vec::from_iter(self.default_lines().iter().map(|it| escape_text(it)));
        if !defaults.is_empty() {
            parts.push(format!("{DEFAULTS_HEADING}:\n{}\n", defaults.join("\n")));
        }
        let summary = (!self.runs.is_empty()).then(|| self.summary());
        let lines = summary.into_iter().chain(self.closing_lines());
        parts.push(lines.map(|line| escape_text(&line) + "\n").collect());
        parts.join("\n")
    }
}

impl Finding {
    pub(super) fn text(&self) -> String {
        let mut table = Table::new("  ", &[Left]);
        self.fields()
            .iter()
            .for_each(|(name, value)| table.row([*name, value]));
        for (mut name, output) in self.outputs() {
            for line in output
                .lines()
                .skip(output.lines().count().saturating_sub(OUTPUT_LINES))
            {
                table.row([std::mem::take(&mut name), &format!("| {line}")]);
            }
        }
        format!("{} {}\n{table}", self.severity.word(), self.name)
    }
}
