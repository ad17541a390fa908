//! `meridian status`: one line for each Region, and a verdict.

use kms_admin::{health::RegionHealth, operator::NodeView};
use kms_os::{
    say,
    table::{Align, Table},
    verdict::Checks,
};
use kms_procedures::serving::observe_when_ready;
use kms_types::Availability;
use meridian_local::region_notes::{self, MAX_DETAILED_REGIONS};
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    health::Report,
    status::{StatusArgs, collect, silence_is_bad},
};
use crate::{failure::Failure, operate::forecast};

pub(crate) const EXAMPLES: &str = "Examples:
  meridian status                                the local cluster
  meridian status --operator deployment/operator --json
  meridian status --if-lost us-east-1            what would fail without it
  meridian status --if-lost                      each Region in turn
The deployment is healthy if every node serves and there is no alarm. A Region with an alarm is
unhealthy: degraded while a node still serves, and otherwise down. One that could not be checked
completely is unknown. `meridian region status` shows more detail.

--if-lost judges a Meridian deployment, and includes `meridian key diff`. To rehearse the loss, run
`meridian drill region-loss`. For a service, see `meridian drill aws-outage`; for a program that
ends, `meridian test`; for an AWS account, `meridian twin`.";

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Health {
    Healthy,
    #[default]
    Unknown,
    Unhealthy,
}

#[derive(Default, Serialize)]
struct RegionSummary {
    health: Health,
    availability: Availability,
    leader: Option<u64>,
    nodes: Option<usize>,
    responding_nodes: usize,
    serving_nodes: usize,
    keys: Option<u64>,
    stopped_keys: Option<u64>,
    level: Option<u32>,
    level_wait: Option<String>,
    alarms: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct SummaryArgs {
    #[command(flatten)]
    args: StatusArgs,
    #[command(flatten)]
    forecast: forecast::ForecastArgs,
}

pub(crate) async fn run(SummaryArgs { args, forecast }: SummaryArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    if forecast.if_lost.is_some() {
        return forecast::run(&forecast, &args.access, &access, args.json).await;
    }
    let seen = observe_when_ready(&access).await.map_err(silence_is_bad)?;
    let (reports, missing) = collect(&args, &access, &seen)?;
    let summarize = |region: &str| RegionSummary::new(seen.judge(region), seen.best_view(region));
    let mut regions: BTreeMap<&str, RegionSummary> = BTreeMap::new();
    for report in &reports {
        let region = regions.entry(&report.view.region);
        region
            .or_insert_with_key(|name| summarize(name))
            .add_warnings(report);
    }
    for region in &missing.unreachable_regions {
        regions.insert(region, summarize(region));
    }
    // Unlike `unchecked_regions`, this also covers access without an operator directory.
    if args.region.is_none() {
        let directories = reports.iter().flat_map(|report| &report.view.directory);
        for voter in directories.flat_map(|directory| &directory.voters) {
            regions.entry(voter).or_insert_with(|| RegionSummary {
                warnings: ["not checked: the addresses of its nodes are not known".into()].into(),
                ..RegionSummary::default()
            });
        }
    }
    let worst = regions.values().map(|region| region.health).max();
    let health = worst.unwrap_or_default();
    let availability = regions
        .values()
        .map(|region| region.availability)
        .max()
        .unwrap_or_default();
    let answer = json!({ "health": health, "availability": availability, "regions": regions });
    say::answer(args.json, &answer, || print(&regions));
    let why = format!(
        "the deployment's status is `{}`; `meridian region status` shows more detail",
        health.name()
    );
    // Its alarm comes only when the leader has missed it too, some seconds later.
    let has_silent_node = reports.iter().any(|it| !it.unreachable_nodes.is_empty());
    let checks = Checks::default()
        .fail_if(health == Health::Unhealthy || has_silent_node, &why)
        .skip_if(health == Health::Unknown, why);
    Ok(checks.conclude()?)
}

impl Health {
    fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::Unhealthy => "unhealthy",
        }
    }
}

impl RegionSummary {
    fn new(verdict: RegionHealth, best: Option<&NodeView>) -> Self {
        let nodes = best.map(|view| view.members.len());
        Self {
            health: match (verdict.alarms.is_empty(), verdict.unreachable.is_empty()) {
                (false, _) => Health::Unhealthy,
                (true, false) => Health::Unknown,
                (true, true) => Health::Healthy,
            },
            availability: verdict.availability,
            leader: verdict.leader,
            nodes,
            responding_nodes: nodes.unwrap_or_default() - verdict.unreachable.len(),
            serving_nodes: verdict.serving.len(),
            keys: best.map(|view| view.keys),
            stopped_keys: best.map(|view| view.stopped_keys),
            // An empty node reports the first level.
            level: best
                .filter(|view| view.directory.is_some())
                .map(|view| view.level),
            level_wait: None,
            alarms: verdict.alarms.into_iter().collect(),
            warnings: BTreeSet::new(),
        }
    }

    /// A Region without a leader has one report for each node that responded.
    fn add_warnings(&mut self, report: &Report) {
        self.level_wait.clone_from(&report.view.level_wait);
        self.warnings.extend(report.warnings.iter().cloned());
        for peer in &report.view.peers {
            // Nodes keep these after their cause has gone.
            let describe = |alarm| format!("earlier alarm about {}: {alarm}", peer.region);
            self.warnings.extend(peer.alarms.iter().map(describe));
        }
    }
}

fn print(regions: &BTreeMap<&str, RegionSummary>) {
    let mut table = Table::new("", &[Align::Left]);
    table.row([
        "REGION",
        "HEALTH",
        "NODES",
        "LEADER",
        "KEYS",
        "AVAILABILITY",
        "LEVEL",
    ]);
    let mut grouped = Vec::new();
    for (name, region) in regions {
        let serving = region.serving_nodes;
        let cells = [
            Some((*name).to_owned()),
            Some(region.health.name().to_owned()),
            region.nodes.map(|all| format!("{serving} of {all}")),
            region.leader.map(|node| format!("node {node}")),
            region.keys.map(|keys| keys.to_string()),
            Some(region.availability.as_str().to_owned()),
            region.level.map(|level| level.to_string()),
        ];
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".into())));
        let alarms = region.alarms.iter().map(|it| format!("alarm: {it}"));
        let notes = alarms.chain(region.warnings.iter().map(|it| format!("warning: {it}")));
        let wait = region.level_wait.iter();
        let notes = notes.chain(wait.map(|it| format!("the next feature level waits for {it}")));
        match regions.len() > MAX_DETAILED_REGIONS {
            true => grouped.push((*name, notes.collect())),
            false => notes.for_each(|note| table.note(&note)),
        }
    }
    let text = format!("{table}{}", region_notes::render(&grouped));
    say!("{}", text.trim_end());
}
