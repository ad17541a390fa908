//! `meridian theft`.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_os::say;
use kms_procedures::{
    Remainder,
    kit::{file, replace::KitReplacement},
    theft_response::{Stolen, TheftResponse},
};
use kms_types::{NodeId, Region};
use serde_json::json;
use std::path::PathBuf;

use super::{notify, secrets, target::Target};
use crate::{
    failure::Failure,
    kit::file::{KitArgs, SealKitArgs},
};

pub(crate) const EXAMPLES: &str = "Examples:
  meridian theft --node 2 --in us-east-1 --kit recovery.kit --output after-theft
  meridian theft --certificate ann.pem --kit recovery.kit --output after-theft

Repeat the same command, with the old kit, after an interruption, and after you have replaced the
credentials that it lists. If the nodes' files are read-only, it stops after the removal: run
`meridian region rekey --files`, and repeat it.";

#[derive(Debug, Args)]
pub(crate) struct TheftArgs {
    /// The number of the stolen node.
    #[arg(
        long,
        value_name = "N",
        requires = "region",
        required_unless_present = "certificate"
    )]
    node: Option<NodeId>,
    /// Its Region.
    #[arg(long = "in", value_name = "REGION", requires = "node")]
    region: Option<Region>,
    /// The certificate in a stolen operator directory. It may be your own.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["node", "new_passphrase_file", "new_shares"])]
    certificate: Option<PathBuf>,
    #[command(flatten)]
    kit: KitArgs,
    /// The directory for the new operator directory and, after the theft of a node, the new kit.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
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

pub(crate) async fn run(args: TheftArgs) -> Result<(), Failure> {
    let seal = &args.seal.read()?;
    let response = TheftResponse {
        access: &args.access.open()?,
        stolen: match args.region.zip(args.node) {
            Some((region, node)) => Stolen::Node(region, node),
            None => Stolen::Operator(args.certificate.unwrap_or_default()),
        },
        replacement: KitReplacement {
            old: &args.kit.open()?,
            is_old_sealed: file::is_sealed(&args.kit.kit)?,
            output: &args.output,
            seal,
            is_stolen: false,
            confirm: &args.confirm,
            notify,
        },
    };
    let report = response.run().await?;
    let answer = json!({ "done": report.change.steps, "kit": report.kit,
        "operator": report.operator, "secrets": secrets::as_json(&report.secrets) });
    say::answer(args.json, &answer, || {
        report.change.steps.iter().for_each(|step| say!("{step}."));
        report
            .operator
            .iter()
            .for_each(|it| say!("Use `{}` from now on.", it.display()));
        secrets::print(&report.secrets);
    });
    Ok(Remainder::conclude(&report.change.remainders)?)
}
