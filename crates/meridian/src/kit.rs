//! `meridian kit`: the recovery kit, the one file that an operator must keep offline.

mod check;
pub(crate) mod create;
mod extract;
pub(crate) mod file;
mod register;
mod replace;

use clap::Subcommand;

use crate::failure::Failure;

/// Commands of `meridian kit`.
#[derive(Debug, Subcommand)]
pub(crate) enum KitCommand {
    /// Make a recovery kit from the files of an existing deployment. Works offline.
    #[command(after_help = "Examples:
  meridian kit create --from ./deployment --output recovery.kit
  meridian kit create --from ./authority --config meridian.toml --backup-key recovery.key --output recovery.kit
  meridian kit create --backup-key backup.key --output recovery.kit     if nothing else is left")]
    Create(create::CreateArgs),
    /// Register a kit in every Region, in the place of any earlier one. `init` does this itself.
    #[command(after_help = "Examples:\n  meridian kit register --kit recovery.kit")]
    Register(register::RegisterArgs),
    /// Check that the kit covers every Region. Uses only its public part.
    #[command(after_help = "Examples:\n  meridian kit check --operator deployment/operator")]
    Check(check::CheckArgs),
    /// Write a new operator directory, after one was lost or its certificate has expired.
    #[command(after_help = "Examples:
  meridian kit operator --kit recovery.kit --output ./operator
  meridian kit operator --kit recovery.kit --output ./operator --peer 10.1.0.21:9101     if all nodes have moved")]
    Operator(extract::OperatorArgs),
    /// Write the kit's keys as separate files, for commands that take --ca-dir or --key.
    #[command(
        after_help = "Examples:\n  meridian kit unpack --kit recovery.kit --output ./authority"
    )]
    Unpack(extract::UnpackArgs),
    /// Replace the kit, the certificate authority and the backup key, while the deployment serves.
    #[command(after_help = "Examples:
  meridian kit replace --kit recovery.kit --output ./next --confirm retire
If a node cannot store its new files, copy those that the command lists, and repeat it.")]
    Replace(replace::ReplaceArgs),
}

pub(crate) async fn run(command: KitCommand) -> Result<(), Failure> {
    match &command {
        KitCommand::Create(args) => create::run(args),
        KitCommand::Register(args) => register::run(args).await,
        KitCommand::Check(args) => check::run(args).await,
        KitCommand::Operator(args) => extract::operator(args).await,
        KitCommand::Unpack(args) => extract::unpack(args),
        KitCommand::Replace(args) => replace::run(args).await,
    }
}
