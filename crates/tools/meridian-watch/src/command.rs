//! The command line, startup and shutdown of `meridian audit watch`.

use clap::Args;
use kms_client::AwsEnvironment;
use kms_os::{say, signal::stop_requested, span::Span, system::now, table::escape_text};
use serde_json::json;
use std::{path::PathBuf, time::Duration};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    Discovery, Error,
    checkpoint::{Checkpoint, CheckpointFile},
    rules::{self, Rule, RuleSet},
    sink::{Sink, SinkArgs},
    watcher::Watcher,
};

/// How often the deployment is asked for added and removed nodes.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(3);

/// The examples in `--help`.
pub const EXAMPLES: &str = "Examples:
  meridian audit watch                                   print alerts from the built-in rules
  meridian audit watch --print-rules > rules.json        start your own rules from those
  meridian audit watch --rules rules.json --check        validate the file
  meridian audit watch --rules rules.json --webhook https://alerts.example.com/kms
  meridian audit watch --webhook http://localhost:9093/api/v2/alerts --webhook-format alertmanager
Runs until interrupted. Alerts are delivered at least once, and in order for each node.";

/// The flags of `audit watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// A JSON file with an EventBridge event pattern or a list of rules [default: built-in rules].
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,
    /// Print the built-in rules and exit.
    #[arg(long, conflicts_with_all = ["rules", "check"])]
    print_rules: bool,
    /// Check that the rules are valid and can match, and exit.
    #[arg(long)]
    check: bool,
    /// Watch although a rule cannot match, and so misses its events.
    #[arg(long, conflicts_with = "check")]
    accept_ineffective_rules: bool,
    #[command(flatten)]
    sink: SinkArgs,
    /// The file that stores progress, so that a restart misses nothing.
    #[arg(
        long,
        value_name = "FILE",
        default_value = ".meridian/audit-watch.json"
    )]
    checkpoint: PathBuf,
    /// If there is no checkpoint yet, start this far in the past, such as 12h [default: now].
    #[arg(long, value_name = "SPAN")]
    since: Option<Span>,
    /// Alert when a node has been unreadable for this long.
    #[arg(long, value_name = "SPAN", default_value = "10s")]
    unreadable_after: Span,
    /// Watch only these Regions [default: all].
    #[arg(
        long = "in",
        visible_alias = "region",
        value_name = "REGION,...",
        value_delimiter = ','
    )]
    regions: Vec<String>,
    /// Print the result of --check as JSON. Alerts are always JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) struct WatchOptions {
    pub(crate) rules: Vec<Rule>,
    pub(crate) sink: Sink,
    /// Empty for all Regions.
    pub(crate) regions: Vec<String>,
    pub(crate) unreadable_after: Duration,
}

impl WatchOptions {
    pub(crate) fn includes(&self, region: &str) -> bool {
        self.regions.is_empty() || self.regions.iter().any(|name| name == region)
    }
}

/// Runs the command. `discover` queries the deployment's nodes, or says why none responds.
pub async fn run(
    args: &WatchArgs,
    environment: &AwsEnvironment,
    discover: impl AsyncFn() -> Result<Discovery, String>,
) -> Result<(), Error> {
    if args.print_rules {
        say!("{}", rules::BUILT_IN.trim_end());
        return Ok(());
    }
    let RuleSet { rules, warnings } = rules::load(args.rules.as_deref())?;
    for warning in &warnings {
        kms_os::say_err!("warning: {}", escape_text(warning));
    }
    if args.check {
        let names: Vec<&str> = rules.iter().map(|rule| rule.name.as_str()).collect();
        say::answer(
            args.json,
            &json!({ "rules": names, "warnings": warnings }),
            || {
                if warnings.is_empty() {
                    say!("The rules are valid: {}.", escape_text(&names.join(", ")));
                }
            },
        );
    }
    if !warnings.is_empty() && !args.accept_ineffective_rules {
        return Err(Error::IneffectiveRules);
    }
    if args.check {
        return Ok(());
    }
    let mut regions: Vec<_> = args
        .regions
        .iter()
        .map(|name| name.to_lowercase())
        .collect();
    if regions.iter().any(|name| name == "all") {
        regions.clear();
    }
    let options = WatchOptions {
        rules,
        sink: Sink::open(&args.sink, &args.checkpoint, environment)?,
        regions,
        unreadable_after: Duration::from_millis(args.unreadable_after.as_ms()),
    };
    let mut file = CheckpointFile::lock(&args.checkpoint)?;
    let saved = file.load().map_err(Error::InvalidCheckpoint)?;
    let mut discovery = discover().await;
    if let Some(known) = discovery.as_ref().ok().and_then(Discovery::regions)
        && let Some(unknown) = options.regions.iter().find(|name| !known.contains(*name))
    {
        return Err(Error::UnknownRegion(unknown.clone()));
    }
    let (checkpoint, origin) = match (saved, &discovery) {
        // A watcher that restarts during an outage must report it, not exit.
        (Some(saved), _) => (saved, "resuming from"),
        (None, Ok(discovery)) => (first_checkpoint(discovery, args.since), "with the new"),
        (None, Err(reason)) => return Err(Error::Unreachable(reason.clone())),
    };
    file.save(&checkpoint)?;
    kms_os::say_err!(
        "Watching the audit log, {origin} checkpoint `{}`.",
        args.checkpoint.display()
    );

    let mut watcher = Watcher::new(options, checkpoint, file);
    let (sender, discoveries) = mpsc::channel(1);
    let keep_discovering = async move {
        while sender.send(discovery).await.is_ok() {
            sleep(DISCOVERY_INTERVAL).await;
            discovery = discover().await;
        }
    };
    let result = tokio::select! {
        result = watcher.run(discoveries) => result,
        () = keep_discovering => Ok(()),
        () = stop_requested() => Ok(()),
    };
    result.and(watcher.save())
}

fn first_checkpoint(discovery: &Discovery, since: Option<Span>) -> Checkpoint {
    let start_s = |now_ms: u64| {
        let start_ms = now_ms.saturating_sub(since.map_or(0, Span::as_ms));
        u32::try_from(start_ms / 1000).unwrap_or(u32::MAX)
    };
    let mut checkpoint = Checkpoint::new(start_s(now().as_millis()));
    for region in discovery.regions().into_iter().flatten() {
        let progress = checkpoint.region(&region);
        // A Region dates records by its own clocks. Unlike Region time, they can be set back.
        if let Some(view) = discovery.newest_view(&region) {
            let record_time_ms = view.record_time_ms.unwrap_or(view.region_time_ms);
            progress.since_s = start_s(record_time_ms.min(view.region_time_ms));
        }
    }
    checkpoint
}
