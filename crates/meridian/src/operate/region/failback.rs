//! `meridian region failback`: returns the keys that promotions took from a Region (rule 21).

use clap::Args;
use kms_os::{say, say_err, span::Span, table::escape_text};
use kms_procedures::{
    Remainder,
    failback::{Failback, FailbackReport},
    promotion::check_allowed,
};
use kms_types::Region;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

use super::{WHY_IT_TAKES_LONG, home_keys::HomeKeyArgs};
use crate::{
    failure::Failure,
    operate::{patience::patiently, target::Target},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region failback --to us-east-1 --kit recovery.kit
  meridian region failback --to us-east-1 --wait 10m      after a long outage

It fails if a key was skipped, or no promotion is recorded.
It can be repeated.";

/// Skipped keys that are listed for each reason; `--json` has all.
const MAX_LISTED: usize = 20;

/// Flags of `region failback`.
#[derive(Debug, Args)]
pub struct FailbackArgs {
    /// The Region that was lost, and runs again.
    #[arg(long, visible_alias = "in", value_name = "REGION")]
    to: Region,
    /// How long to wait for that Region to catch up.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    wait: Span,
    /// Return the identity home even if its newest IAM changes cannot be taken over. Revocations
    /// among them are undone.
    #[arg(long)]
    accept_iam_loss: bool,
    #[command(flatten)]
    home_keys: HomeKeyArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &FailbackArgs) -> Result<(), Failure> {
    check_allowed()?;
    let failback = Failback {
        access: &args.access.open()?,
        to: &args.to,
        except: &Default::default(),
        wait: Duration::from_millis(args.wait.as_ms()),
        accepts_iam_loss: args.accept_iam_loss,
        secrets: &args.home_keys.open()?,
    };
    let why = format!("Waiting for {} to catch up. {WHY_IT_TAKES_LONG}", args.to);
    let report = patiently(failback.run(), &why).await?;
    let returned = report.returned.iter();
    let skipped = report.skipped.iter();
    let answer = json!({
        "returned": Vec::from_iter(returned.map(|(key, from)| json!({ "key": key, "from": from }))),
        "skipped": Vec::from_iter(skipped.map(|(key, why)| json!({ "key": key, "reason": why }))),
        "unchecked_regions": report.unchecked,
        "identity_home": report.identity_home,
        "access_keys": report.access_keys,
        "alarms": report.alarms,
    });
    say::answer(args.json, &answer, || print(&report, &args.to));
    for alarm in &report.alarms {
        say_err!("alarm in {}: {}", args.to, escape_text(alarm));
    }
    Ok(Remainder::conclude(&report.remainders)?)
}

fn print(report: &FailbackReport, to: &Region) {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, why) in &report.skipped {
        by_reason.entry(why).or_default().push(key);
    }
    for (why, keys) in by_reason {
        keys.iter()
            .take(MAX_LISTED)
            .for_each(|key| say!("{key} skipped: {why}"));
        if keys.len() > MAX_LISTED {
            say!(
                "{} more skipped for that reason; --json lists them",
                keys.len() - MAX_LISTED
            );
        }
    }
    say!(
        "{} keys returned to {to}, {} skipped",
        report.returned.len(),
        report.skipped.len()
    );
    match &report.identity_home {
        Some(home) => say!("The identity home is {home}: send IAM changes there."),
        None => say!("The identity home is not known to have moved: `meridian status` shows it."),
    }
    if !report.access_keys.is_empty() {
        say!("{}", report.access_keys);
    }
    for (region, why) in &report.unchecked {
        say_err!("Not checked whether {region} took keys: {why}.");
    }
}
