//! `meridian region promote` and `meridian key promote`.

use clap::Args;
use kms_admin::{confirm::ConfirmArgs, operator::PromotedKey};
use kms_os::{say, say_err};
use kms_procedures::{
    Remainder,
    promotion::{Promotion, PromotionReport, PromotionScope, check_allowed},
};
use kms_types::{KeyId, Region};
use serde_json::json;
use std::collections::BTreeMap;

use super::{WHY_IT_TAKES_LONG, home_keys::HomeKeyArgs, keys_left::with_keys_left};
use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        patience::patiently,
        target::Target,
    },
};

/// A line for each key, up to so many.
const MOST_LINES: usize = 20;

/// Flags of `region promote`.
#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// The same as --lost.
    #[arg(value_name = "LOST", conflicts_with_all = ["lost", "key"])]
    lost_argument: Option<Region>,
    /// The lost Region, whose keys need a new primary.
    #[arg(long, value_name = "REGION", conflicts_with = "key")]
    #[arg(required_unless_present_any = ["key", "lost_argument"])]
    lost: Option<Region>,
    /// Promote for this key only.
    #[arg(long, value_name = "KEY_ID")]
    key: Option<KeyId>,
    #[command(flatten)]
    how: HowArgs,
}

/// Flags of `key promote`.
#[derive(Debug, Args)]
pub struct PromoteKeyArgs {
    /// The key.
    key: KeyId,
    #[command(flatten)]
    how: HowArgs,
}

/// What both kinds of promotion leave to choose.
#[derive(Debug, Args)]
struct HowArgs {
    /// The Region that becomes primary. A key without a replica there moves to a Region that has
    /// one [default: the first data Region other than --lost].
    #[arg(long = "in", visible_alias = "to", value_name = "REGION")]
    candidate: Option<Region>,
    /// Proceed without a majority of voting Regions. The last changes that the lost Regions
    /// acknowledged may be missing. Also resolves keys whose lost primary had begun to remove their
    /// last replica.
    #[arg(long = "unsafe")]
    unsafe_promotion: bool,
    /// Move the identity home even if a Region has newer IAM changes that cannot be taken over.
    /// Revocations among them are undone. Implied by --unsafe.
    #[arg(long)]
    accept_iam_loss: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    home_keys: HomeKeyArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `key promote`.
pub async fn promote_key(args: PromoteKeyArgs) -> Result<(), Failure> {
    run(PromotionScope::Key(args.key), &args.how).await
}

/// Runs `region promote`.
pub(super) async fn promote(args: &PromoteArgs) -> Result<(), Failure> {
    let lost = args.lost.clone().or(args.lost_argument.clone());
    let scope = args.key.map(PromotionScope::Key);
    let scope = scope.or(lost.map(PromotionScope::Lost));
    run(scope.ok_or(Failure::NothingToPromote)?, &args.how).await
}

async fn run(scope: PromotionScope, args: &HowArgs) -> Result<(), Failure> {
    check_allowed()?;
    let promotion = Promotion {
        access: &args.access.open()?,
        scope,
        candidate: args.candidate.clone(),
        is_unsafe: args.unsafe_promotion,
        accepts_iam_loss: args.accept_iam_loss,
        confirm: &args.confirm,
        secrets: &args.home_keys.open()?,
    };
    let candidate = promotion.connect().await?;
    let request = promotion.prepare(candidate.clone()).await?;
    let work = promotion.execute(candidate.clone(), request);
    let report = match promotion.scope.lost() {
        Some(lost) => {
            let what = format!("Keys whose primary is still {lost}");
            with_keys_left(candidate, work, &what, |it| it.primary == lost.as_str()).await?
        }
        None => patiently(work, WHY_IT_TAKES_LONG).await?,
    };
    let answer = json!({
        "keys": report.keys,
        "access_keys": report.access_keys,
        "promoted_elsewhere": report.promoted_elsewhere,
        "keys_elsewhere": report.keys_elsewhere,
    });
    say::answer(args.json, &answer, || print(&report));
    for region in &report.silent {
        say_err!(
            "{region} does not respond, so its IAM changes were not checked. If any are lost, it \
             names them in an alarm when it returns."
        );
    }
    if let Some(lost) = promotion.scope.lost() {
        print_outlook(promotion.access.clone(), After::Promotion { lost }).await;
    }
    Ok(Remainder::conclude(&report.remainders)?)
}

fn print(report: &PromotionReport) {
    let identity_key = report.identity_key.map(|key| key.to_string());
    print_keys(&report.keys, identity_key.as_ref());
    for (region, keys) in &report.promoted_elsewhere {
        say!("In {region}, for the keys without a replica in the chosen Region:");
        print_keys(keys, identity_key.as_ref());
    }
    if !report.access_keys.is_empty() {
        say!("{}", report.access_keys);
    }
}

fn print_keys(keys: &[PromotedKey], identity_key: Option<&String>) {
    match keys.len() {
        0..=MOST_LINES => keys.iter().for_each(print_key),
        _ => {
            // Below feature level 8, a failback needs this id.
            let identity = keys
                .iter()
                .filter(|it| it.promoted && Some(&it.key) == identity_key);
            identity.for_each(print_key);
            print_failures(keys);
        }
    }
    say!(
        "{} keys, {} promoted",
        keys.len(),
        keys.iter().filter(|key| key.promoted).count()
    );
}

fn print_key(key: &PromotedKey) {
    let verdict = match key.promoted {
        true => "promoted",
        false => "not promoted:",
    };
    let detail = key.detail.strip_prefix("promoted ").unwrap_or(&key.detail);
    say!("{} {verdict} {detail}", key.key);
}

/// Thousands of keys fail for the same few reasons.
fn print_failures(keys: &[PromotedKey]) {
    let mut by_reason: BTreeMap<&str, Vec<&PromotedKey>> = BTreeMap::new();
    for key in keys.iter().filter(|key| !key.promoted) {
        by_reason.entry(&key.detail).or_default().push(key);
    }
    for (reason, keys) in by_reason {
        if let [example, ..] = keys.as_slice() {
            let count = keys.len();
            say!("{count} not promoted, {} among them: {reason}", example.key);
        }
    }
}
