//! `meridian region clock`: Region time, and a jump of the clocks that waits to be confirmed.

use clap::Args;
use kms_admin::admin_messages as messages;
use kms_os::{say, span::Span, system::now};
use kms_types::{Region, Timestamp};
use serde_json::json;

use crate::{failure::Failure, operate::target::Target};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region clock --in eu-west-1                        show the clocks and the affected keys
  meridian region clock --in eu-west-1 --confirm eu-west-1    confirm that the clocks are correct";

/// Flags of `region clock`.
#[derive(Debug, Args)]
pub struct ClockArgs {
    /// The Region's name, to confirm that the clocks are correct. Deletions and rotations that are
    /// due then take effect.
    #[arg(long, value_name = "REGION")]
    confirm: Option<Region>,
    /// The correct time. The confirmation is refused if the Region's clocks differ from it by more
    /// than an hour [default: this machine's time; in a local cluster, the Region's].
    #[arg(long, value_name = "TIME", requires = "confirm", value_parser = parse_time)]
    clocks: Option<Timestamp>,
    /// The Region [default: that of --admin, or a local cluster's first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &ClockArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut leader = access.leader(args.region.as_ref()).await?;
    let current = leader.clock(messages::ClockRequest {}).await?;
    // A local cluster's clocks differ from this machine's only on purpose.
    let default_ms = match access.local() {
        Some(_) => current.calendar_ms,
        None => now().as_millis(),
    };
    let reply = match &args.confirm {
        Some(region) => {
            let request = messages::ConfirmClockRequest {
                confirmation: region.to_string(),
                calendar_ms: args.clocks.map_or(default_ms, Timestamp::as_millis),
            };
            // Without --confirm this is a query, for which a refusal would be "could not check".
            let confirmed = leader.confirm_clock(request).await;
            confirmed.map_err(|error| Failure::Description(error.to_string()))?
        }
        None => current,
    };
    say::answer(args.json, &as_json(&reply), || print(&reply, &args.access));
    Ok(())
}

fn as_json(reply: &messages::ClockReply) -> serde_json::Value {
    json!({
        "region": reply.region,
        "region_time": date(reply.region_time_ms),
        "clocks": date(reply.calendar_ms),
        "held_back_ms": held_back_ms(reply),
        "falls_due": reply.falls_due,
        "falls_due_count": reply.falls_due_count,
    })
}

fn print(reply: &messages::ClockReply, target: &Target) {
    let held_back_ms = held_back_ms(reply);
    say!(
        "{}  Region time {}",
        reply.region,
        date(reply.region_time_ms)
    );
    if held_back_ms <= kms_types::limits::MOST_CLOCK_STEP_MS {
        return;
    }
    say!(
        "its clocks show {}, {} later, and no majority of the other Regions confirms that.",
        date(reply.calendar_ms),
        Span::from_ms(held_back_ms)
    );
    match reply.falls_due_count {
        0 => say!("No key would be affected at that time."),
        1 => say!("At that time, 1 key falls due:"),
        count => say!("At that time, {count} keys fall due:"),
    }
    reply.falls_due.iter().for_each(|what| say!("  {what}"));
    let named = u64::try_from(reply.falls_due.len()).unwrap_or(u64::MAX);
    if let more @ 1.. = reply.falls_due_count.saturating_sub(named) {
        say!("  and {more} more");
    }
    let region = &reply.region;
    say!("If the clocks are wrong, correct them; nothing is lost. If they are correct, run:");
    let clocks = date(reply.calendar_ms);
    let flags = target.flags().into_iter();
    let flags = shell_words::join(
        flags.flat_map(|(flag, value)| [flag.to_owned(), value.display().to_string()]),
    );
    say!("  meridian region clock --in {region} --confirm {region} --clocks {clocks} {flags}");
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    Timestamp::parse_iso(text).ok_or("write a time such as 2026-02-03T08:14:09Z")
}

fn date(ms: u64) -> String {
    Timestamp::from_millis(ms).to_rfc3339()
}

fn held_back_ms(reply: &messages::ClockReply) -> u64 {
    reply.calendar_ms.saturating_sub(reply.region_time_ms)
}
