//! `meridian kit register`.

use clap::Args;
use kms_os::say;
use kms_procedures::kit::register::register;
use serde_json::json;

use super::file::KitArgs;
use crate::{failure::Failure, operate::target::Target};

/// Flags of `kit register`.
#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    #[command(flatten)]
    kit: KitArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &RegisterArgs) -> Result<(), Failure> {
    let kit = args.kit.open()?;
    let version = register(&args.access.open()?, &kit).await?;
    say::answer(args.json, &json!({ "version": version }), || {
        say!("The recovery kit is registered in every Region; `meridian kit check` tests it.");
    });
    Ok(())
}
