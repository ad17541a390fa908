//! `meridian region recovery-key`: the key that opens the secrets of access keys when the Region
//! that keeps them is lost (docs/adr/0033).

use clap::Args;
use kms_os::say;
use kms_procedures::recovery_key;
use serde_json::json;
use std::path::PathBuf;

use crate::{failure::Failure, operate::target::Target};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region recovery-key --output recovery.key
  meridian region promote --lost us-east-1 --recovery-key recovery.key    when the identity home is lost
A new key replaces the one before: make one after each use, and when somebody may have copied it.";

/// Flags of `region recovery-key`.
#[derive(Debug, Args)]
pub struct RecoveryKeyArgs {
    /// Where to write the key. Must not exist.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RecoveryKeyArgs) -> Result<(), Failure> {
    let summary = recovery_key::create(&args.access.open()?, &args.output).await?;
    let answer = json!({ "summary": summary, "file": args.output });
    say::answer(args.json, &answer, || {
        say!("{summary}; keep `{}` safe", args.output.display());
    });
    Ok(())
}
