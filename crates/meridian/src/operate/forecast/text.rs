//! A forecast as the operator reads it.

use kms_os::{span::Span, table::escape_text};
use kms_risk::{
    facts::DeploymentFacts,
    forecast::{Finding, Forecast},
};
use kms_types::Region;

const MAX_REGIONS: usize = 5;
const MAX_KEYS: usize = 5;
const MAX_FINDINGS: usize = 30;

pub(super) fn whole(
    facts: &DeploymentFacts,
    lost: &Region,
    forecast: &Forecast,
    is_complete: bool,
) -> String {
    let verdict = match forecast.fails() {
        true => "something FAILS",
        false if is_complete => "no failure is found",
        false => "the outcome is UNKNOWN",
    };
    let mut lines = vec![format!("If {lost} is lost, {verdict}.")];
    lines.extend(
        forecast
            .majority_remains
            .then(|| "A majority of Regions remains.".into()),
    );
    lines.extend(match forecast.identity_homes.as_slice() {
        [] => None,
        [home] if Some(home) == facts.identity_home() => Some(format!("IAM stays in {home}.")),
        homes => Some(format!(
            "IAM can move to {}.",
            short_list(homes.iter(), "to")
        )),
    });
    if forecast.usable_keys > 0 && !forecast.usable_in.is_empty() {
        let mut counts = Vec::from_iter(&forecast.usable_in);
        if counts.len() > MAX_REGIONS {
            counts.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        }
        let counts = counts
            .iter()
            .map(|(region, count)| format!("{count} in {region}"));
        lines.push(format!(
            "Its usable keys: {}. Of those, usable elsewhere: {}.",
            forecast.usable_keys,
            short_list(counts, "at most as many in")
        ));
    }
    lines.extend(
        forecast
            .backup_age_ms
            .map(|ms| format!("Its backup is {} old.", Span::from_ms(ms / 1_000 * 1_000))),
    );
    let findings = String::from_iter(forecast.findings.iter().take(MAX_FINDINGS).map(finding));
    lines.join("\n  ") + &findings + &rest(forecast.findings.len(), MAX_FINDINGS)
}

fn short_list(
    regions: impl ExactSizeIterator<Item = impl std::fmt::Display>,
    others: &str,
) -> String {
    match regions.len() {
        0..=MAX_REGIONS => list(regions),
        all => format!(
            "{}, and {others} {} other Regions",
            list(regions.take(1)),
            all - 1
        ),
    }
}

/// Returns lines that each start with a line break.
pub(super) fn finding(finding: &Finding) -> String {
    let label = if finding.fails { "fails" } else { "warning" };
    let keys = String::from_iter(
        finding
            .keys
            .iter()
            .take(MAX_KEYS)
            .map(|it| format!("\n    {it}")),
    );
    let fix = match finding.keys.first().filter(|_| finding.keys.len() == 1) {
        Some(key) => finding.fix.replace(" KEY", &format!(" {key}")),
        None => finding.fix.clone(),
    };
    format!(
        "\n  {label}: {}{keys}{}\n    fix: {}",
        escape_text(&finding.problem),
        rest(finding.keys.len(), MAX_KEYS),
        escape_text(&fix)
    )
}

pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|it| it.to_string())).join(", ")
}

fn rest(count: usize, shown: usize) -> String {
    match count.saturating_sub(shown) {
        0 => String::new(),
        more => format!("\n    and {more} more in `status --if-lost --json`"),
    }
}
