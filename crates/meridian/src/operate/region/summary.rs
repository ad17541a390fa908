//! `meridian status`: one line for each Region, and a verdict.

use kms_os::{
    say,
    table::{Align, Table},
};
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    health::Report,
    status::{StatusArgs, collect},
};
use crate::failure::Failure;

const MAX_REPLICATION_LAG_MS: u64 = 60_000;

pub(crate) const EXAMPLES: &str = "Examples:
  meridian status                                the local cluster
  meridian status --operator deployment/operator --json
Exits with 0 only if every Region is healthy. A Region with an alarm is unhealthy, and one that
could not be checked completely is unknown. `meridian region status` shows more detail.";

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
    leader: Option<u64>,
    nodes: Option<usize>,
    responding_nodes: usize,
    keys: Option<u64>,
    alarms: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

pub(crate) async fn run(args: StatusArgs) -> Result<(), Failure> {
    let (reports, missing) = collect(&args).await?;
    let mut regions: BTreeMap<&str, RegionSummary> = BTreeMap::new();
    for report in &reports {
        regions.entry(&report.view.region).or_default().add(report);
    }
    for region in &missing.unreachable_regions {
        let summary = regions.entry(region).or_default();
        summary.health = Health::Unhealthy;
        summary.alarms.insert("no node responds".into());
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
    let answer = json!({ "health": health, "regions": regions });
    say::answer(args.json, &answer, || print(&regions));
    match health {
        Health::Healthy => Ok(()),
        Health::Unknown | Health::Unhealthy => Err(Failure::NotHealthy(health.name())),
    }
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
    /// A Region without a leader has one report for each node that responded.
    fn add(&mut self, report: &Report) {
        let view = &report.view;
        self.leader = self.leader.or(view.is_leader().then_some(view.node));
        self.nodes = Some(view.members.len());
        self.responding_nodes = view.members.len() - report.unreachable_nodes.len();
        self.keys = Some(view.keys);
        self.warnings.extend(report.warnings.iter().cloned());
        self.alarms.extend(view.alarms.iter().cloned());
        if self.responding_nodes * 2 <= view.members.len() {
            self.alarms.insert("no majority of nodes responds".into());
        }
        for peer in &view.peers {
            // Nodes keep these after their cause has gone.
            let describe = |alarm| format!("earlier alarm about {}: {alarm}", peer.region);
            self.warnings.extend(peer.alarms.iter().map(describe));
            if peer
                .canary_age_ms
                .is_some_and(|ms| ms > MAX_REPLICATION_LAG_MS)
            {
                self.alarms.insert(format!(
                    "replication from {} is over a minute behind",
                    peer.region
                ));
            }
        }
        let directory = view.directory.as_ref();
        if directory.is_some_and(|it| it.removed || it.rolled_back_by.is_some()) {
            let alarm = "this Region was removed or rolled back, and does not serve requests";
            self.alarms.insert(alarm.into());
        }
        self.health = match (self.alarms.is_empty(), report.unreachable_nodes.is_empty()) {
            (false, _) => Health::Unhealthy,
            (true, false) => Health::Unknown,
            (true, true) => Health::Healthy,
        };
    }
}

fn print(regions: &BTreeMap<&str, RegionSummary>) {
    let mut table = Table::new("", &[Align::Left]);
    table.row(["REGION", "HEALTH", "NODES", "LEADER", "KEYS"]);
    for (name, region) in regions {
        let responding = region.responding_nodes;
        let cells = [
            Some((*name).to_owned()),
            Some(region.health.name().to_owned()),
            region.nodes.map(|all| format!("{responding} of {all}")),
            region.leader.map(|node| format!("node {node}")),
            region.keys.map(|keys| keys.to_string()),
        ];
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".into())));
        for alarm in &region.alarms {
            table.note(&format!("alarm: {alarm}"));
        }
        for warning in &region.warnings {
            table.note(&format!("warning: {warning}"));
        }
    }
    say!("{}", table.to_string().trim_end());
}
