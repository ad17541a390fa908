//! `meridian key sync`.

use clap::Args;
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_client::AwsEnvironment;
use kms_os::{error::explain, say, table::escape_text};
use std::collections::BTreeSet;

use crate::{
    Error,
    api::{ApiArgs, KmsApi, parse_region},
    comparison::compare,
    plan::{ChangeStatus, SyncPlan},
    settings::SettingsReader,
};

/// The examples in `key sync --help`.
pub const SYNC_EXAMPLES: &str = "Examples:
  meridian key sync alias/payments --from us-east-1              show the plan and ask
  meridian key sync alias/payments --from us-east-1 --to eu-west-1 --prune --plan
  meridian key sync alias/payments --from us-east-1 --confirm alias/payments
Finds credentials and endpoints as the AWS CLI does. Never changes a key's state, and never
bypasses the policy lockout check.";

/// The flags of `key sync`.
#[derive(Debug, Args)]
pub struct SyncArgs {
    /// The id, ARN or alias of a multi-Region key.
    key: String,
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
pub async fn sync(args: &SyncArgs, environment: AwsEnvironment) -> Result<(), Error> {
    let api = KmsApi::new(&args.api, environment);
    let mut plan = make_plan(&api, args).await?;
    if !args.json {
        plan.print();
    }
    let result = match args.plan || plan.changes.is_empty() {
        true => Ok(()),
        false => apply(&api, args, &mut plan).await,
    };
    say::answer(args.json, &plan, || {
        if !plan.skipped.is_empty() {
            say!("Differences that this plan leaves: {}.", plan.skipped.len());
        }
    });
    match plan.unchecked.is_empty() {
        true => result,
        false => result.and(Err(Error::Unchecked)),
    }
}

async fn make_plan(api: &KmsApi, args: &SyncArgs) -> Result<SyncPlan, Error> {
    if args.to.contains(&args.from) {
        return Err(Error::SameRegion);
    }
    let reader = SettingsReader::new(api);
    let mut key = reader.find(&args.key, Some(&args.from)).await?;
    for region in &args.to {
        if !key.members.iter().any(|member| member.region == *region) {
            return Err(Error::NotInRegion(region.clone()));
        }
    }
    if !args.to.is_empty() {
        key.members
            .retain(|member| member.region == args.from || args.to.contains(&member.region));
    }
    Ok(SyncPlan::new(
        compare(&reader, &key, Some(&args.from)).await?,
        args.prune,
    ))
}

async fn confirm(api: &KmsApi, args: &SyncArgs, plan: &SyncPlan) -> Result<(), Error> {
    // With `--json` the plan has not been shown yet.
    if args.json && args.confirm.is_none() {
        return Err(Error::Unconfirmed(args.key.clone()));
    }
    let confirmation = args
        .confirm
        .as_ref()
        .map(ConfirmArgs::typed)
        .unwrap_or_default();
    confirmation.of(&Cost {
        losses: vec!["This plan can change who may use the key".to_owned()],
        name: args.key.clone(),
    })?;
    // The prompt may have been open for a long time, and KMS has no conditional writes.
    match args.confirm.is_none() && make_plan(api, args).await?.changes != plan.changes {
        true => Err(Error::PlanOutdated),
        false => Ok(()),
    }
}

async fn apply(api: &KmsApi, args: &SyncArgs, plan: &mut SyncPlan) -> Result<(), Error> {
    let regions: BTreeSet<_> = plan.changes.iter().map(|change| &change.region).collect();
    for region in regions {
        eprintln!("meridian: target: {region} at {}", api.endpoint(region)?);
    }
    confirm(api, args, plan).await?;
    let mut failures = 0;
    let mut lacks_grant_in = None;
    for change in &mut plan.changes {
        let region = &change.region;
        let operation = change.operation;
        let result = match operation {
            // The extra grant may be the only one that its grantee has.
            "RevokeGrant" if lacks_grant_in == Some(region) => Err(Error::GrantNotReplaced),
            _ => api.write(region, operation, &change.input).await,
        };
        change.status = match result.map_err(|error| explain(&error)) {
            Ok(()) => {
                eprintln!("{region}: {operation} succeeded.");
                ChangeStatus::Applied
            }
            Err(reason) => {
                eprintln!("{region}: {operation} failed: {}", escape_text(&reason));
                failures += 1;
                if operation == "CreateGrant" {
                    lacks_grant_in = Some(region);
                }
                ChangeStatus::Failed(reason)
            }
        };
    }
    match failures {
        0 => Ok(()),
        _ => Err(Error::ChangesFailed(failures)),
    }
}
