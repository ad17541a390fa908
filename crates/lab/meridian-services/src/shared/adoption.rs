//! Repeats in the cluster what a stack has done to the emulator's IAM and KMS.
//!
//! The emulator's inventory is read before and after, and only the difference is applied. A change
//! that a client has made in the cluster, such as DisableKey, therefore stays.

use kms_types::{AccountId, Region};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;

use super::{
    iam_copy,
    inventory::{self, Entry, Inventory},
    is_read, keys,
    stacks::{self, Declarations},
    trust,
};
use crate::{
    Call,
    context::{Context, parse_region},
    error::{Error, Result, ResultExt},
    json::JsonExt,
    xml::Element,
};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Has the marker, where no client lists it.
const MARKER_ACCOUNT: &str = "000000000999";

type Place = (AccountId, Region);

#[derive(Default)]
pub(crate) struct Adoption {
    /// Where a stack may have changed something since the last inventory.
    pending: BTreeSet<Place>,
    /// Where `--drop-in` has adopted what the emulator had at the start.
    visited: BTreeSet<Place>,
    started_empty: bool,
    /// The accounts whose IAM the emulator has received since it was last emptied.
    copied: BTreeSet<AccountId>,
    /// A key in the emulator that is older than those copies. Its loss shows that the emulator has
    /// restarted, or was emptied on its own port.
    marker: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// Only takes the inventory.
    Nothing,
    /// An emulator that has restarted empty must not take the cluster's keys with it.
    Additions,
    Everything,
}

impl Adoption {
    pub(crate) fn of_empty_emulator() -> Self {
        Self {
            started_empty: true,
            ..Self::default()
        }
    }
}

/// Awaits the forwarding of a request that may change roles or keys inside the emulator.
pub(crate) async fn around<T>(
    call: &Call,
    forwarded: impl Future<Output = Result<T>>,
) -> Result<T> {
    let context = &call.context;
    let place = (context.account, context.region.clone());
    if is_read(call.operation()) {
        return forwarded.await;
    }
    let mut state = context.front.adoption.lock().await;
    if state.pending.insert(place.clone()) {
        adopt_or_count(context, Scope::Nothing).await;
    }
    // A custom resource may call the front meanwhile.
    drop(state);
    let result = forwarded.await;
    context.front.adoption.lock().await.pending.insert(place);
    catch_up(context).await;
    result
}

/// Runs before each request, because a stack may finish long after its own.
pub(crate) async fn catch_up(context: &Context) {
    let front = &context.front;
    let mut state = front.adoption.lock().await;
    let place = (context.account, context.region.clone());
    if front.is_drop_in()
        && context.caller.is_some()
        && !state.started_empty
        && !state.visited.contains(&place)
    {
        adopt_or_count(context, Scope::Additions).await;
        state.visited.insert(place);
    }
    for place in state.pending.clone() {
        if adopt_or_count(
            &Context::new(front, "", &place.1, place.0),
            Scope::Everything,
        )
        .await
        {
            state.pending.remove(&place);
        }
    }
}

/// Runs before each request for which the emulator may consult its IAM. The cluster's accounts
/// cannot be listed, so each is copied at its first use.
/// `checks_marker` costs a request to the emulator.
pub(crate) async fn copy_iam(context: &Context, checks_marker: bool) -> Result<()> {
    let front = &context.front;
    let account = MARKER_ACCOUNT.parse().map_err(Error::internal)?;
    let kms = Context::new(front, "kms", &front.settings.default_region, account);
    let marker = front.adoption.lock().await.marker.clone();
    let mut is_lost = marker.is_none();
    if checks_marker && !is_lost {
        let described = kms
            .fetch_json("DescribeKey", json!({ "KeyId": marker }))
            .await;
        is_lost = described.optional()?.is_none();
    }
    let mut state = front.adoption.lock().await;
    if is_lost && state.marker == marker {
        if marker.is_some() {
            state.copied.clear();
        }
        // For a symmetric key, moto generates an RSA key too.
        let input = json!({ "Description": keys::STAND_IN, "KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY" });
        let created = match kms.fetch_json("CreateKey", input).await {
            // An emulator may run without its KMS.
            Err(Error::Emulator(_)) => None,
            created => Some(created?),
        };
        state.marker = created.as_ref().map(keys::created_id).transpose()?;
    }
    if !state.copied.contains(&context.account) {
        let iam = context.for_service("iam");
        let copied = timeout(TIMEOUT, Box::pin(iam_copy::rebuild(&iam, None))).await;
        copied.map_err(Error::internal)??;
        state.copied.insert(context.account);
    }
    Ok(())
}

/// Adopts what was created on the emulator's own port.
pub(super) async fn adopt_additions(context: &Context) {
    let _state = context.front.adoption.lock().await;
    adopt_or_count(context, Scope::Additions).await;
}

/// Returns `false` if there may be more to adopt later.
async fn adopt_or_count(context: &Context, scope: Scope) -> bool {
    let adopted = timeout(TIMEOUT, Box::pin(adopt(context, scope))).await;
    adopted
        .map_err(Error::internal)
        .flatten()
        .unwrap_or_else(|error| {
            context.front.note_unshared("a stack", &error);
            !matches!(error, Error::RegionDown { .. })
        })
}

async fn adopt(context: &Context, mut scope: Scope) -> Result<bool> {
    let Context {
        account, region, ..
    } = context;
    let [iam, kms, cloudformation] =
        ["iam", "kms", "cloudformation"].map(|it| context.for_service(it));
    // The copy may still have what the cluster has since deleted or replaced.
    let is_stale = scope == Scope::Additions && !iam_copy::is_exact_for(&iam, "ListUsers")?;
    let iam_record = format!("inventory/{account}");
    let kms_record = format!("inventory/{account}/{region}");
    // If this inventory fails, an older one must not make anything look deleted.
    if scope == Scope::Nothing {
        context.store().remove(&iam_record).await?;
        context.store().remove(&kms_record).await?;
    }
    let stacks = match stacks::list(&cloudformation).await {
        // moto serves CloudFormation only with further packages.
        Err(Error::Emulator(_)) if scope != Scope::Everything => Vec::new(),
        stacks => stacks?,
    };
    let mut statuses = stacks.iter().map(|stack| stack.text("StackStatus"));
    let is_done = statuses.all(|it| !it.ends_with("_IN_PROGRESS") || it.starts_with("REVIEW"));
    if stacks::has_lost_any(&cloudformation, &stacks).await? && scope == Scope::Everything {
        scope = Scope::Additions;
    }
    let declared = Declarations::read(&cloudformation, &stacks).await?;
    // First, so that no failure below leaves a resource looking unencrypted.
    if scope != Scope::Nothing {
        declared.save_keys(&cloudformation).await?;
        context.front.cache.remove_all("bucket ");
    }
    // IAM is global, and each Region has its own stacks.
    let of_account = format!("declared-iam/{account}/");
    context
        .store()
        .put(&format!("{of_account}{region}"), &declared.iam)
        .await?;
    let mut entities = inventory::of_iam(&iam).await?;
    for (name, entry) in &declared.iam {
        if !entities.contains_key(name) {
            iam_copy::note_difference(&iam, &entry.create).await?;
        }
    }
    entities.extend(
        context
            .store()
            .list::<Inventory>(&of_account)?
            .into_iter()
            .flat_map(|(_, it)| it),
    );
    let iam_scope = if is_stale { Scope::Nothing } else { scope };
    apply(&iam, &iam_record, entities, iam_scope).await?;
    let mut keys = inventory::of_kms(&kms).await?;
    keys.extend(declared.kms);
    apply(&kms, &kms_record, keys, scope).await?;
    Ok(is_done)
}

async fn apply(context: &Context, record: &str, now: Inventory, scope: Scope) -> Result<()> {
    let before: Inventory = context.store().get(record)?.unwrap_or_default();
    let removed = before
        .iter()
        .rev()
        .filter(|(name, _)| scope == Scope::Everything && !now.contains_key(*name));
    let changed = now
        .iter()
        .filter(|(name, it)| scope != Scope::Nothing && before.get(*name) != Some(it))
        // A new key is enabled, unless a client has disabled it since an interrupted adoption.
        .filter(|(name, it)| it.create != "EnableKey" || before.contains_key(*name));
    let mut due: Vec<_> = removed
        .map(|(_, it)| (it, false))
        .chain(changed.map(|(_, it)| (it, true)))
        .collect();
    // A policy may name a role that comes later.
    let mut is_lenient = false;
    let mut incomplete_roles = Vec::new();
    while !due.is_empty() {
        let mut refused = Vec::new();
        for &(entry, exists) in &due {
            match apply_entry(context, (entry, exists), scope, is_lenient).await {
                Err(error @ (Error::Kms(_) | Error::Emulator(_))) => {
                    refused.push(((entry, exists), error))
                }
                Ok(()) if is_lenient && exists && entry.create == "CreateRole" => {
                    incomplete_roles.push(entry)
                }
                result => result?,
            }
        }
        let is_stuck = refused.len() == due.len();
        if is_stuck && is_lenient {
            for ((entry, _), error) in refused.drain(..) {
                if context.service == "iam" {
                    iam_copy::note_difference(context, &entry.create).await?;
                }
                context
                    .front
                    .note_unshared(&format!("{}:{}", context.service, entry.create), &error);
            }
        }
        is_lenient = is_stuck;
        due = refused.into_iter().map(|(change, _)| change).collect();
    }
    // One of them may trust another that was created after it.
    for entry in incomplete_roles {
        change(context, &entry.update, &entry.input, true).await?;
    }
    context.store().put(record, &now).await
}

/// With `is_lenient`, a trust policy loses the principals that the cluster still does not know.
async fn apply_entry(
    context: &Context,
    (entry, exists): (&Entry, bool),
    scope: Scope,
    is_lenient: bool,
) -> Result<()> {
    let action = if exists { &entry.create } else { &entry.delete };
    match change(context, action, &entry.input, is_lenient)
        .await
        .split_kms()?
    {
        Err(error) if error.message.contains("already exists") => match scope {
            Scope::Everything => change(context, &entry.update, &entry.input, is_lenient).await,
            _ => Ok(()),
        },
        Err(error) if exists || !["NoSuchEntity", "NotFoundException"].contains(&&*error.code) => {
            Err(Error::Kms(error))
        }
        _ => Ok(()),
    }
}

async fn change(context: &Context, action: &str, input: &Value, is_lenient: bool) -> Result<()> {
    match (context.service.as_str(), action) {
        (_, "") => return Ok(()),
        ("kms", _) => {
            let mut context = context.clone();
            if action == "ReplicateKey" {
                context.region = parse_region(input.text("PrimaryRegion"))?;
            }
            context.front.note_change();
            context.await_identities().await?;
            return context.call_as_root(action, input).await.map(drop);
        }
        // A policy has at most five versions, and is deleted only without them.
        (_, "CreatePolicyVersion" | "DeletePolicy") => {
            let versions =
                Element::parse(&context.call_as_root("ListPolicyVersions", input).await?)?;
            for version in versions.find_all("member") {
                if version.text("IsDefaultVersion") != "true" {
                    let input = json!({ "PolicyArn": input.text("PolicyArn"), "VersionId": version.text("VersionId") });
                    context.call_as_root("DeletePolicyVersion", &input).await?;
                }
            }
        }
        _ => {}
    }
    match is_lenient {
        true => trust::change_iam(context, action, input.clone())
            .await
            .map(drop),
        false => context.change_iam(action, input.clone()).await.map(drop),
    }
}
