//! A forecast as the operator reads it.

use kms_failover::risk::{
    callers::{CallerCheck, some_of},
    forecast::{Finding, Forecast, Risk},
};
use kms_failover::{
    Cause,
    callers::RequestCounts,
    mend::REVOCATION_WARNING,
    words::{counted, number},
};
use kms_os::{span::Span, table::escape_text};
use kms_types::Region;
use meridian_local::region_notes::MAX_DETAILED_REGIONS;

use super::Forecasts;
use crate::operate::grouping::grouped;

const MAX_REGIONS: usize = 5;
const MAX_KEYS: usize = 5;
const MAX_FINDINGS: usize = 30;

pub(super) struct ForecastPrinter<'a> {
    pub(super) regions: &'a [&'a str],
    pub(super) identity_home: Option<&'a Region>,
    pub(super) is_complete: bool,
    /// The Regions whose outcome is unknown for want of their own requests.
    pub(super) lacking_callers: &'a [Region],
    /// The period whose requests were replayed.
    pub(super) period: &'a str,
}

impl ForecastPrinter<'_> {
    /// In a large deployment, Regions whose loss has the same consequences share a paragraph.
    pub(super) fn paragraphs(&self, forecasts: &Forecasts) -> Vec<String> {
        let groups = grouped(forecasts.iter().map(|(lost, forecast)| {
            let problems =
                Vec::from_iter(forecast.findings.iter().map(|it| (&it.problem, &it.keys)));
            (
                (
                    self.is_detailed().then_some(lost),
                    self.summary(lost, forecast),
                    problems,
                ),
                (lost, forecast),
            )
        }));
        let paragraphs = groups.iter().filter_map(|((_, summary, _), group)| {
            let ((lost, forecast), others) = group.split_first()?;
            let mut text = format!("If {lost} is lost, {summary}");
            if let Some(ms) = forecast.backup_age_ms.filter(|_| others.is_empty()) {
                text += &format!(
                    "\n  Its backup is {} old.",
                    Span::from_ms(ms / 1_000 * 1_000)
                );
            }
            text.extend(
                forecast
                    .callers
                    .iter()
                    .flat_map(caller_lines)
                    .map(|line| format!("\n  {}", escape_text(&line))),
            );
            // Whoever asks about one Region is going to run all its fixes.
            let limit = if forecasts.len() == 1 {
                usize::MAX
            } else {
                MAX_FINDINGS
            };
            text += &self.findings(&forecast.findings, limit);
            if !others.is_empty() {
                let others = list(others.iter().map(|it| it.0));
                text += &format!("\n  The same holds for each of: {others}.");
                text += "\n  `--if-lost REGION` shows the details and fixes for one of them.";
            }
            Some(text)
        });
        paragraphs.collect()
    }

    fn is_detailed(&self) -> bool {
        self.regions.len() <= MAX_DETAILED_REGIONS
    }

    /// Merges the findings that read the same except for the first Region that they name.
    fn findings(&self, findings: &[Finding], limit: usize) -> String {
        let groups = grouped(findings.iter().enumerate().map(|(position, it)| {
            let mut words = Vec::from_iter(it.problem.split([' ', ':']));
            let named = words
                .iter_mut()
                .find(|word| !self.is_detailed() && self.regions.contains(word));
            let region = named.map(std::mem::take);
            (
                (region.is_none().then_some(position), words, &it.keys),
                (it, region),
            )
        }));
        let shown = groups.iter().take(limit).filter_map(|(_, group)| {
            let ((first, _), others) = group.split_first()?;
            let mut text = finding(first);
            if !others.is_empty() {
                let others = list(others.iter().filter_map(|it| it.1));
                text += &format!("\n    also in {others}; --json has the fix for each");
            }
            Some(text)
        });
        String::from_iter(shown) + &rest(groups.len(), limit)
    }

    fn summary(&self, lost: &Region, forecast: &Forecast) -> String {
        let is_complete = self.is_complete && !self.lacking_callers.contains(lost);
        let verdict = match forecast.fails() {
            true => "something FAILS",
            false if is_complete => "no failure is found",
            false => "the outcome is UNKNOWN",
        };
        let callers = forecast.callers.as_ref().map(|check| {
            let how = match (check.checked, check.requests.survive, check.requests.fail) {
                (true, ..) => "checked",
                (false, 0, 0) => "NOT checked",
                (false, ..) => "only PARTLY checked",
            };
            format!(" The callers of {} were {how}.", self.period)
        });
        let mut lines = vec![format!("{verdict}.{}", callers.unwrap_or_default())];
        lines.extend(
            forecast
                .majority_remains
                .then(|| "A majority of Regions remains.".into()),
        );
        lines.extend(match forecast.identity_homes.as_slice() {
            [] => None,
            [home] if Some(home) == self.identity_home => Some(format!("IAM stays in {home}.")),
            homes => Some(format!("IAM can move to {}.", short_list(homes))),
        });
        if forecast.usable_keys > 0 && !forecast.usable_in.is_empty() {
            let by_count = grouped(
                forecast
                    .usable_in
                    .iter()
                    .map(|(region, count)| (count, region)),
            );
            let counts = by_count.iter().map(|(count, regions)| match regions.len() {
                0..=MAX_REGIONS => list(regions.iter().map(|it| format!("{count} in {it}"))),
                all => format!("{count} in each of {all} Regions"),
            });
            lines.push(format!(
                "Its usable keys: {}. Of those, usable elsewhere: {}.",
                forecast.usable_keys,
                list(counts)
            ));
        }
        lines.join("\n  ")
    }
}

fn caller_lines(check: &CallerCheck) -> Vec<String> {
    let RequestCounts {
        survive,
        fail,
        no_longer_allowed,
        ..
    } = check.requests;
    let mut lines = Vec::new();
    if (survive, fail, no_longer_allowed) != (0, 0, 0) {
        let since = check
            .log_begins
            .as_ref()
            .map(|time| format!(" since its log began at {time}"));
        let refused = (no_longer_allowed > 0).then(|| {
            format!(
                ", and {} were not checked because they fail today already",
                number(no_longer_allowed)
            )
        });
        lines.push(format!(
            "Of its uses of keys{}, {} would succeed elsewhere, {} would fail{}.",
            since.unwrap_or_default(),
            number(survive),
            number(fail),
            refused.unwrap_or_default()
        ));
    }
    for (reason, callers) in check.not_judged.iter().take(MAX_FINDINGS) {
        let named = callers
            .iter()
            .map(|(caller, count)| match caller.is_empty() {
                true => counted(*count, "request"),
                false => format!("{caller}, {}", counted(*count, "request")),
            });
        lines.push(format!("Not judged: {}: {reason}.", some_of(named)));
    }
    lines.extend(check.gaps.iter().map(|gap| format!("Not checked: {gap}.")));
    lines
}

fn short_list(regions: &[Region]) -> String {
    match regions {
        [first, others @ ..] if regions.len() > MAX_REGIONS => {
            format!("{first}, and to {} other Regions", others.len())
        }
        _ => list(regions),
    }
}

/// Details only what is broken `now`, because a further loss usually breaks something.
pub(super) fn after_promotion(lost: &Region, now: &Forecast, next: &Forecasts) -> Vec<String> {
    let fatal = next.iter().filter(|it| failures(&it.1.findings).is_some());
    let outlook = match Vec::from_iter(fatal.map(|it| it.0)).as_slice() {
        [] => "Replicated keys and IAM would survive one more loss".to_owned(),
        fatal => format!("These Regions must stay up: {}", list(fatal)),
    };
    // Nobody can tell whether a key that is off in the survivors was on in the lost Region.
    let certain = now
        .findings
        .iter()
        .filter(|it| it.precise_cause != Some(Cause::KeyState));
    let broken = failures(certain)
        .map(|lines| format!("If {lost} is really down, this is broken now:{lines}"));
    let last =
        format!("While {lost} is lost, keys that work only there are unavailable. {outlook}.");
    Vec::from_iter(broken.into_iter().chain([last]))
}

pub(super) fn next_losses(next: &Forecasts) -> Vec<String> {
    let described = next.iter().filter_map(|(lost, forecast)| {
        Some(format!(
            "If {lost} is lost next:{}",
            failures(&forecast.findings)?
        ))
    });
    described.collect()
}

/// Leaves out single-Region keys, which always fail with their Region.
fn failures<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Option<String> {
    let found = findings
        .into_iter()
        .filter(|it| it.fails && it.kind != Risk::SingleRegionKeys);
    Some(String::from_iter(found.map(finding))).filter(|it| !it.is_empty())
}

/// Returns lines that each start with a line break.
fn finding(finding: &Finding) -> String {
    let label = if finding.fails { "fails" } else { "warning" };
    let keys = String::from_iter(
        finding
            .keys
            .iter()
            .take(MAX_KEYS)
            .map(|it| format!("\n    {it}")),
    );
    let fix = match finding.keys.first().filter(|_| finding.keys.len() == 1) {
        Some(key) => finding.fix.replace("KEY", &key.to_string()),
        None => finding.fix.clone(),
    };
    let access = finding.access.as_ref().map(ToString::to_string);
    let cause = finding
        .precise_cause
        .map(|cause| format!("\n    cause: {}", cause.name()));
    let warning = finding
        .may_undo_revocation
        .then(|| format!("\n    {REVOCATION_WARNING}"));
    format!(
        "\n  {label}: {}{keys}{}{}\n    fix: {}{}{}",
        escape_text(&finding.problem),
        rest(finding.keys.len(), MAX_KEYS),
        cause.unwrap_or_default(),
        escape_text(&fix),
        access.unwrap_or_default(),
        warning.unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;

    fn paragraphs(count: usize) -> Vec<String> {
        let all: Vec<Region> = (1..=count)
            .map(|n| format!("us-east-{n}").parse().unwrap())
            .collect();
        let forecasts = all.iter().map(|lost| {
            let mut forecast = Forecast {
                usable_keys: 1,
                ..Forecast::default()
            };
            forecast.add(Risk::Backup, "no backup", lost.as_str(), None);
            for other in all.iter().filter(|it| *it != lost) {
                forecast.usable_in.insert(other.clone(), 1);
                if lost.as_str() == "us-east-1" {
                    forecast.add(
                        Risk::AccessDiffers,
                        format!("{other} lacks it"),
                        "sync",
                        None,
                    );
                }
            }
            (lost.clone(), forecast)
        });
        let regions = Vec::from_iter(all.iter().map(Region::as_str));
        ForecastPrinter {
            regions: &regions,
            identity_home: None,
            is_complete: true,
            lacking_callers: &[],
            period: "the last day",
        }
        .paragraphs(&forecasts.collect())
    }

    #[test]
    fn only_the_region_whose_requests_are_missing_has_an_unknown_outcome() {
        let names = ["eu-west-1", "us-east-1"];
        let regions = names.map(|name| name.parse::<Region>().unwrap());
        let printer = ForecastPrinter {
            regions: &names,
            identity_home: None,
            is_complete: true,
            lacking_callers: &regions[1..],
            period: "the last day",
        };
        let forecasts = regions.clone().map(|region| (region, Forecast::default()));
        assert_eq!(
            printer.paragraphs(&forecasts.into()),
            [
                "If eu-west-1 is lost, no failure is found.",
                "If us-east-1 is lost, the outcome is UNKNOWN."
            ]
        );
    }

    #[test]
    fn a_promotion_details_only_what_is_broken_now() {
        let failing = |kind| {
            let mut forecast = Forecast::default();
            forecast.add(kind, "it stops", "repair it", None);
            forecast
        };
        let [lost, west, south] =
            ["us-east-1", "eu-west-1", "ap-south-1"].map(|it| it.parse::<Region>().unwrap());
        let next = Forecasts::from([
            (west, failing(Risk::NoMajority)),
            (south, failing(Risk::SingleRegionKeys)),
        ]);
        let outlook = "While us-east-1 is lost, keys that work only there are unavailable. These Regions must stay up: eu-west-1.";
        let mut retired = failing(Risk::Backup);
        retired.add_caused(
            Risk::KeysUnavailable,
            Some(Cause::KeyState),
            "disabled",
            "enable it",
            None,
        );
        assert_eq!(after_promotion(&lost, &retired, &next), [outlook]);
        let [broken, last] = after_promotion(&lost, &failing(Risk::AccessKeys), &next)
            .try_into()
            .unwrap();
        assert!(broken.ends_with("now:\n  fails: it stops\n    fix: repair it") && last == outlook);
    }

    #[test]
    fn equal_findings_and_forecasts_are_merged_above_six_regions() {
        assert_eq!(paragraphs(6).len(), 6);
        assert_eq!(paragraphs(6).concat().matches("lacks it").count(), 5);
        let [primary, others] = paragraphs(7).try_into().unwrap();
        assert_eq!(primary.matches("lacks it").count(), 1);
        assert!(primary.contains("also in us-east-3, us-east-4"));
        assert!(primary.contains("1 in each of 6 Regions"));
        assert!(others.contains("each of: us-east-3, us-east-4"));
    }
}
