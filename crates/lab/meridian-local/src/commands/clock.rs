//! `meridian local clock show|advance`.

use clap::{Args, Subcommand};
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_os::{say, span::Span};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

use crate::{
    clock::{Clocks, RegionTime, furthest},
    commands::flags::DirArgs,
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
    dir: DirArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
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
    confirm: ConfirmArgs,
    #[command(flatten)]
    dir: DirArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(command: &ClockCommand) -> Result<(), Error> {
    match command {
        ClockCommand::Show(args) => show(args).await,
        ClockCommand::Advance(args) => advance(args).await,
    }
}

async fn show(args: &ShowArgs) -> Result<(), Error> {
    let times = Clocks::open(&args.dir.data_dir()?)?.show().await?;
    print(&times, args.json);
    Ok(())
}

fn print(times: &[RegionTime], as_json: bool) {
    match as_json {
        true => say!("{}", json!({ "regions": times })),
        false => times.iter().for_each(|time| say!("{}", time.line())),
    }
}

async fn advance(args: &AdvanceArgs) -> Result<(), Error> {
    let dir = args.dir.data_dir()?;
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
        let mut progress = Progress::new(args.json);
        times = clocks
            .advance_to(offset_ms, wait, &mut |times| progress.show(times))
            .await?;
    }
    if args.json {
        print(&times, true);
    }
    Ok(())
}

/// Prints a Region's line when what is due there has changed.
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
            if self.shown.insert(time.region.clone(), now) != Some(now) && !self.quiet {
                say!("{}", time.line());
            }
        }
    }
}
