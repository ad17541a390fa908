//! A plan as the operator reads it.

use kms_os::{span::Span, table::escape_text};
use kms_types::Timestamp;

use super::{Plan, RegionPlan};
use crate::{findings::describe_disabled, survey::describe_empty};

impl Plan {
    /// Returns the text, with the ages of the sources at `now`.
    pub fn text(&self, now: Timestamp) -> String {
        let mut lines = Vec::new();
        for region in self.others.keys() {
            let state = match self.running.contains(region) {
                true => "running",
                false => "does not respond",
            };
            lines.push(format!("{region}: {state}, and stays as it is"));
            let weakness = self
                .source(region)
                .and_then(|it| it.data.authenticity.weakness().or(it.data.doubt));
            lines.extend(weakness.map(|it| format!("  Its backup is read, and {it}.")));
        }
        for lost in &self.lost {
            let nodes: Vec<_> = lost.nodes.iter().map(|it| it.cluster.as_str()).collect();
            lines.push(format!("{}: returns at {}", lost.region, nodes.join(", ")));
            lines.extend(
                self.region_lines(lost, now)
                    .iter()
                    .map(|it| format!("  {it}")),
            );
        }
        lines.extend(describe_empty(&self.empty_locations).map(|it| format!("{it}.")));
        lines.extend(
            self.unchecked
                .iter()
                .map(|it| format!("Could not check {it}.")),
        );
        for (source, keys) in &self.unused {
            lines.push(format!(
                "Keep {source}. It is not used, and only it has material of:"
            ));
            lines.extend(keys.iter().map(|key| format!("  {key}")));
        }
        lines.push(format!("They return at feature level {}.", self.level));
        lines.extend(self.keys_disabled.then(|| "Keys return disabled.".into()));
        lines.push("Recovered Regions have new root keys. Their sessions end.".into());
        lines.extend(self.warnings.iter().map(|it| format!("WARNING: {it}.")));
        Vec::from_iter(lines.iter().map(|it| escape_text(it))).join("\n")
    }

    pub(crate) fn finding_lines(&self, lost: &RegionPlan) -> Vec<String> {
        let mut lines = Vec::from_iter(lost.findings.0.iter().map(ToString::to_string));
        if self.keys_disabled || !self.carry.keys.is_empty() {
            lines.extend(describe_disabled(&lost.disabled_before));
        }
        lines
    }

    fn region_lines(&self, lost: &RegionPlan, now: Timestamp) -> Vec<String> {
        let mut lines = Vec::new();
        match self.source(&lost.region) {
            _ if lost.is_witness => {
                lines.push("It is a witness, and is rebuilt from the others.".into())
            }
            None => lines.push(
                "It has no backup: its single-Region keys, aliases and grants are lost.".into(),
            ),
            Some(source) => {
                let age =
                    Span::from_ms(now.millis_since(source.data.about.region_time) / 1000 * 1000);
                lines.push(format!("Newest state, {age} old: {}", source.describe()));
                lines.extend(lost.locations.iter().map(|it| format!("Read from `{it}`.")));
                lines.extend(source.data.forgery_risk().map(|it| format!("It {it}.")));
                lines.push(
                    "Later changes that no other source has are lost, including revocations."
                        .into(),
                );
            }
        }
        lines.extend(self.finding_lines(lost));
        if !lost.is_witness {
            lines.push(
                match (lost.restrictions.is_sealed, &lost.profile.restrictions) {
                    (true, _) => "Its root key is sealed.",
                    (false, Some(_)) => "Its root key is unsealed.",
                    (false, None) => {
                        "Its root key is unsealed. No source says whether the old one was."
                    }
                }
                .into(),
            );
            let needs_certificates = lost.restrictions.client_ca.is_some();
            lines.extend(needs_certificates.then(|| "Its clients need a certificate.".into()));
        }
        lines.extend(
            lost.backup_to
                .iter()
                .map(|to| format!("It backs up to {to}.")),
        );
        lines
    }
}
