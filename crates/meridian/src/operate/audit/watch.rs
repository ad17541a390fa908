//! Connects `meridian audit watch` to the deployment that the operator's flags select.

use clap::Args;
use kms_client::AwsEnvironment;
use meridian_watch::{Discovery, WatchArgs};

use crate::{failure::Failure, operate::target::Target};

/// The flags of `audit watch`.
#[derive(Debug, Args)]
pub struct WatchCommand {
    #[command(flatten)]
    watch: WatchArgs,
    #[command(flatten)]
    access: Target,
}

pub(super) async fn run(args: &WatchCommand) -> Result<(), Failure> {
    let discover = async || {
        discover(&args.access)
            .await
            .map_err(|error| error.explain())
    };
    Ok(meridian_watch::run(&args.watch, &AwsEnvironment::of_process(), discover).await?)
}

/// Reads the operator's files again each time, to find new Regions and a renewed certificate.
async fn discover(args: &Target) -> Result<Discovery, Failure> {
    let access = args.open()?;
    Ok(Discovery {
        views: access.views().await?,
        operator: access.operator().clone(),
    })
}
