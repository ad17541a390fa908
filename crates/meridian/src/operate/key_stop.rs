//! `meridian key stop`, `key resume`, `key bound` and `key status`.

use clap::{Args, Subcommand};
use kms_admin::{
    admin_messages::KeyLastUseReply,
    key_stop::{
        Confirmation, KeyAccess, KeyControl, KeyStopError, RestrictionStage, StopReport,
        checked_bound_ms,
    },
};
use kms_os::{
    say,
    span::parse_duration,
    table::{Align, Table},
};
use kms_types::{Region, Timestamp};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

use crate::{
    failure::Failure,
    operate::{grouping::grouped, target::Target},
};

const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);

/// After this time, the command says that it is waiting.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

type LastUses = BTreeMap<Region, KeyLastUseReply>;

/// The commands that restrict a key in every Region.
#[derive(Debug, Subcommand)]
pub enum KeyStopCommand {
    /// Stop all cryptographic use of a key in every Region.
    #[command(after_help = "Examples:
  meridian key stop alias/payments
  meridian key stop mrk-0123... --timeout 30s --json

Clients get DisabledException until `meridian key resume`. Nothing is destroyed.
It fails unless every Region confirms. An unreachable Region applies the stop as soon as it is in
contact with one that has it.")]
    Stop(KeyStopArgs),
    /// Allow a stopped key to be used again in every Region.
    #[command(after_help = "Examples:
  meridian key resume alias/payments

A key that is also disabled stays disabled. It fails unless every Region confirms.")]
    Resume(KeyStopArgs),
    /// Limit how long a partitioned Region can use a key after it is stopped.
    #[command(after_help = "Examples:
  meridian key bound alias/payments 30s
  meridian key bound alias/payments off

A bound costs availability: a Region that has not reached a majority of Regions for three quarters
of the bound refuses the key, whether or not it is stopped. Keys have no bound by default.")]
    Bound {
        /// The key and the deployment.
        #[command(flatten)]
        args: KeyStopArgs,
        /// A duration from 2s to 24h, or `off`.
        #[arg(value_parser = parse_bound)]
        bound: BoundSetting,
    },
    /// Show whether a key is stopped or has a bound in each Region.
    #[command(after_help = "Examples:
  meridian key status alias/payments
  meridian key status mrk-0123... --json")]
    Status(KeyStopArgs),
}

/// The arguments that the commands share.
#[derive(Debug, Args)]
pub struct KeyStopArgs {
    /// Key id, key ARN, alias or alias ARN.
    key: String,
    /// How long to keep trying a Region that does not respond, in each step of the command.
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// A bound, or `None` for `off`.
#[derive(Debug, Clone, Copy)]
pub struct BoundSetting(Option<Duration>);

/// Runs the command. It fails unless every Region confirms.
pub(super) async fn run(command: &KeyStopCommand) -> Result<(), Failure> {
    use KeyStopCommand::{Bound, Resume, Status, Stop};
    let (Stop(args) | Resume(args) | Status(args) | Bound { args, .. }) = command;
    let access = args.access.open()?;
    let mut work = Box::pin(async {
        let key = KeyControl::find(
            access.operator(),
            &access.region_contacts(),
            &args.key,
            args.timeout,
        )
        .await
        .map_err(|error| match error {
            KeyStopError::Unresolved(failures) => KeyStopError::Unresolved(merged(&failures)),
            other => other,
        })?;
        let report = match command {
            Stop(_) => key.stop().await?,
            Resume(_) => key.resume().await?,
            Bound { bound, .. } => key.set_bound(bound.0).await?,
            Status(_) => key.status().await,
        };
        let last_uses = report.last_uses(args.timeout).await;
        Ok::<_, KeyStopError>((report, last_uses))
    });
    let (report, last_uses) = match tokio::time::timeout(PROGRESS_DELAY, &mut work).await {
        Ok(result) => result?,
        Err(_) => {
            kms_os::say_err!(
                "Waiting for Regions that have not responded (--timeout {:?})",
                args.timeout
            );
            work.await?
        }
    };
    match args.json {
        true => say!("{:#}", to_json(&report, &last_uses)),
        false => say!(
            "Key {}\n{}",
            report.key,
            to_table(&report, &last_uses).to_string().trim_end()
        ),
    }
    match (command, report.has_changed) {
        _ if args.json => {}
        (Stop(_), Some(false)) => say!("The key was already stopped."),
        (Resume(_), Some(false)) => say!("The key was not stopped, so nothing was changed."),
        _ => {}
    }
    let regions: Vec<Region> = report.unconfirmed().into_iter().cloned().collect();
    let advice = match command {
        _ if regions.is_empty() => return Ok(()),
        _ if report.is_ambiguous => {
            "The alias is ambiguous, and the command applied only to the key shown; \
             name any other by its id"
        }
        Resume(_) if report.has_changed.is_none() => {
            "No reachable Region has a stop, so nothing was changed; repeat the command later"
        }
        Stop(_) if args.key.contains("alias/") && regions.len() < report.regions.len() => {
            "The other Regions pass the order on as soon as they can, but the alias may name \
             another key there; check with `meridian key status`"
        }
        Stop(_) | Resume(_) if regions.len() < report.regions.len() => {
            "The other Regions pass the order on as soon as they can; check with `meridian key status`"
        }
        Status(_) => "Check the Regions with `meridian region status`",
        _ => "The command may have taken effect in part; repeat it",
    };
    Err(KeyStopError::Unconfirmed { regions, advice }.into())
}

/// Merges the entries `REGION: REASON` that have the same reason. Unreachable Regions are retried
/// until the timeout and so fail last, but they are the likely cause and belong first.
fn merged(failures: &[String]) -> Vec<String> {
    let entries = failures.iter().rev().map(|it| {
        let (region, reason) = it.split_at(it.find(": ").unwrap_or_default());
        (reason, region)
    });
    let merged = grouped(entries).into_iter().map(|(reason, mut regions)| {
        regions.sort_unstable();
        regions.join(", ") + reason
    });
    merged.collect()
}

fn to_table(report: &StopReport, last_uses: &LastUses) -> Table {
    let mut table = Table::new("", &[Align::Left]);
    table.row([
        "REGION",
        "STATUS",
        "CONFIRMED AT",
        "BOUND",
        "LAST SUCCESSFUL USE",
    ]);
    for (region, result) in &report.regions {
        match result {
            Ok(confirmed) => table.row([
                region.as_str(),
                status_name(confirmed),
                &precise_time(confirmed.at),
                &describe_bound(confirmed),
                &describe_last_use(last_uses.get(region)),
            ]),
            Err(error) => {
                table.row([region.as_str(), "not confirmed"]);
                table.note(&error.to_string());
                if let Some(deadline) = report.deadline {
                    table.note(&format!(
                        "the key's bound stops it there by {}",
                        precise_time(deadline)
                    ));
                }
            }
        }
    }
    table
}

fn to_json(report: &StopReport, last_uses: &LastUses) -> Value {
    let regions = report.regions.iter().map(|(region, result)| {
        let confirmed = result.as_ref().ok();
        let bound = confirmed.and_then(shortest_bound);
        let last_use = last_uses.get(region);
        json!({
            "region": region,
            "status": confirmed.map_or("not confirmed", status_name),
            "confirmed_at_ms": confirmed.map(|confirmed| confirmed.at.as_millis()),
            "has_key": confirmed.map(|confirmed| confirmed.status.has_key),
            "bound_ms": bound.map(|(bound_ms, _)| bound_ms),
            "bound_guaranteed": bound.map(|(_, stage)| stage == RestrictionStage::Confirmed),
            "last_used_s": last_use.and_then(|last| last.last_used_s),
            "last_use_complete": last_use.map(|last| last.is_complete),
            "error": result.as_ref().err().map(ToString::to_string),
        })
    });
    json!({
        "key": report.key.to_string(),
        "confirmed": report.unconfirmed().is_empty(),
        "changed": report.has_changed,
        "deadline_ms": report.deadline.map(Timestamp::as_millis),
        "regions": regions.collect::<Vec<_>>(),
    })
}

fn status_name(confirmed: &Confirmation) -> &'static str {
    match confirmed.status.access {
        KeyAccess::Stopped => "stopped",
        KeyAccess::LeaseExpired if confirmed.status.has_key => "lease expired",
        KeyAccess::LeaseExpired | KeyAccess::Allowed => "not stopped",
    }
}

fn shortest_bound(confirmed: &Confirmation) -> Option<(u64, RestrictionStage)> {
    let restrictions = confirmed.status.restrictions.iter();
    restrictions
        .filter_map(|(bound, stage)| Some((bound.bound_ms()?, *stage)))
        .min()
}

fn describe_bound(confirmed: &Confirmation) -> String {
    let Some((bound_ms, stage)) = shortest_bound(confirmed) else {
        return "off".to_owned();
    };
    let remark = match stage {
        RestrictionStage::Imposed => " (not guaranteed)",
        RestrictionStage::Confirmed => "",
        RestrictionStage::Lifted => " (being removed)",
    };
    format!("{:?}{remark}", Duration::from_millis(bound_ms))
}

fn describe_last_use(last: Option<&KeyLastUseReply>) -> String {
    let Some(last) = last else {
        return "no copy of the key".to_owned();
    };
    let time = last
        .last_used_s
        .map(|s| Timestamp::from_millis(u64::from(s) * 1_000).to_rfc3339());
    match (time, last.is_complete) {
        (Some(time), true) => time,
        (None, true) => "never".to_owned(),
        (Some(time), false) => format!("{time} or later (some audit records were not read)"),
        (None, false) => "unknown (some audit records were not read)".to_owned(),
    }
}

fn precise_time(time: Timestamp) -> String {
    format!(
        "{}.{:03}Z",
        time.format("%Y-%m-%dT%H:%M:%S"),
        time.as_millis() % 1_000
    )
}

fn parse_bound(text: &str) -> Result<BoundSetting, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(BoundSetting(None));
    }
    let bound =
        parse_duration(&text.to_lowercase()).ok_or("write a duration such as `30s`, or `off`")?;
    checked_bound_ms(bound).map_err(|error| error.to_string())?;
    Ok(BoundSetting(Some(bound)))
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    parse_duration(&text.to_lowercase())
        .filter(|timeout| !timeout.is_zero() && *timeout <= MAX_TIMEOUT)
        .ok_or("write a duration of at most 1h, such as `10s`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_reasons_are_merged_after_the_region_that_timed_out() {
        let failures = ["a: no key: check", "b: no key: check", "c: down"].map(String::from);
        assert_eq!(merged(&failures), ["c: down", "a, b: no key: check"]);
    }
}
