//! `meridian region readmit`: an evicted Region gets the identity key again.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_procedures::{Remainder, eviction::Readmission};
use kms_types::Region;

use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        patience::patiently,
        print_summary,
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
    let prepared =
        Readmission::prepare(&access, &args.region, args.keep_out, &args.confirm).await?;
    let report = patiently(prepared.execute(), "Waiting for the other Regions.").await?;
    print_summary(&report.steps.concat(), args.json);
    print_outlook(access, After::OtherChange).await;
    Ok(Remainder::conclude(&report.remainders)?)
}
