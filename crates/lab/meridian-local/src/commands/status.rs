//! `meridian local status`.

use clap::Args;
use kms_os::say;

use crate::{
    commands::{flags::DirArgs, status_text},
    control,
    error::Error,
    status::collect,
};

/// Flags of `local status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Prints the status.
pub(super) async fn run(args: &StatusArgs) -> Result<(), Error> {
    let dir = args.dir.data_dir()?;
    let report = control::report(&dir).await?;
    let status = collect(&dir, &report).await?;
    if args.json {
        say!(
            "{}",
            serde_json::to_string_pretty(&status).unwrap_or_default()
        );
    } else {
        say!("{}", status_text::render(&status).trim_end());
    }
    Ok(())
}
