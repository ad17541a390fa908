//! `meridian local status`.

use clap::Args;

use crate::{
    commands::{
        flags::{CommandOutput, OutputArgs},
        status_text,
    },
    control,
    error::Error,
    status::collect,
};

/// Flags of `local status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: &StatusArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    let status = collect(&dir, &control::report(&dir).await?, &Default::default()).await?;
    let text = status_text::render(&status);
    Ok(args.output.reply(text.trim_end(), &status))
}
