//! `meridian local faults` and `meridian local heal`.

use clap::Args;
use kms_os::table::{
    Align::{Left, Right},
    Table,
};
use serde_json::json;
use std::time::Duration;

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    control,
    error::Error,
    fault_meter::FaultId,
    faults,
    target::Side,
};

/// Flags of `local faults`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Also list the faults that have ended.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local heal`.
#[derive(Debug, Args)]
pub struct HealArgs {
    /// The first side. Without sides, all faults are removed.
    #[arg(requires = "b")]
    a: Option<Side>,
    /// The other side.
    b: Option<Side>,
    /// Remove only this fault. `meridian local faults` lists the ids.
    #[arg(long, conflicts_with_all = ["a", "all"])]
    id: Option<FaultId>,
    /// Also start and resume every node, and wait until all serve.
    #[arg(long, conflicts_with = "a")]
    all: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) const LIST_EXAMPLES: &str = "Examples:
  meridian local faults
  meridian local faults --all --json | jq '.faults[] | select(.hits == 0)'    faults that affected nothing
Faults end with `heal`, `resume`, `start`, and with the cluster: a new `up` has none.";
pub(super) const HEAL_EXAMPLES: &str = "Examples:
  meridian local heal                          everything, everywhere
  meridian local heal --all                    also starts killed nodes and resumes paused ones
  meridian local heal --id 3                   one fault
  meridian local heal us-east-1 eu-west-1      every fault between the two, in both directions";

pub(super) async fn list(args: &ListArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    let records = faults::list(&dir).await?;
    let report = control::report(&dir).await?;
    let mut table = Table::new("", &[Right, Right, Right, Left]);
    table.row(["ID", "HITS", "SEED", "FAULT"]);
    let shown: Vec<_> = records.iter().filter(|it| it.active || args.all).collect();
    for record in &shown {
        let ended = if record.active { "" } else { " (ended)" };
        table.row([
            record.id.to_string(),
            record.hits.map_or("-".to_owned(), |hits| hits.to_string()),
            record.seed.to_string(),
            format!("{}{ended}", record.description),
        ]);
    }
    let text = match shown.is_empty() {
        true => "no active faults".to_owned(),
        false => table.to_string(),
    };
    let faulty = report.nodes().filter(|(_, node)| !node.faults().is_empty());
    let nodes: Vec<_> = faulty
        .map(|(region, node)| {
            json!({
                "node": format!("{}/{}", region.name, node.id),
                "process": node.process,
                "disk_full": node.disk_full,
                "skew_ms": node.skew_ms,
            })
        })
        .collect();
    let mut value = json!({ "links": report.links, "nodes": nodes, "calls": report.calls });
    // Programs recognize a healed cluster by its three empty lists.
    if let Some(fields) = value
        .as_object_mut()
        .filter(|_| args.all || !shown.is_empty())
    {
        fields.insert("faults".to_owned(), json!(shown));
    }
    Ok(args.output.reply(text.trim_end(), value))
}

pub(super) async fn heal(args: &HealArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    if let Some(id) = args.id {
        let record = faults::heal_one(&dir, id).await?;
        let text = format!("fault {id} has ended: {}", record.description);
        return Ok(args.output.reply(
            &text,
            json!({ "healed": record.description, "fault": record }),
        ));
    }
    let (what, sides) = match (&args.a, &args.b) {
        // `leader` is whoever leads now, which need not be the node that was cut off.
        (Some(a), Some(b)) => (
            format!("{a} <-> {b}"),
            Some(faults::resolve(&dir, a, b).await?),
        ),
        _ => ("everything".to_owned(), None),
    };
    faults::mend(&dir, sides).await?;
    if args.all {
        faults::start_all(&dir, Duration::from_secs(120)).await?;
    }
    Ok(args
        .output
        .reply(&format!("healed: {what}"), json!({ "healed": what })))
}
