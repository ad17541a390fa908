//! `meridian key rescue`: the default policy for a key that nobody can manage any more.

use clap::Args;
use kms_admin::{
    OperatorError,
    admin_messages::RescueKeyRequest,
    confirm::{ConfirmArgs, Cost},
    deployment::DeploymentView,
};
use kms_os::say;
use kms_procedures::kit::trust;
use kms_region::OrderedAction;
use kms_types::Region;
use serde_json::json;

use crate::{
    failure::Failure,
    kit::file::KitArgs,
    operate::target::{Target, region_of_arn},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian key rescue alias/payments --in us-east-1 --kit recovery.kit

A policy is regional, so this changes one Region. The key's state, grants and stops stay as they are.";

/// Flags of `key rescue`.
#[derive(Debug, Args)]
pub struct RescueArgs {
    /// Key id, key ARN or alias.
    key: String,
    /// The Region [default: that of the ARN or of --admin, or the first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    kit: KitArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &RescueArgs) -> Result<(), Failure> {
    let kit = args.kit.open()?;
    let region = args.region.clone().or_else(|| region_of_arn(&args.key));
    let mut leader = args.access.open()?.leader(region.as_ref()).await?;
    let view = DeploymentView::of(&mut leader).await?;
    let region = &view.region;
    kit.check_deployment(view.deployment, region)?;
    trust::check_online(&kit.authority, &view)?;
    let request = |key: &str, order| RescueKeyRequest {
        key: key.to_owned(),
        order,
    };
    let found = leader.rescue_key(request(&args.key, None)).await?;
    let key = found
        .key
        .parse()
        .map_err(|_| OperatorError::OtherAnswer("the key id".into()))?;
    let loss = format!(
        "the policy of key {key} in `{region}` is replaced, with every Deny in it: the root of \
         account {} and whoever its IAM policies allow can then use the key",
        found.account
    );
    args.confirm.of(&Cost {
        losses: vec![loss],
        name: found.key.clone(),
    })?;
    let order = kit.sign(&view.order(OrderedAction::RescueKey {
        key,
        incarnation: view.incarnation,
        revision: found.revision,
    }));
    let before = leader
        .rescue_key(request(&found.key, Some(order.into())))
        .await?
        .policy;
    let answer = json!({ "key": found.key, "region": region, "previous_policy": before });
    say::answer(args.json, &answer, || {
        say!("Key {key} has the default policy in `{region}`. Its previous policy was:");
        before
            .lines()
            .for_each(|line| say!("{}", kms_os::table::escape_text(line)));
    });
    Ok(())
}
