//! `meridian local calls`.

use clap::Args;
use kms_os::table::{
    Align::{Left, Right},
    Table,
};
use kms_types::Timestamp;
use serde_json::json;

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    control,
    error::Error,
    protocol::Request,
    seen_calls::SeenCall,
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian local calls
  meridian local calls --after 120 --json    only requests with a higher id
  meridian local calls --clear

The newest 10,000 requests are kept. Those of drills, benchmarks and the console are left out.";

/// Flags of `local calls`.
#[derive(Debug, Args)]
pub struct CallsArgs {
    /// List only the requests after the one with this id.
    #[arg(long, value_name = "ID", default_value_t = 0)]
    after: u64,
    /// Empty the list instead.
    #[arg(long, conflicts_with = "after")]
    clear: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: &CallsArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    if args.clear {
        control::request(&dir, &Request::ClearCalls).await?;
        return Ok(args.output.reply("cleared", json!({ "calls": [] })));
    }
    let calls = control::calls(&dir, args.after).await?;
    Ok(args
        .output
        .reply(table(&calls).trim_end(), json!({ "calls": calls })))
}

fn table(calls: &[SeenCall]) -> String {
    let mut table = Table::new("", &[Right, Left]);
    table.row([
        "ID",
        "TIME",
        "REGION",
        "OPERATION",
        "KEY",
        "RESULT",
        "FAULT",
    ]);
    for call in calls {
        let result = match (&call.error, call.status, call.duration_ms) {
            (Some(code), ..) => code.clone(),
            (None, Some(status), _) => status.to_string(),
            (None, None, Some(ms)) => format!("closed after {ms} ms"),
            (None, None, None) => "pending".to_owned(),
        };
        table.row([
            call.id.to_string(),
            Timestamp::from_millis(call.time_ms).to_rfc3339(),
            call.region.to_string(),
            call.operation.clone(),
            call.key.clone().unwrap_or_default(),
            result,
            call.fault.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}
