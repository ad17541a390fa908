//! `meridian twin policy`.

use clap::Args;
use kms_os::say;

use crate::{aws::action::reader_policy, calls::athena};

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin policy > reader.json
  aws iam put-role-policy --role-name audit --policy-name twin --policy-document file://reader.json
  meridian twin policy --athena cloudtrail_logs";

/// Flags of `twin policy`.
#[derive(Debug, Args)]
pub struct PolicyArgs {
    /// Print an Athena query for this CloudTrail table instead. `twin calls` reads its result.
    #[arg(long, value_name = "TABLE")]
    athena: Option<String>,
}

pub(super) fn run(args: &PolicyArgs) {
    match &args.athena {
        Some(table) => say!("{}", athena::query(table)),
        None => say!("{:#}", reader_policy()),
    }
}
