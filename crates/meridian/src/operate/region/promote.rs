//! `meridian region promote` and `meridian key promote`.

use clap::Args;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{self as messages, cost_request::Command},
    confirm::ConfirmArgs,
    deployment::DeploymentView,
    operator::PromotedKey,
};
use kms_failover::risk::identity::IdentityOutlook;
use kms_os::{say, say_err};
use kms_types::{KeyId, Region};
use serde_json::json;
use std::collections::BTreeMap;

use super::{
    WHY_IT_TAKES_LONG,
    home_keys::{HomeKeyArgs, restore_secrets},
    identities_ahead,
    keys_left::with_keys_left,
    stale_primary,
};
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
    /// The Region that becomes primary [default: the first data Region other than --lost].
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
    promote(&PromoteArgs {
        lost_argument: None,
        lost: None,
        key: Some(args.key),
        how: args.how,
    })
    .await
}

/// Runs `region promote`.
pub(super) async fn promote(args: &PromoteArgs) -> Result<(), Failure> {
    if meridian_drill::steps::is_promotion_forbidden() {
        return Err(Failure::PromotionUnderAwsRules);
    }
    let access = args.how.access.open()?;
    let kit = args.how.home_keys.open_kit()?;
    let lost = args.lost.as_ref().or(args.lost_argument.as_ref());
    let candidate = args
        .how
        .candidate
        .clone()
        .or_else(|| default_candidate(&access, lost));
    let mut client = match (access.leader(candidate.as_ref()).await, candidate) {
        (Err(source), Some(region)) if args.how.candidate.is_none() => {
            let source = Box::new(source.into());
            return Err(Failure::DefaultCandidate { region, source });
        }
        (client, _) => client?,
    };
    if let Some(lost) = lost {
        check_is_known(&mut client, lost).await?;
    }
    let what = match (&args.key, lost) {
        (Some(key), _) => messages::region_promote_request::What::Key(key.to_string()),
        (None, Some(lost)) => messages::region_promote_request::What::LostRegion(lost.to_string()),
        (None, None) => return Err(Failure::NothingToPromote),
    };
    let mut request = messages::RegionPromoteRequest {
        what: Some(what),
        unsafe_without_majority: args.how.unsafe_promotion,
        accept_iam_loss: args.how.accept_iam_loss,
        ..messages::RegionPromoteRequest::default()
    };
    // An unsafe promotion is for when the other Regions cannot be reached.
    let is_safe = !args.how.unsafe_promotion;
    if let Some(key) = args.key.filter(|_| is_safe) {
        let region = client.status(Default::default()).await?.region;
        stale_primary::await_newest_record(&access, &client, &region, key, None).await?;
    }
    let command = Command::RegionPromote(request.clone());
    request.confirmation = args.how.confirm.of_command(&mut client, command).await?;
    request.recovery_key = args.how.home_keys.recovery_key()?;
    let mut reply = send(&access, &mut client, request.clone(), args.key, lost).await?;
    // Only afterwards, because asking the other Regions must not delay a failover.
    let caught_up = async {
        if let Some(lost) = lost.filter(|_| is_safe)
            && stale_primary::has_missed_keys(
                args.how.access.open()?,
                &mut client,
                lost,
                &reply.keys,
            )
            .await?
        {
            let second = send(&access, &mut client, request, None, Some(lost)).await?;
            let first = std::mem::replace(&mut reply, second).keys;
            reply
                .keys
                .extend(first.into_iter().filter(|key| key.promoted));
        }
        Ok::<(), Failure>(())
    };
    let caught_up = caught_up.await;
    let restored = restore_secrets(kit.as_ref(), &mut client, &mut reply.access_keys).await;
    let status = client.status(messages::StatusRequest::default()).await;
    let status = status
        .inspect_err(|error| {
            say_err!(
                "warning: not checked whether a silent Region has newer IAM changes: {error}. Run \
                 `meridian status`."
            );
        })
        .ok();
    let identity_key = status.as_ref().and_then(identities_ahead::identity_key);
    let identity_key = identity_key.map(|key| key.to_string());
    let keys: Vec<PromotedKey> = reply.keys.into_iter().map(PromotedKey::from).collect();
    let elsewhere = reply
        .keys_elsewhere
        .map(|keys| BTreeMap::from_iter(keys.counts));
    let answer =
        json!({ "keys": keys, "access_keys": reply.access_keys, "keys_elsewhere": elsewhere });
    say::answer(args.how.json, &answer, || {
        print_keys(&keys, identity_key.as_ref(), &reply.access_keys)
    });
    let is_home = |it: &PromotedKey| it.promoted && Some(&it.key) == identity_key.as_ref();
    if let Some(status) = status.filter(|_| keys.iter().any(is_home)) {
        identities_ahead::warn_of_silent_regions(&status, lost);
    }
    // No failure, because a runbook promotes the surviving Regions one after another.
    for (region, count) in elsewhere.iter().flatten() {
        say_err!(
            "warning: keys that have no replica here still have the lost primary. Repeat the \
             command with `--to {region}` to promote {count} of them."
        );
    }
    // If the identity key was refused, its result has said what to do.
    let is_refused = |it: &PromotedKey| !it.promoted && Some(&it.key) == identity_key.as_ref();
    if let Some(lost) = lost.filter(|_| !keys.iter().any(is_refused))
        && let Err(why) = check_identity_home(&mut client, access, lost).await
    {
        if args.how.home_keys.is_given() {
            return Err(Failure::Description(why));
        }
        say_err!("warning: {why}.");
    }
    // Each key is promoted by itself (rule 7), so some may have a new primary when others were
    // refused. The exit code speaks for all of them.
    match keys.iter().filter(|key| !key.promoted).count() {
        0 => caught_up.and(restored),
        failed => Err(Failure::NotPromoted {
            failed,
            keys: keys.len(),
        }),
    }
}

/// A misspelled Region has no keys, so its promotion would succeed and do nothing.
async fn check_is_known(client: &mut AdminClient, lost: &Region) -> Result<(), Failure> {
    // This check must not stop a failover.
    let Ok(DeploymentView { directory, .. }) = DeploymentView::of(client).await else {
        return Ok(());
    };
    let removed = directory.removed.values().map(|it| &it.region);
    if directory.voters.keys().chain(removed).any(|it| it == lost) {
        return Ok(());
    }
    let known = Vec::from_iter(directory.voters.keys().map(Region::as_str)).join(", ");
    Err(Failure::Description(format!(
        "this deployment has no Region `{lost}`, only {known}"
    )))
}

async fn send(
    access: &Access,
    client: &mut AdminClient,
    mut request: messages::RegionPromoteRequest,
    key: Option<KeyId>,
    lost: Option<&Region>,
) -> Result<messages::RegionPromoteReply, Failure> {
    if !request.accept_iam_loss && !request.unsafe_without_majority {
        request.identities_ahead = identities_ahead::find(access, client, key, lost).await?;
    }
    let node = client.clone();
    let promotion = client.region_promote(request);
    Ok(match lost {
        Some(lost) => {
            let what = format!("Keys whose primary is still {lost}");
            with_keys_left(node, promotion, &what, |it| it.primary == lost.as_str()).await?
        }
        None => patiently(promotion, WHY_IT_TAKES_LONG).await?,
    })
}

/// Prints the outlook, and fails unless a survivor is, or can become, the identity home.
async fn check_identity_home(
    client: &mut AdminClient,
    access: Access,
    lost: &Region,
) -> Result<(), String> {
    let facts = print_outlook(access, After::Promotion { lost }).await;
    let status = client.status(messages::StatusRequest::default()).await;
    let home = status.ok().and_then(|it| it.identity_home.parse().ok());
    match IdentityOutlook::after_loss(lost, home.as_ref(), facts.as_ref()) {
        IdentityOutlook::Unaffected => Ok(()),
        IdentityOutlook::CanMoveTo(holder) => {
            say_err!("warning: the identity home has not moved; {holder} has the identity key.");
            Ok(())
        }
        IdentityOutlook::Stranded => Err(format!(
            "no Region that responds has the identity key, so IAM cannot change. Start {lost}, or \
            run `meridian recover --lost {lost}`; then run `meridian region readmit`"
        )),
        IdentityOutlook::Unknown => Err(
            "could not check whether a surviving Region can become the identity home. Repeat the \
            command with --to for each surviving Region"
                .into(),
        ),
    }
}

fn default_candidate(access: &Access, lost: Option<&Region>) -> Option<Region> {
    let mut regions = access.data_regions();
    regions.find(|region| Some(*region) != lost).cloned()
}

fn print_keys(keys: &[PromotedKey], identity_key: Option<&String>, access_keys: &str) {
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
    if !access_keys.is_empty() {
        say!("{access_keys}");
    }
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
