//! The report as one HTML file, in the style of a drill's.

use maud::html;
use meridian_report::{
    class_of,
    html::{document, table},
};

use super::{Report, Severity, outline::DEFAULTS_HEADING};

impl Report {
    pub(super) fn html(&self) -> String {
        let runs = html! {
            @for run in &self.runs {
                tr {
                    td.mark.(run.verdict.judged().map_or("open", class_of)) { (run.verdict.word()) }
                    td { code { (run.name) } }
                    td { (run.fault) }
                    td.detail { (run.detail) }
                    td.number { (run.calls) }
                    td.number { (format!("{:.1}", run.seconds)) }
                }
            }
        };
        let defaults = self.default_lines();
        let body = html! {
            h1 { code { (self.command) } " " span.badge.(class_of(self.verdict)) { (self.verdict.word()) } }
            div.verdict.(class_of(self.verdict)) {
                (self.summary())
                @if let Some(remarks) = self.verdict_remarks() { " (" (remarks) ")" }
                @if let Some(stopped) = &self.stopped { pre.wide { "Stopped: " (stopped) } }
            }
            @for finding in self.particular_findings() {
                h2.bad[finding.severity == Severity::Failure] { (finding.severity.word()) " " (finding.name) }
                dl { @for (name, value) in finding.fields() { div { dt { (name) } dd { (value) } } } }
                @for (name, output) in finding.outputs() {
                    details { summary { (name) } pre.wide { (output) } }
                }
            }
            @for warning in self.file_warnings() { p { strong { "Warning: " } (warning) "." } }
            @if !defaults.is_empty() {
                h2 { (DEFAULTS_HEADING) }
                ul { @for line in defaults { li { (line) } } }
            }
            h2 { "Runs" }
            (table(None, &["", "Run", "Fault", "Result", "Requests", "Seconds"], runs))
            @for line in self.closing_lines() { p { (line) } }
        };
        document(
            &format!("Test of {}: {}", self.command, self.verdict.word()),
            "",
            body,
        )
    }
}
