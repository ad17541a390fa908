//! Separates what is particular to a program from what nearly every program shows.

use meridian_local::distinct;

use super::{Finding, Report, Severity};

pub(super) const DEFAULTS_HEADING: &str = "From the defaults of the SDK and of KMS";

impl Report {
    pub(super) fn particular_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|it| it.default_fix.is_none())
    }

    /// Returns one line for each default, however many calls show it.
    pub(super) fn default_lines(&self) -> Vec<String> {
        let kind = |it: &Finding| Some((it.severity, it.name, it.default_fix?));
        let line = |(severity, name, fix)| {
            let same = self
                .findings
                .iter()
                .filter(|it| kind(it) == Some((severity, name, fix)));
            let calls = distinct(same.map(|it| it.call_id.as_str())).join(", ");
            format!("{} {name} ({calls}). {fix}", Severity::word(severity))
        };
        let kinds = distinct(self.findings.iter().filter_map(kind));
        kinds.into_iter().map(line).collect()
    }

    /// Returns what the verdict alone would hide, such as `notes: no-recovery; 1 warning`.
    pub(super) fn verdict_remarks(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.single_region {
            parts.push("a single-Region program, which stops with its Region".into());
        }
        for (severity, label) in [
            (Severity::Failure, "failures"),
            (Severity::Note, "notes"),
            (Severity::Waived, "waived"),
        ] {
            let all = self.particular_findings().chain(&self.findings);
            let names = distinct(
                all.filter(|it| it.severity == severity)
                    .map(|it| it.name.to_string()),
            );
            parts.extend((!names.is_empty()).then(|| format!("{label}: {}", names.join(", "))));
        }
        match self.warnings.len() {
            0 => {}
            1 => parts.push("1 warning".into()),
            count => parts.push(format!("{count} warnings")),
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}
