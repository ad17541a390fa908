//! `meridian region failback`: returns the keys that promotions took from a Region (rule 21).

mod plan;

use clap::Args;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{self as messages, RegisterView, region_promote_request::What},
};
use kms_os::{say, say_err, span::Span, table::escape_text, verdict::Checks};
use kms_state::Level;
use kms_types::Region;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

use super::{
    WHY_IT_TAKES_LONG,
    home_keys::{HomeKeyArgs, restore_secrets},
    identities_ahead::identity_key,
    registers,
};
use crate::{
    failure::Failure,
    operate::{patience::patiently, serving, target::Target},
};
use plan::{FailbackPlan, SkipReason};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region failback --to us-east-1 --kit recovery.kit
  meridian region failback --to us-east-1 --wait 10m      after a long outage

It fails if a key was skipped, or no promotion is recorded.
It can be repeated.";

/// Keeps a request far below the size limit of admin messages.
const KEYS_PER_REQUEST: usize = 10_000;
/// Skipped keys that are listed for each reason; `--json` has all.
const MAX_LISTED: usize = 20;
const PAUSE: Duration = Duration::from_millis(250);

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

/// The result so far.
#[derive(Default)]
struct Failback {
    /// The keys that this run has moved, with the Region that had each.
    returned: BTreeMap<String, Region>,
    /// The keys whose promotion failed, with the reason.
    refused: BTreeMap<String, String>,
    /// The Regions whose records could not be read, with the reason.
    unchecked: BTreeMap<Region, String>,
    /// Whether one of those may have taken keys without recording it.
    has_holder_below_level: bool,
    access_keys: String,
}

pub(super) async fn run(args: &FailbackArgs) -> Result<(), Failure> {
    if meridian_drill::steps::is_promotion_forbidden() {
        return Err(Failure::PromotionUnderAwsRules);
    }
    let access = args.access.open()?;
    let kit = args.home_keys.open_kit()?;
    let recovery_key = args.home_keys.recovery_key()?;
    let mut failback = Failback::default();
    let why = format!("Waiting for {} to catch up. {WHY_IT_TAKES_LONG}", args.to);
    let plan = patiently(failback.run(&access, args), &why).await?;
    let mut client = access.leader(Some(&args.to)).await?;
    let status = client.status(messages::StatusRequest::default()).await?;
    let home_key = identity_key(&status).map(|key| key.to_string());
    let skipped = failback.skipped(&plan, home_key.as_ref(), &args.to);
    // A Region that has not heard of a promotion still takes itself for the home.
    let is_known = home_key.is_some_and(|key| {
        failback.returned.contains_key(&key)
            || !skipped.contains_key(&key) && failback.unchecked.is_empty()
    });
    let home = Some(&status.identity_home).filter(|home| is_known && !home.is_empty());
    // Also when the home has moved in an interrupted run.
    let restored = async {
        if home != Some(&status.region) {
            return Ok(());
        }
        if !recovery_key.is_empty() {
            let request = messages::RegionPromoteRequest {
                recovery_key,
                ..request(&args.to, &[])
            };
            failback.access_keys = client.region_promote(request).await?.access_keys;
            return Ok(());
        }
        restore_secrets(kit.as_ref(), &mut client, &mut failback.access_keys).await
    };
    let restored = restored.await;
    // Among them are the IAM changes of this Region that the promotion lost.
    let alarms = client
        .status(messages::StatusRequest::default())
        .await?
        .alarms;
    let answer = json!({
        "returned": Vec::from_iter(failback.returned.iter().map(|(key, from)| json!({ "key": key, "from": from }))),
        "skipped": Vec::from_iter(skipped.iter().map(|(key, why)| json!({ "key": key, "reason": why }))),
        "unchecked_regions": failback.unchecked,
        "identity_home": home,
        "access_keys": failback.access_keys,
        "alarms": alarms,
    });
    say::answer(args.json, &answer, || {
        failback.print(&skipped, &args.to, home)
    });
    for alarm in &alarms {
        say_err!("alarm in {}: {}", args.to, escape_text(alarm));
    }
    if failback.has_holder_below_level {
        return Err(no_record(&args.to, "a Region is below feature level 8"));
    }
    if !plan.has_record {
        return Err(no_record(
            &args.to,
            "no Region that was checked has recorded such a promotion",
        ));
    }
    let why = format!(
        "the failback is incomplete: {} keys were skipped, and {} Regions were not checked",
        skipped.len(),
        failback.unchecked.len()
    );
    let checks = Checks::default()
        .fail_if(!skipped.is_empty(), &why)
        .skip_if(!failback.unchecked.is_empty(), why);
    restored.and(checks.conclude().map_err(Failure::from))
}

impl Failback {
    /// Moves the keys as they become ready, until the former holders know that they have moved.
    async fn run(&mut self, access: &Access, args: &FailbackArgs) -> Result<FailbackPlan, Failure> {
        let to = &args.to;
        let deadline = Instant::now() + Duration::from_millis(args.wait.as_ms());
        loop {
            let mut regions = serving::regions(access).await?;
            let own = regions
                .remove(to)
                .filter(|it| !it.is_witness)
                .ok_or_else(|| {
                    Failure::Description(format!("`{to}` is not a data Region of this deployment"))
                })?;
            let is_late = Instant::now() >= deadline;
            let Some(mut client) = own.nodes.into_iter().next() else {
                if is_late {
                    let why = format!("`{to}` does not serve: start it, and repeat the command");
                    return Err(Failure::Description(why));
                }
                sleep(PAUSE).await;
                continue;
            };
            // A node of an earlier release would move all keys of the holder.
            if own.level < Level::TAKEOVERS {
                return Err(no_record(to, &format!("`{to}` is below feature level 8")));
            }
            self.unchecked.clear();
            self.has_holder_below_level = false;
            let mut holders = BTreeMap::new();
            for (region, holder) in regions.into_iter().filter(|(_, it)| !it.is_witness) {
                let taken = match holder.nodes.into_iter().next() {
                    None => Err("it does not respond".to_owned()),
                    Some(_) if holder.level < Level::TAKEOVERS => {
                        self.has_holder_below_level = true;
                        Err("it is below feature level 8, and records no promotions".to_owned())
                    }
                    Some(node) => read(node, |it| it.takeover.is_some()).await,
                };
                match taken {
                    Ok(taken) => drop(holders.insert(region, taken)),
                    Err(why) => drop(self.unchecked.insert(region, why)),
                }
            }
            let known = read(client.clone(), |_| true)
                .await
                .map_err(Failure::Description)?;
            let mut plan = FailbackPlan::new(to, &known, &holders);
            let mut is_finished = plan.is_finished();
            for (holder, keys) in &mut plan.ready {
                keys.retain(|key| !self.refused.contains_key(key));
                is_finished &= keys.is_empty();
                for keys in keys.chunks(KEYS_PER_REQUEST) {
                    let request = messages::RegionPromoteRequest {
                        accept_iam_loss: args.accept_iam_loss,
                        ..request(holder, keys)
                    };
                    self.note(holder, client.region_promote(request).await?);
                }
            }
            if is_finished || is_late {
                return Ok(plan);
            }
            sleep(PAUSE).await;
        }
    }

    fn note(&mut self, holder: &Region, reply: messages::RegionPromoteReply) {
        for key in reply.keys {
            match key.promoted {
                true => drop(self.returned.insert(key.key, holder.clone())),
                false => drop(self.refused.insert(key.key, key.detail)),
            }
        }
        if !reply.access_keys.is_empty() {
            self.access_keys = reply.access_keys;
        }
    }

    /// Returns each key that `to` does not have back, with the reason.
    fn skipped(
        &self,
        plan: &FailbackPlan,
        home_key: Option<&String>,
        to: &Region,
    ) -> BTreeMap<String, String> {
        let ready = plan
            .ready
            .values()
            .flatten()
            .map(|key| (key, &SkipReason::Behind));
        let mut skipped = BTreeMap::new();
        for (key, reason) in ready.chain(&plan.skipped) {
            let why = match reason {
                SkipReason::Evicted if Some(key) == home_key => format!(
                    "this is the identity key, from which {to} was evicted: run `meridian region readmit {to}`"
                ),
                SkipReason::Evicted => {
                    format!("{to} has no replica: replicate the key there again")
                }
                SkipReason::MovedOn { holder, primary } => format!(
                    "it moved to {holder}, and then to {primary}: fail back to {holder} first"
                ),
                SkipReason::Behind => {
                    format!("{to} has not caught up: repeat the command, or raise --wait")
                }
            };
            skipped.insert(key.clone(), why);
        }
        skipped.extend(self.refused.clone());
        skipped.retain(|key, _| !self.returned.contains_key(key));
        skipped
    }

    fn print(&self, skipped: &BTreeMap<String, String>, to: &Region, home: Option<&String>) {
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (key, why) in skipped {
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
            "{} keys returned to {}, {} skipped",
            self.returned.len(),
            to,
            skipped.len()
        );
        match home {
            Some(home) => say!("The identity home is {home}: send IAM changes there."),
            None => say!("The identity home is not known to have moved: keep your IAM endpoint."),
        }
        if !self.access_keys.is_empty() {
            say!("{}", self.access_keys);
        }
        for (region, why) in &self.unchecked {
            say_err!("warning: not checked whether {region} took keys: {why}.");
        }
    }
}

fn request(holder: &Region, keys: &[String]) -> messages::RegionPromoteRequest {
    messages::RegionPromoteRequest {
        what: Some(What::LostRegion(holder.to_string())),
        failback: Some(messages::FailbackKeys {
            keys: keys.to_vec(),
        }),
        ..messages::RegionPromoteRequest::default()
    }
}

async fn read(
    node: AdminClient,
    is_wanted: impl Fn(&RegisterView) -> bool,
) -> Result<Vec<RegisterView>, String> {
    let mut found = Vec::new();
    let visit = |it: &RegisterView, _| found.extend(is_wanted(it).then(|| it.clone()));
    let read = registers::for_each(node, None, visit).await;
    read.map(|()| found).map_err(|error| error.to_string())
}

fn no_record(to: &Region, why: &str) -> Failure {
    Failure::Description(format!(
        "cannot tell which keys were taken from {to}: {why}. To fail back by hand:
  1. If a root secret was replaced below level 8, remove the old one from the files of {to}.
  2. If {to} was evicted, readmit it and replicate its keys again.
  3. Wait until `meridian region status --in {to}` shows the new identity home and `lag 0`.
  4. Run `meridian region promote --lost HOLDER --to {to}`, with --kit, where HOLDER is the Region
     that you promoted. This also moves the keys that always belonged to HOLDER"
    ))
}
