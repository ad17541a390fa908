//! `meridian local clock show|advance`.

use clap::{Args, Subcommand};
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_os::{say_err, span::Span};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

use crate::{
    clock::{Clocks, RegionTime, furthest},
    commands::flags::{CommandOutput, OutputArgs},
    error::Error,
};

/// Commands of `meridian local clock`.
#[derive(Debug, Subcommand)]
pub enum ClockCommand {
    /// Show each Region's time, how far it is ahead, and what is due.
    #[command(
        after_help = "Examples:\n  meridian local clock show\n  meridian local clock show --json"
    )]
    Show(ShowArgs),
    /// Advance every Region's time, and wait for the rotations and deletions that become due.
    #[command(after_help = "Examples:
  meridian local clock advance 400d              rotations and deletions of the next 400 days
  meridian local clock advance 1d12h
  meridian local clock advance 400d --step 30d   processes the events in order
  meridian local clock advance 8d --confirm local    even if this deletes keys that are pending deletion
  meridian local clock advance 0s                catches up a Region that missed an advance

MERIDIAN_LOCAL_ASSUME_YES=1 accepts the deletion of keys without --confirm.")]
    Advance(AdvanceArgs),
}

/// Flags of `local clock show`.
#[derive(Debug, Args)]
pub struct ShowArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local clock advance`.
#[derive(Debug, Args)]
pub struct AdvanceArgs {
    /// How far, for example `400d`, `36h`, `90m`, `1d12h`.
    by: Span,
    /// Advance in steps of this length, and process due events after each.
    #[arg(long, value_name = "SPAN")]
    step: Option<Span>,
    /// How long to wait for the due events of one step, in seconds.
    #[arg(long, value_name = "SECS", default_value_t = 120)]
    wait: u64,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the command.
pub(super) async fn run(command: &ClockCommand) -> Result<CommandOutput, Error> {
    let (output, times) = match command {
        ClockCommand::Show(ShowArgs { output }) => {
            (output, Clocks::open(&output.data_dir()?)?.show().await?)
        }
        ClockCommand::Advance(args) => (&args.output, advance(args).await?),
    };
    let lines = Vec::from_iter(times.iter().map(RegionTime::line));
    Ok(CommandOutput {
        text: lines.join("\n"),
        json: json!({ "regions": times }).to_string(),
        wants_json: output.json,
    })
}

async fn advance(args: &AdvanceArgs) -> Result<Vec<RegionTime>, Error> {
    let dir = args.output.data_dir()?;
    let clocks = Clocks::open(&dir)?;
    // Nothing is moved while a Region cannot be: the Regions' clocks stay together.
    let before = clocks.show().await?;
    let start_ms = furthest(&before);
    let end_ms = start_ms.saturating_add(args.by.as_ms());
    let cost = || async {
        let name = dir.name();
        clocks
            .losses(end_ms)
            .await
            .map(|losses| Cost { losses, name })
    };
    args.confirm.of_current_or_assumed(cost).await?;
    let mut times = before;
    let wait = Duration::from_secs(args.wait);
    // A schedule fires once in a jump, however often it came round in that time; in steps it fires
    // each time.
    for ahead in args.by.steps(args.step) {
        let offset_ms = start_ms.saturating_add(ahead.as_ms());
        let mut progress = Progress::new(args.output.json);
        times = clocks
            .advance_to(offset_ms, wait, &mut |times| progress.show(times))
            .await?;
    }
    Ok(times)
}

/// Reports a Region's line while events are due there.
struct Progress {
    quiet: bool,
    shown: BTreeMap<String, (u64, u64)>,
}

impl Progress {
    fn new(quiet: bool) -> Self {
        Self {
            quiet,
            shown: BTreeMap::new(),
        }
    }

    fn show(&mut self, times: &[RegionTime]) {
        for time in times {
            let now = (time.due, time.under_way);
            let has_changed = self.shown.insert(time.region.clone(), now) != Some(now);
            if has_changed && now != (0, 0) && !self.quiet {
                say_err!("{}", time.line());
            }
        }
    }
}
