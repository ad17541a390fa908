//! `meridian key diff`.

use clap::Args;
use futures::StreamExt;
use kms_client::sweep::visit;
use kms_os::{error::explain, say, table::escape_text};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

use kms_failover::replicas::comparison::{KeyComparison, RegionVerdict};

use crate::{
    Error,
    api::{ApiArgs, ApiTarget, KmsApi, parse_region},
    comparison::{compare, find_and_compare, print_region_dependent},
    settings::SettingsReader,
};

/// The examples in `key diff --help`.
pub const DIFF_EXAMPLES: &str = "Examples:
  meridian key diff alias/payments
  meridian key diff mrk-0123... --from eu-west-1
  meridian key diff --all --json
  meridian key diff --all --data-dir .meridian/local
Without --data-dir or --operator, it finds credentials and endpoints as the AWS CLI does.

This compares replicas. For all that the loss of a Region would break, see
`meridian status --if-lost` on Meridian, or `meridian twin` on AWS.";

/// The flags of `key diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    /// The id, ARN or alias of a multi-Region key.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Compare all multi-Region keys of the account.
    #[arg(long, conflicts_with = "key")]
    all: bool,
    /// Look up keys in this Region, and compare the others with it [default: look up in the
    /// configured Region, and compare with the primary].
    #[arg(long, visible_aliases = ["region", "in"], value_name = "REGION")]
    #[arg(value_parser = parse_region)]
    from: Option<String>,
    #[command(flatten)]
    api: ApiArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Default)]
struct DiffReport {
    keys: Vec<KeyComparison>,
    /// The Regions in which `--all` looked for keys.
    searched: BTreeSet<String>,
    /// The reason for each Region that could not be listed, and each key that could not be read.
    unchecked: BTreeMap<String, String>,
}

/// Runs `key diff`. For a key in more than `max_detailed_regions`, equal results are printed once.
pub async fn diff(
    args: &DiffArgs,
    target: ApiTarget,
    max_detailed_regions: usize,
) -> Result<(), Error> {
    let api = KmsApi::new(&args.api, target);
    let from = args.from.as_deref();
    let report = match &args.key {
        Some(name) => {
            let reader = SettingsReader::new(&api);
            let key = reader.find(name, from).await.map_err(|error| match error {
                Error::Call(error) if from.is_none() && !name.starts_with("arn:") => {
                    Error::DefaultRegion(error)
                }
                error => error,
            })?;
            DiffReport {
                keys: vec![compare(&reader, &key, from, &[]).await?],
                ..DiffReport::default()
            }
        }
        None => compare_all(&api, from).await?,
    };
    let verdicts = || report.keys.iter().flat_map(|key| key.regions.values());
    let differs = verdicts().any(|verdict| matches!(verdict, RegionVerdict::Different { .. }));
    let is_complete = report.unchecked.is_empty()
        && !verdicts().any(|verdict| {
            matches!(
                verdict,
                RegionVerdict::Unknown { .. } | RegionVerdict::Undecidable { .. }
            )
        });
    let (verdict, result) = match (differs, is_complete) {
        (true, _) => ("different", Err(Error::Different)),
        (false, false) => ("unknown", Err(Error::Unchecked)),
        (false, true) => ("same", Ok(())),
    };
    let output = json!({
        "verdict": verdict,
        "complete": is_complete,
        "keys": report.keys,
        "searched": report.searched,
        "unchecked": report.unchecked,
    });
    say::answer(args.json, &output, || report.print(max_detailed_regions));
    result
}

/// KMS cannot list Regions, so the search continues in every Region that a key leads to.
async fn compare_all(api: &KmsApi, from: Option<&str>) -> Result<DiffReport, Error> {
    let reader = SettingsReader::new(api);
    let mut report = DiffReport::default();
    let mut seen = BTreeSet::new();
    let mut pending: Vec<String> = api.regions_with_endpoint().cloned().collect();
    pending.push(api.region_or_default(from)?);
    while let Some(region) = pending.pop() {
        if from.is_some_and(|from| from != region) || !report.searched.insert(region.clone()) {
            continue;
        }
        let mut ids = match reader.multi_region_key_ids(&region).await {
            Ok(ids) => ids,
            Err(error) => {
                report.unchecked.insert(region, explain(&error));
                continue;
            }
        };
        ids.retain(|id| seen.insert(id.clone()));
        let mut results = visit(format!("Keys compared in {region}"), ids, async |id| {
            let (regions, compared) = find_and_compare(&reader, &id, &region, from, &[]).await;
            (id, regions, compared)
        });
        while let Some((id, regions, compared)) = results.next().await {
            pending.extend(regions);
            match compared {
                Ok(comparison) => report.keys.push(comparison),
                Err(Error::Evicted) => {}
                Err(error) => _ = report.unchecked.insert(id, explain(&error)),
            }
        }
    }
    Ok(report)
}

impl DiffReport {
    fn print(&self, max_detailed_regions: usize) {
        for KeyComparison {
            key,
            from,
            state,
            regions,
            region_dependent,
        } in &self.keys
        {
            match regions.is_empty() {
                true => say!("{key} is only in {from}; it has no replicas."),
                false => say!("{key}, compared with {from}:"),
            }
            if state != "Enabled" {
                say!("  {from}: state is {}", escape_text(state));
            }
            for line in verdict_lines(regions, regions.len() >= max_detailed_regions) {
                say!("  {line}");
            }
            print_region_dependent(region_dependent);
        }
        for (subject, reason) in &self.unchecked {
            say!("{subject}: could not check: {}", escape_text(reason));
        }
        self.search_summary().iter().for_each(|it| say!("{it}"));
    }

    fn search_summary(&self) -> Option<String> {
        let listed = self
            .searched
            .iter()
            .filter(|it| !self.unchecked.contains_key(*it));
        match Vec::from_iter(listed.cloned()).as_slice() {
            [] if self.searched.is_empty() => None,
            [] => Some(format!(
                "Could not list the keys of {}. To start in another Region, pass --from REGION.",
                Vec::from_iter(self.searched.iter().cloned()).join(", ")
            )),
            regions => Some(format!(
                "Searched {}. Multi-Region keys compared: {}.",
                regions.join(", "),
                self.keys.len()
            )),
        }
    }
}

fn verdict_lines(regions: &BTreeMap<String, RegionVerdict>, merges: bool) -> Vec<String> {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (region, verdict) in regions {
        let text = match verdict {
            RegionVerdict::Same => "same".to_owned(),
            RegionVerdict::Unknown { reason } | RegionVerdict::Undecidable { reason } => {
                format!("could not check: {}", escape_text(reason))
            }
            RegionVerdict::Different { differences } => {
                let lines = differences.iter().map(|it| format!("\n    {it}"));
                format!("different{}", String::from_iter(lines))
            }
        };
        groups
            .entry(((!merges).then_some(region), text))
            .or_default()
            .push(region);
    }
    groups
        .iter()
        .map(|((_, text), regions)| format!("{}: {text}", regions.join(", ")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_verdicts_are_merged() {
        let mut regions = BTreeMap::from(["a", "b"].map(|it| (it.into(), RegionVerdict::Same)));
        assert_eq!(verdict_lines(&regions, false), ["a: same", "b: same"]);
        regions.insert(
            "c".into(),
            RegionVerdict::Unknown {
                reason: "down".into(),
            },
        );
        assert_eq!(
            verdict_lines(&regions, true),
            ["c: could not check: down", "a, b: same"]
        );
    }

    #[test]
    fn a_region_that_could_not_be_listed_is_not_called_searched() {
        let mut report = DiffReport::default();
        report.searched.insert("a".into());
        report.unchecked.insert("a".into(), "down".into());
        let summary = report.search_summary().unwrap();
        assert!(summary.contains("the keys of a.") && summary.contains("--from REGION"));
        report.searched.insert("b".into());
        assert!(report.search_summary().unwrap().starts_with("Searched b."));
    }
}
