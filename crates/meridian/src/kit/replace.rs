//! `meridian kit replace`: a new kit and certificate authority, without an outage.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_os::{say, say_err};
use kms_procedures::{
    Remainder,
    kit::{file, replace::KitReplacement},
};
use serde_json::json;
use std::path::PathBuf;

use super::file::{KitArgs, SealKitArgs};
use crate::{
    failure::Failure,
    operate::{notify, secrets, target::Target},
};

/// Flags of `kit replace`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    kit: KitArgs,
    /// The directory for the new kit, a new operator directory and each node's new certificates.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Report a theft: an alarm stays until each exposed secret is replaced or acknowledged.
    #[arg(long)]
    stolen: bool,
    #[command(flatten)]
    seal: SealKitArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &ReplaceArgs) -> Result<(), Failure> {
    let replacement = KitReplacement {
        old: &args.kit.open()?,
        is_old_sealed: file::is_sealed(&args.kit.kit)?,
        output: &args.output,
        seal: &args.seal.read()?,
        is_stolen: args.stolen,
        confirm: &args.confirm,
        notify,
    };
    let is_first_run = !replacement.is_begun();
    if is_first_run {
        replacement.begin(&args.access.open()?).await?;
    }
    let report = replacement.finish(is_first_run).await?;
    if report.was_retired {
        say_err!(
            "warning: an earlier run has made this replacement, and this one made no new kit. \
             `{}` still works: to replace it, pass it as --kit, with a new --output.",
            report.kit.display()
        );
    }
    let answer = json!({ "kit": report.kit, "operator": report.operator,
        "secrets": secrets::as_json(&report.secrets), "already_replaced": report.was_retired });
    say::answer(args.json, &answer, || {
        let operator = report.operator.display();
        say!("The old authority is retired. Use `{operator}` from now on.");
        say!("{}", replacement.seal.advice(&report.kit));
        secrets::print(&report.secrets);
    });
    Ok(Remainder::conclude(&report.remainders)?)
}
