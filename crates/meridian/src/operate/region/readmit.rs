//! `meridian region readmit`: an evicted Region gets the identity key again.

use clap::Args;
use kms_admin::{
    admin_messages::RegionReadmitRequest,
    confirm::{ConfirmArgs, Cost},
};
use kms_os::verdict::Checks;
use kms_procedures::serving;
use kms_types::Region;

use super::print_change;
use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        patience::patiently,
        target::Target,
    },
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region readmit eu-west-1
  meridian region readmit eu-west-1 --keep-out     the eviction is intended: end its alarm

Your own keys return with `aws kms replicate-key`.";

/// Flags of `region readmit`.
#[derive(Debug, Args)]
pub struct ReadmitArgs {
    /// The evicted Region.
    region: Region,
    /// Leave it evicted, and end the alarm.
    #[arg(long)]
    keep_out: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &ReadmitArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let regions = serving::regions(&access).await?;
    let home = regions
        .values()
        .filter(|it| it.is_home)
        .find_map(|it| it.nodes.first());
    let why = "the identity home does not respond: start it, promote another Region, or run \
        `meridian recover`";
    let mut home = home
        .cloned()
        .ok_or_else(|| Failure::Description(why.into()))?;
    let name = args.region.to_string();
    let loss = match args.keep_out {
        true => format!("no alarm will say that IAM cannot fail over to `{name}`"),
        false => {
            format!("`{name}` can become the identity home. If it was compromised, rekey it first")
        }
    };
    let request = RegionReadmitRequest {
        region: name.clone(),
        confirmation: args.confirm.of(&Cost {
            losses: vec![loss],
            name,
        })?,
        keep_out: args.keep_out,
    };
    let reply = patiently(
        home.region_readmit(request.clone()),
        "Waiting for the other Regions.",
    )
    .await?;
    let mut checks = Checks::default();
    for (region, other) in regions
        .iter()
        .filter(|it| !it.1.is_home && !it.1.is_witness)
    {
        let problem = match other.nodes.first().cloned() {
            Some(mut node) => node
                .region_readmit(request.clone())
                .await
                .err()
                .map(|it| it.to_string()),
            None => Some("it does not respond".into()),
        };
        if let Some(why) = problem {
            let why = format!("repeat this command later, so that {region} records it: {why}");
            checks = checks.fail_if(true, why);
        }
    }
    print_change(&reply, args.json);
    print_outlook(access, After::OtherChange).await;
    Ok(checks.conclude()?)
}
