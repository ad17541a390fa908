//! `meridian key sync`.

use clap::Args;
use futures::StreamExt;
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_client::sweep::{Progress, visit};
use kms_os::{error::explain, say, table::escape_text};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    Error,
    api::{ApiArgs, ApiTarget, KmsApi, parse_region},
    comparison::{compare, find_and_compare},
    plan::{ChangeStatus, PlanOptions, SyncPlan},
    settings::SettingsReader,
};

/// The examples in `key sync --help`.
pub const SYNC_EXAMPLES: &str = "Examples:
  meridian key sync alias/payments --from us-east-1              show the plan and ask
  meridian key sync alias/payments --from us-east-1 --to eu-west-1 --prune --plan
  meridian key sync alias/payments --from us-east-1 --confirm alias/payments
  meridian key sync --all --from us-east-1 --confirm all         for a timer; never widens access
Without --data-dir or --operator, it finds credentials and endpoints as the AWS CLI does.
Never changes a key's state, and never bypasses the policy lockout check.";

/// The flags of `key sync`.
#[derive(Debug, Args)]
pub struct SyncArgs {
    /// The id, ARN or alias of a multi-Region key.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Align all multi-Region keys in the --from Region, but skip changes that may widen access,
    /// and then fail. Never asks, so it needs --plan or `--confirm all`.
    #[arg(long, conflicts_with = "key")]
    all: bool,
    /// With --all, also apply changes that may widen access.
    #[arg(long, conflicts_with = "key")]
    allow_widening: bool,
    /// The Region to copy from.
    #[arg(long, value_name = "REGION", value_parser = parse_region)]
    from: String,
    /// Change only these Regions [default: all other Regions of the key].
    #[arg(long, value_name = "REGION,...", value_delimiter = ',', value_parser = parse_region)]
    to: Vec<String>,
    /// Also remove extra grants, tags and aliases, and repoint aliases that name another key.
    #[arg(long)]
    prune: bool,
    /// Show the plan without applying it.
    #[arg(long, visible_alias = "dry-run", conflicts_with = "confirm")]
    plan: bool,
    /// Apply the plan without asking. The value must repeat KEY.
    #[arg(long, value_name = "KEY")]
    confirm: Option<String>,
    #[command(flatten)]
    api: ApiArgs,
    /// Print JSON. Never asks, so the plan is applied only with --confirm.
    #[arg(long)]
    json: bool,
}

/// Runs `key sync`.
pub async fn sync(args: &SyncArgs, target: ApiTarget) -> Result<(), Error> {
    let api = KmsApi::new(&args.api, target);
    if args.to.contains(&args.from) {
        return Err(Error::SameRegion);
    }
    match &args.key {
        Some(name) => sync_one(&api, args, name).await,
        None => sync_all(&api, args).await,
    }
}

async fn sync_one(api: &KmsApi, args: &SyncArgs, name: &str) -> Result<(), Error> {
    let mut plan = make_plan(api, args, name).await?;
    if !args.json {
        plan.print();
    }
    let result = match args.plan || plan.changes.is_empty() {
        true => Ok(()),
        false => match confirm(api, args, name, &plan).await {
            Ok(()) => check_failures(apply(api, &mut plan).await),
            unconfirmed => unconfirmed,
        },
    };
    say::answer(args.json, &plan, || {
        if !plan.skipped.is_empty() {
            say!("Differences that this plan leaves: {}.", plan.skipped.len());
        }
    });
    result.and(conclude(std::slice::from_ref(&plan), false))
}

/// Judges the differences that the plans leave. A known one outranks a Region that was not read.
fn conclude(plans: &[SyncPlan], has_unchecked_keys: bool) -> Result<(), Error> {
    match plans.iter().map(SyncPlan::withheld).sum() {
        0 if plans.iter().any(SyncPlan::leaves_grant) => Err(Error::GrantLeft),
        0 if plans.iter().any(SyncPlan::leaves_policy) => Err(Error::PolicyLeft),
        0 if has_unchecked_keys || !plans.iter().all(SyncPlan::is_complete) => {
            Err(Error::Unchecked)
        }
        0 => Ok(()),
        withheld => Err(Error::Withheld(withheld)),
    }
}

async fn sync_all(api: &KmsApi, args: &SyncArgs) -> Result<(), Error> {
    if !args.plan && args.confirm.as_deref() != Some("all") {
        return Err(Error::Unconfirmed("all".to_owned()));
    }
    let options = PlanOptions {
        prune: args.prune,
        may_widen: args.allow_widening,
    };
    let reader = SettingsReader::new(api);
    let mut plans = Vec::new();
    let mut unchecked = BTreeMap::new();
    let mut unused: BTreeSet<_> = args.to.iter().cloned().collect();
    let mut failures = 0;
    let plan_for = async |id: &str| {
        let (regions, compared) =
            find_and_compare(&reader, id, &args.from, Some(&args.from), &args.to).await;
        (regions, compared.map(|it| SyncPlan::new(it, options)))
    };
    let ids = reader.multi_region_key_ids(&args.from).await?;
    let total = ids.len();
    let drafts = visit("Keys compared", ids, async |id| (plan_for(&id).await, id));
    let mut drafts: VecDeque<_> = drafts.collect().await;
    let mut postponed = BTreeSet::new();
    let mut has_changed_alias = false;
    let progress = Progress::start();
    // Keys are changed one at a time, because they compete for aliases.
    while let Some(((regions, mut draft), id)) = drafts.pop_front() {
        progress.show(format_args!(
            "Keys finished: {} of {total}",
            plans.len() + unchecked.len()
        ));
        unused.retain(|region| !regions.contains(region));
        if draft
            .as_ref()
            .is_ok_and(|it| needs_fresh_plan(it, args, has_changed_alias))
        {
            // A listing has all aliases of a Region, so it is repeated only where one will change.
            for change in draft.iter().flat_map(|it| &it.changes) {
                if !args.plan && change.input.get("AliasName").is_some() {
                    reader.forget_aliases(&args.from);
                    reader.forget_aliases(&change.region);
                }
            }
            (_, draft) = plan_for(&id).await;
        }
        let mut plan = match draft {
            Ok(plan) => plan,
            Err(Error::Evicted) => continue,
            Err(error) => {
                unchecked.insert(id, explain(&error));
                continue;
            }
        };
        // A later key may repoint the alias, which must not be missing in between.
        if plan.changes.iter().any(|it| it.operation == "DeleteAlias")
            && postponed.insert(id.clone())
        {
            drafts.push_back(((regions, Ok(plan)), id));
            continue;
        }
        if !args.json {
            plan.print();
        }
        if !args.plan {
            print_targets(api, &plan)?;
            failures += apply(api, &mut plan).await;
        }
        // Otherwise the next key would delete an alias that has just moved to this one.
        for change in &plan.changes {
            let target = (change.operation != "DeleteAlias").then_some(id.as_str());
            let alias = change.input.get("AliasName").and_then(|name| name.as_str());
            has_changed_alias |= alias.is_some();
            match alias {
                Some(name) if args.plan => reader.assume_alias(&change.region, name, target),
                Some(_) => reader.forget_aliases(&change.region),
                None => {}
            }
        }
        plans.push(plan);
    }
    unchecked.extend(
        unused
            .into_iter()
            .map(|region| (region, "no key is there; check --to".to_owned())),
    );
    let withheld: usize = plans.iter().map(SyncPlan::withheld).sum();
    let output = json!({"keys": plans, "unchecked": unchecked, "withheld": withheld});
    say::answer(args.json, &output, || {
        for (subject, reason) in &unchecked {
            say!("{subject}: could not check: {}", escape_text(reason));
        }
        say!("Multi-Region keys compared: {}.", plans.len());
    });
    check_failures(failures)?;
    conclude(&plans, !unchecked.is_empty())
}

/// KMS has no conditional writes, so a key is read again just before it is changed. Another key's
/// change of an alias affects only keys that differ.
fn needs_fresh_plan(draft: &SyncPlan, args: &SyncArgs, has_changed_alias: bool) -> bool {
    match draft.changes.is_empty() {
        true => has_changed_alias && !draft.skipped.is_empty(),
        false => has_changed_alias || !args.plan,
    }
}

async fn make_plan(api: &KmsApi, args: &SyncArgs, name: &str) -> Result<SyncPlan, Error> {
    let reader = SettingsReader::new(api);
    let key = reader.find(name, Some(&args.from)).await?;
    for region in &args.to {
        if !key.members.iter().any(|member| member.region == *region) {
            return Err(Error::NotInRegion(region.clone()));
        }
    }
    let comparison = compare(&reader, &key, Some(&args.from), &args.to).await?;
    Ok(SyncPlan::new(
        comparison,
        PlanOptions {
            prune: args.prune,
            may_widen: true,
        },
    ))
}

async fn confirm(api: &KmsApi, args: &SyncArgs, name: &str, plan: &SyncPlan) -> Result<(), Error> {
    print_targets(api, plan)?;
    // With `--json` the plan has not been shown yet.
    if args.json && args.confirm.is_none() {
        return Err(Error::Unconfirmed(name.to_owned()));
    }
    let confirmation = args
        .confirm
        .as_ref()
        .map(ConfirmArgs::typed)
        .unwrap_or_default();
    confirmation.of(&Cost {
        losses: vec!["This plan can change who may use the key".to_owned()],
        name: name.to_owned(),
    })?;
    // The prompt may have been open for a long time, and KMS has no conditional writes.
    match args.confirm.is_none() && make_plan(api, args, name).await?.changes != plan.changes {
        true => Err(Error::PlanOutdated),
        false => Ok(()),
    }
}

fn print_targets(api: &KmsApi, plan: &SyncPlan) -> Result<(), Error> {
    let regions: BTreeSet<_> = plan.changes.iter().map(|change| &change.region).collect();
    for region in regions {
        kms_os::say_err!("meridian: target: {region} at {}", api.endpoint(region)?);
    }
    Ok(())
}

/// Returns the number of changes that failed.
async fn apply(api: &KmsApi, plan: &mut SyncPlan) -> usize {
    let mut failures = 0;
    let mut lacks_grant_in = None;
    for change in &mut plan.changes {
        let region = &change.region;
        let operation = change.operation;
        let result = match operation {
            // The extra grant may be the only one that its grantee has.
            "RevokeGrant"
                if lacks_grant_in == Some(region)
                    && !change.difference.is_copy_of_revoked_grant() =>
            {
                Err(Error::GrantNotReplaced)
            }
            _ => api.write(region, operation, &change.input).await,
        };
        change.status = match result.map_err(|error| explain(&error)) {
            Ok(()) => {
                kms_os::say_err!("{region}: {operation} succeeded.");
                ChangeStatus::Applied
            }
            Err(reason) => {
                kms_os::say_err!("{region}: {operation} failed: {}", escape_text(&reason));
                failures += 1;
                if operation == "CreateGrant" {
                    lacks_grant_in = Some(region);
                }
                ChangeStatus::Failed(reason)
            }
        };
    }
    failures
}

fn check_failures(failures: usize) -> Result<(), Error> {
    match failures {
        0 => Ok(()),
        _ => Err(Error::ChangesFailed(failures)),
    }
}
