//! `meridian kit operator` and `meridian kit unpack`: directories that are made from the kit.

use clap::Args;
use kms_os::say;
use kms_procedures::{delivery::saved::SavedSecrets, files};
use kms_recovery::kit::operator_dir;
use serde_json::json;
use std::path::PathBuf;

use super::file::KitArgs;
use crate::{failure::Failure, kit::file::offline_trust};

/// Flags of `kit unpack`.
#[derive(Debug, Args)]
pub(crate) struct UnpackArgs {
    #[command(flatten)]
    kit: KitArgs,
    /// The new directory.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `kit operator`.
#[derive(Debug, Args)]
pub(crate) struct OperatorArgs {
    #[command(flatten)]
    common: UnpackArgs,
    /// The cluster address of a running node [default: those in the kit]. May be repeated.
    #[arg(long = "peer", value_name = "HOST:PORT")]
    peers: Vec<String>,
    /// Also write the accounts' root credentials for the KMS API, which give access to data.
    #[arg(long)]
    with_credentials: bool,
}

pub(super) fn unpack(args: &UnpackArgs) -> Result<(), Failure> {
    let kit = args.kit.open()?;
    let operator_dir = offline_trust().operator_dir;
    let saved = operator_dir
        .map(|it| SavedSecrets::open(&it, &kit))
        .transpose()?;
    files::create(&args.output, |dir| {
        kit.write_authority_dir(dir)?;
        saved.iter().try_for_each(|saved| saved.unpack(dir))
    })?;
    say::answer(args.json, &json!({ "output": args.output }), || {
        say!(
            "`{}` is as secret as the kit: delete it after use.",
            args.output.display()
        );
    });
    Ok(())
}

pub(super) async fn operator(args: &OperatorArgs) -> Result<(), Failure> {
    let UnpackArgs { kit, output, json } = &args.common;
    operator_dir::write(kit.open()?, &args.peers, args.with_credentials, output).await?;
    say::answer(*json, &json!({ "output": output }), || {
        say!(
            "Use it with: meridian status --operator {}",
            output.display()
        );
    });
    Ok(())
}
