//! The emulator's copy of IAM. The cluster owns IAM, because KMS enforces what it has.
//!
//! A client sees the copy only while it is known to be exact.

use kms_types::AccountId;
use std::collections::BTreeSet;

use super::{
    IDS,
    inventory::{self, Entry},
};
use crate::{
    context::Context,
    error::{Error, Result},
    form::Form,
    json::JsonExt,
};

/// The prefix of the records with the [`Difference`]s of each account.
const DIFFERENCES: &str = "iam-differences/";
const NAMES: [&str; 5] = [
    "GroupName",
    "PolicyArn",
    "PolicyName",
    "RoleName",
    "UserName",
];

/// The part of an account's IAM in which the copy may be wrong.
#[derive(PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
enum Difference {
    /// Common, because moto lacks the AWS managed policies by default.
    Attachments,
    Anything,
}

impl Difference {
    fn of(action: &str) -> Self {
        let shows_attachments = ["GetAccountAuthorizationDetails", "ListEntitiesForPolicy"];
        match action.contains("Attach")
            || action.starts_with("Detach")
            || shows_attachments.contains(&action)
        {
            true => Self::Attachments,
            false => Self::Anything,
        }
    }
}

/// Returns whether the emulator would respond to `action` as the cluster does.
pub(super) fn is_exact_for(context: &Context, action: &str) -> Result<bool> {
    let known = differences(context)?;
    Ok(!known.contains(&Difference::Anything) && !known.contains(&Difference::of(action)))
}

/// Records that only one side has made the change `action`, until the emulator is reset.
pub(super) async fn note_difference(context: &Context, action: &str) -> Result<()> {
    let mut known = differences(context)?;
    known.insert(Difference::of(action));
    context.store().put(&record(context.account), &known).await
}

/// Gives the emulator what only the cluster has, as after a restart or a reset to a snapshot.
///
/// `refused` is a change that the emulator has made and the cluster has not. It is undone.
pub(super) async fn rebuild(context: &Context, refused: Option<&Form>) -> Result<()> {
    let ours = inventory::of_cluster(context).await?;
    if ours.is_empty() && refused.is_none() {
        return Ok(());
    }
    // Access keys were paired with the emulator's before its reset, and it has drawn others since.
    if !context
        .store()
        .list::<String>(&format!("{IDS}AKIA"))?
        .is_empty()
    {
        note_difference(context, "CreateAccessKey").await?;
    }
    let theirs = inventory::of_iam(context).await?;
    let is_refused = |entry: &Entry| refused.is_some_and(|form| is_made_by(entry, form));
    for (name, entry) in theirs.iter().rev() {
        if is_refused(entry) && !ours.contains_key(name) {
            apply(context, &entry.delete, entry).await?;
        }
    }
    for (name, entry) in &ours {
        if is_refused(entry) || !theirs.contains_key(name) {
            // An entity's copy has another id, and lacks its access keys and older versions.
            note_difference(context, &entry.create).await?;
            apply(context, &entry.create, entry).await?;
        }
    }
    Ok(())
}

fn is_made_by(entry: &Entry, form: &Form) -> bool {
    let agrees = |name: &&str| {
        let both = entry.input.non_empty(name).zip(form.non_empty(name));
        both.is_none_or(|(ours, named)| ours == named)
    };
    entry.create == form.text("Action") && NAMES.iter().all(agrees)
}

/// The emulator may refuse, since the difference is already recorded.
async fn apply(context: &Context, action: &str, entry: &Entry) -> Result<()> {
    let names = entry.input.as_object().into_iter().flat_map(|it| it.keys());
    let parameters = Vec::from_iter(names.map(|name| (name.as_str(), entry.input.text(name))));
    match context.fetch_xml(action, &parameters).await {
        Err(Error::Emulator(_)) => Ok(()),
        result => result.map(drop),
    }
}

fn differences(context: &Context) -> Result<BTreeSet<Difference>> {
    let known = context.store().get(&record(context.account))?;
    Ok(known.unwrap_or_default())
}

fn record(account: AccountId) -> String {
    format!("{DIFFERENCES}{account}")
}
