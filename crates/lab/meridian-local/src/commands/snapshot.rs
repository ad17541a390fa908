//! `meridian local snapshot|reset`.

use clap::Args;
use kms_admin::confirm::{ConfirmArgs, Cost};
use serde_json::json;

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    control,
    error::Error,
    layout::Cluster,
    protocol::{Reply, Request},
    snapshot,
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian local snapshot                 after the keys that all tests share are created
  meridian local reset --confirm local    between two tests

The nodes restart, unless a reset finds nothing to undo. The endpoint stays the same.
MERIDIAN_LOCAL_ASSUME_YES=1 accepts the loss of keys without --confirm.";

/// Flags of `local snapshot`.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn save(args: &SnapshotArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    let reply = match Cluster::open(&dir)?.serving.emulates {
        true => control::request(&dir, &Request::SaveEmulation).await?,
        false => snapshot::save(&dir).await.map(|()| Reply::Done)?,
    };
    let text = "saved; `meridian local reset` returns to this state";
    Ok(describe(&args.output, "saved", text, reply))
}

pub(super) async fn reset(args: &ResetArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.dir.dir_to_destroy()?;
    args.confirm.of_or_assumed(&Cost {
        losses: vec!["every key and every change since the snapshot is discarded".to_owned()],
        name: dir.name(),
    })?;
    let reply = match Cluster::open(&dir)?.serving.emulates {
        true => control::request(&dir, &Request::ResetEmulation).await?,
        false => snapshot::reset(&dir).await.map(|()| Reply::Done)?,
    };
    Ok(describe(
        &args.output,
        "reset",
        "reset to the snapshot",
        reply,
    ))
}

fn describe(output: &OutputArgs, field: &str, text: &str, reply: Reply) -> CommandOutput {
    match reply {
        Reply::Warned { message } => output.reply(
            &format!("{text}\nwarning: {message}"),
            json!({ field: true, "warnings": [message] }),
        ),
        _ => output.reply(text, json!({ field: true })),
    }
}
