//! `meridian region promote` and `meridian key promote`.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_os::say;
use kms_procedures::{
    Remainder,
    promotion::{Promotion, PromotionScope, check_allowed},
};
use kms_types::{KeyId, Region};

use super::{WHY_IT_TAKES_LONG, home_keys::HomeKeyArgs, keys_left::with_keys_left};
use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        patience::patiently,
        target::Target,
    },
};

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
    say::answer(args.json, &report, || say!("{report}"));
    if let Some(lost) = promotion.scope.lost() {
        print_outlook(promotion.access.clone(), After::Promotion { lost }).await;
    }
    Ok(Remainder::conclude(&report.remainders)?)
}
